//! Backpressure for clients that send requests faster than they read the responses.
//!
//! The session stops processing a client's stanzas while too many responses are queued. The threshold is far below the
//! inbox limit, so the client is throttled rather than disconnected. Stanzas from other senders are not counted, so a
//! client with heavy inbound traffic can still send.

/// Total size of queued responses at which processing pauses.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

/// Estimates how much of the inbox consists of responses to the client's own stanzas.
#[derive(Debug, Default)]
pub(super) struct WaitingAnswers {
    /// Total size of the queued responses.
    bytes: usize,
    /// Byte offset from the front of the inbox to the end of the last response.
    up_to: usize,
}

impl WaitingAnswers {
    /// Attributes any inbox growth to responses, given the inbox size before and after handling a client stanza.
    pub(super) fn record_handled(&mut self, before: usize, after: usize) {
        if after > before {
            self.bytes += after - before;
            self.up_to = after;
        }
    }

    /// Records that stanzas of these sizes were taken from the inbox.
    pub(super) fn record_taken(&mut self, sizes: impl Iterator<Item = usize>) {
        if self.up_to > 0 {
            self.up_to = self.up_to.saturating_sub(sizes.sum());
            self.bytes = self.bytes.min(self.up_to);
        }
    }

    /// Returns whether the client must read some responses before its next stanza is handled.
    pub(super) fn are_too_many(&self) -> bool {
        self.bytes >= ANSWER_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answers_that_still_wait_count() {
        let mut answers = WaitingAnswers::default();
        // The inbox already holds a large backlog from other senders.
        answers.record_handled(ANSWER_BYTES_MAX * 3, ANSWER_BYTES_MAX * 3);
        assert!(!answers.are_too_many());
        answers.record_handled(ANSWER_BYTES_MAX * 3, ANSWER_BYTES_MAX * 4);
        assert!(answers.are_too_many());
        // The response is still queued behind that backlog.
        answers.record_taken([ANSWER_BYTES_MAX, ANSWER_BYTES_MAX].into_iter());
        assert!(answers.are_too_many());
        answers.record_taken([ANSWER_BYTES_MAX, 1].into_iter());
        assert!(!answers.are_too_many());
        // Later stanzas from other senders do not count either.
        answers.record_taken([usize::MAX].into_iter());
        answers.record_handled(ANSWER_BYTES_MAX * 9, ANSWER_BYTES_MAX * 9 + 1);
        assert!(!answers.are_too_many());
    }

    #[test]
    fn many_small_answers_are_too_many_together() {
        let mut answers = WaitingAnswers::default();
        for number in 0..256 {
            assert!(!answers.are_too_many(), "{number}");
            answers.record_handled(number * 1024, (number + 1) * 1024);
        }
        assert!(answers.are_too_many());
    }
}
