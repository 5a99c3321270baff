//! Lets administrators omit the domain from arguments when the server has a single host. How an argument is expanded
//! depends on its clap value name:
//!
//! | value name | short form | expands to |
//! |---|---|---|
//! | `ACCOUNT` | `alice`, `alice/phone` | `alice@example.org`, `alice@example.org/phone` |
//! | `ACCOUNT\|DOMAIN` | `alice` | `alice@example.org` if that account exists, otherwise treated as a domain |
//! | `ROOM` | `garden` | `garden@conference.example.org` |
//! | `HOST`, as a required flag or the only positional argument | omitted | `example.org` |
//!
//! The host has to be queried from the server, so the arguments are parsed twice: once to find the short names, and
//! again with the expansions substituted.

use std::collections::HashMap;

use clap::{Arg, ArgMatches, Command};
use ops::{accounts::ShowAccount, properties::ShowProperty};
use serde_json::json;

use crate::{Client, Failure};

/// Placeholder default for `HOST`, shown in the help. The spaces prevent a collision with a real domain.
const ONLY_HOST: &str = "the only host";

/// Makes a command's `HOST` argument optional where omitting it is unambiguous.
pub(crate) fn with_optional_host(command: Command) -> Command {
    let has_one_positional = command.get_positionals().count() == 1;
    command.mut_args(|argument| {
        match value_name(&argument) == "HOST"
            && argument.is_required_set()
            && (has_one_positional || !argument.is_positional())
        {
            true => argument.required(false).default_value(ONLY_HOST),
            false => argument,
        }
    })
}

/// Parses the process arguments again, with short names expanded. `root` is the root command, and `arguments` is the
/// result of the first parse.
///
/// # Errors
/// Fails if a short name is used and the server has multiple hosts or does not respond.
pub async fn expand_short_names(
    root: Command,
    arguments: ArgMatches,
    client: &mut Client,
) -> Result<ArgMatches, Failure> {
    let mut command = &root;
    let mut matches = &arguments;
    let mut path = Vec::new();
    while let Some((word, sub_matches)) = matches.subcommand()
        && let Some(found) = command.find_subcommand(word)
    {
        (command, matches) = (found, sub_matches);
        path.push(word);
    }

    let mut names: HashMap<String, HashMap<String, String>> = HashMap::new();
    let mut hosts = None;
    for argument in command.get_arguments() {
        let id = argument.get_id().as_str();
        let kind = value_name(argument);
        let values = matches
            .get_raw(id)
            .into_iter()
            .flatten()
            .filter_map(|value| value.to_str());
        for short in values.filter(|value| is_short(kind, value)) {
            let hosts = match &mut hosts {
                Some(cached) => cached,
                unknown @ None => unknown.insert(client.hosts().await?),
            };
            if let Some(full) = full_name(argument, short, hosts, client).await? {
                names.entry(id.to_owned()).or_default().insert(short.to_owned(), full);
            }
        }
    }

    if names.is_empty() {
        return Ok(arguments);
    }
    let parsed = with_substitutions(root, &path, names).try_get_matches();
    parsed.map_err(|error| Failure::Usage(error.to_string()))
}

fn value_name(argument: &Arg) -> &str {
    let name = argument.get_value_names().and_then(<[_]>::first);
    name.map_or("", |name| name.as_str())
}

fn is_short(kind: &str, value: &str) -> bool {
    match kind {
        "HOST" => value == ONLY_HOST,
        // An empty value is either an omitted option or a mistake that the command itself reports.
        "ACCOUNT" | "ACCOUNT|DOMAIN" | "ROOM" => !value.trim().is_empty() && !value.contains('@'),
        _ => false,
    }
}

/// Expands a short name, or returns `None` to leave it unchanged.
async fn full_name(
    argument: &Arg,
    short: &str,
    hosts: &[String],
    client: &mut Client,
) -> Result<Option<String>, Failure> {
    let kind = value_name(argument);
    let short = short.trim();
    let [host] = hosts else {
        let advice = match (kind, argument.get_long()) {
            ("ACCOUNT|DOMAIN", _) => return Ok(None),
            ("HOST", Some(flag)) => format!("specify one with --{flag}"),
            ("HOST", None) => "specify one".to_owned(),
            _ => format!("specify the JID for {short}, including its domain"),
        };
        let hosts = hosts.join(", ");
        return Err(Failure::Usage(format!(
            "this server has several hosts ({hosts}): {advice}"
        )));
    };

    let (name, resource) = short.split_at(short.find('/').unwrap_or(short.len()));
    let account = format!("{name}@{host}");
    Ok(match kind {
        "HOST" => Some(host.clone()),
        "ROOM" => {
            let name = "muc.subdomain".to_owned();
            let subdomain = json!(client.call(&ShowProperty { name }).await?.value);
            match subdomain.as_str().unwrap_or_default() {
                "" => None,
                subdomain => Some(format!("{short}@{subdomain}.{host}")),
            }
        }
        "ACCOUNT" => Some(account + resource),
        _ if name.eq_ignore_ascii_case(host) => None,
        _ => {
            let found = client.try_call(&ShowAccount { jid: account.clone() }).await?;
            found.is_ok().then(|| account + resource)
        }
    })
}

/// Installs value parsers that substitute full names in the command at `path`. `names` maps each argument ID to its
/// substitutions.
fn with_substitutions(command: Command, path: &[&str], names: HashMap<String, HashMap<String, String>>) -> Command {
    if let [word, rest @ ..] = path {
        return command.mut_subcommand(word, |subcommand| with_substitutions(subcommand, rest, names));
    }
    // `mut_arg` would change the order of the arguments.
    command.mut_args(|argument| match names.get(argument.get_id().as_str()).cloned() {
        Some(full) => argument
            .value_parser(move |value: &str| Ok::<_, !>(full.get(value).map_or(value, String::as_str).to_owned())),
        None => argument,
    })
}
