//! Backpressure for clients that send requests faster than they read the responses.
//!
//! Responses wait in the session's inbox (its queue of stanzas for the client), and a full inbox closes the session. To
//! throttle such a client instead of disconnecting it, the session stops processing its stanzas well before the
//! responses fill the inbox. Stanzas from other senders are not counted, so a client with heavy inbound traffic can
//! still send.

/// Total size of queued responses at which processing pauses.
const MAX_RESPONSE_BYTES: usize = 256 * 1024;

/// Estimates how much of the inbox consists of responses to the client's own stanzas.
#[derive(Debug, Default)]
pub(super) struct QueuedResponses {
    /// Total size of the queued responses.
    bytes: usize,
    /// Byte offset from the front of the inbox to the end of the last response.
    end_offset: usize,
}

impl QueuedResponses {
    /// Attributes any inbox growth to responses, given the inbox size before and after handling a client stanza.
    pub(super) fn record_handled(&mut self, before: usize, after: usize) {
        if after > before {
            self.bytes += after - before;
            self.end_offset = after;
        }
    }

    /// Records that stanzas of these sizes were taken from the inbox.
    pub(super) fn record_taken(&mut self, sizes: impl Iterator<Item = usize>) {
        if self.end_offset > 0 {
            self.end_offset = self.end_offset.saturating_sub(sizes.sum());
            self.bytes = self.bytes.min(self.end_offset);
        }
    }

    /// Returns whether the client must read some responses before its next stanza is handled.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MAX_RESPONSE_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_queued_responses_count() {
        let mut responses = QueuedResponses::default();
        // The inbox already holds a large backlog from other senders.
        responses.record_handled(MAX_RESPONSE_BYTES * 3, MAX_RESPONSE_BYTES * 3);
        assert!(!responses.is_full());
        responses.record_handled(MAX_RESPONSE_BYTES * 3, MAX_RESPONSE_BYTES * 4);
        assert!(responses.is_full());
        // The response is still queued behind that backlog.
        responses.record_taken([MAX_RESPONSE_BYTES, MAX_RESPONSE_BYTES].into_iter());
        assert!(responses.is_full());
        responses.record_taken([MAX_RESPONSE_BYTES, 1].into_iter());
        assert!(!responses.is_full());
        // Later stanzas from other senders do not count either.
        responses.record_taken([usize::MAX].into_iter());
        responses.record_handled(MAX_RESPONSE_BYTES * 9, MAX_RESPONSE_BYTES * 9 + 1);
        assert!(!responses.is_full());
    }

    #[test]
    fn small_responses_add_up_to_limit() {
        let mut responses = QueuedResponses::default();
        for number in 0..256 {
            assert!(!responses.is_full(), "{number}");
            responses.record_handled(number * 1024, (number + 1) * 1024);
        }
        assert!(responses.is_full());
    }
}
