//! An open outgoing stream: sends the stanzas of its link.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use protocol::{Element, Stanza, ns, stream::Frame};
use stream::{Connection, ConnectionError, Outbox};
use tokio::time::{Instant, interval};
use tokio_util::sync::CancellationToken;

use crate::{Proof, Server, links::Link};

/// Interval of the check for timeouts.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time for the other server to read what was sent, and to acknowledge it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number and size of stanzas without an acknowledgement.
const UNACKED_MAX: usize = 1000;
const UNACKED_BYTES_MAX: usize = 1 << 20;

/// A stream on which the other server accepts stanzas.
pub(super) struct OutgoingStream {
    connection: Box<dyn Connection>,
    proof: Proof,
    is_encrypted: bool,
    /// Sent stanzas, if the other server acknowledges them.
    outbox: Option<Outbox<Sent>>,
    /// Time at which the other server last acknowledged a stanza, or had nothing to acknowledge. Without
    /// acknowledgements: at which it last read something, or had nothing to read.
    progress_at: Instant,
    /// Time of the last stanza.
    used_at: Instant,
}

/// Phase of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// It sends stanzas.
    Open,
    /// The server stops: it sends the stanzas that wait.
    Draining,
    /// It sends no more stanzas, and waits for acknowledgements.
    Ending,
}

/// A sent stanza.
struct Sent(Stanza);

impl AsRef<Stanza> for Sent {
    fn as_ref(&self) -> &Stanza {
        &self.0
    }
}

impl OutgoingStream {
    pub(super) fn new(connection: Box<dyn Connection>, proof: Proof, is_encrypted: bool, has_acks: bool) -> Self {
        let now = Instant::now();
        Self {
            connection,
            proof,
            is_encrypted,
            outbox: has_acks.then(Outbox::default),
            progress_at: now,
            used_at: now,
        }
    }

    pub(super) fn proof(&self) -> Proof {
        self.proof
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// Sends stanzas until the stream ends. Returns those that the other server should have acknowledged.
    pub(super) async fn serve(mut self, server: &Arc<Server>, link: &Link, closing: &CancellationToken) -> Vec<Stanza> {
        let idle = Duration::from_secs(server.settings.load().idle_secs);
        let mut checks = interval(CHECK_INTERVAL);
        let mut phase = Phase::Open;
        let is_lost = loop {
            if phase == Phase::Ending && self.is_acknowledged() {
                break false;
            }
            tokio::select! {
                frame = poll_fn(|cx| self.poll_frame(cx, link, phase)) => match frame {
                    Ok(Some(frame)) => {
                        if self.receive(frame, link) {
                            break false;
                        }
                        if phase == Phase::Ending {
                            // The last acknowledgement may have been too early for all stanzas.
                            self.request_ack();
                        }
                    }
                    Ok(None) => phase = self.end(),
                    Err(_) => break true,
                },
                _ = checks.tick() => {
                    if self.is_stuck() {
                        break true;
                    }
                    if link.queue.is_empty() && self.is_acknowledged() && self.used_at.elapsed() >= idle {
                        phase = self.end();
                    }
                }
                () = closing.cancelled(), if phase != Phase::Ending => phase = self.end(),
                () = server.stopping.cancelled(), if phase == Phase::Open => phase = Phase::Draining,
            }
        };
        if !is_lost {
            self.connection.close().await;
        }
        let unacknowledged = self.outbox.map(|mut outbox| outbox.take()).unwrap_or_default();
        unacknowledged.into_iter().map(|sent| sent.0).collect()
    }

    /// Begins to end the stream: only acknowledgements are awaited.
    fn end(&mut self) -> Phase {
        self.request_ack();
        Phase::Ending
    }

    /// Returns the next frame. Meanwhile it writes stanzas, as fast as the other server reads them. `None`: the server
    /// stops, and all stanzas are written.
    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        link: &Link,
        phase: Phase,
    ) -> Poll<Result<Option<Frame>, ConnectionError>> {
        loop {
            while phase != Phase::Ending
                && self.may_write()
                && let Poll::Ready(stanza) = link.queue.poll_next(cx)
            {
                self.write(stanza, link);
            }
            if phase == Phase::Draining && link.queue.is_empty() {
                return Poll::Ready(Ok(None));
            }
            let was_congested = self.connection.is_congested();
            let frame = self.connection.poll_next_frame(cx);
            if frame.is_ready() || !was_congested || self.connection.is_congested() {
                return frame.map_ok(Some);
            }
        }
    }

    fn may_write(&self) -> bool {
        let is_full = |outbox: &Outbox<Sent>| outbox.is_full(UNACKED_MAX, UNACKED_BYTES_MAX);
        !self.connection.is_congested() && !self.outbox.as_ref().is_some_and(is_full)
    }

    fn write(&mut self, stanza: Stanza, link: &Link) {
        self.connection.write_stanza(&stanza);
        self.used_at = Instant::now();
        if let Some(outbox) = &mut self.outbox {
            if outbox.is_empty() {
                self.progress_at = self.used_at;
            }
            outbox.push(Sent(stanza));
            if outbox.should_request() || outbox.is_full(UNACKED_MAX, UNACKED_BYTES_MAX) && outbox.needs_request() {
                outbox.request_ack(&mut *self.connection);
            }
        } else {
            link.release_oldest();
        }
    }

    /// Handles a frame of the other server. Returns whether the stream ends.
    fn receive(&mut self, frame: Frame, link: &Link) -> bool {
        match frame {
            Frame::Element(element) if element.is("a", ns::STREAM_MANAGEMENT) => !self.acknowledge(&element, link),
            Frame::Element(element) if element.is("error", ns::STREAM) => {
                tracing::debug!(target: "s2s", error = element.to_xml(), "another server reported an error");
                true
            }
            // The other server has a stream of its own for everything else.
            Frame::Element(_) | Frame::Stanza(_) | Frame::Malformed(_) => false,
            Frame::Open(_) | Frame::Close => true,
        }
    }

    /// Returns false if the number is wrong.
    fn acknowledge(&mut self, ack: &Element, link: &Link) -> bool {
        let Some(outbox) = &mut self.outbox else { return true };
        let Ok(acknowledged) = outbox.receive_ack(ack) else {
            return false;
        };
        for _ in acknowledged {
            link.release_oldest();
            // An acknowledgement of nothing is no progress: the stanzas would stay in memory.
            self.progress_at = Instant::now();
        }
        true
    }

    fn is_acknowledged(&self) -> bool {
        self.outbox.as_ref().is_none_or(Outbox::is_empty)
    }

    /// Requests an acknowledgement, if there are stanzas without one and none was requested yet.
    fn request_ack(&mut self) {
        if let Some(outbox) = &mut self.outbox
            && outbox.needs_request()
        {
            outbox.request_ack(&mut *self.connection);
        }
    }

    /// Requests an acknowledgement if one is due. Returns whether the other server neither reads nor acknowledges.
    fn is_stuck(&mut self) -> bool {
        self.request_ack();
        let has_read = self.connection.take_bytes_written() > 0 || !self.connection.is_congested();
        if has_read && self.is_acknowledged() {
            self.progress_at = Instant::now();
        }
        self.progress_at.elapsed() >= ANSWER_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::{MessageType, stream::Limits};
    use stream::{MessageConnection, memory_pair};
    use tokio::time::advance;

    use super::*;
    use crate::{
        Settings,
        links::{Links, Pair},
    };

    fn ack(h: u32) -> Frame {
        Frame::Element(Element::new("a", ns::STREAM_MANAGEMENT).attr("h", h.to_string()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_acknowledges_nothing_is_as_one_that_is_silent() {
        let (links, settings) = (Links::default(), Settings::default());
        let pair = Pair {
            local: "localhost".to_owned(),
            remote: "rome.example".to_owned(),
        };
        let push = || links.push(pair.clone(), Stanza::message(MessageType::Chat), None, &settings);
        let link = push().unwrap().unwrap();
        push().unwrap();
        let (transport, _peer) = memory_pair(1 << 20);
        let connection = Box::new(MessageConnection::new(transport, Limits::server()));
        let mut stream = OutgoingStream::new(connection, Proof::Dialback, true, true);
        for _ in 0..2 {
            let stanza = poll_fn(|cx| link.queue.poll_next(cx)).await;
            stream.write(stanza, &link);
        }

        advance(ANSWER_TIMEOUT / 2).await;
        assert!(!stream.receive(ack(1), &link));
        advance(ANSWER_TIMEOUT / 2).await;
        assert!(!stream.receive(ack(1), &link));
        assert!(!stream.is_stuck(), "one stanza was acknowledged in time");
        advance(ANSWER_TIMEOUT / 2).await;
        assert!(stream.is_stuck(), "the other one was not");
    }
}
