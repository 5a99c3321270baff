//! `hearth openfire`: moves groups and chat rooms from a running Openfire server.
//!
//! | to find | look in |
//! |---|---|
//! | requests to Openfire, and the values in its answers | `client` |
//! | groups | `groups` |
//! | chat rooms | `rooms` |

mod client;
mod groups;
mod rooms;

use std::{fs, path::PathBuf};

use clap::Args;
use serde::Serialize;

use crate::{Client, Commands, Failure, tree::Handmade};
use client::Openfire;
use ops::Printout;

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_handmade::<ImportOptions>();
}

/// Import groups and chat rooms, while both servers run. Before that, import the accounts with `account import`.
///
/// Openfire needs its plugin REST API. Existing groups and rooms are never changed. Messages and subjects of rooms are
/// left out, and so are rooms that are not permanent.
#[derive(Debug, Args)]
pub(crate) struct ImportOptions {
    /// Address of Openfire's console, such as `http://127.0.0.1:9099`. It must be on this machine, or a tunnel to
    /// another one: `ssh -N -L 9099:127.0.0.1:9090 MACHINE`.
    address: String,
    /// File with the secret key of the plugin.
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
    /// Host that gets the groups and rooms. Needed if there are several.
    #[arg(long)]
    host: Option<String>,
    /// Service of the chat rooms in Openfire.
    #[arg(long, default_value = "conference")]
    service: String,
    /// Owner for rooms whose owners have no account here.
    #[arg(long, value_name = "ADDRESS")]
    owner: Option<String>,
}

/// Result of an import.
#[derive(Debug, Default, Serialize)]
struct Imported {
    /// Number of new groups.
    groups: usize,
    /// Number of new rooms.
    rooms: usize,
    /// Number of groups and rooms that were there already.
    existing: usize,
    refused: Vec<Refused>,
}

/// Something that could not be imported.
#[derive(Debug, Serialize)]
struct Refused {
    what: String,
    reason: String,
}

impl Handmade for ImportOptions {
    const COMMAND: &str = "openfire.import";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client.require_running()?;
        let openfire = Openfire::new(&self.address, secret(&self)?)?;
        let host = client
            .host_or_only(self.host.clone())
            .await?
            .ok_or_else(several_hosts)?;
        let mut imported = Imported::default();
        groups::import(&openfire, &host, client, &mut imported).await?;
        rooms::import(&openfire, &host, &self, client, &mut imported).await?;
        let failure = (!imported.refused.is_empty()).then_some("not everything was imported");
        client
            .output
            .print(&imported, Printout::from(report(&imported)).with_failure(failure))
    }
}

fn several_hosts() -> Failure {
    Failure::Usage("there are several hosts: name the host with --host".to_owned())
}

fn secret(options: &ImportOptions) -> Result<String, Failure> {
    let path = &options.secret_file;
    let secret = fs::read_to_string(path);
    let secret = secret.map_err(|error| Failure::Usage(format!("{} cannot be read: {error}", path.display())))?;
    Ok(secret.trim().to_owned())
}

fn report(imported: &Imported) -> String {
    let Imported {
        groups,
        rooms,
        existing,
        refused,
    } = imported;
    let mut text = format!("groups added: {groups}; rooms added: {rooms}; there already: {existing}");
    for Refused { what, reason } in refused {
        text.push_str(&format!("\nrefused: {what}: {reason}"));
    }
    text
}

impl Imported {
    fn refuse(&mut self, what: String, reason: String) {
        self.refused.push(Refused { what, reason });
    }
}
