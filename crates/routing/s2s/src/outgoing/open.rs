//! An established outgoing stream, which sends the stanzas queued for one pair of local and remote domains (a link).

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use protocol::{
    Element, Stanza, StreamCondition, StreamError, ns,
    stream::{Frame, is_too_complex},
};
use router::{Router, Step};
use stream::{Connection, ConnectionError, Outbox};
use tokio::time::{Instant, interval};
use tokio_util::sync::CancellationToken;

use super::{
    reject_too_large,
    sent::{RetainedStanzas, SAFE_STANZA_BYTES, SentStanza, UnconfirmedStanzas, find_too_large},
};
use crate::{
    AuthMethod, Server,
    links::{Link, QueuedStanza},
};

/// Interval between timeout checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time allowed for the remote server to read and ack what was sent.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Limits on the number and total size of unacked stanzas.
const MAX_UNACKED_STANZAS: usize = 1000;
const MAX_UNACKED_BYTES: usize = 1 << 20;
/// Upper bound on the ratio of a stanza's serialized size to its [`Stanza::size`]. In the worst case, each byte is an
/// apostrophe in an attribute, which is escaped as `&apos;`.
const MAX_ESCAPE_EXPANSION: usize = 6;

/// An authenticated stream to a remote server.
pub(super) struct OutgoingStream {
    connection: Box<dyn Connection>,
    auth_method: AuthMethod,
    is_encrypted: bool,
    /// The remote server's stanza size limit, if it advertised one.
    advertised_max_bytes: Option<usize>,
    /// Unacked stanzas, or `None` if acks are not enabled.
    outbox: Option<Outbox<SentStanza>>,
    /// Stanzas that are not awaiting an ack, but may still be in the output buffer or be rejected as too large.
    retained: RetainedStanzas,
    /// Used for delivery traces. Set while the stream is being served.
    router: Option<Arc<Router>>,
    /// Whether any unacked stanza would be resent after a failure. If so, acks are requested eagerly to minimize
    /// duplicates.
    needs_ack: bool,
    /// When the remote server last acked a stanza or had none outstanding. Without acks, reading our output counts as
    /// progress instead.
    progress_at: Instant,
    /// When the last stanza was written.
    used_at: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Sending stanzas normally.
    Open,
    /// Flushing the queue during shutdown.
    Draining,
    /// No longer sending, and waiting for outstanding acks.
    Closing,
}

#[allow(clippy::large_enum_variant, reason = "events are never stored")]
enum Event {
    Frame(Frame),
    /// A stanza exceeded the remote server's limits and was not written.
    TooLarge(QueuedStanza),
    /// The queue has been flushed for shutdown.
    Drained,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CloseReason {
    /// The stream closed cleanly, so the remote server will still read what was written.
    Closed,
    /// The remote server sent this stream error.
    Error(StreamCondition),
    Lost,
}

impl OutgoingStream {
    pub(super) fn new(
        connection: Box<dyn Connection>,
        auth_method: AuthMethod,
        is_encrypted: bool,
        has_acks: bool,
        advertised_max_bytes: Option<usize>,
    ) -> Self {
        let now = Instant::now();
        Self {
            connection,
            auth_method,
            is_encrypted,
            advertised_max_bytes,
            outbox: has_acks.then(Outbox::default),
            retained: RetainedStanzas::default(),
            router: None,
            needs_ack: false,
            progress_at: now,
            used_at: now,
        }
    }

    pub(super) fn auth_method(&self) -> AuthMethod {
        self.auth_method
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// Sends stanzas until the stream ends, and returns those whose delivery is unconfirmed.
    pub(super) async fn serve(
        mut self,
        server: &Arc<Server>,
        link: &Link,
        closing: &CancellationToken,
    ) -> UnconfirmedStanzas {
        let idle = Duration::from_secs(server.settings.load().idle_secs);
        // Servers that advertise no limit usually have the same one as we do.
        let max_bytes = self.advertised_max_bytes.unwrap_or(server.settings.load().stanza_bytes);
        let mut checks = interval(CHECK_INTERVAL);
        self.router = Some(server.router.clone());
        let mut phase = Phase::Open;
        let reason = loop {
            if phase == Phase::Closing && self.is_acknowledged() {
                break CloseReason::Closed;
            }
            tokio::select! {
                event = poll_fn(|cx| self.poll_event(cx, link, phase, max_bytes)) => match event {
                    Ok(Event::Frame(frame)) => {
                        if let Some(reason) = self.receive(frame) {
                            break reason;
                        }
                        if phase == Phase::Closing {
                            // The last ack may not have covered every stanza.
                            self.request_ack();
                        }
                    }
                    Ok(Event::TooLarge(queued)) => reject_too_large(server, &link.pair, &queued.stanza).await,
                    Ok(Event::Drained) => phase = self.begin_close(),
                    Err(_) => break CloseReason::Lost,
                },
                _ = checks.tick() => {
                    if self.is_stuck() {
                        break CloseReason::Lost;
                    }
                    if link.queue.is_empty() && self.is_acknowledged() && self.used_at.elapsed() >= idle {
                        phase = self.begin_close();
                    }
                }
                () = closing.cancelled(), if phase != Phase::Closing => phase = self.begin_close(),
                () = server.stopping.cancelled(), if phase == Phase::Open => phase = Phase::Draining,
            }
        };

        if let CloseReason::Error(condition) = reason {
            tracing::info!(
                target: "s2s", local = link.pair.local, remote = link.pair.remote, condition = condition.as_str(),
                "remote server closed the stream with an error"
            );
        }
        let unconfirmed = self.take_unconfirmed(reason);
        let will_resend = !unconfirmed.not_sent.is_empty();
        // A graceful close would flush stanzas that are about to be resent, duplicating them.
        if reason != CloseReason::Lost && !will_resend {
            self.connection.close().await;
        }
        unconfirmed
    }

    fn take_unconfirmed(&mut self, reason: CloseReason) -> UnconfirmedStanzas {
        let unsent_bytes = match reason {
            CloseReason::Closed => 0,
            CloseReason::Error(_) | CloseReason::Lost => self.connection.unsent_bytes(),
        };
        // RFC 6120 §13.12: an oversized stanza is reported as `policy-violation`.
        let may_be_oversized = reason == CloseReason::Error(StreamCondition::PolicyViolation);
        self.retained.release(unsent_bytes, may_be_oversized);
        let stanzas = match &mut self.outbox {
            Some(outbox) => outbox.take(),
            None => std::mem::take(&mut self.retained).stanzas,
        };
        let too_large = if may_be_oversized {
            find_too_large(&stanzas, self.outbox.is_some())
        } else {
            None
        };
        let mut unconfirmed = UnconfirmedStanzas::new(stanzas, too_large, unsent_bytes);
        // Resend in-doubt stanzas only if the stream was interrupted. A stream error other than those below means that
        // the remote server processed everything up to the stanza that it rejected.
        let is_interrupted = matches!(
            reason,
            CloseReason::Lost
                | CloseReason::Closed
                | CloseReason::Error(StreamCondition::SystemShutdown | StreamCondition::ConnectionTimeout)
        );
        if is_interrupted && self.outbox.is_some() {
            unconfirmed.requeue_in_doubt();
        }
        unconfirmed
    }

    /// Stops sending and requests an ack for any outstanding stanzas.
    fn begin_close(&mut self) -> Phase {
        self.request_ack();
        Phase::Closing
    }

    /// Polls for the next event while writing queued stanzas of up to `max_bytes` as fast as the remote server reads
    /// them.
    fn poll_event(
        &mut self,
        cx: &mut Context<'_>,
        link: &Link,
        phase: Phase,
        max_bytes: usize,
    ) -> Poll<Result<Event, ConnectionError>> {
        loop {
            while phase != Phase::Closing
                && self.may_write()
                && let Poll::Ready(queued) = link.queue.poll_next(cx)
            {
                if is_larger(&queued.stanza, max_bytes) || is_too_complex(&queued.stanza) {
                    return Poll::Ready(Ok(Event::TooLarge(queued)));
                }
                self.write(queued);
            }
            self.needs_ack &= !self.is_acknowledged();
            if self.needs_ack {
                self.request_ack();
            }
            if phase == Phase::Draining && link.queue.is_empty() {
                return Poll::Ready(Ok(Event::Drained));
            }
            let was_congested = self.connection.is_congested();
            let frame = self.connection.poll_next_frame(cx);
            let may_be_rejected = self.outbox.is_none() && self.advertised_max_bytes.is_none();
            self.retained.release(self.connection.unsent_bytes(), may_be_rejected);
            if frame.is_ready() || !was_congested || self.connection.is_congested() {
                return frame.map_ok(Event::Frame);
            }
        }
    }

    fn may_write(&self) -> bool {
        let is_full = |outbox: &Outbox<SentStanza>| outbox.is_full(MAX_UNACKED_STANZAS, MAX_UNACKED_BYTES);
        !self.connection.is_congested() && !self.outbox.as_ref().is_some_and(is_full)
    }

    fn write(&mut self, queued: QueuedStanza) {
        // Request an ack before a large stanza, so that the earlier ones are confirmed even if it kills the stream.
        if let Some(outbox) = &mut self.outbox
            && !outbox.is_empty()
            && is_larger(&queued.stanza, SAFE_STANZA_BYTES)
        {
            outbox.request_ack(&mut *self.connection);
        }

        let unsent_bytes = self.connection.unsent_bytes();
        self.connection.write_stanza(&queued.stanza);
        if let Some(router) = &self.router {
            let step = match self.outbox {
                Some(_) => Step::SentToServer,
                None => Step::WrittenToServer,
            };
            router.tracer().trace_outgoing(&queued.stanza, step);
        }

        self.needs_ack |= queued.can_resend();
        self.used_at = Instant::now();
        let sent = SentStanza {
            queued,
            bytes: self.connection.unsent_bytes().saturating_sub(unsent_bytes),
            sent_at: self.used_at,
        };
        if let Some(outbox) = &mut self.outbox {
            if outbox.is_empty() {
                self.progress_at = self.used_at;
            }
            outbox.push(sent);
            if outbox.should_request_ack()
                || outbox.is_full(MAX_UNACKED_STANZAS, MAX_UNACKED_BYTES) && outbox.can_request_ack()
            {
                outbox.request_ack(&mut *self.connection);
            }
        } else {
            self.retained.push(sent);
        }
    }

    /// Handles a frame from the remote server. Returns the close reason if the frame ends the stream.
    fn receive(&mut self, frame: Frame) -> Option<CloseReason> {
        match frame {
            Frame::Element(element) if element.is("a", ns::STREAM_MANAGEMENT) => {
                (!self.acknowledge(&element)).then_some(CloseReason::Closed)
            }
            Frame::Element(element) if element.is("error", ns::STREAM) => {
                Some(CloseReason::Error(StreamError::parse(&element).condition))
            }
            // Anything else belongs on the remote server's own outgoing stream.
            Frame::Element(_) | Frame::Stanza(_) | Frame::Malformed(_) => None,
            Frame::Open(_) | Frame::Close => Some(CloseReason::Closed),
        }
    }

    /// Processes an `<a/>`. Returns `false` if its count is invalid.
    fn acknowledge(&mut self, ack: &Element) -> bool {
        let Some(outbox) = &mut self.outbox else { return true };
        let Ok(acknowledged) = outbox.receive_ack(ack) else {
            return false;
        };
        for sent in acknowledged {
            if let Some(router) = &self.router {
                router
                    .tracer()
                    .trace_outgoing(&sent.queued.stanza, Step::AcknowledgedByServer);
            }
            self.retained.push(sent);
            // Only acks that cover new stanzas count as progress. Otherwise, empty acks could pin stanzas in memory
            // forever.
            self.progress_at = Instant::now();
        }
        outbox.shrink();
        true
    }

    fn is_acknowledged(&self) -> bool {
        self.outbox.as_ref().is_none_or(Outbox::is_empty)
    }

    /// Requests an ack if there are unacked stanzas and no request is outstanding.
    fn request_ack(&mut self) {
        if let Some(outbox) = &mut self.outbox
            && outbox.can_request_ack()
        {
            outbox.request_ack(&mut *self.connection);
        }
    }

    /// Requests an ack if one is due, and returns whether the remote server has stopped making progress.
    fn is_stuck(&mut self) -> bool {
        self.request_ack();
        let has_read = self.connection.take_bytes_written() > 0 || self.connection.unsent_bytes() == 0;
        if has_read && self.is_acknowledged() {
            self.progress_at = Instant::now();
        }
        self.progress_at.elapsed() >= PROGRESS_TIMEOUT
    }
}

/// Returns whether the serialized stanza exceeds `bytes`, skipping serialization if it is clearly small enough.
fn is_larger(stanza: &Stanza, bytes: usize) -> bool {
    stanza.size() * MAX_ESCAPE_EXPANSION > bytes && stanza.to_xml().len() > bytes
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::{MessageType, stream::Limits};
    use stream::{MessageConnection, memory_pair};
    use tokio::time::{advance, timeout};

    use super::*;
    use crate::{
        Settings,
        links::{DomainPair, Links},
        outgoing::sent::REJECTION_WINDOW,
        quotas::Party,
    };

    fn pair() -> DomainPair {
        DomainPair {
            local: "localhost".to_owned(),
            remote: "rome.example".to_owned(),
        }
    }

    fn ack(h: u32) -> Frame {
        Frame::Element(Element::new("a", ns::STREAM_MANAGEMENT).attr("h", h.to_string()))
    }

    #[tokio::test(start_paused = true)]
    async fn empty_acks_do_not_count_as_progress() {
        let links = Links::default();
        let settings = Settings::default();
        let push = || links.push(pair(), Stanza::message(MessageType::Chat), None, &settings);
        let link = push().unwrap().unwrap();
        push().unwrap();
        let (transport, _peer) = memory_pair(1 << 20);
        let connection = Box::new(MessageConnection::new(transport, Limits::server()));
        let mut stream = OutgoingStream::new(connection, AuthMethod::Dialback, true, true, None);
        for _ in 0..2 {
            let stanza = poll_fn(|cx| link.queue.poll_next(cx)).await;
            stream.write(stanza);
        }

        advance(PROGRESS_TIMEOUT / 2).await;
        assert_eq!(stream.receive(ack(1)), None);
        advance(PROGRESS_TIMEOUT / 2).await;
        assert_eq!(stream.receive(ack(1)), None);
        assert!(!stream.is_stuck(), "first stanza was acked in time");
        advance(PROGRESS_TIMEOUT / 2).await;
        assert!(stream.is_stuck(), "second stanza was never acked");
    }

    #[tokio::test(start_paused = true)]
    async fn stanzas_hold_quota_until_remote_server_reads_them() {
        let account = Party {
            origin: "mallory@localhost",
            is_remote: false,
        };
        let long =
            Stanza::message(MessageType::Chat).child(&Element::new("body", ns::CLIENT).text("x".repeat(200_000)));
        let settings = Settings {
            account_bytes: 300_000,
            ..Settings::default()
        };
        for has_acks in [false, true] {
            let links = Links::default();
            let push = || links.push(pair(), long.clone(), Some(account), &settings);
            let link = push().unwrap().unwrap();
            let (transport, peer) = memory_pair(1);
            let mut peer: Box<dyn Connection> = Box::new(MessageConnection::new(peer, Limits::server()));
            let mut connection = Box::new(MessageConnection::new(transport, Limits::server()));
            connection.write_stanza(&Stanza::message(MessageType::Chat));
            let mut stream = OutgoingStream::new(connection, AuthMethod::Dialback, true, has_acks, None);
            let run = async |stream: &mut OutgoingStream| {
                let frame = poll_fn(|cx| stream.poll_event(cx, &link, Phase::Open, usize::MAX));
                assert!(timeout(CHECK_INTERVAL, frame).await.is_err());
            };
            run(&mut stream).await;
            assert_eq!(stream.receive(ack(1)), None);
            run(&mut stream).await;
            advance(REJECTION_WINDOW).await;
            run(&mut stream).await;
            assert!(link.queue.is_empty() && stream.is_acknowledged());
            assert!(push().is_err(), "stanza is still in the output buffer");

            let read = async { while timeout(CHECK_INTERVAL, peer.next_frame()).await.is_ok() {} };
            tokio::join!(run(&mut stream), read);
            assert!(push().is_ok());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unsent_stanzas_are_resent_after_connection_loss() {
        let links = Links::default();
        let settings = Settings::default();
        let body = Element::new("body", ns::CLIENT).text("x".repeat(1_000));
        for has_acks in [false, true] {
            for id in ["a", "b", "c", "d"] {
                let message = Stanza::message(MessageType::Chat).id(id).child(&body);
                links.push(pair(), message, None, &settings).unwrap();
            }
            let link = links.get(&pair()).unwrap();
            let (transport, _peer) = memory_pair(1);
            let connection = Box::new(MessageConnection::new(transport, Limits::server()));
            let mut stream = OutgoingStream::new(connection, AuthMethod::Dialback, true, has_acks, None);
            let event = poll_fn(|cx| stream.poll_event(cx, &link, Phase::Open, usize::MAX));
            assert!(timeout(CHECK_INTERVAL, event).await.is_err());
            let unconfirmed = stream.take_unconfirmed(CloseReason::Lost);
            let ids =
                |list: &[QueuedStanza]| String::from_iter(list.iter().filter_map(|queued| queued.stanza.id.as_deref()));
            // The first stanza has already reached the remote end.
            assert_eq!(ids(&unconfirmed.in_doubt), if has_acks { "ab" } else { "b" });
            assert_eq!(ids(&unconfirmed.not_sent), "cd");
        }
    }
}
