//! Static checks for the GitHub Actions workflows, which cannot run locally. actionlint also runs ShellCheck on their
//! scripts.

use std::{fs, process::Command};

use anyhow::{Result, ensure};
use tests::support::child;

use crate::support::repository;

#[test]
fn actionlint_passes() -> Result<()> {
    child::run(Command::new("actionlint").current_dir(repository("")), "").map(drop)
}

#[test]
fn actions_are_pinned_by_commit() -> Result<()> {
    for workflow in workflows()? {
        for (_, action) in workflow.lines().filter_map(|line| line.split_once("uses: ")) {
            let revision = action.split(['@', ' ']).nth(1).unwrap_or_default();
            let is_commit = revision.len() == 40 && revision.bytes().all(|byte| byte.is_ascii_hexdigit());
            ensure!(is_commit || action.starts_with("./"), "{action} is not pinned");
        }
    }
    Ok(())
}

#[test]
fn advisory_check_is_scheduled() -> Result<()> {
    let is_check = |workflow: &String| workflow.contains("cron:") && workflow.contains("check advisories");
    ensure!(workflows()?.iter().any(is_check));
    Ok(())
}

fn workflows() -> Result<Vec<String>> {
    let files = fs::read_dir(repository(".github/workflows"))?;
    files.map(|file| Ok(fs::read_to_string(file?.path())?)).collect()
}
