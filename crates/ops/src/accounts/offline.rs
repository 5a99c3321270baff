//! Offline messages of an account.

use protocol::{Child, Stanza, ns};
use storage::LogId;

use super::{Accounts, Found};
use crate::{Actor, OpsError, PAGE_MAX, audit::AuditAction, cut_page};

/// Offline messages of an account.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Waiting {
    /// Number of messages.
    pub count: u64,
    /// Size of all messages in bytes.
    pub bytes: u64,
    /// One page of messages, oldest first.
    pub messages: Vec<WaitingInfo>,
    /// ID to continue after; none: last page.
    pub next: Option<i64>,
}

/// An offline message without its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingInfo {
    /// ID of the message.
    pub id: i64,
    /// Bare JID of the sender.
    pub from: String,
    /// Time of arrival, in microseconds since 1970.
    pub at: i64,
    /// Size in bytes.
    pub bytes: u64,
    /// Expiry time, in microseconds since 1970; an expired message is not delivered.
    pub expires_at: Option<i64>,
}

/// An offline message with its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingMessage {
    /// Metadata.
    pub info: WaitingInfo,
    /// Body; none if there is none or it is encrypted.
    pub body: Option<String>,
    /// Complete stanza.
    pub xml: String,
}

/// Messages deleted in one step.
const DELETED_AT_A_TIME: u32 = 1_000;

impl Accounts {
    /// Counts the offline messages of an account and lists the page after this ID.
    ///
    /// # Errors
    /// If there is no such account, or the actor lacks permission.
    #[crate::boxed]
    pub async fn waiting(
        &self,
        actor: &Actor,
        address: &str,
        after: Option<i64>,
        limit: u32,
    ) -> Result<Waiting, OpsError> {
        let found = self.found(actor, address).await?;
        let (log, id) = (self.storage.log(), found.account.id.into());
        let usage = log.usage(id).await?;
        let limit = limit.clamp(1, PAGE_MAX);
        let after = after.map(LogId::from_raw);
        let mut rows = log.undelivered(id, after, limit + 1).await?;
        Ok(Waiting {
            count: usage.rows,
            bytes: usage.bytes,
            next: cut_page(&mut rows, limit).map(|row| row.id.raw()),
            messages: rows.iter().map(WaitingInfo::of).collect(),
        })
    }

    /// Returns one message with its content. Only owners may read it, and the audit log records it.
    ///
    /// # Errors
    /// If the actor is not an owner, or there is no such message.
    #[crate::boxed]
    pub async fn read_waiting(&self, actor: &Actor, address: &str, id: i64) -> Result<WaitingMessage, OpsError> {
        let action = AuditAction {
            after: Some(format!("message {id}")),
            ..AuditAction::new("account.offline.read", address)
        };
        let work = async {
            actor.require_owner()?;
            let found = self.found(actor, address).await?;
            let before = id.checked_sub(1).map(LogId::from_raw);
            let rows = self
                .storage
                .log()
                .undelivered(found.account.id.into(), before, 1)
                .await?;
            let row = rows.into_iter().find(|row| row.id.raw() == id);
            let row = row.ok_or(OpsError::NoMessage)?;
            let stanza = Stanza::parse(&row.stanza).ok();
            let body = stanza.as_ref().and_then(|stanza| stanza.find("body", ns::CLIENT));
            Ok(WaitingMessage {
                info: WaitingInfo::of(&row),
                body: body.map(Child::text),
                xml: String::from_utf8_lossy(&row.stanza).into_owned(),
            })
        };
        self.audit.record(actor, action, work).await
    }

    /// Deletes all offline messages of an account and returns their number. Sessions that already received a message
    /// keep it.
    ///
    /// # Errors
    /// If there is no such account, or the database fails.
    #[crate::boxed]
    pub async fn delete_waiting(&self, actor: &Actor, address: &str) -> Result<u64, OpsError> {
        let change = |found: Found| async move {
            let (log, id) = (self.storage.log(), found.account.id);
            // Messages that arrive from now on stay.
            let last = log.next_id();
            let (mut deleted, mut after) = (0, None);
            loop {
                let rows = log.undelivered_page(id.into(), after, DELETED_AT_A_TIME).await?.rows;
                let ids: Vec<LogId> = rows.iter().map(|row| row.id).filter(|id| *id < last).collect();
                let Some(end) = ids.last() else { break };
                after = Some(*end);
                deleted += ids.len() as u64;
                log.acknowledge(id, ids);
                log.flush().await?;
            }
            Ok(deleted)
        };
        let action = AuditAction::new("account.offline.delete", address);
        self.change(actor, action, change).await
    }
}

impl WaitingInfo {
    fn of(row: &storage::LogRow) -> Self {
        Self {
            id: row.id.raw(),
            from: row.peer.clone(),
            at: row.id.timestamp(),
            bytes: row.stanza.len() as u64,
            expires_at: row.expires_at,
        }
    }
}
