//! Ensures that the audit log shows whether an administrative action changed the database, even if the node crashes
//! partway through the action.
//!
//! An action's audit entry is created before the action runs and gets its outcome afterwards. In between, the action's
//! first write *marks* the entry: it sets the provisional outcome `PROVISIONAL_OUTCOME` in the same transaction.
//!
//! The entry's ID is held in a task-local rather than passed as an argument, so that no write path can forget the mark.
//! Spawned tasks do not inherit it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use super::{Transaction, args};
use crate::StorageError;

tokio::task_local! {
    static ACTION: Option<Arc<Action>>;
}

/// An administrative action in progress.
#[derive(Debug)]
struct Action {
    /// ID of the action's audit entry.
    entry: i64,
    /// Whether the mark has been committed.
    is_marked: AtomicBool,
}

/// Provisional outcome between an action's first write and its completion. Remains in place if the node stops in
/// between.
pub(crate) const PROVISIONAL_OUTCOME: &str = "changed the database; whether it came to its end is not known";

/// Runs `work` in the scope of the audit entry `entry`.
pub(crate) async fn with_entry<T>(entry: i64, work: impl Future<Output = T>) -> T {
    let action = Action {
        entry,
        is_marked: AtomicBool::new(false),
    };
    ACTION.scope(Some(Arc::new(action)), work).await
}

/// Runs `work` outside any audit scope. Used for writes to the audit log itself.
pub(crate) async fn without_entry<T>(work: impl Future<Output = T>) -> T {
    ACTION.scope(None, work).await
}

/// Returns the current action if its entry has not been marked yet.
fn unmarked_action() -> Option<Arc<Action>> {
    let action = ACTION.try_with(Clone::clone).ok().flatten();
    action.filter(|action| !action.is_marked.load(Ordering::Relaxed))
}

/// Returns `true` if the next write must mark an audit entry.
pub(super) fn needs_mark() -> bool {
    unmarked_action().is_some()
}

/// A mark that has been written but not yet committed.
pub(super) struct PendingMark(Option<Arc<Action>>);

impl PendingMark {
    /// Records that the transaction committed, so that later writes skip the mark.
    pub(super) fn set_committed(self) {
        if let Some(action) = self.0 {
            action.is_marked.store(true, Ordering::Relaxed);
        }
    }
}

/// Marks the current action's audit entry within `tx`.
///
/// # Errors
/// Fails if the entry is missing or cannot be written, in which case the change must not be committed either.
pub(super) async fn mark(tx: &mut Transaction) -> Result<PendingMark, StorageError> {
    const MARK: &str = "UPDATE audit_log SET outcome = ? WHERE id = ? AND (outcome IS NULL OR outcome = ?)";
    let Some(action) = unmarked_action() else {
        return Ok(PendingMark(None));
    };
    if tx
        .execute(MARK, args![PROVISIONAL_OUTCOME, action.entry, PROVISIONAL_OUTCOME])
        .await?
        == 0
    {
        return Err(StorageError::corrupt("the audit log has no entry for this change"));
    }
    Ok(PendingMark(Some(action)))
}
