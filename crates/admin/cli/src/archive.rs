//! `hearth archive`, and `hearth room message`

use clap::Args;
use ops::{
    JsonOperation,
    accounts::{
        Archive, ArchiveLimits, ArchivePage, DeleteArchive, DeletedArchive, MessageSearch, SearchArchive,
        SetArchiveLimits, ShowArchive,
    },
    hosts::{SetHostArchiveLimits, ShowHostArchiveLimits},
    or_dash,
    rooms::{DeleteRoomArchive, SearchRoomArchive},
    time_text,
};

use crate::{Client, Commands, Confirmation, Failure, tree::Handmade};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_handmade::<Show>();
    commands.add_handmade::<Search>();
    commands.add_handmade::<Limit>();
    commands.add_handmade::<Delete>();
    commands.add_handmade::<SearchRoom>();
    commands.add_handmade::<DeleteOfRoom>();
}

/// Show the time of the oldest and the newest message, and the limits.
#[derive(Debug, Args)]
pub(crate) struct Show {
    /// Address, such as alice@localhost; or a host.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    address: String,
}

impl Handmade for Show {
    const COMMAND: &str = "archive.show";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        match self.address {
            jid if jid.contains('@') => client.print(&ShowArchive { jid }, details).await,
            host => client.print(&ShowHostArchiveLimits { host }, limits_lines).await,
        }
    }
}

fn details(archive: &Archive) -> String {
    format!(
        "oldest message: {}\nnewest message: {}\n{}",
        or_dash(archive.first_at.map(time_text)),
        or_dash(archive.last_at.map(time_text)),
        limits_lines(&archive.limits)
    )
}

fn limits_lines(limits: &ArchiveLimits) -> String {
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

/// Search the messages of a user, newest first. The audit log records each search.
#[derive(Debug, Args)]
pub(crate) struct Search {
    /// Address, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    address: String,
    /// Only messages with this address.
    #[arg(long, default_value = "", value_name = "ACCOUNT|DOMAIN")]
    with: String,
    #[command(flatten)]
    filter: Filter,
}

impl Handmade for Search {
    const COMMAND: &str = "archive.search";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = SearchArchive {
            jid: self.address,
            body: self.filter.with(self.with),
        };
        self.filter.print(&request, client).await
    }
}

/// Search the messages of a room, newest first. The audit log records each search.
#[derive(Debug, Args)]
pub(crate) struct SearchRoom {
    /// Address, such as garden@conference.localhost.
    room: String,
    /// Only messages of this address.
    #[arg(long, default_value = "", value_name = "ACCOUNT|DOMAIN")]
    with: String,
    #[command(flatten)]
    filter: Filter,
}

impl Handmade for SearchRoom {
    const COMMAND: &str = "room.message.search";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = SearchRoomArchive {
            room: self.room,
            body: self.filter.with(self.with),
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
    fn with(&self, with: String) -> MessageSearch {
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
        let found = client.call_for_pages(search, self.limit).await?;
        client
            .output
            .table(&found.messages, ["TIME", "", "ADDRESS", "TEXT"], |message| {
                let direction = if message.is_sent { "to" } else { "from" };
                [
                    time_text(message.at),
                    direction.to_owned(),
                    message.other.clone(),
                    or_dash(message.body.as_ref()),
                ]
            })
    }
}

/// Set how long messages are kept, for an account or for all accounts of a host.
#[derive(Debug, Args)]
pub(crate) struct Limit {
    /// Address, such as alice@localhost; or a host.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    address: String,
    /// Age at which messages are deleted; 0: never.
    #[arg(long, value_name = "DAYS")]
    days: Option<u32>,
    /// Maximum number of messages of an account; 0: no limit.
    #[arg(long, value_name = "NUMBER")]
    messages: Option<u32>,
}

impl Handmade for Limit {
    const COMMAND: &str = "archive.limit";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        // Without a value, the limit of the host or the general one counts.
        let body = ArchiveLimits {
            keep_days: self.days,
            max_messages: self.messages,
        };
        let done = format!("{} has new limits; the next hourly clean-up applies them", self.address);
        match self.address {
            jid if jid.contains('@') => client.print(&SetArchiveLimits { jid, body }, |()| done).await,
            host => client.print(&SetHostArchiveLimits { host, body }, |()| done).await,
        }
    }
}

/// Delete the archive of an account.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Address, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    address: String,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Handmade for Delete {
    const COMMAND: &str = "archive.delete";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        self.confirmation
            .require(&format!("Delete the archived messages of {}?", self.address))?;
        client.print(&DeleteArchive { jid: self.address }, deleted).await
    }
}

/// Delete all messages of a room.
#[derive(Debug, Args)]
pub(crate) struct DeleteOfRoom {
    /// Address, such as garden@conference.localhost.
    room: String,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Handmade for DeleteOfRoom {
    const COMMAND: &str = "room.message.delete";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        self.confirmation
            .require(&format!("Delete all messages of {}?", self.room))?;
        client.print(&DeleteRoomArchive { room: self.room }, deleted).await
    }
}

fn deleted(archive: &DeletedArchive) -> String {
    format!("messages deleted: {}", archive.deleted_messages)
}
