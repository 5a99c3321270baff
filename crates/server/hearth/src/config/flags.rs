//! Generates a command-line flag for each non-secret configuration key. For example, `--c2s-listen` sets `c2s.listen`.

use clap::{Arg, ArgMatches, Command};

use super::keys::KEYS;

/// Heading for the configuration flags in `--help`.
const FLAG_HEADING: &str = "Configuration (also settable in the file or as HEARTH_… variables; secrets have no flags)";

/// Adds the configuration flags to `command` and its subcommands. They appear in `--help` only for commands that run
/// the server.
pub fn add_flags(command: Command) -> Command {
    let hidden: Vec<Arg> = flags().map(|flag| flag.hide(true)).collect();
    let command = command.mut_subcommands(|subcommand| match subcommand.get_name() {
        "run" => subcommand,
        _ => subcommand.args(&hidden),
    });
    command.args(flags())
}

fn flags() -> impl Iterator<Item = Arg> {
    names().map(|(name, doc)| {
        let flag = flag_name(name);
        // Keep the leading hyphens in the ID to make it unique. clap conflates the values of arguments that share an
        // ID.
        Arg::new(flag.clone())
            .long(flag.trim_start_matches('-').to_owned())
            .value_name("VALUE")
            .help(doc)
            .help_heading(FLAG_HEADING)
            .hide_short_help(true)
            .global(true)
    })
}

/// Returns the key and value of each configuration flag on the command line.
pub fn flag_values(matches: &ArgMatches) -> Vec<(&'static str, String)> {
    names()
        .filter_map(|(name, _)| Some((name, matches.get_one::<String>(&flag_name(name))?.clone())))
        .collect()
}

pub(crate) fn flag_name(name: &str) -> String {
    format!("--{}", name.replace(['.', '_'], "-"))
}

fn names() -> impl Iterator<Item = (&'static str, &'static str)> {
    KEYS.iter().filter(|key| !key.is_secret()).flat_map(|key| {
        let singular = key
            .singular
            .map(|singular| (singular, "The domain to serve, if there is only one."));
        std::iter::once((key.field.name, key.field.doc)).chain(singular)
    })
}
