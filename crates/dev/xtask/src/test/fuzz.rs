//! `cargo xtask soak fuzz`: builds the crate `fuzz` with libFuzzer, and runs its targets one after another.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::command::{self, cargo};
use crate::install;
use crate::metadata::Metadata;

/// Time for each target in seconds, unless `HEARTH_FUZZ_SECS` names another.
const SECS: &str = "600";

/// Options of libFuzzer. An input fails if it takes a minute, or the process 2 GiB of memory.
const OPTIONS: [&str; 5] = [
    "-timeout=60",
    "-rss_limit_mb=2048",
    "-max_len=16384",
    "-len_control=100",
    "-print_final_stats=1",
];

/// A file system in memory. Some targets write a database for each input.
const MEMORY: &str = "/dev/shm";

/// Fuzzes these targets, or all; true if none fails.
pub(crate) fn fuzz(options: &super::Options) -> Result<bool> {
    let source = command::root().join("crates/dev/fuzz");
    let targets = choose(&source, &options.filters)?;
    // The source code of libFuzzer is C++.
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
        println!("\nok: nothing found by {}", targets.join(", "));
    }
    for target in &failed {
        println!(
            "\nFAILED: {target}. Its input is in {}.\nCopy it to crates/dev/fuzz/corpus/{target}/, with a name that says \
             what went wrong. Then `cargo xtask test fuzz` fails until that is mended.",
            output.join("failures").join(target).display()
        );
    }
    Ok(failed.is_empty())
}

/// The targets with these names; all if there are none. Each has a folder with inputs.
fn choose(source: &Path, names: &[&str]) -> Result<Vec<String>> {
    let mut targets = Vec::new();
    for folder in fs::read_dir(source.join("corpus")).context("cannot list the fuzz targets")? {
        targets.push(folder?.file_name().to_string_lossy().into_owned());
    }
    targets.sort();
    if let Some(unknown) = names.iter().find(|name| !targets.iter().any(|target| target == *name)) {
        bail!("there is no fuzz target {unknown}; there are: {}", targets.join(", "));
    }
    targets.retain(|target| names.is_empty() || names.contains(&target.as_str()));
    Ok(targets)
}

/// Runs one target; true if it finds nothing. It goes on with the inputs of earlier runs.
fn run(target: &str, source: &Path, output: &Path) -> Result<bool> {
    let (grown, failures) = (output.join("corpus").join(target), output.join("failures").join(target));
    for folder in [&grown, &failures] {
        fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    }
    let secs = std::env::var("HEARTH_FUZZ_SECS").unwrap_or_else(|_| SECS.to_owned());
    let mut fuzzer = Command::new(output.join("fuzzer"));
    fuzzer
        .env("HEARTH_FUZZ_TARGET", target)
        .args(OPTIONS)
        .arg(format!("-max_total_time={secs}"))
        .arg(format!("-dict={}", source.join("xmpp.dict").display()))
        .arg(format!("-artifact_prefix={}/", failures.display()))
        // New inputs go to the first folder.
        .args([grown, source.join("corpus").join(target)]);
    if Path::new(MEMORY).is_dir() {
        fuzzer.env("TMPDIR", MEMORY);
    }
    command::succeeds(&mut fuzzer)
}
