//! The `hearth auth-backend set` and `hearth auth-backend test` commands.

use std::{
    fs::File,
    io::{self, Read},
};

use clap::Args;
use ops::{
    auth_backends::{BackendChange, SetBackend, TestBackend, format_report},
    settings::{Value, is_secret_name},
};

use crate::{Client, Commands, Failure, password::PasswordSource, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Set>();
    commands.add_custom::<Test>();
}

/// Maximum size of a setting read from a file.
const MAX_VALUE_BYTES: u64 = 64 * 1024;

#[derive(Debug, Args)]
struct BackendArgs {
    /// The host's domain.
    host: String,
    /// Backend name, such as ldap.
    name: String,
    /// A setting and its value. The manual lists the settings for each kind of backend. Passing an unknown setting also
    /// lists them.
    #[arg(value_name = "SETTING=VALUE", value_parser = parse_pair)]
    settings: Vec<(String, String)>,
    /// Read a setting's value from a file, or from standard input if FILE is -. Secrets must be passed this way.
    #[arg(long, value_name = "SETTING=FILE", value_parser = parse_pair)]
    file: Vec<(String, String)>,
    /// Kind of backend to create: ldap, sql, http, jwt or oidc. Default: the backend name.
    #[arg(long)]
    kind: Option<String>,
    /// Position among the host's backends, starting at 1. If a username exists in several backends, the first one is
    /// used.
    #[arg(long, value_name = "NUMBER")]
    position: Option<usize>,
}

/// Add or update an authentication backend. Omitted settings keep their current values.
#[derive(Debug, Args)]
pub(crate) struct Set {
    #[command(flatten)]
    backend: BackendArgs,
}

impl CustomCommand for Set {
    const COMMAND: &str = "auth-backend.set";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let body = self.backend.to_change()?;
        let BackendArgs { host, name, .. } = self.backend;
        let message = format!("saved authentication backend {name} for {host}");
        client.print(&SetBackend { host, name, body }, |()| message).await
    }
}

/// Preview the users and data that a backend provides with these settings, including skipped users. Makes no changes.
#[derive(Debug, Args)]
pub(crate) struct Test {
    #[command(flatten)]
    backend: BackendArgs,
    /// Look up only this user. If a password is given, also try to log in. For a token-based backend, pass a token as
    /// the password.
    #[arg(long = "user", value_name = "NAME")]
    user: Option<String>,
    #[command(flatten)]
    password: PasswordSource,
}

impl CustomCommand for Test {
    const COMMAND: &str = "auth-backend.test";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let change = self.backend.to_change()?;
        let BackendArgs { host, name, .. } = self.backend;
        let username = self.user.unwrap_or_default();
        let password = self.password.read_if_given(&username)?;
        client
            .print(
                &TestBackend {
                    host,
                    name,
                    change,
                    username,
                    password,
                },
                format_report,
            )
            .await
    }
}

impl BackendArgs {
    fn to_change(&self) -> Result<BackendChange, Failure> {
        let mut settings = self.settings.clone();
        if let Some((name, _)) = settings
            .iter()
            .find(|(name, value)| is_secret_name(name) && !value.is_empty())
        {
            return Err(Failure::Usage(format!(
                "arguments are visible to all users on this machine: pass the secret with --file {name}=FILE"
            )));
        }

        for (name, path) in &self.file {
            let value = read(path).map_err(|error| Failure::Usage(format!("failed to read {path}: {error}")))?;
            settings.push((name.clone(), value));
        }
        Ok(BackendChange {
            kind: self.kind.clone(),
            position: self.position,
            settings: settings
                .into_iter()
                .map(|(name, value)| (name, Value::Text(value)))
                .collect(),
        })
    }
}

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected SETTING=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Reads a file, or standard input for `-`, and strips trailing line breaks.
fn read(path: &str) -> io::Result<String> {
    let file: Box<dyn Read> = if path == "-" {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path)?)
    };
    let text = io::read_to_string(file.take(MAX_VALUE_BYTES + 1))?;
    if text.len() as u64 > MAX_VALUE_BYTES {
        return Err(io::Error::other("the value exceeds 64 KiB"));
    }
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
