//! The stream of an authenticated component.

use std::{borrow::Borrow, future::poll_fn, net::SocketAddr, sync::Arc, time::Duration};

use base::limits::{Bound, Budget, BudgetExceeded, Limit, Permit, Rate, Unit};
use cluster::Claim;
use protocol::{
    Condition, Element, IqType, Jid, Kind, PresenceType, Stanza, StanzaError, StreamCondition, StreamError, ns,
    stream::{Frame, Limits, MalformedStanza},
};
use router::{Router, SenderQueues, Trust};
use stream::{
    Connection, ConnectionError, OpenStream, QueueFull, QueueLimits, StanzaQueue, StreamEvent, Timeouts, TimerEvent,
    random_id,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::{Privileges, Server, negotiation::shutting_down, privileged::PrivilegedRequest};

/// Limits for each component's outgoing queue.
pub(crate) const QUEUE_LIMITS: QueueLimits = QueueLimits {
    stanzas: 10_000,
    bytes: 16 << 20,
};
/// Queue capacity available to all remote servers combined.
const MAX_REMOTE_BYTES: usize = 8 << 20;
/// Queue capacity available to a single remote domain.
const MAX_DOMAIN_BYTES: usize = 2 << 20;
/// Minimum size charged for a remote stanza, so that the byte quotas also bound the stanza count.
const MIN_STANZA_BYTES: usize = 1 << 10;
/// Maximum number of bytes that the parser discards to get past an oversized stanza. Within this limit, the sender
/// receives a stanza error and the stream stays open, so one user cannot disconnect an entire gateway.
const MAX_SKIPPED_BYTES: usize = 16 << 20;
/// Inbound rate limit per component, in bytes.
const RATE: Rate = Rate::per_second(10 << 20, 50 << 20);
const TIMEOUTS: Timeouts = Timeouts {
    idle: Duration::from_secs(120),
    ping: Duration::from_secs(60),
    write: Duration::from_secs(60),
    element: Duration::from_secs(60),
    overflow: Duration::from_secs(60),
};

pub(crate) const INBOUND_RATE: Limit = Limit {
    name: "component_bytes",
    subject: "Data received from a component",
    unit: Unit::Bytes,
    bounds: &[("component", Bound::Rate(RATE))],
    when_exceeded: "Reads are throttled.",
};
pub(crate) const QUEUED_STANZAS: Limit = Limit {
    name: "component_queue",
    subject: "Stanzas queued for a component",
    unit: Unit::Count,
    bounds: &[("component", Bound::Fixed(QUEUE_LIMITS.stanzas))],
    when_exceeded: "The stanza is rejected.",
};
pub(crate) const QUEUED_REMOTE_BYTES: Limit = Limit {
    name: "component_remote_queue",
    subject: "Stanzas from remote servers queued for a component",
    unit: Unit::Bytes,
    bounds: &[
        ("component", Bound::Fixed(MAX_REMOTE_BYTES)),
        ("remote domain", Bound::Fixed(MAX_DOMAIN_BYTES)),
    ],
    when_exceeded: "The stanza is rejected.",
};

/// A connected component.
pub(crate) struct Component {
    pub(crate) domain: String,
    queue: StanzaQueue<QueuedStanza>,
    /// Limits how much of the queue untrusted remote senders can fill, in total and per domain.
    remote_quota: Budget<String>,
    /// Canceled to close the stream.
    pub(crate) closing: CancellationToken,
    pub(crate) settings_changed: Notify,
}

/// A queued stanza and the quota that it holds.
struct QueuedStanza {
    stanza: Stanza,
    _permit: Option<Permit<String>>,
}

impl Borrow<Stanza> for QueuedStanza {
    fn borrow(&self) -> &Stanza {
        &self.stanza
    }
}

/// State owned by a component's connection task.
struct ComponentStream<'a> {
    server: &'a Arc<Server>,
    component: Arc<Component>,
    stream: OpenStream,
    /// Routes the component's stanzas, keeping those from each sender JID in order.
    queues: Arc<SenderQueues>,
    /// The privileges last advertised to the component, and the number of hosts they covered.
    announced_privileges: Option<(Privileges, usize)>,
}

/// The error to close the stream with, if any.
type CloseReason = Option<StreamError>;

/// Serves a component until its stream ends.
pub(crate) async fn serve(
    server: &Arc<Server>,
    mut connection: Box<dyn Connection>,
    domain: String,
    address: SocketAddr,
) {
    let claim = match server.claim(&domain).await {
        Ok(claim) => claim,
        Err(error) => {
            let text = error.text.as_deref();
            tracing::warn!(target: "component", domain, %address, text, "component rejected");
            connection.write_error(&error);
            connection.close().await;
            return;
        }
    };
    tracing::info!(target: "component", domain, %address, "component connected");
    connection.write_xml(b"<handshake/>");
    connection.set_limits(Limits {
        skipped_bytes: MAX_SKIPPED_BYTES,
        ..Limits::server()
    });
    let component = Arc::new(Component {
        domain,
        queue: StanzaQueue::default(),
        remote_quota: Budget::new(&QUEUED_REMOTE_BYTES, MAX_REMOTE_BYTES, MAX_DOMAIN_BYTES),
        closing: CancellationToken::new(),
        settings_changed: Notify::new(),
    });
    server
        .connections
        .lock()
        .insert(component.domain.clone(), component.clone());
    let mut stream = ComponentStream {
        server,
        component: component.clone(),
        stream: OpenStream::new(connection, TIMEOUTS, RATE),
        queues: server.queues_for(&component.domain),
        announced_privileges: None,
    };
    stream.announce_privileges();
    // `run` consumes the cluster-wide claim on the domain, so the component can reconnect without waiting for this
    // stream to finish closing.
    let close_reason = stream.run(claim).await;
    server.remove_connection(&component);
    end_presence(&server.router, &component.domain, &stream.queues).await;
    for QueuedStanza { stanza, .. } in component.queue.take_all() {
        server.retry_or_bounce(&stanza).await;
    }
    let domain = &component.domain;
    let text = close_reason.as_ref().and_then(|error| error.text.as_deref());
    tracing::info!(target: "component", domain, %address, text, "component disconnected");
    stream.stream.close(close_reason.as_ref()).await;
}

/// Sends unavailable presence from every contact that a disconnected component had shown as available.
async fn end_presence(router: &Arc<Router>, domain: &str, queues: &SenderQueues) {
    let cx = router.context();
    for (from, to) in router.services().presence_ledger().take_component(&cx, domain) {
        let cx = cx.clone();
        let sender = from.clone();
        let work = async move {
            let ledger = cx.router().services().presence_ledger();
            ledger.send_unavailable(&cx, from, to).await;
        };
        // Use the sender's queue, which may still hold its available presence.
        if queues.push_work(&sender, 0, Box::pin(work)).await.is_err() {
            return;
        }
    }
}

/// Records a component's presence to local users for [`end_presence`]. Room presence is exempt in both directions,
/// because occupants stay in their rooms while a component reconnects (see `outage`).
fn track_presence(router: &Arc<Router>, stanza: &Stanza) {
    let (Kind::Presence(kind), Some(from), Some(to)) = (stanza.kind, &stanza.from, &stanza.to) else {
        return;
    };
    if !router.hosts().contains(to.domain()) || stanza.has("x", ns::MUC_USER) {
        return;
    }

    let ledger = router.services().presence_ledger();
    match kind {
        PresenceType::Available => ledger.add(&router.context(), from, &to.to_bare()),
        PresenceType::Unavailable => ledger.remove(&router.context(), from, &to.to_bare()),
        _ => {}
    }
}

impl Server {
    fn queues_for(&self, domain: &str) -> Arc<SenderQueues> {
        let start = || Arc::new(SenderQueues::new(&self.router, |task| _ = self.tasks.spawn(task)));
        let mut queues = self.queues.lock();
        // Shutdown waits for the queues' tasks, which exit only when the last reference is dropped.
        if self.stopping.is_cancelled() {
            return start();
        }
        queues.entry(domain.to_owned()).or_insert_with(start).clone()
    }

    /// Removes a disconnected component, unless a newer connection has already replaced it.
    fn remove_connection(&self, component: &Arc<Component>) {
        let mut connected = self.connections.lock();
        if connected
            .get(&component.domain)
            .is_some_and(|other| Arc::ptr_eq(other, component))
        {
            connected.remove(&component.domain);
        }
    }
}

impl Component {
    /// Queues a stanza for the component. Fails if the queue is full or the sender's quota is exhausted.
    pub(crate) fn push(&self, router: &Router, stanza: Stanza) -> Result<(), StanzaError> {
        let queue_full_error = || {
            StanzaError::with_text(
                Condition::ResourceConstraint,
                "too many stanzas are queued for this component",
            )
        };
        let is_stranger = |sender: &&Jid| router.trust_policy().trust_for_server(sender) == Trust::RemoteStranger;
        let permit = stanza.from.as_ref().filter(is_stranger).map(|sender| {
            let bytes = stanza.size().max(MIN_STANZA_BYTES);
            let permit = self
                .remote_quota
                .try_acquire(router.trust_policy().origin(sender).to_owned(), bytes);
            if matches!(permit, Err(BudgetExceeded::Quota)) {
                router.record_limit_hit(sender, &QUEUED_REMOTE_BYTES);
            }
            permit
        });
        let queued = QueuedStanza {
            _permit: permit.transpose().map_err(|_| queue_full_error())?,
            stanza,
        };
        self.queue.push(queued, QUEUE_LIMITS).map_err(|QueueFull| {
            QUEUED_STANZAS.count_rejection();
            queue_full_error()
        })
    }
}

impl ComponentStream<'_> {
    async fn run(&mut self, mut claim: Claim) -> CloseReason {
        loop {
            if let Some(close_reason) = self.serve_claim(&claim).await {
                return close_reason;
            }
            claim = match self.server.renew_claim(claim, &self.component.domain).await {
                Ok(claim) => claim,
                Err(error) => return Some(error),
            };
        }
    }

    /// Serves the component until the stream closes. Returns `None` if this node loses its claim on the domain first
    /// (see the `claim` module).
    async fn serve_claim(&mut self, claim: &Claim) -> Option<CloseReason> {
        let component = self.component.clone();
        let stopping = self.server.stopping.clone();
        let mut claim_lost = claim.lost();
        loop {
            let event = tokio::select! {
                // After a pause, a frame may be ready although this node is fenced.
                biased;
                () = &mut claim_lost => return None,
                () = stopping.cancelled() => {
                    // Flush the shutdown notices that rooms have just sent to their occupants.
                    for queued in component.queue.take_all() {
                        self.stream.connection().write_stanza(&queued.stanza);
                    }
                    return Some(Some(shutting_down()));
                }
                () = component.settings_changed.notified() => {
                    self.announce_privileges();
                    continue;
                }
                () = component.closing.cancelled() => {
                    let text = "another connection has replaced this one, or the component was removed";
                    return Some(Some(StreamError::with_text(StreamCondition::Conflict, text)));
                }
                event = poll_fn(|cx| self.stream.poll_event(cx, Some(&component.queue))) => event,
            };
            let result = match event {
                StreamEvent::Frame(Frame::Close) => return Some(None),
                StreamEvent::Frame(frame) => self.handle_frame(frame).await,
                StreamEvent::Read(_) => Ok(()),
                StreamEvent::Failed(ConnectionError::Stream(error)) => Err(error),
                StreamEvent::Failed(ConnectionError::Lost(error)) => {
                    tracing::debug!(target: "component", %error, "component connection lost");
                    return Some(None);
                }
                StreamEvent::Timer(event) => self.handle_timer(event),
            };
            if let Err(error) = result {
                return Some(Some(error));
            }
        }
    }

    async fn handle_frame(&mut self, frame: Frame) -> Result<(), StreamError> {
        match frame {
            Frame::Stanza(stanza) => self.handle_stanza(stanza).await,
            Frame::Malformed(MalformedStanza { stanza, error }) => {
                if (stanza.from.as_ref()).is_some_and(|from| from.domain() == self.component.domain) {
                    self.server.router.tracer().trace_malformed(&stanza, &error);
                }
                self.stream.connection().reject(&stanza, &error);
                Ok(())
            }
            // The component closes the stream after an error.
            Frame::Element(element) if element.is("error", ns::STREAM) => Ok(()),
            Frame::Element(_) | Frame::Open(_) | Frame::Close => Err(StreamError::with_text(
                StreamCondition::UnsupportedStanzaType,
                "components may only send stanzas",
            )),
        }
    }

    /// Routes a stanza after checking that its sender belongs to the component's domain.
    async fn handle_stanza(&mut self, mut stanza: Stanza) -> Result<(), StreamError> {
        let domain = &self.component.domain;
        match &stanza.from {
            // Some components omit `from`.
            None => stanza.from = domain.parse().ok(),
            Some(from) if from.domain() == domain => {}
            Some(_) => {
                let text = "the sender does not belong to the component's domain";
                return Err(StreamError::with_text(StreamCondition::InvalidFrom, text));
            }
        }
        if stanza.to.is_none() {
            let error = StanzaError::with_text(Condition::BadRequest, "the stanza must have a `to` attribute");
            self.stream.connection().reject(&stanza, &error);
            return Ok(());
        }

        base::metrics::COMPONENT_STANZAS_RECEIVED.increment();
        track_presence(&self.server.router, &stanza);
        let privileged = PrivilegedRequest::parse(self.server, domain, &stanza);
        let privileged = privileged.and_then(|request| Some((request.queue_key(&stanza)?.clone(), request)));
        let Self {
            server,
            component,
            stream,
            queues,
            ..
        } = self;
        let enqueue = async {
            let Some((sender, privileged)) = privileged else {
                return queues.push(stanza).await;
            };
            let bytes = stanza.size();
            let work = Arc::clone(server).handle_privileged(stanza, privileged);
            queues.push_work(&sender, bytes, Box::pin(work)).await
        };

        // Keep writing while the queues are full, or a throttled component would fall behind on its own room traffic.
        tokio::select! {
            biased;
            result = enqueue => result,
            never = poll_fn(|cx| stream.poll_write(cx, &component.queue)) => match never {},
        }
    }

    /// Advertises the component's privileges if they have changed since the last announcement.
    fn announce_privileges(&mut self) {
        let settings = self.server.settings.load();
        let Some(privileges) = settings.privileges_for(&self.component.domain) else {
            self.announced_privileges = None;
            return;
        };
        let announcements = self.server.announcements(privileges);
        let announced = Some((privileges.clone(), announcements.len()));
        if announced != self.announced_privileges {
            for stanza in announcements.iter().chain(&self.server.initial_presence(privileges)) {
                self.stream.connection().write_stanza(stanza);
            }
            self.announced_privileges = announced;
        }
    }

    fn handle_timer(&mut self, event: TimerEvent) -> Result<(), StreamError> {
        let text = match event {
            TimerEvent::Idle => {
                self.ping();
                return Ok(());
            }
            TimerEvent::MayRead | TimerEvent::AckRequestDue | TimerEvent::OverflowTimeout => return Ok(()),
            TimerEvent::PingTimeout => "ping timed out",
            TimerEvent::WriteTimeout => "write timed out; the component is not reading",
            TimerEvent::ElementTimeout => "timed out waiting for the rest of a stanza",
        };
        Err(StreamError::with_text(StreamCondition::ConnectionTimeout, text))
    }

    /// Pings an idle component. Any response proves that it is alive.
    fn ping(&mut self) {
        let from = self.server.router.hosts().list().into_iter().next();
        let (Some(Ok(from)), Ok(to)) = (from.map(|host| host.parse::<Jid>()), self.component.domain.parse()) else {
            return;
        };
        let ping = Stanza::iq(IqType::Get).from(from).to(to).id(&random_id());
        let ping = ping.child(&Element::new("ping", ns::PING));
        self.stream.connection().write_stanza(&ping);
    }
}
