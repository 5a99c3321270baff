//! One command line flag for each configuration key without a secret: `--c2s-listen` is `c2s.listen`.

use clap::{Arg, ArgMatches, Command};

use super::keys::KEYS;

/// Heading of these flags in `--help`.
const FLAG_HEADING: &str = "Configuration (also as HEARTH_… variables and in the file; secrets have no flags)";

/// Adds the flags to `command` and its subcommands. Only those that run a server show them in `--help`.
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
        let flag = flag_of(name);
        // With its hyphens, the ID differs from those of all other arguments. clap mixes up values with the same ID.
        Arg::new(flag.clone())
            .long(flag.trim_start_matches('-').to_owned())
            .value_name("VALUE")
            .help(doc)
            .help_heading(FLAG_HEADING)
            .hide_short_help(true)
            .global(true)
    })
}

/// Keys and values of the flags that were given.
pub fn flags_of(matches: &ArgMatches) -> Vec<(&'static str, String)> {
    names()
        .filter_map(|(name, _)| Some((name, matches.get_one::<String>(&flag_of(name))?.clone())))
        .collect()
}

pub(crate) fn flag_of(name: &str) -> String {
    format!("--{}", name.replace(['.', '_'], "-"))
}

fn names() -> impl Iterator<Item = (&'static str, &'static str)> {
    KEYS.iter().filter(|key| !key.is_secret()).flat_map(|key| {
        let singular = key.singular.map(|singular| (singular, "The one domain served here."));
        std::iter::once((key.setting.name, key.setting.doc)).chain(singular)
    })
}
