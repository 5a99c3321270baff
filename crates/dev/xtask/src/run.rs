//! `cargo xtask run`: installs what is missing, builds the server and starts it.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};

use crate::command::{self, cargo};
use crate::metadata::Metadata;
use crate::{manual, web_client};

/// Runs `hearth` with these arguments in the current directory; false if the build fails.
pub(crate) fn run(arguments: &[&str]) -> Result<bool> {
    let target = Metadata::read(&[])?.target_directory;
    // Other commands need neither the chat client nor the manual.
    if arguments
        .first()
        .is_none_or(|first| *first == "run" || first.starts_with('-'))
    {
        install_pages(&target);
    }
    if !command::succeeds(&mut build(&["hearth"]))? {
        return Ok(false);
    }
    // Replaces this process, so that Ctrl-C and other signals reach the server directly.
    let error = Command::new(target.join("debug/hearth")).args(arguments).exec();
    bail!("cannot start the server: {error}")
}

/// Installs the chat client and the manual for the programs in the target directory. A server runs without them, too.
pub(crate) fn install_pages(target: &Path) {
    if let Err(error) = web_client::install(target) {
        println!("the server will have no chat page: {error:#}");
    }
    if let Err(error) = manual::build(target) {
        println!("the console will have no manual: {error:#}");
    }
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
