//! XEP-0386: Bind 2. Reports the archive's state to a client as part of resource binding.

use std::time::Duration;

use super::query::Archive;
use protocol::{Element, ns};
use router::{Context, Session};
use storage::{ArchiveEnds, LogId, StorageError};
use tokio::time::timeout;

use super::archive_reader;
use crate::ArchiveSettings;

/// Maximum time a login waits for archive metadata. After a timeout, the client can still request it separately.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the `<metadata/>` element, which identifies the first and last archived messages, for a client that has just
/// bound its resource.
///
/// A client that also enables carbons fetches missed messages from the archive (§4.2), so those are not delivered again
/// as offline messages.
pub(super) async fn on_bind(
    settings: &ArchiveSettings,
    cx: &Context,
    session: &Session,
    request: &Element,
) -> Option<Element> {
    let ends = timeout(TIMEOUT, prepare_catch_up(settings, cx, session, request)).await;
    let ends = ends.unwrap_or_else(|_| Err(StorageError::timed_out("failed to read the archive within 2 seconds")));
    match ends {
        Ok(ends) => Some(Archive::metadata(cx, ends)),
        Err(error) => {
            tracing::warn!(target: "archive", %error, "failed to read archive metadata during login");
            None
        }
    }
}

/// Looks up the archive's first and last IDs, and suppresses offline delivery of messages the client will fetch itself.
async fn prepare_catch_up(
    settings: &ArchiveSettings,
    cx: &Context,
    session: &Session,
    request: &Element,
) -> Result<Option<ArchiveEnds>, StorageError> {
    let account = &session.account;
    let ends = match cx.recent_archive_ends(session) {
        Some(ends) => ends,
        None => {
            archive_reader(settings, account.id.into(), &|_| None)
                .ends(cx, Some(&account.jid))
                .await?
        }
    };
    if let Some(ArchiveEnds {
        last, last_delivered, ..
    }) = ends
        && request.find("enable", ns::CARBONS).is_some()
    {
        // The client will only query for messages after the newest one it has seen, so only messages after
        // `last_delivered` can be left to that query. Older messages that no client has acked must still be delivered
        // as offline messages, or the client would never see them.
        let first = last_delivered.map_or(0, |id| id.raw() + 1);
        session.expect_archive_reads(LogId::from_raw(first)..=last);
    }
    Ok(ends)
}
