//! `cargo xtask run`: installs what is missing, builds the server and starts it.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Result, bail};

use crate::command::{self, cargo};
use crate::metadata::Metadata;
use crate::web_client;

/// Runs `hearth` with these arguments in the current directory; false if the build fails.
pub(crate) fn run(arguments: &[&str]) -> Result<bool> {
    let target = Metadata::read(&[])?.target_directory;
    web_client::install_if_possible(&target);
    if !command::succeeds(&mut build(&["hearth"]))? {
        return Ok(false);
    }
    // Replaces this process, so that Ctrl-C and other signals reach the server directly.
    let error = Command::new(target.join("debug/hearth")).args(arguments).exec();
    bail!("cannot start the server: {error}")
}

/// The command that builds these programs so that `cargo xtask test` compiles none of their crates again.
///
/// Cargo compiles a crate anew for each set of features. The tests turn on more of them, in tokio among others. Cargo
/// takes the same set if it builds the whole workspace and any example. This example is the smallest.
pub(crate) fn build(programs: &[&str]) -> Command {
    let mut build = cargo(["build", "--workspace", "--example", "jid_cost"]);
    build.args(programs.iter().flat_map(|program| ["--bin", program]));
    build
}
