//! Renders benchmark results as a text table.

use super::measure::{Row, Target};
use super::results::Results;
use crate::report::Report;
use std::fmt::Write as _;

const NAME: usize = 26;
const FIGURE: usize = 12;

/// A trial's heading and the rows below it.
pub(crate) struct Line<'a> {
    pub(crate) name: &'a str,
    pub(crate) rows: &'a [Row],
}

/// Renders all trials with one column per candidate, checking targets against the candidate named `target_of`.
pub(crate) fn render(trials: &[Line<'_>], candidates: &[&str], target_of: &str, results: &Results) -> String {
    let mut text = format!("{:NAME$}", "");
    for name in candidates {
        let _ = write!(text, "{name:>FIGURE$}");
        if *name != candidates[0] {
            let _ = write!(text, "{:>8}", "ratio");
        }
    }
    text.push_str("  target\n");
    let target_of = candidates.iter().position(|name| *name == target_of);
    for (number, trial) in trials.iter().enumerate() {
        let _ = writeln!(text, "{}", trial.name);
        for row in trial.rows {
            row_with_target(&mut text, number, *row, candidates.len(), target_of, results);
        }
        let is_shown = |name: &str| trial.rows.iter().any(|row| row.measure.name() == name);
        for (name, figure) in ADDITIONAL_FIGURES.iter().filter(|(name, _)| !is_shown(name)) {
            additional_row(&mut text, number, name, *figure, candidates.len(), results);
        }
        deliveries(&mut text, number, candidates.len(), results);
    }
    for (trial, candidate, why) in &results.failures {
        let (trial, candidate) = (trials[*trial].name, candidates[*candidate]);
        let _ = writeln!(text, "{candidate} failed: {trial}: {why}");
    }
    text
}

/// Writes a metric's values, their ratios to the baseline, and the target, if any.
fn row_with_target(
    text: &mut String,
    trial: usize,
    row: Row,
    candidates: usize,
    target_of: Option<usize>,
    results: &Results,
) {
    let _ = write!(text, "  {:1$}", row.measure.name(), NAME - 2);
    let baseline = results.value(trial, 0, row.measure);
    for candidate in 0..candidates {
        cell(text, results.value(trial, candidate, row.measure));
        if candidate > 0 {
            match results.ratio(trial, candidate, row.measure) {
                Some(ratio) => _ = write!(text, "{ratio:>8.2}"),
                None => _ = write!(text, "{:>8}", ""),
            }
        }
    }
    if let Some(target_of) = target_of
        && row.target != Target::None
    {
        let met = results
            .value(trial, target_of, row.measure)
            .zip(results.ratio(trial, target_of, row.measure))
            .zip(baseline)
            .and_then(|((value, ratio), baseline)| row.target.is_met(value, baseline, ratio));
        let verdict = match met {
            Some(true) => ": met",
            Some(false) => ": MISSED",
            None => "",
        };
        let _ = write!(text, "  {}{verdict}", row.target.text());
    }
    text.push('\n');
}

type Figure = fn(&Report) -> Option<f64>;

/// Informational rows appended to every trial that does not already show them.
const ADDITIONAL_FIGURES: &[(&str, Figure)] = &[
    ("ops/s", |report| report.unit.map(|_| report.rate())),
    ("p50 µs", |report| report.latency.micros_at(500)),
    ("p99.9 µs", |report| report.latency.micros_at(999)),
    ("generator CPU µs/op", |report| {
        let has_generator = !report.own_cpu.is_zero();
        (has_generator && report.unit.is_some()).then(|| report.own_cpu_each())
    }),
];

fn additional_row(text: &mut String, trial: usize, name: &str, figure: Figure, candidates: usize, results: &Results) {
    let values: Vec<_> = (0..candidates)
        .map(|candidate| results.figure(trial, candidate, figure))
        .collect();
    if values.iter().all(Option::is_none) {
        return;
    }
    let _ = write!(text, "  {name:0$}", NAME - 2);
    for (candidate, value) in values.into_iter().enumerate() {
        cell(text, value);
        if candidate > 0 {
            let _ = write!(text, "{:>8}", "");
        }
    }
    text.push('\n');
}

/// Writes the counts of lost, duplicated and reordered messages.
fn deliveries(text: &mut String, trial: usize, candidates: usize, results: &Results) {
    let all: Vec<_> = (0..candidates)
        .map(|candidate| results.deliveries(trial, candidate))
        .collect();
    if all.iter().all(Option::is_none) {
        return;
    }
    let _ = write!(text, "  {:1$}", "lost/dup/reordered", NAME - 2);
    for (candidate, deliveries) in all.into_iter().enumerate() {
        let deliveries = deliveries.map(|f| format!("{}/{}/{}", f.lost, f.duplicated, f.disordered));
        let _ = write!(text, "{:>FIGURE$}", deliveries.unwrap_or_default());
        if candidate > 0 {
            let _ = write!(text, "{:>8}", "");
        }
    }
    text.push('\n');
}

fn cell(text: &mut String, value: Option<f64>) {
    let _ = match value {
        None => write!(text, "{:>FIGURE$}", "-"),
        Some(value) if value < 100.0 => write!(text, "{value:>FIGURE$.2}"),
        Some(value) => write!(text, "{value:>FIGURE$.0}"),
    };
}
