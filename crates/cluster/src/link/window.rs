//! Send window for the ordered stream to one peer.
//!
//! **Invariant:** a message keeps its sequence number and stays in the window, across reconnects, until the peer
//! acknowledges having handled it or the window is closed.

use std::collections::VecDeque;
use std::time::Duration;

use base::failpoint::Failpoint;
use bytes::Bytes;
use tokio::time::Instant;

use crate::NodeId;

/// Number of unacknowledged messages that fills the window: a third of a second's worth at 50,000 messages per second.
pub const WINDOW_MESSAGES: usize = 16 * 1024;
/// Total size of unacknowledged messages that fills the window.
pub const WINDOW_BYTES: usize = 32 * 1024 * 1024;
/// Hard limit on the number of unacknowledged messages, as a multiple of the window.
const OVERFLOW_WINDOWS: usize = 64;
/// Hard limit on their total size, which bounds the memory that a stalled peer can tie up.
const OVERFLOW_BYTES: usize = 4 * WINDOW_BYTES;
/// Maximum backpressure delay per message.
///
/// There is no delay until the window is half full, by message count or by size. From there, the delay grows linearly
/// to this value, which slows busy senders to the peer's pace. A full window keeps queueing messages.
pub const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Queue of unacknowledged messages to one peer.
#[derive(Default)]
pub(crate) struct Window {
    messages: VecDeque<Bytes>,
    bytes: usize,
    /// Sequence number of the last acknowledged message. Numbering starts at 1.
    last_acked: u64,
    /// Sequence number of the last message passed to the current connection.
    last_sent: u64,
    /// Sequence number of the last message that needs a prompt ack.
    ack_requested_for: u64,
    /// ID of the connection that currently carries the stream.
    connection: Option<u64>,
    /// Set once the window has been drained and accepts no more messages.
    closed: bool,
    /// Set once a message has exceeded a hard limit. Never cleared, because the stream must not continue past a gap.
    has_overflowed: bool,
    /// The node that was first blamed for the overflow, and when.
    verdict: Option<(NodeId, Instant)>,
}

impl Window {
    /// Appends a message and returns how long the sender should pause. Hands the message back if the window has
    /// overflowed or is closed.
    pub(crate) fn push(&mut self, message: Bytes) -> Result<Duration, Bytes> {
        self.has_overflowed |=
            self.messages.len() >= OVERFLOW_WINDOWS * window_messages() || self.bytes + message.len() > OVERFLOW_BYTES;
        if self.closed || self.has_overflowed {
            return Err(message);
        }
        self.bytes += message.len();
        self.messages.push_back(message);
        Ok(self.backpressure_delay())
    }

    /// Asks for a prompt ack of the messages queued so far.
    pub(crate) fn request_ack(&mut self) {
        self.ack_requested_for = self.last_acked + self.messages.len() as u64;
    }

    pub(crate) fn needs_prompt_ack(&self, number: u64) -> bool {
        number <= self.ack_requested_for
    }

    pub(crate) fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Blames `suspect` for an overflow, unless a node is blamed already. Returns the verdict once it is `delay` old.
    pub(crate) fn blame(&mut self, suspect: NodeId, delay: Duration) -> Option<NodeId> {
        if !self.has_overflowed {
            return None;
        }
        let (node, blamed_at) = *self.verdict.get_or_insert_with(|| (suspect, Instant::now()));
        (blamed_at.elapsed() >= delay).then_some(node)
    }

    fn backpressure_delay(&self) -> Duration {
        let messages = pressure(self.messages.len(), window_messages());
        MAX_PAUSE.mul_f64(messages.max(pressure(self.bytes, WINDOW_BYTES)))
    }

    /// Switches to a new connection, resuming after sequence number `received`. Returns `false` if the peer claims to
    /// have received a message that was never queued.
    pub(crate) fn resume(&mut self, connection: u64, received: u64) -> bool {
        if received > self.last_acked + self.messages.len() as u64 {
            return false;
        }
        self.connection = Some(connection);
        self.last_sent = received.max(self.last_acked);
        true
    }

    /// Returns the next message to send, with its sequence number. Fails if `connection` has been replaced.
    pub(crate) fn next_to_send(&mut self, connection: u64) -> Result<Option<(u64, Bytes)>, ConnectionReplaced> {
        if self.connection != Some(connection) {
            return Err(ConnectionReplaced);
        }
        let index = usize::try_from(self.last_sent - self.last_acked).expect("bounded by the window");
        let message = self.messages.get(index).cloned();
        self.last_sent += u64::from(message.is_some());
        Ok(message.map(|message| (self.last_sent, message)))
    }

    /// Discards acknowledged messages up to and including `seq`. Returns `false` if no such message was ever queued.
    pub(crate) fn ack(&mut self, seq: u64) -> bool {
        if seq > self.last_acked + self.messages.len() as u64 {
            return false;
        }
        while self.last_acked < seq {
            let message = self.messages.pop_front().expect("length checked above");
            self.bytes -= message.len();
            self.last_acked += 1;
        }
        self.last_sent = self.last_sent.max(self.last_acked);
        true
    }

    /// Closes the window and returns the unacknowledged messages in order.
    pub(crate) fn take_unacked(&mut self) -> Vec<Bytes> {
        self.connection = None;
        self.closed = true;
        self.bytes = 0;
        std::mem::take(&mut self.messages).into()
    }

    /// Returns the count and total size of the unacknowledged messages.
    pub(crate) fn usage(&self) -> (usize, usize) {
        (self.messages.len(), self.bytes)
    }
}

fn window_messages() -> usize {
    if Failpoint::FullLinks.is_active() {
        16
    } else {
        WINDOW_MESSAGES
    }
}

/// Returns 0 if at most half of `limit` is used, rising linearly to 1 when all of it is.
fn pressure(used: usize, limit: usize) -> f64 {
    let half = limit / 2;
    used.min(limit).saturating_sub(half) as f64 / half as f64
}

/// The stream has moved to another connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ConnectionReplaced;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn window(count: u8) -> Window {
        let mut window = Window::default();
        for number in 1..=count {
            window.push(Bytes::from(vec![number])).unwrap();
        }
        window
    }

    fn take_all(window: &mut Window, connection: u64) -> Vec<u64> {
        std::iter::from_fn(|| window.next_to_send(connection).unwrap())
            .map(|(number, message)| {
                assert_eq!(number, u64::from(message[0]), "sequence number should be stable");
                number
            })
            .collect()
    }

    #[test]
    fn new_connection_resumes_after_last_received_message() {
        let mut window = window(5);
        assert!(window.resume(1, 0));
        assert_eq!(take_all(&mut window, 1), [1, 2, 3, 4, 5]);
        assert!(window.ack(2));
        assert!(window.resume(2, 3));
        assert_eq!(window.next_to_send(1), Err(ConnectionReplaced));
        assert_eq!(take_all(&mut window, 2), [4, 5]);
        assert!(!window.ack(6), "ack beyond the window should be rejected");
        assert!(!window.resume(3, 6));
        assert_eq!(
            window.take_unacked().len(),
            3,
            "received but unacked messages should be kept"
        );
        assert!(
            window.push(Bytes::new()).is_err(),
            "closed window should reject messages"
        );
    }

    #[test]
    fn backpressure_starts_at_half_window() {
        for (message, bound) in [
            (&[0; 1][..], WINDOW_MESSAGES),
            (&[0; 32 * 1024], WINDOW_BYTES / (32 * 1024)),
        ] {
            let mut window = Window::default();
            let pauses: Vec<_> = (0..bound)
                .map(|_| window.push(Bytes::copy_from_slice(message)).unwrap())
                .collect();
            let (first, second) = pauses.split_at(bound / 2);
            assert!(first.iter().all(Duration::is_zero));
            assert!(second.is_sorted() && !second[0].is_zero());
            assert_eq!(pauses[bound - 1], MAX_PAUSE);
            window.ack(bound as u64 / 2 + 1);
            assert!(window.backpressure_delay().is_zero());
        }
    }

    #[test]
    fn full_window_queues_until_overflow_which_is_final() {
        for (size, limit) in [(0, OVERFLOW_WINDOWS * WINDOW_MESSAGES), (1024, OVERFLOW_BYTES / 1024)] {
            let message = Bytes::from(vec![0; size]);
            let mut window = Window::default();
            for _ in 0..limit {
                window.push(message.clone()).unwrap();
            }
            assert_eq!(window.backpressure_delay(), MAX_PAUSE);
            assert!(!window.has_overflowed());

            assert!(window.push(message.clone()).is_err());
            assert!(window.ack(100));
            assert!(window.push(message).is_err(), "stream should not continue past a gap");
            assert!(window.has_overflowed());
            assert_eq!(window.blame(NodeId(2), Duration::MAX), None);
            assert_eq!(window.blame(NodeId(1), Duration::ZERO), Some(NodeId(2)));
        }
    }
}
