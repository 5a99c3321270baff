//! `hearth auth-backend set` and `hearth auth-backend test`

use std::{
    fs::File,
    io::{self, Read},
};

use clap::Args;
use ops::{
    settings::{Value, is_secret_name},
    sources::{SetSource, SourceChange, TestSource, printout},
};

use crate::{Client, Commands, Failure, password::PasswordSource, tree::Handmade};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_handmade::<Set>();
    commands.add_handmade::<Test>();
}

/// Maximum size of a value in a file.
const VALUE_BYTES_MAX: u64 = 64 * 1024;

#[derive(Debug, Args)]
struct SourceArgs {
    /// Domain of the host.
    host: String,
    /// Name of the source, such as ldap.
    name: String,
    /// A setting with its value. The manual lists the settings of each kind; an unknown one lists them, too.
    #[arg(value_name = "SETTING=VALUE", value_parser = pair)]
    settings: Vec<(String, String)>,
    /// Read the value of a setting from a file, or with - from standard input. Secrets can be given only in this way.
    #[arg(long, value_name = "SETTING=FILE", value_parser = pair)]
    file: Vec<(String, String)>,
    /// Kind of a new source: ldap, sql, http, jwt or oidc. Default: its name.
    #[arg(long)]
    kind: Option<String>,
    /// Its place in the order of the host's sources, from 1. If two have the same name of a person, the first one counts.
    #[arg(long, value_name = "NUMBER")]
    position: Option<usize>,
}

/// Add a source of accounts, or change one. Settings that are left out keep their values.
#[derive(Debug, Args)]
pub(crate) struct Set {
    #[command(flatten)]
    source: SourceArgs,
}

impl Handmade for Set {
    const COMMAND: &str = "auth-backend.set";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let (body, SourceArgs { host, name, .. }) = (self.source.change()?, self.source);
        let done = format!("the source {name} of {host} is saved");
        client.print(&SetSource { host, name, body }, |()| done).await
    }
}

/// Print who and what a source has with these settings, and who is left out. Changes nothing.
#[derive(Debug, Args)]
pub(crate) struct Test {
    #[command(flatten)]
    source: SourceArgs,
    /// Look only for this person. With a password, try to log in. For an issuer, the password is a token.
    #[arg(long = "user", value_name = "NAME")]
    person: Option<String>,
    #[command(flatten)]
    password: PasswordSource,
}

impl Handmade for Test {
    const COMMAND: &str = "auth-backend.test";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let (change, SourceArgs { host, name, .. }) = (self.source.change()?, self.source);
        let person = self.person.unwrap_or_default();
        let password = self.password.read_if_given(&person)?;
        client
            .print(
                &TestSource {
                    host,
                    name,
                    change,
                    person,
                    password,
                },
                printout,
            )
            .await
    }
}

impl SourceArgs {
    fn change(&self) -> Result<SourceChange, Failure> {
        let mut settings = self.settings.clone();
        if let Some((name, _)) = settings
            .iter()
            .find(|(name, value)| is_secret_name(name) && !value.is_empty())
        {
            return Err(Failure::Usage(format!(
                "every user of this machine can read arguments: give the secret with --file {name}=FILE"
            )));
        }
        for (name, path) in &self.file {
            let value = read(path).map_err(|error| Failure::Usage(format!("{path} cannot be read: {error}")))?;
            settings.push((name.clone(), value));
        }
        Ok(SourceChange {
            kind: self.kind.clone(),
            position: self.position,
            settings: settings
                .into_iter()
                .map(|(name, value)| (name, Value::Text(value)))
                .collect(),
        })
    }
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text
        .split_once('=')
        .ok_or("write the name of a setting, = and its value")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// The text of a file, without the line break at its end.
fn read(path: &str) -> io::Result<String> {
    let file: Box<dyn Read> = if path == "-" {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path)?)
    };
    let text = io::read_to_string(file.take(VALUE_BYTES_MAX + 1))?;
    if text.len() as u64 > VALUE_BYTES_MAX {
        return Err(io::Error::other("it has more than 64 KiB"));
    }
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
