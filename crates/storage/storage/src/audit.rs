//! Audit log of administrative actions.
//!
//! An entry is added before the action and completed after it, so that every action is recorded. The first change to
//! the database marks the entry in the same transaction. So an entry without an outcome shows whether anything was
//! changed.

use std::{pin::Pin, sync::Arc, time::Duration};

use base::aliases::NameKind;
use jiff::Timestamp;

use crate::{
    Cutoff, Events, LogClock, ServerClock, StorageError,
    db::{Db, Row, Sql, Transaction, args, audit_scope},
    events::{EventData, EventType, OperationData},
};

/// An administrative action that is about to start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewAuditEntry {
    /// The person or program that acts.
    pub actor: String,
    /// IP address of the client; `None` for local actions.
    pub address: Option<String>,
    /// Name of the node that runs the action.
    pub node: String,
    /// Name of the action, for example `account.lock`.
    pub operation: String,
    /// Object of the action, for example an address.
    pub target: String,
    /// The old value.
    pub before: Option<String>,
    /// The new value.
    pub after: Option<String>,
}

/// An entry of the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditEntry {
    /// The id. Later entries have greater ids.
    pub id: i64,
    /// Start of the action.
    pub at: Timestamp,
    /// The action.
    pub details: NewAuditEntry,
    /// Result of the action. `None` means that it is still running or that its node has stopped, and that it has not
    /// changed the database. [`AuditLog::CHANGED`] means the same, but the database was changed.
    pub outcome: Option<String>,
}

/// Filter for audit entries. Texts match exact substrings, and an empty text matches everything.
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
    /// Domain of the target: the domain itself or an address on it.
    pub host: String,
    /// Earliest time.
    pub since: Option<Timestamp>,
    /// End of the time range (exclusive).
    pub until: Option<Timestamp>,
    /// Only entries before the one with this id.
    pub before: Option<i64>,
}

/// Maximum clock difference between nodes. The time in an entry's id may be ahead of the entry's own time by this much.
const CLOCK_SKEW_MAX: Duration = Duration::from_hours(24);

/// The audit log.
#[derive(Clone)]
pub struct AuditLog {
    db: Db,
    clock: Arc<ServerClock>,
    ids: Arc<LogClock>,
    events: Events,
}

impl AuditLog {
    /// Maximum length of a text, in bytes. Longer texts are cut.
    pub const MAX_TEXT_BYTES: usize = 4 * 1024;
    /// Outcome of an action between its first change to the database and its end.
    pub const CHANGED: &str = audit_scope::CHANGED;
    /// Maximum number of entries that one call deletes.
    pub const DELETE_BATCH_SIZE: u64 = 500;
    /// Maximum length of an action's name, in bytes.
    const MAX_OPERATION_BYTES: usize = 64;

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>, ids: Arc<LogClock>, events: Events) -> Self {
        Self { db, clock, ids, events }
    }

    /// Adds an entry before an action starts, and returns its id.
    #[crate::boxed]
    pub async fn begin(&self, entry: &NewAuditEntry) -> Result<i64, StorageError> {
        const ADD: &str = "INSERT INTO audit_log (id, done_at, actor, address, node, action, target, value_before, \
                           value_after) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)";
        let id = self.ids.next_id();
        let values = args![
            id,
            self.clock.now(),
            cut(&entry.actor, Self::MAX_TEXT_BYTES),
            entry.address.as_deref(),
            entry.node.as_str(),
            cut(&entry.operation, Self::MAX_OPERATION_BYTES),
            cut(&entry.target, Self::MAX_TEXT_BYTES),
            entry.before.as_deref().map(|text| cut(text, Self::MAX_TEXT_BYTES)),
            entry.after.as_deref().map(|text| cut(text, Self::MAX_TEXT_BYTES)),
        ];
        // Actions can be nested. The entry of an inner action is not a change made by the outer one.
        audit_scope::outside(async {
            let mut tx = self.db.begin().await?;
            tx.execute(ADD, values).await?;
            if self.events.are_wanted(EventType::OperationStarted) {
                self.write_event(&mut tx, id.raw(), EventData::OperationStarted).await?;
            }
            tx.commit().await
        })
        .await?;
        Ok(id.raw())
    }

    /// Runs `work` as the action with this entry. Its first change to the database also marks the entry, in the same
    /// transaction. Work of other tasks, such as the writer of the message log, does not count.
    pub async fn during<T>(&self, id: i64, work: Pin<Box<dyn Future<Output = T> + Send + '_>>) -> T {
        audit_scope::during(id, work).await
    }

    /// Stores the outcome of an action.
    #[crate::boxed]
    pub async fn end(&self, id: i64, outcome: &str) -> Result<(), StorageError> {
        const END: &str = "UPDATE audit_log SET outcome = ? WHERE id = ? AND (outcome IS NULL OR outcome = ?)";
        let outcome = cut(outcome, Self::MAX_TEXT_BYTES);
        let values = args![outcome, id, Self::CHANGED];
        audit_scope::outside(async {
            if !self.events.are_wanted(EventType::OperationFinished) {
                return self.db.execute(END, values).await.map(drop);
            }
            let mut tx = self.db.begin().await?;
            tx.execute(END, values).await?;
            self.write_event(&mut tx, id, EventData::OperationFinished).await?;
            tx.commit().await
        })
        .await
    }

    /// Writes an event about an entry. The values before and after are left out: they may have texts of users.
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

    /// Replaces the outcome of an entry for failed console logins, which counts them.
    #[crate::boxed]
    pub async fn update_outcome(&self, id: i64, outcome: &str) -> Result<(), StorageError> {
        const UPDATE: &str = "UPDATE audit_log SET outcome = ? WHERE id = ? AND action = 'console.login-failed'";
        let outcome = cut(outcome, Self::MAX_TEXT_BYTES);
        self.db.execute(UPDATE, args![outcome, id]).await.map(|_| ())
    }

    /// Deletes the oldest entries from before `time` and returns their number. Deletes at
    /// most [`AuditLog::DELETE_BATCH_SIZE`], so that other queries do not wait long. A smaller result means that none
    /// are left.
    #[crate::boxed]
    pub async fn delete_batch_before(&self, time: Cutoff) -> Result<u64, StorageError> {
        // Ids grow with time, so the index of the ids finds the oldest entries.
        const DELETE: Sql = Sql::differing(
            "DELETE FROM audit_log WHERE id IN (SELECT id FROM audit_log WHERE id < ? AND done_at < ? ORDER BY id LIMIT ?)",
            "DELETE FROM audit_log WHERE id < ? AND done_at < ? ORDER BY id LIMIT ?",
        );
        let before = self.clock.end_id_at(crate::later(time.time(), CLOCK_SKEW_MAX));
        let limit = i64::try_from(Self::DELETE_BATCH_SIZE).unwrap_or(i64::MAX);
        self.db.execute(DELETE, args![before, time, limit]).await
    }

    /// Reads entries, the latest first.
    #[crate::boxed]
    pub async fn list(&self, filter: &AuditFilter, limit: u32) -> Result<Vec<AuditEntry>, StorageError> {
        // Substring functions instead of LIKE, because they have no wildcards.
        const PAGE: Sql = Sql::of_each(
            page!("instr(", "target || '/'"),
            page!("strpos(", "target || '/'"),
            page!("INSTR(", "CONCAT(target, '/')"),
        );
        let (actor, operation, target) = (filter.actor.as_str(), filter.operation.as_str(), filter.target.as_str());
        let (text, host) = (filter.text.as_str(), filter.host.as_str());
        // Entries record the name that a property had at the time, so search for both.
        let current_target = NameKind::Property.current(target);
        let original_target = NameKind::Property.original(current_target);
        let address_suffix = format!("@{host}/");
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
            address_suffix.as_str(),
            i64::from(limit)
        ];
        let rows = self.db.rows_descending(PAGE, values).await?;
        rows.iter().map(AuditEntry::read).collect()
    }
}

/// Builds the query. `$find` is the database's substring function. `$target` is the target followed by a slash, so that
/// a domain matches only at the end of an address.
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

/// Cuts a text to a maximum length.
fn cut(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

impl AuditEntry {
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
