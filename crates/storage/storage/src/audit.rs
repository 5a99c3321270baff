//! Audit log of administrative actions.
//!
//! An entry is inserted before its action starts, and its outcome is filled in afterward, so no action goes unrecorded.
//! In between, the transaction of the action's first database write also sets the provisional outcome
//! `AuditLog::CHANGED`. If the node crashes before the action finishes, the entry therefore still shows whether
//! anything changed.

use std::{pin::Pin, sync::Arc, time::Duration};

use base::aliases::NameKind;
use jiff::Timestamp;

use crate::{
    Cutoff, Events, LogClock, Redaction, ServerClock, StorageError,
    db::{Db, Row, Sql, Transaction, args, audit_scope},
    events::{EventData, EventType, OperationData},
};

/// An administrative action that is about to start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewAuditEntry {
    /// The user or API client performing the action.
    pub actor: String,
    /// IP address of the client; `None` for local actions.
    pub address: Option<String>,
    /// Name of the node that runs the action.
    pub node: String,
    /// Name of the action, for example `account.lock`.
    pub operation: String,
    /// Object of the action, such as a JID.
    pub target: String,
    /// The old value.
    pub before: Option<String>,
    /// The new value.
    pub after: Option<String>,
}

/// A stored audit log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditEntry {
    /// Entry ID, increasing over time.
    pub id: i64,
    /// When the action started.
    pub at: Timestamp,
    /// The details recorded when the action started.
    pub details: NewAuditEntry,
    /// Result of the action.
    ///
    /// An action that is still running, or whose node stopped before it finished, has no final result. Its outcome is
    /// [`AuditLog::CHANGED`] once it has written to the database, and `None` until then.
    pub outcome: Option<String>,
}

/// Filter for audit entries. Strings match as literal substrings, and an empty string matches everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditFilter {
    /// Substring of the actor.
    pub actor: String,
    /// Substring of the action's name.
    pub operation: String,
    /// Substring of the target.
    pub target: String,
    /// Substring of the old value, the new value or the outcome.
    pub text: String,
    /// Matches targets that are this domain or a JID on it.
    pub host: String,
    /// Start of the time range (inclusive).
    pub since: Option<Timestamp>,
    /// End of the time range (exclusive).
    pub until: Option<Timestamp>,
    /// Pagination cursor: matches only entries with a lower ID.
    pub before: Option<i64>,
}

/// Maximum clock skew between nodes. The timestamp in an entry's ID may be this far ahead of its `done_at`.
const MAX_CLOCK_SKEW: Duration = Duration::from_hours(24);

/// Storage handle for the audit log.
#[derive(Clone)]
pub struct AuditLog {
    db: Db,
    clock: Arc<ServerClock>,
    ids: Arc<LogClock>,
    events: Events,
}

impl AuditLog {
    /// Maximum length of a text field, in bytes. Longer values are truncated.
    pub const MAX_TEXT_BYTES: usize = 4 * 1024;
    /// Provisional outcome of an unfinished action that has already written to the database.
    pub const CHANGED: &str = audit_scope::PROVISIONAL_OUTCOME;
    /// Maximum number of entries that one call deletes.
    pub const DELETE_BATCH_SIZE: u64 = 500;
    /// Maximum length of an action's name, in bytes.
    const MAX_OPERATION_BYTES: usize = 64;

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>, ids: Arc<LogClock>, events: Events) -> Self {
        Self { db, clock, ids, events }
    }

    /// Inserts the entry for an action that is about to start, and returns its ID.
    #[crate::boxed]
    pub async fn begin(&self, entry: &NewAuditEntry) -> Result<i64, StorageError> {
        const ADD: &str = "INSERT INTO audit_log (id, done_at, actor, address, node, action, target, value_before, \
                           value_after) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)";
        let id = self.ids.next_id();
        let values = args![
            id,
            self.clock.now(),
            truncate(&entry.actor, Self::MAX_TEXT_BYTES),
            entry.address.as_deref(),
            entry.node.as_str(),
            truncate(&entry.operation, Self::MAX_OPERATION_BYTES),
            truncate(&entry.target, Self::MAX_TEXT_BYTES),
            entry.before.as_deref().map(|text| truncate(text, Self::MAX_TEXT_BYTES)),
            entry.after.as_deref().map(|text| truncate(text, Self::MAX_TEXT_BYTES)),
        ];
        // Actions can nest, and inserting an inner action's entry must not count as a write by the outer action.
        audit_scope::without_entry(async {
            let mut tx = self.db.begin().await?;
            tx.execute(ADD, values).await?;
            if self.events.has_subscribers(EventType::OperationStarted) {
                self.write_event(&mut tx, id.raw(), EventData::OperationStarted).await?;
            }
            tx.commit().await
        })
        .await?;
        Ok(id.raw())
    }

    /// Runs `work` in the scope of entry `id`, so that its first database write marks the entry in the same
    /// transaction.
    ///
    /// Writes by other tasks, such as the message log writer, are not tracked.
    pub async fn in_scope<T>(&self, id: i64, work: Pin<Box<dyn Future<Output = T> + Send + '_>>) -> T {
        audit_scope::with_entry(id, work).await
    }

    /// Stores the outcome of an action.
    #[crate::boxed]
    pub async fn end(&self, id: i64, outcome: &str) -> Result<(), StorageError> {
        const END: &str = "UPDATE audit_log SET outcome = ? WHERE id = ? AND (outcome IS NULL OR outcome = ?)";
        let outcome = truncate(outcome, Self::MAX_TEXT_BYTES);
        let values = args![outcome, id, Self::CHANGED];
        audit_scope::without_entry(async {
            if !self.events.has_subscribers(EventType::OperationFinished) {
                return self.db.execute(END, values).await.map(drop);
            }
            let mut tx = self.db.begin().await?;
            tx.execute(END, values).await?;
            self.write_event(&mut tx, id, EventData::OperationFinished).await?;
            tx.commit().await
        })
        .await
    }

    /// Writes an event for an entry, omitting the old and new values because they may contain user content.
    async fn write_event(
        &self,
        tx: &mut Transaction,
        id: i64,
        event: fn(OperationData) -> EventData,
    ) -> Result<(), StorageError> {
        const GET: &str = "SELECT actor, action, target, outcome FROM audit_log WHERE id = ?";
        let Some(row) = tx.row(GET, args![id]).await? else {
            return Ok(());
        };
        let data = OperationData {
            id: id.to_string(),
            actor: row.text(0)?,
            operation: row.text(1)?,
            target: row.text(2)?,
            outcome: row.maybe_text(3)?,
        };
        tx.write_events(self.events.create("", &event(data)).as_slice()).await
    }

    /// Overwrites the outcome of a `console.login-failed` entry, which holds a running count of failures.
    #[crate::boxed]
    pub async fn update_outcome(&self, id: i64, outcome: &str) -> Result<(), StorageError> {
        const UPDATE: &str = "UPDATE audit_log SET outcome = ? WHERE id = ? AND action = 'console.login-failed'";
        let outcome = truncate(outcome, Self::MAX_TEXT_BYTES);
        self.db.execute(UPDATE, args![outcome, id]).await.map(|_| ())
    }

    /// Redacts the values in the entries for changes to a property, under its current or its original name.
    ///
    /// An entry that covers several properties loses all its values, because they cannot be separated reliably.
    #[crate::boxed]
    pub async fn redact_property(&self, name: &str) -> Result<(), StorageError> {
        const BATCH_SIZE: u32 = 500;
        let mut filter = AuditFilter {
            operation: "property.".to_owned(),
            target: name.to_owned(),
            ..AuditFilter::default()
        };
        loop {
            let entries = self.list(&filter, BATCH_SIZE).await?;
            let Some(last) = entries.last() else { return Ok(()) };
            filter.before = Some(last.id);
            for entry in &entries {
                if entry.has_property_value(name) {
                    self.redact_values(entry).await?;
                }
            }
        }
    }

    async fn redact_values(&self, entry: &AuditEntry) -> Result<(), StorageError> {
        const VALUES: &str = "UPDATE audit_log SET value_before = ?, value_after = ? WHERE id = ?";
        const OUTCOME: &str = "UPDATE audit_log SET outcome = ? WHERE id = ?";
        self.db
            .execute(VALUES, args![Redaction::MASK, Redaction::MASK, entry.id])
            .await?;

        // A validation error quotes the rejected value.
        if entry.outcome.as_deref().unwrap_or_default().starts_with("refused: ") {
            let outcome = format!("refused: {}", Redaction::MASK);
            self.db.execute(OUTCOME, args![outcome.as_str(), entry.id]).await?;
        }
        Ok(())
    }

    /// Deletes the oldest entries before `time` and returns how many were deleted.
    ///
    /// Deletes at most [`AuditLog::DELETE_BATCH_SIZE`] to avoid blocking other queries. A smaller count means that none
    /// remain.
    #[crate::boxed]
    pub async fn delete_batch_before(&self, time: Cutoff) -> Result<u64, StorageError> {
        // IDs are time-ordered, so the primary key index yields the oldest entries first.
        const DELETE: Sql = Sql::with_mysql(
            "DELETE FROM audit_log WHERE id IN (SELECT id FROM audit_log WHERE id < ? AND done_at < ? ORDER BY id LIMIT ?)",
            "DELETE FROM audit_log WHERE id < ? AND done_at < ? ORDER BY id LIMIT ?",
        );
        let before = self.clock.end_id_at(crate::later(time.time(), MAX_CLOCK_SKEW));
        let limit = i64::try_from(Self::DELETE_BATCH_SIZE).unwrap_or(i64::MAX);
        self.db.execute(DELETE, args![before, time, limit]).await
    }

    /// Reads matching entries, newest first.
    #[crate::boxed]
    pub async fn list(&self, filter: &AuditFilter, limit: u32) -> Result<Vec<AuditEntry>, StorageError> {
        // Use substring functions rather than LIKE, which would interpret wildcards in the filter.
        const PAGE: Sql = Sql::per_dialect(
            page!("instr(", "target || '/'"),
            page!("strpos(", "target || '/'"),
            page!("INSTR(", "CONCAT(target, '/')"),
        );
        let actor = filter.actor.as_str();
        let operation = filter.operation.as_str();
        let target = filter.target.as_str();
        let text = filter.text.as_str();
        let host = filter.host.as_str();
        // A property may have been renamed since an entry was written, so search for both its current and its original
        // name.
        let current_target = NameKind::Property.current(target);
        let original_target = NameKind::Property.original(current_target);
        let jid_suffix = format!("@{host}/");
        let values = args![
            filter.before.unwrap_or(i64::MAX),
            filter.since.unwrap_or(Timestamp::MIN),
            filter.until.unwrap_or(Timestamp::MAX),
            actor,
            actor,
            operation,
            operation,
            target,
            current_target,
            original_target,
            text,
            text,
            text,
            text,
            host,
            host,
            jid_suffix.as_str(),
            i64::from(limit)
        ];
        let rows = self.db.rows_descending(PAGE, values).await?;
        rows.iter().map(AuditEntry::read).collect()
    }
}

/// Builds the list query. `$find` is the database's substring function. `$target` is the target with a slash appended,
/// so that a domain matches only a JID's whole domainpart.
macro_rules! page {
    ($find:literal, $target:literal) => {
        concat!(
            "SELECT id, done_at, actor, address, node, action, target, value_before, value_after, outcome FROM audit_log \
             WHERE id < ? AND done_at >= ? AND done_at < ? AND (? = '' OR ",
            $find,
            "actor, ?) > 0) AND (? = '' OR ",
            $find,
            "action, ?) > 0) AND (? = '' OR ",
            $find,
            "target, ?) > 0 OR ",
            $find,
            "target, ?) > 0) AND (? = '' OR ",
            $find,
            "COALESCE(value_before, ''), ?) > 0 OR ",
            $find,
            "COALESCE(value_after, ''), ?) > 0 OR ",
            $find,
            "COALESCE(outcome, ''), ?) > 0) AND (? = '' OR target = ? OR ",
            $find,
            $target,
            ", ?) > 0) ORDER BY id DESC LIMIT ?"
        )
    };
}
use page;

/// Truncates `text` to at most `bytes` bytes, on a character boundary.
fn truncate(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

impl AuditEntry {
    /// Returns whether the entry records a value for the property `name`. Its target may list several properties.
    fn has_property_value(&self, name: &str) -> bool {
        let mut targets = self.details.target.split(", ");
        self.details.after.is_some() && targets.any(|target| NameKind::Property.current(target) == name)
    }

    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            id: row.int(0)?,
            at: row.time(1)?,
            details: NewAuditEntry {
                actor: row.text(2)?,
                address: row.maybe_text(3)?,
                node: row.text(4)?,
                operation: row.text(5)?,
                target: row.text(6)?,
                before: row.maybe_text(7)?,
                after: row.maybe_text(8)?,
            },
            outcome: row.maybe_text(9)?,
        })
    }
}
