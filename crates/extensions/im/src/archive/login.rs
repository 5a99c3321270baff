//! XEP-0386: clients that learn the state of their archive when they bind a resource.

use std::time::Duration;

use super::query::Archive;
use protocol::{Element, ns};
use router::{Context, Session};
use storage::{ArchiveEnds, LogId, StorageError};
use tokio::time::timeout;

use super::archive_of;
use crate::ArchiveSettings;

/// Time for which a login waits for the archive. Clients can ask for it later.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns `<metadata/>` for a client that has just bound its resource.
///
/// A client that also switches copies of messages on reads the others from the archive (§4.2). So these do not come as
/// offline messages as well.
pub(super) async fn bound(
    settings: &ArchiveSettings,
    cx: &Context,
    session: &Session,
    request: &Element,
) -> Option<Element> {
    let ends = timeout(TIMEOUT, ends(settings, cx, session, request)).await;
    let ends = ends.unwrap_or_else(|_| Err(StorageError::timed_out("the archive was not read within 2 seconds")));
    match ends {
        Ok(ends) => Some(Archive::metadata(cx, ends)),
        Err(error) => {
            tracing::warn!(target: "archive", %error, "could not tell a client the state of its archive");
            None
        }
    }
}

async fn ends(
    settings: &ArchiveSettings,
    cx: &Context,
    session: &Session,
    request: &Element,
) -> Result<Option<ArchiveEnds>, StorageError> {
    let account = &session.account;
    let ends = match cx.recent_archive_ends(session) {
        Some(ends) => ends,
        None => archive_of(settings, account.id.into(), &|_| None).ends(cx).await?,
    };
    if let Some(ArchiveEnds {
        last, last_delivered, ..
    }) = ends
        && request.find("enable", ns::CARBONS).is_some()
    {
        // It asks for what came after the last message that it knows. Earlier ones, which no client has acknowledged,
        // it would never get.
        let first = last_delivered.map_or(0, |known| known.raw() + 1);
        session.leave_to_archive(LogId::from_raw(first)..=last);
    }
    Ok(ends)
}
