//! Changes that depend on the stored values, such as adding an entry to a list. None of them may undo another one that
//! is made at the same time, on this node or another.

use super::SetProperty;
use crate::operation::prelude::*;

/// Attempts to make a change while others change properties, too.
const ATTEMPTS_MAX: usize = 20;

/// Changes entries of a list, for all servers.
pub(crate) async fn change_list(
    cx: Call<'_>,
    name: &str,
    change: impl Fn(&mut Vec<String>) -> Result<(), OpsError> + Send + Sync,
) -> Result<(), OpsError> {
    let change = &change;
    read_and_set(cx, |version| async move {
        let before = cx.properties.effective_list(name).await?;
        let mut list = before.clone();
        change(&mut list)?;
        if list != before {
            let read_version = Some(version);
            cx.call(SetProperty {
                read_version,
                ..SetProperty::of(name, &list.join(","))
            })
            .await?;
        }
        Ok(())
    })
    .await
}

/// Runs `change`, which reads values, and then sets new ones with the version that it gets. If a property has changed in
/// between, nothing is set and `change` runs again.
pub(crate) async fn read_and_set<F>(cx: Call<'_>, change: impl Fn(i64) -> F + Send + Sync) -> Result<(), OpsError>
where
    F: Future<Output = Result<(), OpsError>> + Send,
{
    let mut attempts = 1;
    loop {
        match change(cx.storage.properties().version().await?).await {
            Err(OpsError::ChangedSince(_)) if attempts < ATTEMPTS_MAX => attempts += 1,
            done => return done,
        }
    }
}
