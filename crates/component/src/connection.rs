//! The stream of a component that has proved its secret.

use std::{future::poll_fn, net::SocketAddr, sync::Arc, time::Duration};

use cluster::Claim;
use limits::Rate;
use protocol::{
    Condition, Element, IqType, Jid, Stanza, StanzaError, StreamCondition, StreamError, ns,
    stream::{Frame, Limits, Malformed},
};
use router::SenderQueues;
use stream::{
    Connection, ConnectionError, OpenStream, QueueFull, QueueLimits, StanzaQueue, StreamEvent, Timeouts, TimerEvent,
    random_id,
};
use tokio_util::sync::CancellationToken;

use crate::{Server, negotiation::shutting_down, service::not_connected};

/// Limits for the stanzas that wait for one component.
const QUEUE: QueueLimits = QueueLimits {
    stanzas: 10_000,
    bytes: 16 << 20,
};
/// Bytes that a component may send.
const RATE: Rate = Rate::per_second(10 << 20, 50 << 20);
/// Timeouts of the connection.
const TIMEOUTS: Timeouts = Timeouts {
    idle: Duration::from_secs(120),
    ping: Duration::from_secs(60),
    write: Duration::from_secs(60),
    element: Duration::from_secs(60),
    overflow: Duration::from_secs(60),
};

/// A connected component.
pub(crate) struct Component {
    pub(crate) domain: String,
    queue: StanzaQueue,
    /// Cancelled when the stream has to end.
    pub(crate) closing: CancellationToken,
}

/// The stream of a component.
struct ComponentStream<'a> {
    server: &'a Arc<Server>,
    component: Arc<Component>,
    stream: OpenStream,
    queues: SenderQueues,
}

/// End of a stream, with an error if there is one.
type End = Option<StreamError>;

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
            tracing::warn!(target: "component", domain, %address, text, "a component was refused");
            connection.write_error(&error);
            connection.close().await;
            return;
        }
    };
    tracing::info!(target: "component", domain, %address, "a component has connected");
    connection.write_xml(b"<handshake/>");
    connection.set_limits(Limits::server());
    let component = Arc::new(Component {
        domain,
        queue: StanzaQueue::default(),
        closing: CancellationToken::new(),
    });
    server
        .connected
        .lock()
        .insert(component.domain.clone(), component.clone());
    let mut stream = ComponentStream {
        server,
        component: component.clone(),
        stream: OpenStream::new(connection, TIMEOUTS, RATE),
        queues: SenderQueues::new(&server.router, |task| {
            server.tasks.spawn(task);
        }),
    };
    // The claim is released before the stream is closed, which may take long.
    let end = stream.run(claim).await;
    server.forget(&component);
    for stanza in component.queue.take_all() {
        server.router.return_to_sender(&stanza, &not_connected()).await;
    }
    let (domain, text) = (&component.domain, end.as_ref().and_then(|error| error.text.as_deref()));
    tracing::info!(target: "component", domain, %address, text, "a component has disconnected");
    stream.stream.close(end.as_ref()).await;
}

impl Server {
    /// Removes a component whose stream has ended. Another connection may have its place already.
    fn forget(&self, component: &Arc<Component>) {
        let mut connected = self.connected.lock();
        if connected
            .get(&component.domain)
            .is_some_and(|other| Arc::ptr_eq(other, component))
        {
            connected.remove(&component.domain);
        }
    }
}

impl Component {
    /// Adds a stanza for the component.
    pub(crate) fn push(&self, stanza: Stanza) -> Result<(), StanzaError> {
        self.queue.push(stanza, QUEUE).map_err(|QueueFull| {
            let text = "too many stanzas wait for this component";
            StanzaError::with_text(Condition::ResourceConstraint, text)
        })
    }
}

impl ComponentStream<'_> {
    async fn run(&mut self, mut claim: Claim) -> End {
        loop {
            if let Some(end) = self.serve_claim(&claim).await {
                return end;
            }
            claim = match self.server.renew(claim, &self.component.domain).await {
                Ok(claim) => claim,
                Err(error) => return Some(error),
            };
        }
    }

    /// Serves the component while the claim is valid. Returns `None` when it is not.
    async fn serve_claim(&mut self, claim: &Claim) -> Option<End> {
        let component = self.component.clone();
        let stopping = self.server.stopping.clone();
        let mut lost = claim.lost();
        loop {
            let event = tokio::select! {
                event = poll_fn(|cx| self.stream.poll_event(cx, Some(&component.queue))) => event,
                () = &mut lost => return None,
                () = stopping.cancelled() => return Some(Some(shutting_down())),
                () = component.closing.cancelled() => {
                    let text = "another connection has replaced this one, or the component was removed";
                    return Some(Some(StreamError::with_text(StreamCondition::Conflict, text)));
                }
            };
            let handled = match event {
                StreamEvent::Frame(Frame::Close) => return Some(None),
                StreamEvent::Frame(frame) => self.frame(frame).await,
                StreamEvent::Failed(ConnectionError::Stream(error)) => Err(error),
                StreamEvent::Failed(ConnectionError::Lost(error)) => {
                    tracing::debug!(target: "component", %error, "the connection of a component was lost");
                    return Some(None);
                }
                StreamEvent::Timer(event) => self.timer(event),
            };
            if let Err(error) = handled {
                return Some(Some(error));
            }
        }
    }

    async fn frame(&mut self, frame: Frame) -> Result<(), StreamError> {
        match frame {
            Frame::Stanza(stanza) => self.stanza(stanza).await,
            Frame::Malformed(Malformed { stanza, error }) => {
                self.stream.connection().refuse(&stanza, &error);
                Ok(())
            }
            // The component closes the stream after an error.
            Frame::Element(element) if element.is("error", ns::STREAM) => Ok(()),
            Frame::Element(_) | Frame::Open(_) | Frame::Close => Err(StreamError::with_text(
                StreamCondition::UnsupportedStanzaType,
                "a component sends stanzas only",
            )),
        }
    }

    /// Routes a stanza. Its sender must have the domain of the component.
    async fn stanza(&mut self, mut stanza: Stanza) -> Result<(), StreamError> {
        let domain = &self.component.domain;
        match &stanza.from {
            // Some components leave their own address out.
            None => stanza.from = domain.parse().ok(),
            Some(from) if from.domain() == domain => {}
            Some(_) => {
                let text = "the sender of the stanza has another domain";
                return Err(StreamError::with_text(StreamCondition::InvalidFrom, text));
            }
        }
        if stanza.to.is_none() {
            let error = StanzaError::with_text(Condition::BadRequest, "the stanza needs a recipient in `to`");
            self.stream.connection().refuse(&stanza, &error);
            return Ok(());
        }
        monitoring::COMPONENT_STANZAS_RECEIVED.increment();
        self.queues.push(stanza).await
    }

    fn timer(&mut self, event: TimerEvent) -> Result<(), StreamError> {
        let text = match event {
            TimerEvent::Idle => {
                self.ping();
                return Ok(());
            }
            TimerEvent::MayRead | TimerEvent::AckRequestDue | TimerEvent::OverflowTimeout => return Ok(()),
            TimerEvent::PingTimeout => "the component does not answer",
            TimerEvent::WriteTimeout => "the component does not read",
            TimerEvent::ElementTimeout => "a stanza was begun and not ended",
        };
        Err(StreamError::with_text(StreamCondition::ConnectionTimeout, text))
    }

    /// Any answer shows that the component is there.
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
