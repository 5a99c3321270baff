//! `hearth completions` and `hearth man-pages`: help for the shell, generated from the definition of the commands.

use std::{
    fs,
    io::{self, Write as _},
    path::Path,
};

use anyhow::Context;
use clap_complete::Shell;

use cli::Failure;

use super::program;
use crate::config::add_flags;

/// Description in the page of the program.
const DESCRIPTION: &str = "\
Hearth is an XMPP chat server. Without a command, the program runs the server. The commands manage it. Most of them also \
work while it is stopped.

If Hearth is installed as a service, run the commands with sudo. Its configuration is then /etc/hearth/hearth.toml, and \
its data is in /var/lib/hearth. The manual is in /usr/share/hearth/manual, and in the console at /manual/.";

/// Prints the script that completes commands in this shell.
pub(super) fn completions(shell: Shell) -> Result<(), Failure> {
    // Without the flags of the configuration: shells would offer all of them for every command.
    let mut command = program();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "hearth", &mut script);
    Ok(io::stdout().write_all(&script).context("cannot print the script")?)
}

/// Writes a manual page for the program, and one for each command.
pub(super) fn man_pages(directory: &Path) -> Result<(), Failure> {
    let command = add_flags(program()).long_about(DESCRIPTION);
    // Otherwise the page would list the flags of the configuration without their help.
    let command = command.mut_args(|argument| argument.hide_short_help(false));
    let written = fs::create_dir_all(directory).and_then(|()| clap_mangen::generate_to(command, directory));
    Ok(written.with_context(|| format!("cannot write into {}", directory.display()))?)
}
