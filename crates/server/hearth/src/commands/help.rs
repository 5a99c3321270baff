//! `hearth --help`: lists the commands by topic so that they fit on one screen.

use std::fmt::Write as _;

/// Group titles and their space-separated commands. Unlisted commands appear last, under "More".
const GROUPS: &[(&str, &str)] = &[
    ("Setup", "run config property host certificate clock"),
    (
        "Monitoring",
        "status check self-test health warning log audit job trace",
    ),
    ("Accounts", "account group invite registration auth-backend session"),
    ("Administrators", "admin token"),
    ("Chat", "room message announce archive compliance file pubsub"),
    ("Spam and abuse", "report sender stranger blocklist rule lockout"),
    ("Connections", "connection cluster s2s component calls mail"),
    ("Integrations", "webhook feed hook"),
    ("Backup, import", "backup restore import"),
    ("Shell", "commands completions man-pages help"),
];

const FOOTER: &str = "
Options:
  --config <FILE>  Configuration file [env: HEARTH_CONFIG]
  --json           Print JSON
  -V, --version    Print the version

More help:
  hearth commands        One-line summary of each command
  hearth COMMAND --help  Subcommands, arguments and options
  hearth run --help      Configuration flags, such as --data-dir

Without a command, hearth runs the server. With a single host, you can omit
the domain: hearth account show alice";

/// Returns all command names in display order, separated by spaces.
pub(super) fn order() -> String {
    GROUPS.iter().map(|(_, names)| *names).collect::<Vec<_>>().join(" ")
}

/// Replaces the top-level help template. Subcommand help and man pages are unaffected.
pub(super) fn with_grouped_help(program: clap::Command) -> clap::Command {
    let order = order();
    let others = program.get_subcommands().map(clap::Command::get_name);
    let others: Vec<&str> = others
        .filter(|name| !order.split(' ').any(|listed_name| listed_name == *name))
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
