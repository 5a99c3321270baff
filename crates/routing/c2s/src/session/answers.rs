//! Answers that wait for their client. While there are too many, nothing more is done for it.
//!
//! The limit is far below that of the inbox: a client that asks faster than it reads is only slowed down, and not
//! closed. Stanzas from others do not count, so that a busy client can still send.

/// Size of the answers that may wait, in bytes.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

/// Stanzas that the client's own stanzas have put into its inbox.
#[derive(Debug, Default)]
pub(super) struct WaitingAnswers {
    /// Size of the answers, in bytes.
    bytes: usize,
    /// Size of the inbox up to the last answer, in bytes.
    up_to: usize,
}

impl WaitingAnswers {
    /// Records the size of the inbox before and after a stanza of the client was handled.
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

    /// Whether the client must take some before its next stanza is handled.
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
        // Others have sent a lot before.
        answers.record_handled(ANSWER_BYTES_MAX * 3, ANSWER_BYTES_MAX * 3);
        assert!(!answers.are_too_many());
        answers.record_handled(ANSWER_BYTES_MAX * 3, ANSWER_BYTES_MAX * 4);
        assert!(answers.are_too_many());
        // The answer is behind the other stanzas.
        answers.record_taken([ANSWER_BYTES_MAX, ANSWER_BYTES_MAX].into_iter());
        assert!(answers.are_too_many());
        answers.record_taken([ANSWER_BYTES_MAX, 1].into_iter());
        assert!(!answers.are_too_many());
        // Stanzas that others send afterwards do not count either.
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
