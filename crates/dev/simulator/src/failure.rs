//! Reduces a failing run to its cause, and explains it.

use std::fs;

use anyhow::{Context as _, Result, ensure};

use crate::{Options, scenario::Scenario};

/// Removes incidents from the schedule, until removing any other would make the failure of this `kind` disappear.
pub(crate) fn shrink(options: &Options, mut scenario: Scenario, kind: &str) -> Result<Scenario> {
    let count = scenario.incident_count();
    let mut attempts_since_progress = 0;
    // Start at the end: removing a later incident cannot change the timing of anything before it.
    for incident in (0..count).rev().cycle() {
        attempts_since_progress += 1;
        if attempts_since_progress > count {
            break;
        }
        if scenario.without.contains(&incident) {
            continue;
        }

        let mut candidate = scenario.clone();
        candidate.without.push(incident);
        let findings = candidate.run()?.findings;
        if findings
            .iter()
            .any(|finding| finding.kind == kind && options.is_failure(finding))
        {
            scenario = candidate;
            attempts_since_progress = 0;
            eprintln!(
                "  still fails with {} of {count} incidents",
                count - scenario.without.len()
            );
        }
    }
    scenario.without.sort_unstable();
    Ok(scenario)
}

/// Runs a scenario, prints its schedule and failures, and saves its timeline. Returns whether it passed.
pub(crate) fn replay(options: &Options, scenario: &Scenario) -> Result<bool> {
    let count = scenario.incident_count();
    ensure!(
        scenario.without.iter().all(|incident| *incident < count),
        "--without: this seed's incidents are numbered 0 to {}",
        count - 1
    );
    fs::create_dir_all(&options.output).context("failed to create the --output directory")?;

    let report = scenario.run()?;
    println!(
        "\nSeed {}, cluster size {}, trace hash {:016x}",
        scenario.seed,
        scenario.nodes(),
        report.trace_hash
    );
    let mut numbers = (0..).filter(|number| !scenario.without.contains(number));
    for (number, round) in (1..).zip(scenario.rounds()) {
        println!("Round {number} (times are relative to RoundStarted)");
        for (incident, number) in round.incidents.iter().zip(&mut numbers) {
            println!("  {number}. {incident}");
        }
    }

    for finding in report.findings.iter().filter(|finding| options.is_failure(finding)) {
        println!("\n{}\nFAILED: {}\n", finding.excerpt, finding.description.trim_start());
    }
    for finding in &report.findings {
        if let Some(defect) = &finding.known_defect {
            let verdict = if options.is_failure(finding) {
                "denied"
            } else {
                "tolerated"
            };
            println!("{} is the known defect {defect} ({verdict})", finding.kind);
        }
    }

    let path = options.output.join(format!("{}.txt", scenario.seed));
    fs::write(&path, &report.timeline)?;
    println!("Full timeline: {}", path.display());
    print!("Replay: {}", scenario.replay_command());
    if !options.deny.is_empty() {
        print!(" --deny {}", options.deny.join(","));
    }
    println!();
    Ok(!report.findings.iter().any(|finding| options.is_failure(finding)))
}
