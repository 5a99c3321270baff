//! Read-modify-write updates to properties, such as adding an entry to a list.
//!
//! Invariant: concurrent updates are never lost, even across nodes. Each write is conditional on the version that was
//! read, and is retried on conflict.

use super::SetProperty;
use crate::operation::prelude::*;

/// Maximum number of attempts under contention.
const MAX_ATTEMPTS: usize = 20;

/// Atomically edits a list property for all nodes.
pub(crate) async fn change_list(
    cx: Call<'_>,
    name: &str,
    change: impl Fn(&mut Vec<String>) -> Result<(), OpsError> + Send + Sync,
) -> Result<(), OpsError> {
    let change = &change;
    retry_on_conflict(cx, |version| async move {
        let before = cx.properties.effective_list(name).await?;
        let mut list = before.clone();
        change(&mut list)?;
        if list != before {
            let read_version = Some(version);
            cx.call(SetProperty {
                read_version,
                ..SetProperty::new(name, &list.join(","))
            })
            .await?;
        }
        Ok(())
    })
    .await
}

/// Runs a read-modify-write `change`, retrying if any property is modified concurrently.
///
/// `change` receives the current version and must make its write conditional on it.
pub(crate) async fn retry_on_conflict<F>(cx: Call<'_>, change: impl Fn(i64) -> F + Send + Sync) -> Result<(), OpsError>
where
    F: Future<Output = Result<(), OpsError>> + Send,
{
    let mut attempts = 1;
    loop {
        match change(cx.storage.properties().version().await?).await {
            Err(OpsError::ChangeSuperseded(_)) if attempts < MAX_ATTEMPTS => attempts += 1,
            result => return result,
        }
    }
}
