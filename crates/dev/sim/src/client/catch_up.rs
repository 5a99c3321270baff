//! Tracks a device's position in an archive for MAM catch-up (XEP-0313).

use crate::history::Path;

/// The stanza IDs that a device has seen from one archive. Like a real app, the device assumes it has everything before
/// the latest ID, so it never backfills a gap left by the server.
#[derive(Default)]
pub(super) struct Cursor {
    seen: Vec<String>,
    /// Until the catch-up finishes, a live message must not move the cursor past the pages still to be fetched.
    pub(super) is_caught_up: bool,
}

impl Cursor {
    pub(super) fn advance(&mut self, stanza_id: &str, path: Path) {
        if self.is_caught_up || path == Path::CatchUp {
            self.seen.push(stanza_id.to_owned());
        }
    }

    pub(super) fn after(&self) -> Option<&str> {
        self.seen.last().map(String::as_str)
    }

    /// Falls back to the previous ID. Used when the server does not know the latest one, because that message was
    /// delivered but never committed to the archive.
    pub(super) fn rewind(&mut self) {
        self.seen.pop();
    }
}
