//! `hearth host delete`, `hearth directory` and `hearth s2s block`

use clap::Args;
use ops::{
    abuse::{Block, BlockResult},
    directories::{DirectoryChange, FoundInDirectory, SetDirectory, TestDirectory},
    hosts::DeleteHost,
};
use text::counted;

use crate::{Client, Commands, Failure, password::PasswordSource, tree::Handmade};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_handmade::<Delete>();
    commands.add_handmade::<Set>();
    commands.add_handmade::<Test>();
    commands.add_handmade::<BlockServer>();
}

/// Delete a domain with its groups, its accounts and all their data. This cannot be undone.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Domain, such as example.org.
    domain: String,
    /// The domain again, to confirm the deletion.
    #[arg(long, value_name = "DOMAIN")]
    confirm: String,
}

impl Handmade for Delete {
    const COMMAND: &str = "host.delete";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let Self { domain, confirm } = self;
        if domain != confirm {
            return Err(Failure::Usage(format!(
                "nothing was deleted: --confirm {confirm} is not {domain}"
            )));
        }
        let request = DeleteHost {
            host: domain.clone(),
            confirm: Some(confirm),
        };
        client
            .print(&request, |deleted| {
                format!("{domain} is deleted, with {}", deleted.counts())
            })
            .await
    }
}

#[derive(Debug, Args)]
struct DirectoryArgs {
    /// Host whose accounts are in the directory.
    host: String,
    #[command(flatten)]
    settings: DirectoryChange,
    #[command(flatten)]
    password: PasswordSource,
}

impl DirectoryArgs {
    /// The host, and the settings with the password.
    fn read(self) -> Result<(String, DirectoryChange), Failure> {
        let bind = self.settings.bind_dn.as_deref().unwrap_or("searches in the directory");
        let bind_password = self.password.read_if_given(bind)?;
        Ok((
            self.host,
            DirectoryChange {
                bind_password,
                ..self.settings
            },
        ))
    }
}

/// Set the directory of a host. Options that are left out keep their values.
#[derive(Debug, Args)]
pub(crate) struct Set {
    #[command(flatten)]
    arguments: DirectoryArgs,
}

impl Handmade for Set {
    const COMMAND: &str = "directory.set";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let (host, body) = self.arguments.read()?;
        let done = format!("the accounts of {host} are in this directory");
        client.print(&SetDirectory { host, body }, |()| done).await
    }
}

/// Print some people and groups that a directory has, with these options. Changes nothing.
#[derive(Debug, Args)]
pub(crate) struct Test {
    #[command(flatten)]
    arguments: DirectoryArgs,
}

impl Handmade for Test {
    const COMMAND: &str = "directory.test";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let (host, body) = self.arguments.read()?;
        client.print(&TestDirectory { host, body }, describe).await
    }
}

fn describe(found: &FoundInDirectory) -> String {
    let list = |names: &[String]| match names {
        [] => "none".to_owned(),
        names => names.join(", "),
    };
    let mut text = format!("people: {}\ngroups: {}", list(&found.people), list(&found.groups));
    if found.unnamed > 0 {
        text += &format!(
            "\n{} no usable name: is --name-attribute right?",
            counted(found.unnamed, "entry has", "entries have")
        );
    }
    text
}

/// Block a domain and its subdomains, as `hearth blocklist add` does.
#[derive(Debug, Args)]
pub(crate) struct BlockServer {
    /// Domain, such as example.org.
    domain: String,
}

impl Handmade for BlockServer {
    const COMMAND: &str = "s2s.block";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client
            .print(
                &Block {
                    address: self.domain,
                    reason: None,
                },
                BlockResult::line,
            )
            .await
    }
}
