//! Builds the clap command tree. Commands have the form `hearth NOUN VERB`: a noun groups related commands, and each
//! verb is either generated from an operation or written by hand.

use clap::{ArgMatches, Args};
use futures_util::future::LocalBoxFuture;
use ops::{Command, Download, JsonOperation, Operation, OperationTable};

use crate::{
    Client, Failure, account, archive, audit, auth_backend, backup, certificate, cluster, compliance, group, host,
    import, invite, log, property, room, short_names::with_optional_host, status, token, transfer,
};

/// Command groups as `(path, help, subcommand order)`. Subcommands not named in the order are listed last.
const NOUNS: &[(&str, &str, &str)] = &[
    (
        "account",
        "Accounts: add, list, change, export and import",
        "add list find show password password-link lock unlock delete bulk deleted release device export import",
    ),
    ("account.device", "Devices that can log in to an account", ""),
    (
        "clock",
        "System clock: check it, or confirm the date after a clock jump",
        "",
    ),
    ("job", "Scheduled jobs", ""),
    ("admin", "Administrators: accounts that can use the admin console", ""),
    ("archive", "Message archives (MAM): search, retention and deletion", ""),
    ("blocklist", "Blocked JIDs and domains, and shared blocklists", ""),
    (
        "certificate",
        "TLS certificates: list, import, request and order",
        "list import csr acme",
    ),
    ("certificate.acme", "Automatic certificates from a CA (ACME)", ""),
    (
        "cluster",
        "Clustering: the nodes that share a database",
        "status enable disable nodes caches",
    ),
    (
        "compliance",
        "Compliance archive: search, export and legal holds for all messages on a host",
        "show enable disable search export",
    ),
    (
        "component",
        "External components that serve their own domain, such as gateways to other networks",
        "",
    ),
    ("connection", "Client connections that fail, and how to fix them", ""),
    ("feed", "Event feeds for API clients", ""),
    ("file", "Uploaded files", "list"),
    ("group", "Groups of accounts, which can appear in rosters", ""),
    ("group.member", "Add and remove members and group administrators", ""),
    ("hook", "Policy hooks: external services that allow or deny actions", ""),
    ("host", "Virtual hosts: the domains that this server serves", ""),
    ("import", "Migrate all data from another XMPP server", ""),
    ("lockout", "IP addresses locked out after failed logins", ""),
    ("mail", "Test the email configuration", ""),
    ("message", "Send a message on behalf of an account", ""),
    (
        "property",
        "Properties: runtime settings stored in the database",
        "list get set unset",
    ),
    ("pubsub", "PubSub and PEP nodes and their items", ""),
    (
        "registration",
        "Self-registered accounts: review their origin and approve them",
        "",
    ),
    ("report", "Spam and abuse reports from users", ""),
    (
        "room",
        "Chat rooms",
        "list show create settings set kick affiliation visits message destroy administrators",
    ),
    (
        "room.administrators",
        "Groups whose members own every room on their host",
        "",
    ),
    (
        "room.affiliation",
        "A room's owners, administrators, members and bans",
        "list set",
    ),
    ("room.message", "A room's message archive", "search delete"),
    ("room.service", "Additional chat room (MUC) domains", ""),
    (
        "room.webhook",
        "Incoming webhooks: secret URLs for posting to a room",
        "",
    ),
    (
        "rule",
        "Rules: who can message whom, and which words and links are allowed",
        "",
    ),
    (
        "s2s",
        "Federation: connections to remote servers",
        "list test close block",
    ),
    (
        "sender",
        "Domains and accounts that message strangers or hit limits",
        "",
    ),
    ("session", "Live sessions", ""),
    (
        "auth-backend",
        "Authentication backends: LDAP, SQL, HTTP, tokens and single sign-on (SSO)",
        "list show test set",
    ),
    (
        "stranger",
        "Messages from strangers: reject, hold or release them",
        "policy",
    ),
    ("token", "REST API tokens", "add"),
    (
        "warning",
        "Health warnings: failed nodes, DNS problems and certificate problems",
        "",
    ),
    ("webhook", "Webhooks: URLs that receive events", ""),
];

/// A hand-written command, for anything that a single operation cannot express. The type's doc comment is its help
/// text.
pub(crate) trait CustomCommand: Args + 'static {
    /// Dot-separated command path, such as `room.destroy`.
    const COMMAND: &str;

    async fn run(self, client: &mut Client) -> Result<(), Failure>;
}

/// All commands that use the REST API.
pub struct Commands(Vec<Verb>);

struct Verb {
    path: &'static str,
    /// Adds the command's help text and arguments.
    augment: fn(clap::Command) -> clap::Command,
    run: for<'a> fn(&'a ArgMatches, &'a mut Client) -> LocalBoxFuture<'a, Result<(), Failure>>,
}

impl Default for Commands {
    fn default() -> Self {
        let mut commands = Self(Vec::new());
        api::declare(&mut commands);
        for declare in [
            account::declare,
            archive::declare,
            audit::declare,
            backup::declare,
            certificate::declare,
            cluster::declare,
            compliance::declare,
            group::declare,
            host::declare,
            import::declare,
            invite::declare,
            log::declare,
            property::declare,
            room::declare,
            auth_backend::declare,
            status::declare,
            token::declare,
            transfer::declare,
        ] {
            declare(&mut commands);
        }
        commands
    }
}

impl Commands {
    /// Builds the top-level commands, including their subcommands.
    #[must_use]
    pub fn top_level(&self) -> Vec<clap::Command> {
        self.subcommands("", "")
    }

    /// Runs the command selected by `arguments`.
    ///
    /// # Errors
    /// Fails if the command is unknown or returns an error.
    pub async fn run(&self, mut arguments: &ArgMatches, client: &mut Client) -> Result<(), Failure> {
        let mut words = Vec::new();
        while let Some((word, sub_matches)) = arguments.subcommand() {
            words.push(word);
            arguments = sub_matches;
        }
        let path = words.join(".");
        let verb = self.0.iter().find(|verb| verb.path == path);
        (verb.ok_or(Failure::Usage(format!("unknown command {path}")))?.run)(arguments, client).await
    }

    pub(crate) fn add_custom<H: CustomCommand>(&mut self) {
        self.0.push(Verb {
            path: H::COMMAND,
            augment: H::augment_args,
            run: |arguments, client| Box::pin(async { parse::<H>(arguments)?.run(client).await }),
        });
    }

    fn subcommands(&self, parent: &str, order: &str) -> Vec<clap::Command> {
        // Returns the last segment of `path` if it is a direct child of `parent`.
        let child_name = |path: &'static str| {
            if !path.starts_with(parent) {
                return None;
            }
            let (prefix, word) = path.rsplit_once('.').unwrap_or(("", path));
            (prefix == parent).then_some(word)
        };
        let verbs = self.0.iter().filter_map(|verb| {
            let command = with_optional_host((verb.augment)(clap::Command::new(child_name(verb.path)?)));
            let children = self.subcommands(verb.path, "list");
            Some(
                command
                    .args_conflicts_with_subcommands(!children.is_empty())
                    .subcommands(children),
            )
        });
        let nouns = NOUNS.iter().filter_map(|(path, help, order)| {
            let command = clap::Command::new(child_name(path)?)
                .about(help)
                .subcommands(self.subcommands(path, order));
            let command = command.visible_aliases((*path == "certificate").then_some("cert"));
            Some(command.subcommand_required(true).arg_required_else_help(true))
        });
        Self::sort_by_order(verbs.chain(nouns).collect(), order)
    }

    /// Sorts commands by their position in the space-separated `order`. Unlisted commands follow in their original
    /// order.
    #[must_use]
    pub fn sort_by_order(mut commands: Vec<clap::Command>, order: &str) -> Vec<clap::Command> {
        commands.sort_by_key(|command| {
            order
                .split(' ')
                .position(|word| word == command.get_name())
                .unwrap_or(usize::MAX)
        });
        let numbered = commands.into_iter().enumerate();
        numbered.map(|(index, command)| command.display_order(index)).collect()
    }
}

impl OperationTable for Commands {
    fn add<O: JsonOperation>(&mut self) {}

    fn add_with_command<O: JsonOperation + Command>(&mut self) {
        self.0.push(Verb {
            path: O::COMMAND,
            augment: O::augment_args,
            run: |arguments, client| Box::pin(run_operation::<O>(arguments, client)),
        });
    }

    fn add_download<O: Operation<Output = Download>>(&mut self, _media_type: &'static str) {}
}

async fn run_operation<O: JsonOperation + Command>(arguments: &ArgMatches, client: &mut Client) -> Result<(), Failure> {
    if O::NEEDS_SERVER {
        client.require_running()?;
    }
    let request = parse::<O>(arguments)?;
    if let Some(message) = request.usage_error() {
        return Err(Failure::Usage(message.to_owned()));
    }
    let result = client.call_all_pages(&request).await?;
    if let Some(warning) = request.offline_warning()
        && client.require_running().is_err()
    {
        eprintln!("hearth: {warning}");
    }
    client.output.print(&result, request.print(&result))
}

fn parse<A: Args>(arguments: &ArgMatches) -> Result<A, Failure> {
    A::from_arg_matches(arguments).map_err(|error| Failure::Usage(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_reachable_and_documented() {
        let commands = Commands::default();
        let root = clap::Command::new("hearth").subcommands(commands.top_level());
        root.clone().debug_assert();
        for Verb { path, .. } in &commands.0 {
            let found = path
                .split('.')
                .try_fold(&root, |command, word| command.find_subcommand(word));
            let command = found.unwrap_or_else(|| panic!("{path} is not in the help: add its noun to NOUNS"));
            assert!(command.get_about().is_some(), "{path} has no help");
            for argument in command.get_arguments() {
                assert!(
                    argument.get_help().is_some(),
                    "{path}: {} has no help",
                    argument.get_id()
                );
            }
        }
    }
}
