//! Buffers a client's incoming stanzas while the session has stopped processing them. That happens when too many
//! responses are queued for the client, or too many of its stanzas are waiting for the database or a rate
//! limit.
//!
//! Simply pausing reads could deadlock: responses cannot be sent until the client acks earlier stanzas (XEP-0198), and
//! that ack may follow further stanzas in the input. The session therefore reads ahead to find it, and postpones the
//! stanzas in between.

use std::collections::VecDeque;

use protocol::{Element, StreamError, ns, stream::Frame};

/// Total size of postponed stanzas at which reading stops. This leaves room for one request per contact in a large
/// roster, which some clients send in a single burst.
pub(crate) const MAX_POSTPONED_BYTES: usize = 1024 * 1024;

/// Postponed frames, oldest first.
#[derive(Default)]
pub(super) struct PostponedFrames {
    frames: VecDeque<Postponed>,
    bytes: usize,
    /// Whether a buffered frame ends the stream, in which case no ack can follow.
    contains_stream_end: bool,
    /// Whether the frames are queued behind throttled stanzas. See the `throttled` module.
    is_throttled: bool,
}

#[expect(clippy::large_enum_variant, reason = "nearly all entries are frames")]
pub(super) enum Postponed {
    Frame(Result<Frame, StreamError>),
    /// A stanza that was answered out of turn. Stream management must still count it in order.
    Answered,
}

impl PostponedFrames {
    pub(super) fn push(&mut self, frame: Result<Frame, StreamError>) {
        self.contains_stream_end |= matches!(frame, Ok(Frame::Open(_) | Frame::Close) | Err(_));
        self.push_entry(Postponed::Frame(frame));
    }

    pub(super) fn push_answered(&mut self) {
        self.push_entry(Postponed::Answered);
    }

    fn push_entry(&mut self, entry: Postponed) {
        self.bytes += size(&entry);
        self.frames.push_back(entry);
    }

    pub(super) fn pop(&mut self) -> Option<Postponed> {
        let frame = self.frames.pop_front()?;
        self.bytes -= size(&frame);
        if self.frames.is_empty() {
            self.frames = VecDeque::new();
            self.is_throttled = false;
        }
        Some(frame)
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MAX_POSTPONED_BYTES
    }

    pub(super) fn contains_stream_end(&self) -> bool {
        self.contains_stream_end
    }

    pub(super) fn mark_throttled(&mut self) {
        self.is_throttled = true;
    }

    pub(super) fn is_throttled(&self) -> bool {
        self.is_throttled
    }
}

/// Returns whether a non-stanza element can be postponed. Only `<r/>` can, since its reply counts the stanzas that
/// precede it.
pub(super) fn can_be_postponed(element: &Element) -> bool {
    element.is("r", ns::STREAM_MANAGEMENT) && element.attributes.is_empty() && element.nodes.is_empty()
}

fn size(entry: &Postponed) -> usize {
    match entry {
        Postponed::Frame(Ok(Frame::Stanza(stanza))) => stanza.size(),
        Postponed::Frame(Ok(Frame::Malformed(malformed))) => malformed.stanza.size(),
        // A parsed element can be arbitrarily large, so nothing is read past it.
        Postponed::Frame(Ok(Frame::Element(element))) if !can_be_postponed(element) => MAX_POSTPONED_BYTES,
        _ => size_of::<Frame>(),
    }
}

#[cfg(test)]
mod tests {
    use protocol::{MessageType, Stanza};

    use super::*;

    fn stanza(number: usize) -> Result<Frame, StreamError> {
        Ok(Frame::Stanza(
            Stanza::message(MessageType::Chat).id(&number.to_string()),
        ))
    }

    #[test]
    fn buffer_is_fifo_and_bounded_by_size() {
        let mut postponed = PostponedFrames::default();
        let mut count = 0;
        while !postponed.is_full() {
            postponed.push(stanza(count));
            count += 1;
        }
        assert!(
            count * 100 < MAX_POSTPONED_BYTES,
            "{count} stanzas would exceed the memory limit"
        );
        for number in 0..count {
            let frame = postponed.pop();
            let is_next = |stanza: &Stanza| stanza.id.as_deref() == Some(&number.to_string());
            assert!(matches!(frame, Some(Postponed::Frame(Ok(Frame::Stanza(stanza)))) if is_next(&stanza)));
        }
        assert!(postponed.pop().is_none() && !postponed.is_full());
    }

    #[test]
    fn detects_end_of_stream() {
        let mut postponed = PostponedFrames::default();
        postponed.push(stanza(1));
        assert!(!postponed.contains_stream_end());
        postponed.push(Ok(Frame::Close));
        assert!(postponed.contains_stream_end());
    }
}
