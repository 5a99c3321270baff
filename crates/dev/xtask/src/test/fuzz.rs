//! `cargo xtask soak fuzz`: builds the `fuzz` crate with libFuzzer and runs its targets sequentially.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::command::{self, cargo};
use crate::install;
use crate::metadata::Metadata;

/// Fuzzing time per target, unless overridden by `HEARTH_FUZZ_SECS`.
const DEFAULT_SECS: &str = "600";

/// libFuzzer flags. An input fails if it runs for a minute or pushes memory usage past 2 GiB.
const LIBFUZZER_FLAGS: [&str; 5] = [
    "-timeout=60",
    "-rss_limit_mb=2048",
    "-max_len=16384",
    "-len_control=100",
    "-print_final_stats=1",
];

/// In-memory filesystem used as `TMPDIR`, since some targets create a database for every input.
const TMPFS: &str = "/dev/shm";

/// Fuzzes the selected targets (all by default) and returns whether they all passed.
pub(crate) fn fuzz(options: &super::Options) -> Result<bool> {
    let source = command::root().join("crates/dev/fuzz");
    let targets = select_targets(&source, &options.filters)?;
    // Building libFuzzer requires a C++ compiler.
    install::apt(&[("c++", "g++")], options.consent)?;
    let mut build = cargo(["build", "--profile", "fuzz", "-p", "fuzz", "--features", "libfuzzer"]);
    if !command::succeeds(build.env("RUSTC_WORKSPACE_WRAPPER", source.join("instrument.sh")))? {
        return Ok(false);
    }
    let output = Metadata::read(&[])?.target_directory.join("fuzz");
    let mut failed = Vec::new();
    for target in &targets {
        println!("\nfuzzing {target}");
        if !run(target, &source, &output)? {
            failed.push(target.as_str());
        }
    }
    if failed.is_empty() {
        println!("\nok: no failures found in {}", targets.join(", "));
    }
    for target in &failed {
        println!(
            "\nFAILED: {target}. The failing input is in {}.\nCopy it to crates/dev/fuzz/corpus/{target}/ under a \
             descriptive name so that `cargo xtask test fuzz` reproduces the bug.",
            output.join("failures").join(target).display()
        );
    }
    Ok(failed.is_empty())
}

/// Returns the named targets, or all of them if `names` is empty. Targets are discovered from the corpus directories.
fn select_targets(source: &Path, names: &[&str]) -> Result<Vec<String>> {
    let mut targets = Vec::new();
    for directory in fs::read_dir(source.join("corpus")).context("failed to list the fuzz targets")? {
        targets.push(directory?.file_name().to_string_lossy().into_owned());
    }
    targets.sort();
    if let Some(unknown) = names.iter().find(|name| !targets.iter().any(|target| target == *name)) {
        bail!(
            "unknown fuzz target {unknown}; available targets: {}",
            targets.join(", ")
        );
    }
    targets.retain(|target| names.is_empty() || names.contains(&target.as_str()));
    Ok(targets)
}

/// Fuzzes one target, resuming from the corpus of earlier runs. Returns `true` if no failure was found.
fn run(target: &str, source: &Path, output: &Path) -> Result<bool> {
    let working_corpus = output.join("corpus").join(target);
    let failures = output.join("failures").join(target);
    for directory in [&working_corpus, &failures] {
        fs::create_dir_all(directory).with_context(|| format!("failed to create {}", directory.display()))?;
    }
    let secs = std::env::var("HEARTH_FUZZ_SECS").unwrap_or_else(|_| DEFAULT_SECS.to_owned());
    let mut fuzzer = Command::new(output.join("fuzzer"));
    fuzzer
        .env("HEARTH_FUZZ_TARGET", target)
        .args(LIBFUZZER_FLAGS)
        .arg(format!("-max_total_time={secs}"))
        .arg(format!("-dict={}", source.join("xmpp.dict").display()))
        .arg(format!("-artifact_prefix={}/", failures.display()))
        // libFuzzer saves new inputs to the first directory.
        .args([working_corpus, source.join("corpus").join(target)]);
    if Path::new(TMPFS).is_dir() {
        fuzzer.env("TMPDIR", TMPFS);
    }
    command::succeeds(&mut fuzzer)
}
