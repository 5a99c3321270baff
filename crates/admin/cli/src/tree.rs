//! All commands: the nouns, the commands that operations declare, and the hand-made ones.

use clap::{ArgMatches, Args};
use futures_util::future::LocalBoxFuture;
use ops::{Command, Download, JsonOperation, Operation, Table};

use crate::{
    Client, Failure, account, archive, audit, backup, certificate, cluster, compliance, group, host, import, invite,
    log, property, room, short_names::with_optional_host, source, status, token, transfer,
};

/// The words that have commands below them: path, help, and the order of those commands. Others come after these.
const NOUNS: &[(&str, &str, &str)] = &[
    (
        "account",
        "Accounts: add, list, change, export and import",
        "add list find show password password-link lock unlock delete bulk deleted release device export import",
    ),
    ("account.device", "The clients that can log in to an account", ""),
    (
        "clock",
        "The server's clock: check it, or confirm the date after a jump",
        "",
    ),
    ("job", "Jobs: the regular work of the servers", ""),
    ("admin", "Administrators: accounts that may use the console", ""),
    (
        "archive",
        "Archives: the messages that users have received and sent",
        "",
    ),
    (
        "blocklist",
        "Addresses and domains that this server does not talk to, and shared lists of them",
        "",
    ),
    (
        "certificate",
        "Certificates of the hosts: list, import, request, order",
        "list import csr acme",
    ),
    (
        "certificate.acme",
        "Automatic certificates from an authority (ACME)",
        "",
    ),
    (
        "cluster",
        "The cluster: all servers that share a database",
        "status enable disable nodes caches",
    ),
    (
        "compliance",
        "The compliance archive of a host: all messages, with search, export and legal holds",
        "show enable disable search export",
    ),
    (
        "component",
        "Components: programs that serve a domain of their own, such as gateways to other networks",
        "",
    ),
    ("feed", "Feeds: events that a program reads", ""),
    ("file", "Uploaded files", "list"),
    ("group", "Groups of accounts, which can appear in rosters", ""),
    ("group.member", "Add and remove members and group administrators", ""),
    ("hook", "Hooks: programs that are asked before a decision", ""),
    ("host", "Hosts: the domains that are served", ""),
    ("import", "Take over another server with all its data", ""),
    ("lockout", "Addresses that are blocked after failed logins", ""),
    ("mail", "Mail: test its settings", ""),
    ("message", "Send a message for an account", ""),
    (
        "property",
        "System properties: settings that change while the server runs",
        "list get set unset",
    ),
    (
        "pubsub",
        "Data that accounts publish, and that users publish at the service of a host",
        "",
    ),
    (
        "registration",
        "Accounts that people have created themselves: where they came from, and their approval",
        "",
    ),
    ("report", "Reports of spam and abuse by users", ""),
    (
        "room",
        "Chat rooms",
        "list show create settings set kick affiliation visits message destroy administrators",
    ),
    (
        "room.administrators",
        "Groups whose members own all rooms of their host",
        "",
    ),
    (
        "room.affiliation",
        "Owners, administrators and members of a room, and who is banned",
        "list set",
    ),
    ("room.message", "Messages of a room", "search delete"),
    ("room.service", "Further domains with chat rooms", ""),
    ("room.webhook", "Secret addresses at which programs post to a room", ""),
    (
        "rule",
        "Rules: who may write to whom, and which words and links are allowed",
        "",
    ),
    (
        "s2s",
        "Connections with the servers of other domains",
        "list test close block",
    ),
    (
        "sender",
        "Domains and accounts that write to strangers or hit limits",
        "",
    ),
    ("session", "Live sessions", ""),
    (
        "auth-backend",
        "Sources of accounts: LDAP, SQL, HTTP, tokens, single sign-on",
        "list show test set",
    ),
    (
        "stranger",
        "Messages of strangers: refuse or hold them, and release those that are held",
        "policy",
    ),
    ("token", "Tokens for programs that use the REST API", "add"),
    (
        "warning",
        "Warnings: failed servers, and problems with DNS and certificates",
        "",
    ),
    ("webhook", "Webhooks: addresses that get events", ""),
];

/// A command that is more than one operation. The comment of the type is its help.
pub(crate) trait Handmade: Args + 'static {
    /// The words after `hearth`, separated by dots: `room.destroy`.
    const COMMAND: &str;

    async fn run(self, client: &mut Client) -> Result<(), Failure>;
}

/// All commands that use the REST API.
pub struct Commands(Vec<Verb>);

struct Verb {
    path: &'static str,
    /// Adds the help and the arguments.
    describe: fn(clap::Command) -> clap::Command,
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
            source::declare,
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
    /// The commands whose word comes right after `hearth`, each with those below it.
    #[must_use]
    pub fn first_words(&self) -> Vec<clap::Command> {
        self.below("", "")
    }

    /// Runs the command that the arguments of the program name.
    ///
    /// # Errors
    /// If the command fails, or is none of these.
    pub async fn run(&self, mut arguments: &ArgMatches, client: &mut Client) -> Result<(), Failure> {
        let mut words = Vec::new();
        while let Some((word, below)) = arguments.subcommand() {
            words.push(word);
            arguments = below;
        }
        let path = words.join(".");
        let verb = self.0.iter().find(|verb| verb.path == path);
        (verb.ok_or(Failure::Usage(format!("there is no command {path}")))?.run)(arguments, client).await
    }

    pub(crate) fn add_handmade<H: Handmade>(&mut self) {
        self.0.push(Verb {
            path: H::COMMAND,
            describe: H::augment_args,
            run: |arguments, client| Box::pin(async { parse::<H>(arguments)?.run(client).await }),
        });
    }

    fn below(&self, parent: &str, order: &str) -> Vec<clap::Command> {
        let word_of = |path: &'static str| {
            if !path.starts_with(parent) {
                return None;
            }
            let (above, word) = path.rsplit_once('.').unwrap_or(("", path));
            (above == parent).then_some(word)
        };
        let verbs = self.0.iter().filter_map(|verb| {
            let command = with_optional_host((verb.describe)(clap::Command::new(word_of(verb.path)?)));
            let others = self.below(verb.path, "list");
            Some(
                command
                    .args_conflicts_with_subcommands(!others.is_empty())
                    .subcommands(others),
            )
        });
        let nouns = NOUNS.iter().filter_map(|(path, help, order)| {
            let command = clap::Command::new(word_of(path)?)
                .about(help)
                .subcommands(self.below(path, order));
            let command = command.visible_aliases((*path == "certificate").then_some("cert"));
            Some(command.subcommand_required(true).arg_required_else_help(true))
        });
        Self::in_order(verbs.chain(nouns).collect(), order)
    }

    /// Sorts commands by the words in `order`. The others follow as they are.
    #[must_use]
    pub fn in_order(mut commands: Vec<clap::Command>, order: &str) -> Vec<clap::Command> {
        commands.sort_by_key(|command| {
            order
                .split(' ')
                .position(|word| word == command.get_name())
                .unwrap_or(usize::MAX)
        });
        let numbered = commands.into_iter().enumerate();
        numbered.map(|(place, command)| command.display_order(place)).collect()
    }
}

impl Table for Commands {
    fn add<O: JsonOperation>(&mut self) {}

    fn add_with_command<O: JsonOperation + Command>(&mut self) {
        self.0.push(Verb {
            path: O::COMMAND,
            describe: O::augment_args,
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
    if let Some(why) = request.wrong_arguments() {
        return Err(Failure::Usage(why.to_owned()));
    }
    let result = client.call_for_all(&request).await?;
    client.output.print(&result, request.print(&result))
}

fn parse<A: Args>(arguments: &ArgMatches) -> Result<A, Failure> {
    A::from_arg_matches(arguments).map_err(|error| Failure::Usage(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_below_a_noun_and_has_help_for_all_arguments() {
        let commands = Commands::default();
        let program = clap::Command::new("hearth").subcommands(commands.first_words());
        program.clone().debug_assert();
        for Verb { path, .. } in &commands.0 {
            let found = path
                .split('.')
                .try_fold(&program, |command, word| command.find_subcommand(word));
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
