//! Marks the audit entry of an administrative action when the action changes the database, in the same transaction.
//!
//! The entry is stored in a task-local variable, not passed as an argument. An action may change data in many places,
//! and none of them can forget the mark this way. A task that an action spawns does not inherit the entry.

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
    /// Id of its audit entry.
    entry: i64,
    /// `true` if the entry is marked already.
    is_marked: AtomicBool,
}

/// Outcome of an audit entry between the action's first change and its end. It stays if the server stops in between.
pub(crate) const CHANGED: &str = "changed the database; whether it came to its end is not known";

/// Runs `work` as the action with this audit entry.
pub(crate) async fn during<T>(entry: i64, work: impl Future<Output = T>) -> T {
    let action = Action {
        entry,
        is_marked: AtomicBool::new(false),
    };
    ACTION.scope(Some(Arc::new(action)), work).await
}

/// Runs `work` outside of any action. Used for the audit log itself.
pub(crate) async fn outside<T>(work: impl Future<Output = T>) -> T {
    ACTION.scope(None, work).await
}

/// The current action, if its entry is not marked yet.
fn unmarked() -> Option<Arc<Action>> {
    let action = ACTION.try_with(Clone::clone).ok().flatten();
    action.filter(|action| !action.is_marked.load(Ordering::Relaxed))
}

/// Returns `true` if a change made now has to mark an audit entry.
pub(super) fn needs_mark() -> bool {
    unmarked().is_some()
}

/// A mark that is written, but not committed yet.
pub(super) struct Marked(Option<Arc<Action>>);

impl Marked {
    /// Call this after the commit.
    pub(super) fn committed(self) {
        if let Some(action) = self.0 {
            action.is_marked.store(true, Ordering::Relaxed);
        }
    }
}

/// Marks the audit entry of the current action in this transaction.
///
/// # Errors
/// If the entry is missing or cannot be written. Then the change must not be committed either.
pub(super) async fn mark(tx: &mut Transaction) -> Result<Marked, StorageError> {
    const MARK: &str = "UPDATE audit_log SET outcome = ? WHERE id = ? AND (outcome IS NULL OR outcome = ?)";
    let Some(action) = unmarked() else {
        return Ok(Marked(None));
    };
    if tx.execute(MARK, args![CHANGED, action.entry, CHANGED]).await? == 0 {
        return Err(StorageError::corrupt("the audit log has no entry for this change"));
    }
    Ok(Marked(Some(action)))
}
