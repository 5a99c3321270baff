//! Tracks a device's position in an archive for MAM catch-up (XEP-0313).

use crate::history::DeliveryPath;

/// The stanza IDs that a device has seen from one archive. Like a real app, the device assumes it has everything before
/// the latest ID, so it never backfills a gap left by the server.
#[derive(Default)]
pub(super) struct Cursor {
    seen_ids: Vec<String>,
    /// Until the catch-up finishes, a live message must not move the cursor past the pages still to be fetched.
    pub(super) is_caught_up: bool,
}

impl Cursor {
    pub(super) fn advance(&mut self, stanza_id: &str, path: DeliveryPath) {
        if self.is_caught_up || path == DeliveryPath::CatchUp {
            self.seen_ids.push(stanza_id.to_owned());
        }
    }

    pub(super) fn latest_id(&self) -> Option<&str> {
        self.seen_ids.last().map(String::as_str)
    }

    /// Falls back to the previous ID. Used when the server does not know the latest one, because that message was
    /// delivered but never committed to the archive.
    pub(super) fn rewind(&mut self) {
        self.seen_ids.pop();
    }
}
