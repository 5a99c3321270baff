//! The workflows for GitHub. Only GitHub can run them; actionlint checks them, and their scripts with ShellCheck.

use std::process::Command;

use anyhow::Result;
use tests::support::child;

use crate::support::repository;

#[test]
fn actionlint_finds_no_fault() -> Result<()> {
    child::run(Command::new("actionlint").current_dir(repository("")), "").map(drop)
}
