//! Operations on an account's offline queue.

use protocol::{Child, Stanza, ns};
use storage::{LogId, ServerClock};

use super::account_audit_entry;
use crate::operation::prelude::*;

const DELETE_BATCH_SIZE: u32 = 1_000;

/// List an account's offline messages.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListOfflineMessages {
    /// Bare JID of the account.
    pub jid: String,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of offline messages, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = WaitingPage)]
pub struct OfflineMessagePage {
    /// Messages on this page.
    pub messages: Vec<OfflineMessageInfo>,
    /// Total number of messages across all pages.
    pub total: u64,
    /// Total size of all messages, in bytes.
    pub bytes: u64,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// Metadata about an offline message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = WaitingMessage)]
pub struct OfflineMessageInfo {
    /// Message ID. Encoded as a string because it exceeds the integer range of many languages.
    pub id: String,
    /// Bare JID of the sender.
    pub from: String,
    /// When the message arrived.
    pub at: Timestamp,
    /// Stanza size in bytes.
    pub bytes: u64,
    /// When the message expires and can no longer be delivered. Null if never.
    pub expires_at: Option<Timestamp>,
}

impl Operation for ListOfflineMessages {
    const NAME: &str = "account.offline.list";
    const ROUTE: Route = Route::get("/accounts/{jid}/offline");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = OfflineMessagePage;

    async fn run(self, cx: Call<'_>) -> Result<OfflineMessagePage, OpsError> {
        let after = self.page.numeric_cursor()?.map(LogId::from_raw);
        let size = self.page.size()?;
        let log = cx.storage.log();
        let id = cx.account(&self.jid).await?.account.id.into();
        let usage = log.usage(id).await?;
        let mut stored = log.undelivered_messages(id, after, size + 1).await?;
        Ok(OfflineMessagePage {
            total: usage.rows,
            bytes: usage.bytes,
            next: truncate_page(&mut stored, size).map(|message| message.id.raw().to_string()),
            messages: stored
                .iter()
                .map(|row| OfflineMessageInfo::from_stored(row, log.clock()))
                .collect(),
        })
    }
}

/// Show an offline message's content. Requires the owner role and is recorded in the audit log.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ReadOfflineMessage {
    /// Bare JID of the account.
    pub jid: String,
    /// ID of the message.
    pub message: String,
}

/// An offline message with its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ReadMessage)]
pub struct OfflineMessageContent {
    /// Message metadata.
    pub message: OfflineMessageInfo,
    /// Message body. Null if there is none or it is encrypted.
    pub body: Option<String>,
    /// The complete stanza.
    pub xml: String,
}

impl Operation for ReadOfflineMessage {
    const NAME: &str = "account.offline.read";
    const ROUTE: Route = Route::post("/accounts/{jid}/offline/{message}/read");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = OfflineMessageContent;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let detail = format!("message {}", self.message);
        Some(Entry::new(&self.jid).after(detail))
    }

    async fn run(self, cx: Call<'_>) -> Result<OfflineMessageContent, OpsError> {
        let id = parse_id(&self.message, "message")?;
        let owner = cx.account(&self.jid).await?.account.id.into();
        // The message log can only be read from a cursor, so fetch the first message after `id - 1` and check its ID.
        let cursor = id.checked_sub(1).map(LogId::from_raw);
        let mut rows = cx.storage.log().undelivered_messages(owner, cursor, 1).await?;
        let stored = rows
            .pop()
            .filter(|stored| stored.id.raw() == id)
            .ok_or(OpsError::MessageNotFound)?;
        let stanza = Stanza::parse(&stored.stanza).ok();
        let body = stanza.as_ref().and_then(|stanza| stanza.find("body", ns::CLIENT));
        Ok(OfflineMessageContent {
            message: OfflineMessageInfo::from_stored(&stored, cx.storage.clock()),
            body: body.map(Child::text),
            xml: String::from_utf8_lossy(&stored.stanza).into_owned(),
        })
    }
}

/// Delete all of an account's offline messages. Copies already sent to a session are not affected.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DeleteOfflineMessages {
    /// Bare JID of the account.
    pub jid: String,
}

/// Result of deleting messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Deleted)]
pub struct DeletedMessageCount {
    /// Number of messages deleted.
    pub deleted_messages: u64,
}

impl Operation for DeleteOfflineMessages {
    const NAME: &str = "account.offline.delete";
    const ROUTE: Route = Route::delete("/accounts/{jid}/offline");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = DeletedMessageCount;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<DeletedMessageCount, OpsError> {
        let log = cx.storage.log();
        let id = cx.writable_account(&self.jid).await?.account.id;
        // Keep messages that arrive after this point.
        let cutoff = log.next_id();
        let mut deleted_messages = 0;
        let mut after = None;
        loop {
            let stored = log.undelivered_page(id.into(), after, DELETE_BATCH_SIZE).await?.rows;
            let ids: Vec<LogId> = stored
                .iter()
                .map(|message| message.id)
                .filter(|id| *id < cutoff)
                .collect();
            let Some(end) = ids.last() else { break };
            after = Some(*end);
            deleted_messages += ids.len() as u64;
            // Marking the messages as delivered removes them from the offline queue.
            log.acknowledge(id, ids);
            log.flush().await?;
        }
        Ok(DeletedMessageCount { deleted_messages })
    }
}

impl OfflineMessageInfo {
    fn from_stored(row: &storage::StoredMessage, clock: &ServerClock) -> Self {
        Self {
            id: row.id.raw().to_string(),
            from: row.peer.clone(),
            at: clock.id_to_time(row.id),
            bytes: row.stanza.len() as u64,
            expires_at: row.expires_at,
        }
    }
}
