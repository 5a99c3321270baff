//! The `hearth archive` and `hearth room message` commands.

use clap::Args;
use ops::{
    JsonOperation,
    accounts::{
        Archive, ArchiveLimits, ArchivePage, DeleteArchive, DeletedArchive, MessageSearch, SearchArchive,
        SetArchiveLimits, ShowArchive,
    },
    format_timestamp,
    hosts::{SetHostArchiveLimits, ShowHostArchiveLimits},
    or_dash,
    rooms::{DeleteRoomArchive, SearchRoomArchive},
};

use crate::{Client, Commands, Confirmation, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Show>();
    commands.add_custom::<Search>();
    commands.add_custom::<Limit>();
    commands.add_custom::<Delete>();
    commands.add_custom::<SearchRoom>();
    commands.add_custom::<DeleteRoomMessages>();
}

/// Show the retention limits and the times of the oldest and newest messages.
#[derive(Debug, Args)]
pub(crate) struct Show {
    /// Account JID, such as alice@localhost, or a host.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    jid: String,
}

impl CustomCommand for Show {
    const COMMAND: &str = "archive.show";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        match self.jid {
            jid if jid.contains('@') => client.print(&ShowArchive { jid }, format_archive).await,
            host => client.print(&ShowHostArchiveLimits { host }, format_limits).await,
        }
    }
}

fn format_archive(archive: &Archive) -> String {
    format!(
        "oldest message: {}\nnewest message: {}\n{}",
        or_dash(archive.first_at.map(format_timestamp)),
        or_dash(archive.last_at.map(format_timestamp)),
        format_limits(&archive.limits)
    )
}

fn format_limits(limits: &ArchiveLimits) -> String {
    let limit = |limit: Option<u32>| match limit {
        None => "default".to_owned(),
        Some(0) => "no limit".to_owned(),
        Some(limit) => limit.to_string(),
    };
    format!(
        "days: {}\nmessages: {}",
        limit(limits.keep_days),
        limit(limits.max_messages)
    )
}

/// Search a user's messages, newest first. Each search is recorded in the audit log.
#[derive(Debug, Args)]
pub(crate) struct Search {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    jid: String,
    /// Only messages exchanged with this JID.
    #[arg(long, default_value = "", value_name = "ACCOUNT|DOMAIN")]
    with: String,
    #[command(flatten)]
    filter: Filter,
}

impl CustomCommand for Search {
    const COMMAND: &str = "archive.search";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = SearchArchive {
            jid: self.jid,
            body: self.filter.to_search(self.with),
        };
        self.filter.print(&request, client).await
    }
}

/// Search a room's messages, newest first. Each search is recorded in the audit log.
#[derive(Debug, Args)]
pub(crate) struct SearchRoom {
    /// Room JID, such as garden@conference.localhost.
    room: String,
    /// Only messages from this JID.
    #[arg(long, default_value = "", value_name = "ACCOUNT|DOMAIN")]
    with: String,
    #[command(flatten)]
    filter: Filter,
}

impl CustomCommand for SearchRoom {
    const COMMAND: &str = "room.message.search";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = SearchRoomArchive {
            room: self.room,
            body: self.filter.to_search(self.with),
        };
        self.filter.print(&request, client).await
    }
}

#[derive(Debug, Args)]
struct Filter {
    /// Only messages that contain this text.
    #[arg(long, default_value = "")]
    text: String,
    /// Maximum number of messages.
    #[arg(long, default_value_t = 50)]
    limit: usize,
}

impl Filter {
    fn to_search(&self, with: String) -> MessageSearch {
        MessageSearch {
            with,
            text: self.text.clone(),
            ..MessageSearch::default()
        }
    }

    async fn print(
        &self,
        search: &impl JsonOperation<Output = ArchivePage>,
        client: &mut Client,
    ) -> Result<(), Failure> {
        let page = client.call_paginated(search, self.limit).await?;
        client
            .output
            .table(&page.messages, ["TIME", "", "JID", "TEXT"], |message| {
                let direction = if message.is_sent { "to" } else { "from" };
                [
                    format_timestamp(message.at),
                    direction.to_owned(),
                    message.other.clone(),
                    or_dash(message.body.as_ref()),
                ]
            })
    }
}

/// Set message retention for an account, or for all accounts on a host.
#[derive(Debug, Args)]
pub(crate) struct Limit {
    /// Account JID, such as alice@localhost, or a host.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    jid: String,
    /// Delete messages after this many days. 0 keeps them forever.
    #[arg(long, value_name = "DAYS")]
    days: Option<u32>,
    /// Maximum number of messages per account. 0 means no limit.
    #[arg(long, value_name = "NUMBER")]
    messages: Option<u32>,
}

impl CustomCommand for Limit {
    const COMMAND: &str = "archive.limit";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        // An omitted limit falls back to the host's or the server-wide value.
        let body = ArchiveLimits {
            keep_days: self.days,
            max_messages: self.messages,
        };
        let message = format!(
            "{} has new limits; they take effect at the next hourly cleanup",
            self.jid
        );
        match self.jid {
            jid if jid.contains('@') => client.print(&SetArchiveLimits { jid, body }, |()| message).await,
            host => client.print(&SetHostArchiveLimits { host, body }, |()| message).await,
        }
    }
}

/// Delete an account's message archive.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    jid: String,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl CustomCommand for Delete {
    const COMMAND: &str = "archive.delete";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        self.confirmation
            .require(&format!("Delete the archived messages for {}?", self.jid))?;
        client.print(&DeleteArchive { jid: self.jid }, format_deleted).await
    }
}

/// Delete all messages in a room.
#[derive(Debug, Args)]
pub(crate) struct DeleteRoomMessages {
    /// Room JID, such as garden@conference.localhost.
    room: String,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl CustomCommand for DeleteRoomMessages {
    const COMMAND: &str = "room.message.delete";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        self.confirmation
            .require(&format!("Delete all messages in {}?", self.room))?;
        client
            .print(&DeleteRoomArchive { room: self.room }, format_deleted)
            .await
    }
}

fn format_deleted(archive: &DeletedArchive) -> String {
    format!("messages deleted: {}", archive.deleted_messages)
}
