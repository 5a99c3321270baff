//! Accepts deprecated commands and flags as hidden clap aliases, and reports their use on standard error.

use base::aliases::{NameKind, notice};
use clap::{ArgMatches, Command};

use crate::config::flag_of;

/// Adds the aliases to `command` and its subcommands. `path` is the command's words after `hearth`.
pub(super) fn register(command: Command, path: &str) -> Command {
    let old_names = NameKind::Command.aliases().filter(|alias| alias.new == path);
    let flags = renamed_flags(path);

    command
        .aliases(old_names.map(|alias| last_word(alias.old)))
        .mut_args(|mut argument| {
            for (old, new) in &flags {
                if argument.get_long() == new.strip_prefix("--") {
                    argument = argument.alias(old.trim_start_matches('-').to_owned());
                }
            }
            argument
        })
        .mut_subcommands(|subcommand| {
            let path = format!("{path} {}", subcommand.get_name());
            register(subcommand, path.trim_start())
        })
}

/// Prints a notice for each deprecated name in the arguments of this process.
pub(super) fn print_notices(mut matches: &ArgMatches) {
    let mut words = Vec::new();
    while let Some((word, inner)) = matches.subcommand() {
        words.push(word);
        matches = inner;
    }

    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().filter_map(|argument| argument.to_str()).collect();
    for message in notices(&words.join(" "), &arguments) {
        eprintln!("hearth: {message}");
    }
}

/// Finds the deprecated names in an invocation of the command at `path`.
///
/// clap does not report which spelling it matched. The first one in the arguments counts, since a later occurrence is
/// a value, as in `auth-backend show example.org source`.
fn notices(path: &str, arguments: &[&str]) -> Vec<String> {
    let is_used = |old: &str, new: &str| {
        let options = arguments.iter().take_while(|argument| **argument != "--");
        let mut names = options.filter_map(|argument| argument.split('=').next());
        names.find(|name| *name == old || *name == new) == Some(old)
    };

    let mut messages = Vec::new();
    for alias in NameKind::Command.aliases() {
        let is_in_path = path
            .strip_prefix(alias.new)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
        if is_in_path && is_used(last_word(alias.old), last_word(alias.new)) {
            messages.push(alias.to_string());
        }
    }
    for (old, new) in renamed_flags(path) {
        if is_used(&old, &new) {
            messages.push(notice(&old, &new));
        }
    }
    messages
}

/// Returns the old and new spelling of each renamed flag of a command, including the global configuration flags.
fn renamed_flags(path: &str) -> Vec<(String, String)> {
    let own = NameKind::Flag.aliases().filter_map(|alias| {
        let (command, flag) = alias.new.rsplit_once(' ')?;
        (command == path).then(|| (last_word(alias.old).to_owned(), flag.to_owned()))
    });
    let global = NameKind::ConfigKey
        .aliases()
        .map(|alias| (flag_of(alias.old), flag_of(alias.new)));
    own.chain(global).collect()
}

fn last_word(name: &str) -> &str {
    name.rsplit_once(' ').map_or(name, |(_, word)| word)
}
