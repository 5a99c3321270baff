//! `hearth --help`: the commands in groups, on one screen.

use std::fmt::Write as _;

/// The groups, each with its commands. A command that is missing here comes last.
const GROUPS: &[(&str, &str)] = &[
    ("Start", "run config property host certificate clock"),
    ("Watch", "status check self-test health warning log audit job trace"),
    ("Accounts", "account group invite registration auth-backend session"),
    ("Administrators", "admin token"),
    ("Chat", "room message announce archive compliance file pubsub"),
    ("Spam and abuse", "report sender stranger blocklist rule lockout"),
    ("Connections", "cluster s2s component calls mail"),
    ("Other programs", "webhook feed hook"),
    ("Backup and move", "backup restore import"),
    ("Shell", "commands completions man-pages help"),
];

/// The text after the groups.
const FOOTER: &str = "
Options:
  --config <FILE>  The configuration file [env: HEARTH_CONFIG]
  --json           Print JSON
  -V, --version    Print the version

More help:
  hearth commands        One line about each command
  hearth COMMAND --help  Its verbs, arguments and options
  hearth run --help      The flags of the configuration, such as --data-dir

Without a command, hearth runs the server. With one host, short names are
enough: hearth account show alice";

/// The names of all commands in their order, separated by spaces.
pub(super) fn order() -> String {
    GROUPS.iter().map(|(_, names)| *names).collect::<Vec<_>>().join(" ")
}

/// Replaces the help of the program. That of its commands, and the pages for `man`, stay as they are.
pub(super) fn in_groups(program: clap::Command) -> clap::Command {
    let order = order();
    let others = program.get_subcommands().map(clap::Command::get_name);
    let others: Vec<&str> = others
        .filter(|name| !order.split(' ').any(|known| known == *name))
        .collect();
    let others = others.join(" ");
    let mut template = "{about}\n\n{usage-heading} {usage}\n\nCommands:\n".to_owned();
    for (title, names) in GROUPS.iter().copied().chain([("More", others.as_str())]) {
        if !names.is_empty() {
            let _ = writeln!(template, "  {title:17}{names}");
        }
    }
    program.help_template(template + FOOTER)
}
