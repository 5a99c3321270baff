//! `cargo xtask run`: installs any missing web assets, then builds and starts the server. `cargo xtask sim`
//! builds and starts the simulator.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};

use crate::command::{self, cargo};
use crate::metadata::Metadata;
use crate::{manual, web_client};

/// Runs `hearth` with `arguments` in the current directory. Returns `false` if the build fails.
pub(crate) fn run(arguments: &[&str]) -> Result<bool> {
    let target = Metadata::read(&[])?.target_directory;
    // Only the server itself needs the web client and the manual.
    if arguments
        .first()
        .is_none_or(|first| *first == "run" || first.starts_with('-'))
    {
        install_web_assets(&target);
    }
    if !command::succeeds(&mut build(&["hearth"]))? {
        return Ok(false);
    }
    // Use exec so that Ctrl-C and other signals reach the server directly.
    let error = Command::new(target.join("debug/hearth")).args(arguments).exec();
    bail!("failed to start the server: {error}")
}

/// Runs an optimized build of the simulator with `arguments`.
pub(crate) fn simulator(arguments: &[&str]) -> Result<bool> {
    let error = cargo(["run", "--profile", "sim", "--package", "simulator", "--"])
        .args(arguments)
        .exec();
    bail!("failed to run cargo: {error}")
}

/// Installs the web client and the manual under `target`. Failures are not fatal, since the server runs without them.
pub(crate) fn install_web_assets(target: &Path) {
    if let Err(error) = web_client::install(target) {
        println!("the web client will be unavailable: {error:#}");
    }
    if let Err(error) = manual::build(target) {
        println!("the manual will be unavailable in the admin console: {error:#}");
    }
}

/// Returns a command that builds the given binaries in a way that `cargo xtask test` can reuse.
///
/// Cargo recompiles a crate for each feature set, and dev-dependencies enable extra features, for example in Tokio.
/// Including an example in a workspace build activates the dev-dependencies, so Cargo resolves the same features as for
/// the tests. Any example would do, and `jid_cost` is the smallest.
pub(crate) fn build(binaries: &[&str]) -> Command {
    let mut build = cargo(["build", "--workspace", "--example", "jid_cost"]);
    build.args(binaries.iter().flat_map(|binary| ["--bin", binary]));
    build
}
