//! An open outgoing stream: sends the stanzas of its link.

use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use protocol::{Element, Stanza, ns, stream::Frame};
use stream::{Connection, ConnectionError, Outbox, shrink_if_sparse};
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
    finished: Finished,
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

/// Sizes of the stanzas that are written, and acknowledged if the other server does that, but whose memory is not released.
/// Their XML stays in the output until the other server reads it.
#[derive(Default)]
struct Finished {
    /// In bytes, oldest first.
    sizes: VecDeque<usize>,
    total: usize,
}

impl Finished {
    fn push(&mut self, stanza: &Stanza) {
        let size = stanza.size();
        self.sizes.push_back(size);
        self.total += size;
    }

    /// Releases the memory of the oldest stanzas. Keeps enough of the newest ones to cover `unsent_bytes`.
    fn release(&mut self, link: &Link, unsent_bytes: usize) {
        while let Some(size) = self.sizes.pop_front_if(|size| self.total - *size >= unsent_bytes) {
            self.total -= size;
            link.release_oldest();
        }
        shrink_if_sparse(&mut self.sizes);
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
            finished: Finished::default(),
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
                        if self.receive(frame) {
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
        self.finished.release(link, 0);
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
                self.write(stanza);
            }
            if phase == Phase::Draining && link.queue.is_empty() {
                return Poll::Ready(Ok(None));
            }
            let was_congested = self.connection.is_congested();
            let frame = self.connection.poll_next_frame(cx);
            self.finished.release(link, self.connection.unsent_bytes());
            if frame.is_ready() || !was_congested || self.connection.is_congested() {
                return frame.map_ok(Some);
            }
        }
    }

    fn may_write(&self) -> bool {
        let is_full = |outbox: &Outbox<Sent>| outbox.is_full(UNACKED_MAX, UNACKED_BYTES_MAX);
        !self.connection.is_congested() && !self.outbox.as_ref().is_some_and(is_full)
    }

    fn write(&mut self, stanza: Stanza) {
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
            self.finished.push(&stanza);
        }
    }

    /// Handles a frame of the other server. Returns whether the stream ends.
    fn receive(&mut self, frame: Frame) -> bool {
        match frame {
            Frame::Element(element) if element.is("a", ns::STREAM_MANAGEMENT) => !self.acknowledge(&element),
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
    fn acknowledge(&mut self, ack: &Element) -> bool {
        let Some(outbox) = &mut self.outbox else { return true };
        let Ok(acknowledged) = outbox.receive_ack(ack) else {
            return false;
        };
        for sent in acknowledged {
            self.finished.push(&sent.0);
            // An acknowledgement of nothing is no progress: the stanzas would stay in memory.
            self.progress_at = Instant::now();
        }
        outbox.shrink();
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
        let has_read = self.connection.take_bytes_written() > 0 || self.connection.unsent_bytes() == 0;
        if has_read && self.is_acknowledged() {
            self.progress_at = Instant::now();
        }
        self.progress_at.elapsed() >= ANSWER_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::{Jid, MessageType, stream::Limits};
    use stream::{MessageConnection, memory_pair};
    use tokio::time::{advance, timeout};

    use super::*;
    use crate::{
        Settings,
        links::{Links, Pair},
    };

    fn pair() -> Pair {
        Pair {
            local: "localhost".to_owned(),
            remote: "rome.example".to_owned(),
        }
    }

    fn ack(h: u32) -> Frame {
        Frame::Element(Element::new("a", ns::STREAM_MANAGEMENT).attr("h", h.to_string()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_acknowledges_nothing_is_as_one_that_is_silent() {
        let (links, settings) = (Links::default(), Settings::default());
        let push = || links.push(pair(), Stanza::message(MessageType::Chat), None, &settings);
        let link = push().unwrap().unwrap();
        push().unwrap();
        let (transport, _peer) = memory_pair(1 << 20);
        let connection = Box::new(MessageConnection::new(transport, Limits::server()));
        let mut stream = OutgoingStream::new(connection, Proof::Dialback, true, true);
        for _ in 0..2 {
            let stanza = poll_fn(|cx| link.queue.poll_next(cx)).await;
            stream.write(stanza);
        }

        advance(ANSWER_TIMEOUT / 2).await;
        assert!(!stream.receive(ack(1)));
        advance(ANSWER_TIMEOUT / 2).await;
        assert!(!stream.receive(ack(1)));
        assert!(!stream.is_stuck(), "one stanza was acknowledged in time");
        advance(ANSWER_TIMEOUT / 2).await;
        assert!(stream.is_stuck(), "the other one was not");
    }

    #[tokio::test(start_paused = true)]
    async fn stanzas_count_until_the_other_server_has_read_them() {
        let account: Jid = "mallory@localhost".parse().unwrap();
        let long =
            Stanza::message(MessageType::Chat).child(&Element::new("body", ns::CLIENT).text("x".repeat(200_000)));
        let settings = Settings {
            account_bytes: 300_000,
            ..Settings::default()
        };
        for has_acks in [false, true] {
            let links = Links::default();
            let push = || links.push(pair(), long.clone(), Some(&account), &settings);
            let link = push().unwrap().unwrap();
            let (transport, peer) = memory_pair(1);
            let mut peer: Box<dyn Connection> = Box::new(MessageConnection::new(peer, Limits::server()));
            let mut connection = Box::new(MessageConnection::new(transport, Limits::server()));
            connection.write_stanza(&Stanza::message(MessageType::Chat));
            let mut stream = OutgoingStream::new(connection, Proof::Dialback, true, has_acks);
            let run = async |stream: &mut OutgoingStream| {
                let frame = poll_fn(|cx| stream.poll_frame(cx, &link, Phase::Open));
                assert!(timeout(CHECK_INTERVAL, frame).await.is_err());
            };
            run(&mut stream).await;
            assert!(!stream.receive(ack(1)));
            run(&mut stream).await;
            assert!(link.queue.is_empty() && stream.is_acknowledged());
            assert!(push().is_err(), "the stanza is in the output");

            let read = async { while timeout(CHECK_INTERVAL, peer.next_frame()).await.is_ok() {} };
            tokio::join!(run(&mut stream), read);
            assert!(push().is_ok());
        }
    }
}
