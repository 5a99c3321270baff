//! `hearth completions` and `hearth man-pages`, both generated from the clap command definitions.

use std::{
    fs,
    io::{self, Write as _},
    path::Path,
};

use anyhow::Context;
use clap_complete::Shell;

use cli::Failure;

use super::command_tree;
use crate::config::add_flags;

/// DESCRIPTION section of the main man page.
const DESCRIPTION: &str = "\
Hearth is an XMPP chat server. Without a command, hearth runs the server. The commands administer the server, and most \
of them also work while it is stopped.

If Hearth is installed as a service, run the commands with sudo. The service reads /etc/hearth/hearth.toml and stores \
its data in /var/lib/hearth. The manual is in /usr/share/hearth/manual and in the admin console at /manual/.";

/// Prints the completion script for `shell`.
pub(super) fn completions(shell: Shell) -> Result<(), Failure> {
    // Omit the configuration flags, or the shell would offer all of them for every command.
    let mut command = command_tree();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "hearth", &mut script);
    Ok(io::stdout()
        .write_all(&script)
        .context("failed to print the completion script")?)
}

/// Writes the main man page and one page per command.
pub(super) fn man_pages(directory: &Path) -> Result<(), Failure> {
    let command = add_flags(command_tree()).long_about(DESCRIPTION);
    // Unhide the configuration flags' help, or the page would list them without descriptions.
    let command = command.mut_args(|argument| argument.hide_short_help(false));
    let written = fs::create_dir_all(directory).and_then(|()| clap_mangen::generate_to(command, directory));
    Ok(written.with_context(|| format!("failed to write to {}", directory.display()))?)
}
