//! Stored messages that a client reads from the archive (XEP-0313), or gets as copies (XEP-0280), before it is available.
//!
//! They wait in the log as offline messages, too. So they are left out when these are sent (XEP-0313 §6.1.1), and the
//! client does not get them twice. A message that the archive does not keep is sent again: it would be lost with a copy
//! that does not arrive.

use std::{collections::HashSet, ops::RangeInclusive};

use storage::LogId;

use crate::Session;

/// Maximum number of messages that one session remembers.
const MESSAGES_MAX: usize = 1000;

/// Messages that a client has read, or will read.
#[derive(Debug, Default)]
pub(crate) struct ArchiveReads {
    read: HashSet<LogId>,
    /// Messages that the client will read, because it has said so at the resource binding.
    promised: Option<RangeInclusive<LogId>>,
}

impl Session {
    /// Notes stored messages that the client has got from the archive or as copies, before it takes messages itself.
    pub fn note_archive_read(&self, rows: impl IntoIterator<Item = LogId>) {
        let mut reads = self.archive_reads.lock();
        let space = MESSAGES_MAX.saturating_sub(reads.read.len());
        reads.read.extend(rows.into_iter().take(space));
    }

    /// Notes that the client will read these messages from the archive.
    pub fn leave_to_archive(&self, rows: RangeInclusive<LogId>) {
        self.archive_reads.lock().promised = Some(rows);
    }

    /// Whether the client gets this archived message from the archive, and not as an offline message.
    #[must_use]
    pub fn reads_from_archive(&self, row: LogId) -> bool {
        let reads = self.archive_reads.lock();
        reads.read.contains(&row) || reads.promised.as_ref().is_some_and(|promised| promised.contains(&row))
    }
}
