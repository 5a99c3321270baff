//! The event loop of a client stream after resource binding. It is driven by the connection, by timers and by the
//! session's inbox, in which the router queues stanzas for the client.
//!
//! Every buffer has a size limit, so a session's memory is bounded no matter how the client behaves:
//!
//! | Buffer | Limited by |
//! |---|---|
//! | Stanzas queued for the client | [`router::MAX_INBOX_BYTES`] |
//! | Responses to the client's own stanzas | the `responses` module |
//! | Unacked stanzas | `Settings::max_unacked_bytes`, or twice that while they are being resent after resumption |
//! | Presence held for an inactive client | the `client_state` module |
//! | Unprocessed stanzas from the client | the `postponed` module |
//! | Stanzas waiting for the database | the router's `slow_stanzas` module |

mod incoming;
mod outgoing;
pub(crate) mod postponed;
mod responses;
mod throttled;
mod transfers;

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
};

use auth::ClientTransport;
use base::limits::{Bound, Limit, Unit};
use jiff::Timestamp;
use protocol::{Element, IqType, Stanza, StreamCondition, StreamError, ns, stream::Frame};
use router::{Delivery, InboxEvent, slow_reader_error};
use stream::{Connection, ConnectionError, Outbox, StreamTimers, TimerEvent, random_id};

use crate::{
    Server, Settings,
    bound_stream::{BoundStream, end_session},
    close,
    failures::SessionError,
    fence, hibernation,
    resume::{self, ResumeRequest},
};
use postponed::{Postponed, PostponedFrames, can_be_postponed};
use responses::QueuedResponses;
use transfers::InBandTransfers;

pub(crate) const INBOUND_RATE: Limit = Limit {
    name: "c2s_bytes",
    subject: "Data received from a client per second",
    unit: Unit::Bytes,
    bounds: &[("connection", Bound::Property("c2s.bytes_per_second"))],
    when_exceeded: "Reads are throttled. Reconnecting does not reset the account's burst allowance. In-band file \
         transfers between local users count against proxy65.bytes_per_second instead.",
};

/// The reason a stream is detached from its connection.
enum Disconnect {
    /// The client closed the stream, or the server closed it with an error.
    Closed(Option<StreamError>),
    /// The client exceeded a stanza limit. It receives this error but may resume the stream.
    LimitExceeded(StreamError),
    /// The connection was lost.
    Lost,
    /// The client is resuming the stream on another connection.
    ResumeRequested(ResumeRequest),
    /// The node was fenced (cut off from its cluster) for too long and must not write anything further.
    Fenced,
}

/// Event that wakes the task.
#[expect(
    clippy::large_enum_variant,
    reason = "short-lived stack value; boxing would allocate for every stanza"
)]
enum Event {
    Frame(Frame),
    Inbox(InboxEvent),
    ConnectionFailed(ConnectionError),
    Timer(TimerEvent),
    /// The node is fenced, so the stream must pause. See the `fence` module.
    Fenced,
}

/// Serves a bound stream until its session ends or is resumed elsewhere.
///
/// A session spends almost all of its life in [`ConnectedStream::serve`], so the teardown future is boxed to keep it
/// from inflating the task's size.
pub(crate) async fn run(
    server: Arc<Server>,
    bound: BoundStream,
    connection: Box<dyn Connection>,
    transport: ClientTransport,
) {
    let mut stream = Box::new(ConnectedStream::new(server, bound, connection));
    let reason = stream.serve().await;
    record_error(&stream, transport, &reason);
    Box::pin(disconnect(stream, reason)).await;
}

fn record_error(stream: &ConnectedStream, transport: ClientTransport, reason: &Disconnect) {
    let error = match reason {
        Disconnect::Closed(Some(error)) => SessionError::Closed(error),
        Disconnect::LimitExceeded(error) => SessionError::LimitExceeded(error),
        Disconnect::Closed(None) | Disconnect::Lost | Disconnect::ResumeRequested(_) | Disconnect::Fenced => return,
    };
    let session = &stream.bound.session;
    stream.server.record_session_error(session, transport, error);
}

/// Closes the connection, then ends the session or waits for the client to resume the stream.
async fn disconnect(mut stream: Box<ConnectedStream>, reason: Disconnect) {
    let account = &stream.bound.session.account;
    // Save the rate limiter state first, before the client has a chance to reconnect.
    if !account.is_anonymous {
        let rates = &stream.server.account_rates;
        rates.merge(
            &account.id,
            stream.timers.rate(),
            tokio::time::Instant::now().into_std(),
        );
    }
    let was_throttled = stream.is_throttled();
    let reason = stream.finish_backlog(reason).await;
    stream.bound.session.throttled.set_buffered(false);
    stream.flush_once().await;
    if was_throttled && matches!(reason, Disconnect::Closed(Some(_))) {
        stream.bounce_backlog().await;
    }
    let ConnectedStream {
        server,
        bound,
        connection,
        ..
    } = *stream;
    let is_logout = matches!(reason, Disconnect::Closed(None));
    router::resend::on_disconnected(&server.router, &bound.session, is_logout);
    match reason {
        Disconnect::Closed(Some(error)) if error.condition == StreamCondition::SystemShutdown => {
            tokio::join!(
                hibernation::end_on_shutdown(&server, bound),
                close(connection, Some(&error))
            );
        }
        Disconnect::Closed(error) => {
            // Poll `end_session` first, so that the stream is no longer resumable by the time the client sees it close.
            tokio::join!(end_session(&server, bound), close(connection, error.as_ref()));
        }
        Disconnect::LimitExceeded(error) => {
            tokio::join!(resume::park(&server, bound), close(connection, Some(&error)));
        }
        Disconnect::Fenced => {
            drop(connection);
            end_session(&server, bound).await;
        }
        Disconnect::ResumeRequested(resume_request) => {
            resume_request.send(bound);
            let error = StreamError::with_text(
                StreamCondition::Conflict,
                "the stream was resumed on another connection",
            );
            close(connection, Some(&error)).await;
        }
        Disconnect::Lost => {
            drop(connection);
            resume::park(&server, bound).await;
        }
    }
}

/// A bound stream with its connection.
struct ConnectedStream {
    server: Arc<Server>,
    settings: Arc<Settings>,
    bound: BoundStream,
    connection: Box<dyn Connection>,
    timers: StreamTimers,
    responses: QueuedResponses,
    postponed: PostponedFrames,
    transfers: InBandTransfers,
    /// Time at which the stream was attached to this connection.
    connected_at: Timestamp,
}

impl ConnectedStream {
    fn new(server: Arc<Server>, bound: BoundStream, connection: Box<dyn Connection>) -> Self {
        let settings = server.settings();
        let rate = server.account_rates.bucket(&bound.session.account.id, settings.rate);
        let timers = StreamTimers::new(settings.timeouts(), rate);
        bound.update_session_stats();
        bound.session.set_connected();
        let connected_at = server.router.storage().now();
        Self {
            server,
            settings,
            bound,
            connection,
            timers,
            responses: QueuedResponses::default(),
            postponed: PostponedFrames::default(),
            transfers: InBandTransfers::default(),
            connected_at,
        }
    }

    async fn serve(&mut self) -> Disconnect {
        // Stanzas resent on resumption will trigger a push notification unless they are acked promptly.
        if self.bound.session.has_pending_push() {
            self.request_ack();
        }
        // If shutdown began before this session was registered with the router, the session missed the notification.
        let mut outcome = self.check_shutdown();
        loop {
            match outcome {
                Ok(None) => {}
                Ok(Some(reason)) => return reason,
                Err(error) => return Disconnect::Closed(Some(error)),
            }
            outcome = match poll_fn(|cx| self.poll_event(cx)).await {
                Event::Frame(frame) => {
                    let before = self.bound.session.inbox.queued_bytes();
                    let outcome = self.handle_frame(frame).await;
                    self.responses
                        .record_handled(before, self.bound.session.inbox.queued_bytes());
                    outcome
                }
                Event::Inbox(InboxEvent::Stanzas) => self.deliver(),
                Event::Inbox(InboxEvent::NeedsRefill) => {
                    self.server.router.read_overflow(&self.bound.session);
                    Ok(None)
                }
                Event::Inbox(InboxEvent::Close(_)) if !self.server.router.is_active() => return Disconnect::Fenced,
                Event::Inbox(InboxEvent::Close(reason)) => return Disconnect::Closed(Some(reason)),
                Event::Fenced => {
                    let is_active = Box::pin(fence::wait_until_unfenced(&self.server, &self.bound.session)).await;
                    if !is_active {
                        return Disconnect::Fenced;
                    }
                    self.timers.restart_timeouts();
                    Ok(None)
                }
                Event::Timer(event) => self.handle_timer(event),
                Event::ConnectionFailed(ConnectionError::Lost(error)) => {
                    tracing::debug!(target: "c2s", %error, "connection lost");
                    return Disconnect::Lost;
                }
                Event::ConnectionFailed(ConnectionError::Stream(error))
                    if error.condition == StreamCondition::PolicyViolation =>
                {
                    return Disconnect::LimitExceeded(error);
                }
                Event::ConnectionFailed(ConnectionError::Stream(error)) => return Disconnect::Closed(Some(error)),
            };
        }
    }

    /// Polls already parsed frames, the inbox and the socket, in that order. Output is flushed only when none of them
    /// is ready, which batches many stanzas into one write.
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        loop {
            // Check before every stanza, since the node can be fenced at any point.
            if !self.server.router.is_active() {
                return Poll::Ready(Event::Fenced);
            }

            self.report_backlog();
            let was_congested = self.connection.is_congested();
            // Stop processing input, even if it is already buffered, while the client is not reading or is rate
            // limited.
            let may_read = !was_congested && self.timers.may_read();
            let is_pending_full = self.bound.session.has_too_many_pending_stanzas();
            let is_delayed = is_pending_full && self.is_throttled();
            let is_backlogged = self.responses.is_full() || is_pending_full;
            let must_wait = is_delayed || is_backlogged && !self.postponed.contains_stream_end();
            if is_delayed && !was_congested && !self.may_postpone() {
                self.excuse_unread_input();
            }
            if may_read
                && !must_wait
                && let Some(event) = self.next_frame()
            {
                return Poll::Ready(event);
            }
            if let Poll::Ready(event) = self.poll_inbox(cx, was_congested) {
                return Poll::Ready(Event::Inbox(event));
            }
            if may_read
                && must_wait
                && let Some(event) = self.next_urgent_element()
            {
                return Poll::Ready(event);
            }
            if may_read && (!must_wait || self.may_postpone()) {
                match self.connection.poll_read(cx) {
                    Poll::Ready(Ok(())) => {
                        let bytes = self.timers.record_read(&mut *self.connection);
                        let read_at = self.connection.last_read();
                        self.bound.session.stats.record_bytes_in(bytes, read_at);
                        continue;
                    }
                    Poll::Ready(Err(error)) => return Poll::Ready(Event::ConnectionFailed(error.into())),
                    Poll::Pending => {}
                }
            }
            // A fenced node must not write, so check again before flushing.
            if !self.server.router.is_active() {
                return Poll::Ready(Event::Fenced);
            }
            match self.connection.poll_flush(cx) {
                Poll::Ready(Ok(())) => self.on_flushed(),
                Poll::Ready(Err(error)) => return Poll::Ready(Event::ConnectionFailed(error.into())),
                Poll::Pending => {
                    if self.connection.take_write_progress() {
                        self.timers.record_flushed();
                    }
                    self.timers.record_write_blocked();
                }
            }
            if was_congested && !self.connection.is_congested() {
                continue;
            }

            let needs_ack_request = self.outbox().is_some_and(Outbox::can_request_ack);
            return self
                .timers
                .poll(cx, &*self.connection, needs_ack_request)
                .map(Event::Timer);
        }
    }

    /// Returns the next buffered frame without reading from the socket.
    fn next_frame(&mut self) -> Option<Event> {
        let frame = loop {
            match (self.postponed.pop(), &mut self.bound.stream_management) {
                (Some(Postponed::Frame(frame)), _) => break frame,
                (Some(Postponed::Answered), Some(stream_management)) => _ = stream_management.outbox.count_received(),
                (Some(Postponed::Answered), None) => {}
                (None, _) => break self.connection.next_parsed()?,
            }
        };
        self.timers.record_frame(&*self.connection);
        Some(match frame {
            Ok(frame) => Event::Frame(frame),
            Err(error) => Event::ConnectionFailed(error.into()),
        })
    }

    /// Scans ahead for an element that cannot wait, such as an ack, postponing the frames that precede it.
    fn next_urgent_element(&mut self) -> Option<Event> {
        let has_acks = self.bound.stream_management.is_some();
        let is_throttled = self.is_throttled();
        while self.may_postpone() {
            match self.connection.next_parsed()? {
                Ok(Frame::Element(element)) if has_acks && !can_be_postponed(&element) => {
                    return Some(Event::Frame(Frame::Element(element)));
                }
                frame if is_throttled => self.postpone_throttled(frame),
                frame => self.postponed.push(frame),
            }
            if self.postponed.contains_stream_end()
                && !(is_throttled && self.bound.session.has_too_many_pending_stanzas())
            {
                return self.next_frame();
            }
        }
        None
    }

    /// Returns whether to keep reading ahead in search of an ack, or of a ping from a throttled client.
    fn may_postpone(&self) -> bool {
        let has_reason = self.bound.stream_management.is_some() || self.is_throttled();
        has_reason && !self.postponed.is_full() && !self.postponed.contains_stream_end()
    }

    /// Polls the inbox. While the client is behind on reading or acking, only signals such as a close request are
    /// returned.
    fn poll_inbox(&mut self, cx: &mut Context<'_>, is_congested: bool) -> Poll<InboxEvent> {
        let is_blocked = is_congested || self.is_outbox_full();
        // If a device with push notifications has stopped acking, start the overflow timer now. When it fires, the
        // device is disconnected and its session hibernates, instead of being closed when the inbox fills up.
        let should_hibernate = is_blocked && self.is_outbox_full() && self.bound.session.can_hibernate();
        let inbox = &self.bound.session.inbox;
        self.timers
            .record_overflow(is_blocked && (inbox.is_overflowing() || self.postponed.is_full()) || should_hibernate);
        if is_blocked {
            return inbox.poll_signals(cx);
        }
        inbox.poll(cx, &mut self.bound.outgoing)
    }

    fn handle_timer(&mut self, event: TimerEvent) -> Result<Option<Disconnect>, StreamError> {
        match event {
            TimerEvent::Idle => self.ping(),
            TimerEvent::AckRequestDue => self.request_ack(),
            TimerEvent::MayRead => {}
            TimerEvent::PingTimeout | TimerEvent::WriteTimeout if self.bound.is_resumable() => {
                return Ok(Some(Disconnect::Lost));
            }
            TimerEvent::OverflowTimeout if self.bound.session.can_hibernate() => return Ok(Some(Disconnect::Lost)),
            TimerEvent::PingTimeout => return Err(timed_out("ping timed out")),
            TimerEvent::WriteTimeout => return Err(timed_out("write timed out; the client is not reading")),
            TimerEvent::OverflowTimeout => return Err(slow_reader_error()),
            TimerEvent::ElementTimeout => {
                let error = timed_out("timed out waiting for the rest of a stanza");
                return Ok(Some(Disconnect::LimitExceeded(error)));
            }
        }
        Ok(None)
    }

    /// Pings an idle client, using `<r/>` if stream management is enabled and XEP-0199 otherwise.
    fn ping(&mut self) {
        if self.bound.stream_management.is_some() {
            return self.request_ack();
        }
        let session = &self.bound.session;
        let mut ping = Stanza::iq(IqType::Get).to(session.jid.clone()).id(&random_id());
        ping.from = Some(session.jid.to_domain());
        let ping = ping.child(&Element::new("ping", ns::PING));
        self.connection.write_stanza(&ping);
    }

    fn request_ack(&mut self) {
        if let Some(stream_management) = &mut self.bound.stream_management {
            stream_management.outbox.request_ack(&mut *self.connection);
        }
    }

    fn outbox(&self) -> Option<&Outbox<Delivery>> {
        self.bound
            .stream_management
            .as_ref()
            .map(|stream_management| &stream_management.outbox)
    }

    /// Returns whether the client must ack some stanzas before more are sent.
    fn is_outbox_full(&self) -> bool {
        let settings = &self.settings;
        self.outbox()
            .is_some_and(|outbox| outbox.is_full(settings.max_unacked_stanzas, settings.max_unacked_bytes))
    }
}

fn timed_out(text: &'static str) -> StreamError {
    StreamError::with_text(StreamCondition::ConnectionTimeout, text)
}
