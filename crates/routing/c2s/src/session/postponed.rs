//! Stanzas that a client has sent while too many answers wait for it, or too many of its stanzas for the database.
//!
//! The answers cannot be sent while too many acknowledgements of the client are missing (XEP-0198). The next
//! acknowledgement may arrive after further stanzas. So the server continues to read the stream for a while, and
//! handles these stanzas later.

use std::collections::VecDeque;

use protocol::{Element, StreamError, ns, stream::Frame};

/// Maximum size of the postponed stanzas, in bytes. When it is reached, the stream is not read any more. There is room
/// for a request about each contact of a large roster, which some clients send at once.
pub(crate) const POSTPONED_BYTES_MAX: usize = 1024 * 1024;

/// Postponed frames, oldest first.
#[derive(Default)]
pub(super) struct PostponedFrames {
    frames: VecDeque<Result<Frame, StreamError>>,
    bytes: usize,
    /// Nothing can follow the last of the frames, so there is no acknowledgement to wait for.
    has_end: bool,
}

impl PostponedFrames {
    pub(super) fn push(&mut self, frame: Result<Frame, StreamError>) {
        self.bytes += size(&frame);
        self.has_end |= matches!(frame, Ok(Frame::Open(_) | Frame::Close) | Err(_));
        self.frames.push_back(frame);
    }

    pub(super) fn pop(&mut self) -> Option<Result<Frame, StreamError>> {
        let frame = self.frames.pop_front()?;
        self.bytes -= size(&frame);
        if self.frames.is_empty() {
            self.frames = VecDeque::new();
        }
        Some(frame)
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= POSTPONED_BYTES_MAX
    }

    pub(super) fn has_end(&self) -> bool {
        self.has_end
    }
}

/// Whether an element can wait. Only `<r/>` does: it asks for the number of stanzas handled before it.
pub(super) fn can_be_postponed(element: &Element) -> bool {
    element.is("r", ns::STREAM_MANAGEMENT) && element.attributes.is_empty() && element.nodes.is_empty()
}

fn size(frame: &Result<Frame, StreamError>) -> usize {
    match frame {
        Ok(Frame::Stanza(stanza)) => stanza.size(),
        Ok(Frame::Malformed(malformed)) => malformed.stanza.size(),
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
    fn frames_come_back_in_order_and_are_limited_by_size() {
        let mut postponed = PostponedFrames::default();
        let mut count = 0;
        while !postponed.is_full() {
            postponed.push(stanza(count));
            count += 1;
        }
        assert!(
            count * 100 < POSTPONED_BYTES_MAX,
            "{count} stanzas need more memory than that"
        );
        for number in 0..count {
            let frame = postponed.pop();
            let is_next = |stanza: &Stanza| stanza.id.as_deref() == Some(&number.to_string());
            assert!(matches!(frame, Some(Ok(Frame::Stanza(stanza))) if is_next(&stanza)));
        }
        assert!(postponed.pop().is_none() && !postponed.is_full());
    }

    #[test]
    fn the_end_of_the_stream_is_noticed() {
        let mut postponed = PostponedFrames::default();
        postponed.push(stanza(1));
        assert!(!postponed.has_end());
        postponed.push(Ok(Frame::Close));
        assert!(postponed.has_end());
    }
}
