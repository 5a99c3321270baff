//! Keeps a stream healthy while a rate limit [delays its stanzas](router::Session::is_throttled), as when a bot sends a
//! burst to a room. The backlog can take minutes to drain.
//!
//! - The session reads ahead (see `postponed`) and answers pings and ack requests at once, so that the client does not
//!   give up on the connection.
//! - Once the read-ahead buffer is full, the client's acks and ping responses are stuck in its socket. The session then
//!   stops waiting for them.
//! - A script may disconnect as soon as it has written its messages. Its session stays until the backlog is handled,
//!   and a new login does not replace it.
//! - If the server closes the session anyway, the rest of the backlog is bounced or stays unacknowledged.

use std::{
    collections::VecDeque,
    future::poll_fn,
    task::{Context, Poll},
    time::Duration,
};

use protocol::{
    Condition, IqType, Kind, MessageType, Stanza, StanzaError, StreamCondition, StreamError, ns, stream::Frame,
};
use router::{Delivery, InboxEvent};
use tokio::time::timeout;

use super::{ConnectedStream, Disconnect, Event, postponed::can_be_postponed};
use crate::reject;

/// Size of the undelivered stanzas at which a disconnected session stops draining its inbox.
const MAX_RETAINED_BYTES: usize = 1024 * 1024;
/// Time allowed for a closed session's background stanzas to be sent or rejected.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);

impl ConnectedStream {
    pub(super) fn is_throttled(&self) -> bool {
        self.bound.session.is_throttled() || self.postponed.is_throttled()
    }

    /// Tells the router whether replacing the session would lose postponed stanzas.
    pub(super) fn report_backlog(&self) {
        let has_backlog = self.postponed.is_throttled() && !self.may_resume();
        self.bound.session.throttled.set_buffered(has_backlog);
    }

    fn may_resume(&self) -> bool {
        self.bound.is_resumable() && !self.postponed.contains_stream_end()
    }

    /// Postpones a frame behind the throttled backlog, answering it first if it only checks the connection.
    pub(super) fn postpone_throttled(&mut self, frame: Result<Frame, StreamError>) {
        self.postponed.mark_throttled();
        match (&frame, &mut self.bound.stream_management) {
            (Ok(Frame::Stanza(ping)), _) if is_ping_to(ping, self.bound.session.jid.domain()) => {
                let pong = ping.result(None).to(self.bound.session.jid.clone());
                self.respond(Delivery::new(pong));
                return self.postponed.push_answered();
            }
            // The request stays queued, so that a second ack covers the stanzas that precede it.
            (Ok(Frame::Element(request)), Some(stream_management)) if can_be_postponed(request) => {
                stream_management.send_ack(&self.bound.session, &mut *self.connection);
            }
            _ => {}
        }
        self.postponed.push(frame);
    }

    /// Stops waiting for input that is stuck behind the backlog. Without acks, the reflections of the client's own
    /// messages would fill the outbox and get it removed from the room as a slow reader.
    pub(super) fn excuse_unread_input(&mut self) {
        self.timers.defer_read_timeouts();
        while self.is_outbox_full()
            && let Some(stream_management) = &mut self.bound.stream_management
            && let Some(delivery) = stream_management.outbox.presume_acked(is_dispensable)
        {
            self.bound.session.confirm(&delivery);
        }
    }

    /// Handles the backlog of a client that has disconnected for `reason` and cannot resume. Returns the reason
    /// with which the stream finally ends.
    pub(super) async fn finish_backlog(&mut self, reason: Disconnect) -> Disconnect {
        let is_wanted = match &reason {
            Disconnect::Lost | Disconnect::LimitExceeded(_) => true,
            Disconnect::Closed(error) => error.as_ref().is_some_and(keeps_backlog),
            Disconnect::ResumeRequested(_) | Disconnect::Fenced => false,
        };
        if self.may_resume() || !is_wanted || !self.postponed.is_throttled() {
            return reason;
        }

        self.report_backlog();
        self.server.router.on_disconnected(&self.bound.session);
        if !self.postponed.contains_stream_end() {
            // A client with acks may resend the backlog in a new session long before this one ends.
            router::resend::on_disconnected(&self.server.router, &self.bound.session, false);
        }
        loop {
            if let Err(error) = poll_fn(|cx| self.poll_capacity(cx)).await {
                return Disconnect::Closed(Some(error));
            }
            if !self.server.router.is_active() {
                return Disconnect::Fenced;
            }
            let Some(Event::Frame(frame)) = self.next_frame() else {
                return reason;
            };
            match self.handle_frame(frame).await {
                Ok(None) => {}
                Ok(Some(reason)) => return reason,
                Err(error) => return Disconnect::Closed(Some(error)),
            }
        }
    }

    /// Bounces what is left of the backlog when the stream ends with an error. A client with acks can already tell
    /// which stanzas were not handled.
    pub(super) async fn bounce_backlog(&mut self) {
        if self.bound.stream_management.is_some() {
            return;
        }

        let session = self.bound.session.clone();
        if session.inbox.is_closed() {
            let _ = timeout(SETTLE_TIMEOUT, session.stanzas_handled()).await;
        }
        let mut bounces = session.throttled.take_bounces();
        let text = "the session ended while this stanza was waiting for a rate limit";
        let error = StanzaError::with_text(Condition::ResourceConstraint, text);
        while let Some(Event::Frame(frame)) = self.next_frame() {
            if let Frame::Stanza(stanza) = frame {
                bounces.extend(reject(&stanza.from(session.jid.clone()), &error));
            }
        }
        if bounces.is_empty() {
            return;
        }

        // The client may be long gone, so tell the administrator too.
        let account = &session.account.jid;
        let stanzas = bounces.len();
        tracing::warn!(target: "c2s", %account, stanzas, "session closed before its throttled stanzas were sent");
        for bounce in &bounces {
            self.server.write_stanza(&mut *self.connection, &session.jid, bounce);
        }
    }

    /// Waits until the router accepts another stanza, discarding room traffic that can no longer be delivered. Fails if
    /// the session loses its right to send.
    fn poll_capacity(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        let session = &self.bound.session;
        let retained = &mut self.bound.outgoing;
        loop {
            let mut batch = VecDeque::new();
            let retained_bytes: usize = retained.iter().map(|delivery| delivery.stanza.size()).sum();
            let event = match retained_bytes < MAX_RETAINED_BYTES {
                true => session.inbox.poll(cx, &mut batch),
                false => session.inbox.poll_signals(cx),
            };
            retained.extend(batch.into_iter().filter(|delivery| !is_dispensable(delivery)));

            match event {
                Poll::Ready(InboxEvent::Close(error)) if !keeps_backlog(&error) => return Poll::Ready(Err(error)),
                Poll::Ready(InboxEvent::Close(_) | InboxEvent::Stanzas | InboxEvent::NeedsRefill) => {}
                Poll::Pending if session.has_too_many_pending_stanzas() => return Poll::Pending,
                Poll::Pending => return Poll::Ready(Ok(())),
            }
        }
    }
}

fn is_ping_to(stanza: &Stanza, host: &str) -> bool {
    stanza.kind == Kind::Iq(IqType::Get)
        && stanza.has("ping", ns::PING)
        && stanza.to.as_ref().is_none_or(|to| to.as_str() == host)
}

/// Returns whether a stanza would be dropped anyway if its session ended without delivering it.
fn is_dispensable(delivery: &Delivery) -> bool {
    let is_session_bound = matches!(
        delivery.stanza.kind,
        Kind::Message(MessageType::Groupchat) | Kind::Presence(_) | Kind::Iq(IqType::Result)
    );
    is_session_bound && !delivery.stanza.kind.is_error() && delivery.log_id.is_none()
}

/// Returns whether a stream error leaves the client's backlog valid. Any other error may be a revocation.
fn keeps_backlog(error: &StreamError) -> bool {
    matches!(
        error.condition,
        StreamCondition::Conflict
            | StreamCondition::ConnectionTimeout
            | StreamCondition::ResourceConstraint
            | StreamCondition::SystemShutdown
    )
}
