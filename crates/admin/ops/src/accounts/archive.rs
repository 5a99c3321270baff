//! Operations on an account's message archive (MAM). The search code is shared with room archives.

use protocol::{Jid, xep::full_text::searchable_text};
use storage::{
    ArchiveFilter, ArchiveLimitOverrides, LogDirection, LogId, LogOwner, PageEnd, ServerClock, Storage, StoredMessage,
};

use super::account_audit_entry;
use crate::{lookup::audit_jid, operation::prelude::*};

/// Maximum number of matches per page.
const MAX_MATCHES: usize = 50;
/// Maximum number of messages scanned per page.
const MAX_SCANNED: usize = 5000;
/// Rows fetched per database query.
const PAGE_ROWS: u32 = 100;

/// Show the time range and retention limits of an account's archive.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowArchive {
    /// Bare JID of the account.
    pub jid: String,
}

/// Metadata about an account's archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Archive {
    /// Time of the oldest message. Null if the archive is empty.
    pub first_at: Option<Timestamp>,
    /// Time of the newest message.
    pub last_at: Option<Timestamp>,
    /// Retention limits for this archive.
    pub limits: ArchiveLimits,
}

/// Archive retention limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ArchiveLimits {
    /// Retention period in days, or 0 to keep messages forever. If null, the value is inherited from the host or the
    /// archive.retention_days property.
    pub keep_days: Option<u32>,
    /// Maximum number of messages per account, or 0 for no limit. If null, the value is inherited from the host or the
    /// archive.max_messages property.
    pub max_messages: Option<u32>,
}

impl Operation for ShowArchive {
    const NAME: &str = "account.archive.show";
    const ROUTE: Route = Route::get("/accounts/{jid}/archive");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Archive;

    async fn run(self, cx: Call<'_>) -> Result<Archive, OpsError> {
        let id = cx.account(&self.jid).await?.account.id;
        let ends = cx.storage.log().archive_ends(id.into()).await?;
        Ok(Archive {
            first_at: ends.map(|ends| cx.storage.clock().id_to_time(ends.first)),
            last_at: ends.map(|ends| cx.storage.clock().id_to_time(ends.last)),
            limits: ArchiveLimits::from_stored(cx.storage.archives().account_limits(id).await?),
        })
    }
}

/// Set the retention limits for an account's archive. They take effect at the next hourly cleanup.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetArchiveLimits {
    /// Bare JID of the account.
    pub jid: String,
    /// New retention limits.
    pub body: ArchiveLimits,
}

impl Operation for SetArchiveLimits {
    const NAME: &str = "account.archive.limits";
    const ROUTE: Route = Route::put("/accounts/{jid}/archive/limits").body("ArchiveLimits");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid).after(self.body.describe()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let id = cx.writable_account(&self.jid).await?.account.id;
        Ok(cx
            .storage
            .archives()
            .set_account_limits(id, self.body.to_stored())
            .await?)
    }
}

impl ArchiveLimits {
    pub(crate) fn from_stored(stored: ArchiveLimitOverrides) -> Self {
        Self {
            keep_days: stored.max_days,
            max_messages: stored.max_messages,
        }
    }

    pub(crate) fn to_stored(self) -> ArchiveLimitOverrides {
        ArchiveLimitOverrides {
            max_days: self.keep_days,
            max_messages: self.max_messages,
        }
    }

    /// Formats the limits for the audit log.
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

/// Delete an account's archive. Pending offline messages are still delivered.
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
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = DeletedArchive;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<DeletedArchive, OpsError> {
        let id = cx.writable_account(&self.jid).await?.account.id;
        let deleted_messages = cx.storage.log().delete_archived(id.into(), None).await?;
        Ok(DeletedArchive { deleted_messages })
    }
}

/// Search an account's archive. Requires the owner role and is recorded in the audit log.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SearchArchive {
    /// Bare JID of the account.
    pub jid: String,
    /// Search criteria.
    pub body: MessageSearch,
}

/// Archive search criteria.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct MessageSearch {
    /// JID of the other party. If empty, all conversations are searched.
    pub with: String,
    /// Text to search for, ignoring case. If empty, every message matches.
    pub text: String,
    /// The `next` value of the previous page.
    pub before: Option<String>,
    /// Only messages at or after this time.
    #[serde(skip)]
    pub since: Option<Timestamp>,
    /// Only messages before this time.
    #[serde(skip)]
    pub until: Option<Timestamp>,
}

/// A page of matching messages, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchivePage {
    /// Messages on this page.
    pub messages: Vec<ArchivedMessage>,
    /// Cursor to pass as `before` for the next page. Null on the last page. An empty page can still have a cursor.
    pub next: Option<String>,
}

/// A message in an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchivedMessage {
    /// Message ID. Encoded as a string because it exceeds the integer range of many languages.
    pub id: String,
    /// When the server received the message.
    pub at: Timestamp,
    /// JID of the other party.
    pub other: String,
    /// Whether the user sent the message rather than received it.
    pub is_sent: bool,
    /// Message body. Null if there is none or it is encrypted.
    pub body: Option<String>,
}

impl Operation for SearchArchive {
    const NAME: &str = "account.archive.search";
    const ROUTE: Route = Route::post("/accounts/{jid}/archive/search").body("MessageSearch");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = ArchivePage;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.jid).after(self.body.describe()))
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
    /// Fails if `with` is not a valid JID, or on a database error.
    pub(crate) async fn find(&self, storage: &Storage, owner: LogOwner) -> Result<ArchivePage, OpsError> {
        let with = parse_jid_filter(&self.with)?;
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
        let needle = self.text.trim().to_lowercase();

        let mut messages = Vec::new();
        let mut scanned = 0;
        loop {
            let page = storage
                .log()
                .archived_messages(owner, &filter, PageEnd::Newest, PAGE_ROWS)
                .await?;
            let is_last = page.len() < PAGE_ROWS as usize;
            scanned += page.len();
            for row in page.iter().rev() {
                let message = ArchivedMessage::from_stored(row, clock);
                let body = message.body.as_deref().unwrap_or_default();
                if needle.is_empty() || body.to_lowercase().contains(&needle) {
                    messages.push(message);
                }
                filter.before = Some(row.id);
                if messages.len() == MAX_MATCHES {
                    break;
                }
            }
            let is_full = messages.len() == MAX_MATCHES || scanned >= MAX_SCANNED;
            if is_full || is_last {
                let cursor = if is_full { filter.before } else { None };
                let next = cursor.map(|id| id.raw().to_string());
                return Ok(ArchivePage { messages, next });
            }
        }
    }

    /// Describes the search for the audit log, omitting the search text because it may be private.
    pub(crate) fn describe(&self) -> String {
        let with = match self.with.trim() {
            "" => "messages".to_owned(),
            with => format!("messages with {}", audit_jid(with)),
        };
        if self.text.trim().is_empty() {
            with
        } else {
            format!("{with}, by text")
        }
    }
}

/// Parses a JID search filter. Returns `None` if it is blank.
pub(crate) fn parse_jid_filter(with: &str) -> Result<Option<Jid>, OpsError> {
    let jid = Some(with.trim()).filter(|with| !with.is_empty()).map(str::parse::<Jid>);
    jid.transpose()
        .map_err(|error| OpsError::InvalidInput(text!("invalid JID: {error}")))
}

impl ArchivedMessage {
    fn from_stored(row: &StoredMessage, clock: &ServerClock) -> Self {
        Self {
            id: row.id.raw().to_string(),
            at: clock.id_to_time(row.id),
            other: row.peer_jid(),
            is_sent: row.direction == LogDirection::Sent,
            body: searchable_text(&row.stanza),
        }
    }
}
