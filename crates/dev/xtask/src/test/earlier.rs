//! The server of an earlier commit, from which `cargo xtask soak --from COMMIT` upgrades a cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::command;

/// Builds the server of this commit, tag or branch, unless that was done before. Returns the path of the program.
///
/// # Errors
/// If Git does not know the commit, or its build fails.
pub(super) fn build(commit: &str, target: &Path) -> Result<PathBuf> {
    let name = format!("{commit}^{{commit}}");
    let hash = command::output(git().args(["rev-parse", "--verify", "--end-of-options", &name]));
    let hash =
        hash.with_context(|| format!("there is no commit {commit}; a shallow clone needs `git fetch --unshallow`"))?;
    let directory = target.join("earlier").join(hash.trim());
    let (program, source) = (directory.join("hearth"), directory.join("source"));
    if program.exists() {
        return Ok(program);
    }
    println!("building the server of {commit}");
    fs::create_dir_all(&source)?;
    let archive = source.join("source.tar");
    command::output(git().args(["archive", hash.trim(), "--output"]).arg(&archive))?;
    command::output(Command::new("tar").arg("-xf").arg(&archive).current_dir(&source))?;
    // Not optimised, because that takes a third of the time. The toolchain is today's.
    let mut build = command::cargo(["build", "--locked", "-p", "hearth", "--target-dir", "target"]);
    build.envs(command::SINGLE_BUILD);
    ensure!(command::succeeds(build.current_dir(&source))?, "cannot build {commit}");
    fs::rename(source.join("target/debug/hearth"), &program)?;
    fs::remove_dir_all(source)?;
    Ok(program)
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(command::root());
    git
}
