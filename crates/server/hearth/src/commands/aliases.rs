//! Accepts deprecated commands and flags as hidden clap aliases, and reports their use on standard error.

use base::aliases::{NameKind, notice};
use clap::{ArgMatches, Command};

use crate::config::flag_name;

/// Adds the aliases to `command` and its subcommands. `path` is the command's full name without the leading `hearth`,
/// such as `room list`.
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
pub(super) fn print_notices(matches: &ArgMatches) {
    for message in invocation_notices(matches) {
        eprintln!("hearth: {message}");
    }
}

/// Returns whether this process was invoked with a deprecated command name.
pub(super) fn is_deprecated_command(matches: &ArgMatches) -> bool {
    let messages = invocation_notices(matches);
    NameKind::Command
        .aliases()
        .any(|alias| messages.contains(&alias.to_string()))
}

fn invocation_notices(mut matches: &ArgMatches) -> Vec<String> {
    let mut words = Vec::new();
    while let Some((word, inner)) = matches.subcommand() {
        words.push(word);
        matches = inner;
    }

    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().filter_map(|argument| argument.to_str()).collect();
    notices(&words.join(" "), &arguments)
}

/// Returns a notice for each deprecated name in an invocation of the command at `path`.
///
/// clap does not report whether it matched a name or its alias, so this searches the raw arguments for both. Only the
/// first match counts, because any later one is an ordinary value. In `auth-backend show example.org source`, for
/// example, `source` is the name of a backend, not the deprecated alias of `auth-backend`.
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
    let command_flags = NameKind::Flag.aliases().filter_map(|alias| {
        let (command, flag) = alias.new.rsplit_once(' ')?;
        (command == path).then(|| (last_word(alias.old).to_owned(), flag.to_owned()))
    });
    let global = NameKind::ConfigKey
        .aliases()
        .map(|alias| (flag_name(alias.old), flag_name(alias.new)));
    command_flags.chain(global).collect()
}

fn last_word(name: &str) -> &str {
    name.rsplit_once(' ').map_or(name, |(_, word)| word)
}

#[cfg(test)]
mod tests {
    use base::aliases::ALIASES;

    use super::*;
    use crate::{
        commands::parser,
        config::{ConfigSources, show},
        properties::catalog,
    };

    const NAMES_0_1_0: &str = include_str!("../../../../../tests/upgrade/0.1.0/names.txt");

    #[test]
    fn every_public_name_of_0_1_0_resolves() {
        let program = parser();
        let properties = catalog();
        let keys = show(
            &ConfigSources::default()
                .load(&properties)
                .expect("the defaults are valid"),
        );
        let endpoints = api::all_endpoints();

        for line in NAMES_0_1_0.lines().filter(|line| !line.starts_with('#')) {
            let words: Vec<&str> = line.split(' ').collect();
            let resolves = match words.as_slice() {
                ["command", words @ ..] => resolve(&program, words).is_some(),
                ["key", name] => keys.iter().any(|key| key.name == NameKind::ConfigKey.current(name)),
                ["property", name] => {
                    let current = NameKind::Property.current(name);
                    properties.find(current).is_some() && NameKind::Property.original(current) == *name
                }
                ["backend", kind, names @ ..] => {
                    let settings = auth_backends::Kind::from_name(kind).expect(line).settings();
                    names.iter().all(|name| {
                        settings
                            .iter()
                            .any(|setting| setting.name == NameKind::BackendSetting.current(name))
                    })
                }
                ["route", path, methods @ ..] => methods.iter().all(|method| {
                    let mut routes = endpoints.iter().map(|endpoint| endpoint.route);
                    routes.any(|route| route.path == NameKind::RestPath.current(path) && route.method.name() == *method)
                }),
                _ => false,
            };
            assert!(resolves, "{line}");
        }
    }

    #[test]
    fn deprecated_commands_and_flags_resolve_with_notice() {
        let program = parser();
        for alias in ALIASES {
            let (old, new) = match alias.kind {
                NameKind::Command | NameKind::Flag => (alias.old.to_owned(), alias.new.to_owned()),
                NameKind::ConfigKey => (
                    format!("run {}", flag_name(alias.old)),
                    format!("run {}", flag_name(alias.new)),
                ),
                NameKind::Property | NameKind::BackendSetting | NameKind::RestPath => continue,
            };
            let old_words: Vec<&str> = old.split(' ').collect();
            let new_words: Vec<&str> = new.split(' ').collect();
            assert_eq!(resolve(&program, &old_words).as_ref(), Some(&new));

            let path = new.split(" --").next().unwrap_or_default();
            let expected = format!("{}` instead", last_word(&new));
            assert!(notices(path, &old_words).concat().ends_with(&expected), "{alias}");
            assert!(notices(path, &new_words).is_empty(), "{alias}");
        }
    }

    #[test]
    fn values_that_look_like_deprecated_names_get_no_notice() {
        assert!(notices("auth-backend show", &["auth-backend", "show", "example.org", "source"]).is_empty());
        assert!(notices("account show", &["account", "show", "published"]).is_empty());
        assert!(notices("room list", &["room", "list", "--", "--by"]).is_empty());
    }

    /// Looks up a command and its flags in the parser, and returns their current spelling.
    fn resolve(program: &Command, words: &[&str]) -> Option<String> {
        let mut command = program;
        let mut resolved = Vec::new();
        for word in words {
            if let Some(long) = word.strip_prefix("--") {
                let globals = program.get_arguments().filter(|argument| argument.is_global_set());
                let flag = command.get_arguments().chain(globals).find(|argument| {
                    argument.get_long() == Some(long) || argument.get_all_aliases().unwrap_or_default().contains(&long)
                })?;
                resolved.push(format!("--{}", flag.get_long()?));
            } else {
                command = command.find_subcommand(word)?;
                resolved.push(command.get_name().to_owned());
            }
        }
        Some(resolved.join(" "))
    }
}
