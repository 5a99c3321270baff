//! Builds an older server version for the upgrade tests in `cargo xtask soak --from COMMIT`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::command;

/// Builds the server at the given commit, tag or branch and returns the path to the binary. Builds are cached by commit
/// hash.
///
/// # Errors
///
/// Fails if the revision is unknown or does not build.
pub(super) fn build(commit: &str, target: &Path) -> Result<PathBuf> {
    let name = format!("{commit}^{{commit}}");
    let hash = command::output(git().args(["rev-parse", "--verify", "--end-of-options", &name]));
    let hash =
        hash.with_context(|| format!("commit {commit} not found; in a shallow clone, run `git fetch --unshallow`"))?;
    let directory = target.join("earlier").join(hash.trim());
    let binary = directory.join("hearth");
    let source = directory.join("source");
    if binary.exists() {
        return Ok(binary);
    }
    println!("building the server at {commit}");
    fs::create_dir_all(&source)?;
    let archive = source.join("source.tar");
    command::output(git().args(["archive", hash.trim(), "--output"]).arg(&archive))?;
    command::output(Command::new("tar").arg("-xf").arg(&archive).current_dir(&source))?;
    // Use the current toolchain and a debug build, which takes a third of the time.
    let mut build = command::cargo(["build", "--locked", "-p", "hearth", "--target-dir", "target"]);
    build.envs(command::ONE_OFF_BUILD_ENV);
    ensure!(
        command::succeeds(build.current_dir(&source))?,
        "failed to build {commit}"
    );
    fs::rename(source.join("target/debug/hearth"), &binary)?;
    fs::remove_dir_all(source)?;
    Ok(binary)
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(command::root());
    git
}
