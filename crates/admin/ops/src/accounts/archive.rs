//! Archive of an account (MAM): the messages that its user has received and sent. Rooms have the same search.

use protocol::{Jid, xep::full_text::searchable_text};
use storage::{
    ArchiveFilter, LogDirection, LogId, LogOwner, OwnArchiveLimits, PageEnd, ServerClock, Storage, StoredMessage,
};

use super::account_change;
use crate::{lookup::logged_address, operation::prelude::*};

/// Messages on one page.
const FOUND_MAX: usize = 50;
/// Messages that are searched for one page.
const SEARCHED_MAX: usize = 5000;
/// Rows of one database query.
const PAGE_ROWS: u32 = 100;

/// Show the state of an account's archive.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowArchive {
    /// Bare JID of the account.
    pub jid: String,
}

/// Archive of an account, without its messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Archive {
    /// Time of the oldest message. None: the archive is empty.
    pub first_at: Option<Timestamp>,
    /// Time of the newest message.
    pub last_at: Option<Timestamp>,
    /// Limits of this archive.
    pub limits: ArchiveLimits,
}

/// Time for which an archive keeps messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ArchiveLimits {
    /// Age in days at which messages are deleted. 0: never. None: as for the host, or as the property archive.retention_days
    /// says.
    pub keep_days: Option<u32>,
    /// Maximum number of messages of one account. 0: no limit. None: as for the host, or as the property
    /// archive.max_messages says.
    pub max_messages: Option<u32>,
}

impl Operation for ShowArchive {
    const NAME: &str = "account.archive.show";
    const ROUTE: Route = Route::get("/accounts/{jid}/archive");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = Archive;

    async fn run(self, cx: Call<'_>) -> Result<Archive, OpsError> {
        let id = cx.account(&self.jid).await?.account.id;
        let ends = cx.storage.log().archive_ends(id.into()).await?;
        Ok(Archive {
            first_at: ends.map(|ends| cx.storage.clock().time_of(ends.first)),
            last_at: ends.map(|ends| cx.storage.clock().time_of(ends.last)),
            limits: ArchiveLimits::of(cx.storage.archives().account_limits(id).await?),
        })
    }
}

/// Set how long the archive of an account keeps messages. The next hourly clean-up applies it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetArchiveLimits {
    /// Bare JID of the account.
    pub jid: String,
    /// The limits.
    pub body: ArchiveLimits,
}

impl Operation for SetArchiveLimits {
    const NAME: &str = "account.archive.limits";
    const ROUTE: Route = Route::put("/accounts/{jid}/archive/limits").body("ArchiveLimits");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_change(&self.jid).after(self.body.describe()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let id = cx.account_to_change(&self.jid).await?.account.id;
        Ok(cx
            .storage
            .archives()
            .set_account_limits(id, self.body.to_stored())
            .await?)
    }
}

impl ArchiveLimits {
    pub(crate) fn of(stored: OwnArchiveLimits) -> Self {
        Self {
            keep_days: stored.max_days,
            max_messages: stored.max_messages,
        }
    }

    pub(crate) fn to_stored(self) -> OwnArchiveLimits {
        OwnArchiveLimits {
            max_days: self.keep_days,
            max_messages: self.max_messages,
        }
    }

    /// Limits as the audit log has them.
    pub(crate) fn describe(self) -> String {
        let part = |limit: Option<u32>, unit: &str| match limit {
            None => format!("{unit}: default"),
            Some(0) => format!("{unit}: no limit"),
            Some(limit) => format!("{unit}: {limit}"),
        };
        format!(
            "{}, {}",
            part(self.keep_days, "days"),
            part(self.max_messages, "messages")
        )
    }
}

/// Delete the archive of an account. Messages that wait for the user are still delivered.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DeleteArchive {
    /// Bare JID of the account.
    pub jid: String,
}

/// Result of deleting an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedArchive {
    /// Number of messages deleted.
    pub deleted_messages: u64,
}

impl Operation for DeleteArchive {
    const NAME: &str = "account.archive.delete";
    const ROUTE: Route = Route::delete("/accounts/{jid}/archive");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = DeletedArchive;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_change(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<DeletedArchive, OpsError> {
        let id = cx.account_to_change(&self.jid).await?.account.id;
        let deleted_messages = cx.storage.log().delete_archived(id.into(), None).await?;
        Ok(DeletedArchive { deleted_messages })
    }
}

/// Search an account's archive. Only owners may do this, and it is recorded in the audit log.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SearchArchive {
    /// Bare JID of the account.
    pub jid: String,
    /// The search.
    pub body: MessageSearch,
}

/// Search in an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct MessageSearch {
    /// Address of the other party. Empty: any.
    pub with: String,
    /// Text that the messages contain, ignoring case. Empty: any.
    pub text: String,
    /// The `next` value of the previous page.
    pub before: Option<String>,
    /// Only messages from this time on.
    #[serde(skip)]
    pub since: Option<Timestamp>,
    /// Only messages before this time.
    #[serde(skip)]
    pub until: Option<Timestamp>,
}

/// Messages that were found, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchivePage {
    /// The messages.
    pub messages: Vec<ArchivedMessage>,
    /// Value of `before` for the next page. None after the last page. A page without messages may have one.
    pub next: Option<String>,
}

/// A message in an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchivedMessage {
    /// ID. A string, because many languages cannot hold such a large number.
    pub id: String,
    /// Time at which the server got it.
    pub at: Timestamp,
    /// Address of the other party.
    pub other: String,
    /// Whether the user has sent it.
    pub is_sent: bool,
    /// Its text. None: it has no text, or is encrypted.
    pub body: Option<String>,
}

impl Operation for SearchArchive {
    const NAME: &str = "account.archive.search";
    const ROUTE: Route = Route::post("/accounts/{jid}/archive/search").body("MessageSearch");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = ArchivePage;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.jid).after(self.body.describe()))
    }

    async fn run(self, cx: Call<'_>) -> Result<ArchivePage, OpsError> {
        let id = cx.account(&self.jid).await?.account.id;
        self.body.find(&cx.storage, id.into()).await
    }
}

impl MessageSearch {
    /// Searches the archive of an account or a room.
    ///
    /// # Errors
    /// If `with` is not an address, or the database fails.
    pub(crate) async fn find(&self, storage: &Storage, owner: LogOwner) -> Result<ArchivePage, OpsError> {
        let with = searched_address(&self.with)?;
        let clock = storage.clock();
        let before = self.before.as_ref().map(|id| parse_id(id, "before")).transpose()?;
        let mut filter = ArchiveFilter {
            after: self
                .since
                .map(|since| LogId::from_raw(clock.first_id_at(since).raw() - 1)),
            before: before
                .map(LogId::from_raw)
                .or(self.until.map(|until| clock.end_id_at(until))),
            peer: with.as_ref().map(|with| with.bare_str().to_owned()),
            peer_resource: with.as_ref().and_then(Jid::resource).map(str::to_owned),
        };
        let wanted = self.text.trim().to_lowercase();
        let (mut messages, mut searched) = (Vec::new(), 0);
        loop {
            let page = storage
                .log()
                .archived(owner, &filter, PageEnd::Newest, PAGE_ROWS)
                .await?;
            let is_last = page.len() < PAGE_ROWS as usize;
            searched += page.len();
            for row in page.iter().rev() {
                let message = ArchivedMessage::of(row, clock);
                let body = message.body.as_deref().unwrap_or_default();
                if wanted.is_empty() || body.to_lowercase().contains(&wanted) {
                    messages.push(message);
                }
                filter.before = Some(row.id);
                if messages.len() == FOUND_MAX {
                    break;
                }
            }
            let is_full = messages.len() == FOUND_MAX || searched >= SEARCHED_MAX;
            if is_full || is_last {
                let next = filter.before.filter(|_| is_full).map(|id| id.raw().to_string());
                return Ok(ArchivePage { messages, next });
            }
        }
    }

    /// A search as the audit log has it. The searched text may be private.
    pub(crate) fn describe(&self) -> String {
        let with = match self.with.trim() {
            "" => "messages".to_owned(),
            with => format!("messages with {}", logged_address(with)),
        };
        if self.text.trim().is_empty() {
            with
        } else {
            format!("{with}, by text")
        }
    }
}

/// Parses the address in a search. `None` if there is none.
pub(crate) fn searched_address(with: &str) -> Result<Option<Jid>, OpsError> {
    let jid = Some(with.trim()).filter(|with| !with.is_empty()).map(str::parse::<Jid>);
    jid.transpose()
        .map_err(|error| OpsError::Field(text!("this is not an address: {error}")))
}

impl ArchivedMessage {
    fn of(row: &StoredMessage, clock: &ServerClock) -> Self {
        Self {
            id: row.id.raw().to_string(),
            at: clock.time_of(row.id),
            other: row.peer_address(),
            is_sent: row.direction == LogDirection::Sent,
            body: searchable_text(&row.stanza),
        }
    }
}
