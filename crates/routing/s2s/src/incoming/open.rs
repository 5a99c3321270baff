//! A negotiated incoming stream, which handles dialback for multiple domains (XEP-0220 §2.3), stanzas and acks
//! (XEP-0198).

use std::{
    future::poll_fn,
    net::IpAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use base::limits::{Budget, Rate};
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use protocol::{
    Condition, Element, Jid, Stanza, StanzaError, StreamCondition, StreamError, ns,
    stream::{Frame, MalformedStanza},
    xep::dialback::{Dialback, Domains, Outcome},
};
use router::SenderQueues;
use stream::{ConnectionError, OpenStream, StanzaQueue, StreamEvent, Timeouts, TimerEvent};
use tokio::time::{Instant, sleep_until};

use super::{
    NegotiatedStream, StreamBudget,
    negotiation::not_authorized,
    peers::{AuthenticatedDomain, RemotePeer},
    shutdown_error,
};
use crate::{
    AuthMethod, Server,
    verification::{self, DialbackClaim},
};

/// Maximum number of dialback requests per stream, whether or not they succeed.
const MAX_DIALBACK_REQUESTS: usize = 100;
/// Time allowed for the remote server to close its stream during our shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The idle timeout is long because s2s streams can be quiet for hours. TCP keepalive detects dead connections.
const TIMEOUTS: Timeouts = Timeouts {
    idle: Duration::from_secs(24 * 60 * 60),
    ping: Duration::from_secs(60),
    write: Duration::from_secs(60),
    element: Duration::from_secs(60),
    overflow: Duration::from_secs(60),
};

/// State owned by an incoming stream's task.
pub(super) struct IncomingStream {
    server: Arc<Server>,
    stream: OpenStream,
    id: String,
    source: IpAddr,
    peer: Arc<RemotePeer>,
    budget: StreamBudget,
    /// Queues that pass received stanzas to the router. Created when the first stanza arrives.
    queues: Option<SenderQueues>,
    /// Dialback verifications in progress.
    verifications: FuturesUnordered<BoxFuture<'static, (Domains, Outcome)>>,
    verification_budget: Budget<()>,
    /// Number of dialback requests received so far.
    dialback_request_count: usize,
    /// Number of stanzas received, if the remote server has enabled acks.
    received: Option<u32>,
}

#[allow(
    clippy::large_enum_variant,
    reason = "most events are stanzas, and events are never stored"
)]
enum Event {
    Stream(StreamEvent),
    VerificationFinished(Domains, Outcome),
}

/// The error to close the stream with, if any.
type CloseReason = Option<StreamError>;

impl IncomingStream {
    /// Serves a stream until it ends.
    pub(super) async fn serve(server: Arc<Server>, negotiated: NegotiatedStream, budget: StreamBudget) {
        let NegotiatedStream {
            connection,
            id,
            address,
            is_encrypted,
            domain,
            pending_element,
        } = negotiated;
        let peer = server.incoming_streams.add(address, is_encrypted, server.now());
        let mut this = Self {
            stream: OpenStream::new(connection, TIMEOUTS, Rate::UNLIMITED),
            id,
            source: address.ip(),
            budget,
            verification_budget: verification::stream_budget(),
            peer: peer.clone(),
            queues: None,
            verifications: FuturesUnordered::new(),
            dialback_request_count: 0,
            received: None,
            server: server.clone(),
        };

        let setup = match domain {
            Some(domain) => this.authenticate_domain(domain, None, AuthMethod::Certificate),
            None => Ok(()),
        };
        let setup = match (setup, pending_element) {
            (Ok(()), Some(element)) => this.handle_element(&element).await,
            (result, _) => result,
        };
        let reason = match setup {
            Ok(()) => this.run().await,
            Err(error) => Some(error),
        };
        server.incoming_streams.remove(&peer);
        this.close(reason).await;
    }

    async fn run(&mut self) -> CloseReason {
        let peer = self.peer.clone();
        let stopping = self.server.stopping.clone();
        let limit = Duration::from_secs(self.server.settings.load().timeout_secs);
        // Leave enough time for the authoritative server to verify a dialback key.
        let auth_deadline = Instant::now() + 2 * limit;
        loop {
            let event = tokio::select! {
                event = poll_fn(|cx| self.poll_event(cx)) => event,
                () = stopping.cancelled() => return Some(shutdown_error()),
                () = peer.closing.cancelled() => {
                    let text = "connection closed by an administrator";
                    return Some(StreamError::with_text(StreamCondition::Reset, text));
                }
                () = sleep_until(auth_deadline), if peer.domain_count() == 0 => {
                    let text = "domain verification timed out";
                    return Some(StreamError::with_text(StreamCondition::ConnectionTimeout, text));
                }
            };
            let handled = match event {
                Event::Stream(StreamEvent::Frame(Frame::Close)) => return None,
                Event::Stream(StreamEvent::Frame(frame)) => self.handle_frame(frame).await,
                Event::Stream(StreamEvent::Read(bytes)) => {
                    self.stream.pause_reading(self.budget.spend(&self.server, bytes));
                    Ok(())
                }
                Event::Stream(StreamEvent::Failed(ConnectionError::Stream(error))) => Err(error),
                Event::Stream(StreamEvent::Failed(ConnectionError::Lost(error))) => {
                    tracing::debug!(target: "s2s", %error, "incoming connection lost");
                    return None;
                }
                Event::Stream(StreamEvent::Timer(event)) => handle_timer(event),
                Event::VerificationFinished(domains, outcome) => {
                    self.finish_claim(domains, outcome);
                    Ok(())
                }
            };
            if let Err(error) = handled {
                return Some(error);
            }
        }
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        if let Poll::Ready(Some((domains, outcome))) = self.verifications.poll_next_unpin(cx) {
            return Poll::Ready(Event::VerificationFinished(domains, outcome));
        }
        self.stream.poll_event(cx, None::<&StanzaQueue>).map(Event::Stream)
    }

    async fn close(mut self, reason: CloseReason) {
        self.acknowledge();
        if let Some(error) = &reason {
            let condition = error.condition.as_str();
            base::metrics::S2S_STREAM_ERRORS.with(condition).increment();
            tracing::info!(
                target: "s2s", condition, text = error.text.as_deref(), "closed incoming stream with an error"
            );
        }
        // If acks are enabled, the remote server can tell which stanzas we did not receive before shutting down.
        // Otherwise, we must keep reading, or the stanzas still in flight would be lost silently.
        let must_drain = self.server.stopping.is_cancelled() && self.received.is_none() && self.peer.domain_count() > 0;
        let error = match &reason {
            Some(error) if must_drain => error,
            _ => return self.stream.close(reason.as_ref()).await,
        };
        self.stream.connection().write_error(error);
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, self.drain_stanzas()).await;
        self.stream.close(None).await;
    }

    /// Routes stanzas that the remote server sent before it learned of our shutdown (RFC 6120 §4.4).
    async fn drain_stanzas(&mut self) {
        loop {
            let frame = match self.stream.connection().next_parsed() {
                Some(parsed) => parsed.ok(),
                None => self.stream.connection().next_frame().await.ok(),
            };
            let Some(Frame::Stanza(stanza)) = frame else { return };
            if self.handle_stanza(stanza).await.is_err() {
                return;
            }
        }
    }

    async fn handle_frame(&mut self, frame: Frame) -> Result<(), StreamError> {
        match frame {
            Frame::Stanza(stanza) => self.handle_stanza(stanza).await,
            Frame::Malformed(MalformedStanza { stanza, error }) => {
                self.check_addressing(&stanza)?;
                self.count_stanza(&stanza);
                self.server.router.reject_malformed(&stanza, &error).await;
                Ok(())
            }
            Frame::Element(element) => self.handle_element(&element).await,
            Frame::Open(_) | Frame::Close => Err(StreamError::with_text(
                StreamCondition::BadFormat,
                "unexpected stream header",
            )),
        }
    }

    async fn handle_stanza(&mut self, stanza: Stanza) -> Result<(), StreamError> {
        self.check_addressing(&stanza)?;
        self.count_stanza(&stanza);
        let server = &self.server;
        let to = stanza.to.as_ref().map_or("", Jid::domain);
        if !server.router.services().is_local(to) {
            // The local domain was removed after the stream was authenticated.
            let text = "this domain is no longer hosted here";
            let error = StanzaError::with_text(Condition::RemoteServerNotFound, text);
            server.router.return_to_sender(&stanza, &error).await;
            return Ok(());
        }
        let start = || {
            SenderQueues::new(&server.router, |task| {
                server.tasks.spawn(task);
            })
        };
        self.queues.get_or_insert_with(start).push(stanza).await
    }

    /// Checks that `from` and `to` are present and that the sender's domain is authenticated (RFC 6120 §8.1.1.2,
    /// §8.1.2.2).
    fn check_addressing(&self, stanza: &Stanza) -> Result<(), StreamError> {
        if self.peer.domain_count() == 0 {
            return Err(not_authorized());
        }
        let (Some(from), Some(to)) = (&stanza.from, &stanza.to) else {
            let text = "s2s stanzas must have both `from` and `to` attributes";
            return Err(StreamError::with_text(StreamCondition::ImproperAddressing, text));
        };
        if !self.peer.may_send(from.domain(), to.domain()) {
            let text = "the sender's domain is not authenticated for the recipient's domain";
            return Err(StreamError::with_text(StreamCondition::InvalidFrom, text));
        }
        // The federation policy may have changed since the stream was opened.
        if !self.server.allows(from.domain()) {
            let text = "federation with your domain is not allowed";
            return Err(StreamError::with_text(StreamCondition::PolicyViolation, text));
        }
        Ok(())
    }

    fn count_stanza(&mut self, stanza: &Stanza) {
        if let Some(sender) = &stanza.from {
            self.budget.set_sender(sender);
        }
        base::metrics::S2S_STANZAS_RECEIVED.increment();
        if let Some(received) = &mut self.received {
            *received = received.wrapping_add(1);
        }
    }

    async fn handle_element(&mut self, element: &Element) -> Result<(), StreamError> {
        match (element.ns.as_str(), element.name.as_str()) {
            (ns::DIALBACK, _) => self.handle_dialback(element).await,
            (ns::STREAM_MANAGEMENT, "enable") if self.peer.domain_count() > 0 => {
                self.received = Some(0);
                let enabled = Element::new("enabled", ns::STREAM_MANAGEMENT);
                self.stream.connection().write_element(&enabled);
                Ok(())
            }
            (ns::STREAM_MANAGEMENT, "r") => {
                self.acknowledge();
                Ok(())
            }
            // The remote server closes the stream after sending an error.
            (ns::STREAM, "error") => Ok(()),
            _ if self.peer.domain_count() == 0 => Err(not_authorized()),
            _ => Err(StreamError::with_text(
                StreamCondition::UnsupportedStanzaType,
                "unknown top-level element",
            )),
        }
    }

    /// Acks all stanzas received so far, accepting responsibility for them (XEP-0198 §4).
    fn acknowledge(&mut self) {
        if let Some(received) = self.received {
            let ack = Element::new("a", ns::STREAM_MANAGEMENT).attr("h", received.to_string());
            self.stream.connection().write_element(&ack);
        }
    }

    async fn handle_dialback(&mut self, element: &Element) -> Result<(), StreamError> {
        match Dialback::parse(element) {
            Some(Dialback::Claim { domains, key }) => self.verify_claim(domains, key),
            Some(Dialback::Verify { domains, id, key }) => {
                self.handle_verify(&domains, id, &key).await;
                Ok(())
            }
            // We never send dialback requests on an incoming stream. Trusting an unsolicited response would allow
            // domain spoofing (CVE-2012-3525).
            Some(Dialback::ClaimResponse { .. } | Dialback::VerifyResponse { .. }) => Err(StreamError::with_text(
                StreamCondition::NotAuthorized,
                "unsolicited dialback response",
            )),
            None => Err(StreamError::with_text(
                StreamCondition::ImproperAddressing,
                "dialback requires `from` and `to` domains",
            )),
        }
    }

    /// Starts verifying a dialback request with the claimed domain's authoritative server.
    fn verify_claim(&mut self, domains: Domains, key: String) -> Result<(), StreamError> {
        self.dialback_request_count += 1;
        if self.dialback_request_count > MAX_DIALBACK_REQUESTS {
            let text = "too many domains on this stream; open another connection";
            return Err(StreamError::with_text(StreamCondition::PolicyViolation, text));
        }
        let services = self.server.router.services();
        let rejection = if !services.is_local(&domains.to) {
            Some(Condition::ItemNotFound)
        } else if services.is_local(&domains.from) {
            Some(Condition::NotAllowed)
        } else if !self.server.allows(&domains.from) {
            Some(Condition::PolicyViolation)
        } else {
            None
        };
        if let Some(condition) = rejection {
            self.finish_claim(domains, Outcome::Error(condition.into()));
            return Ok(());
        }

        let server = self.server.clone();
        let stream_id = self.id.clone();
        let source = self.source;
        let budget = self.verification_budget.clone();
        self.verifications.push(Box::pin(async move {
            let claim = DialbackClaim {
                domains,
                stream_id,
                key,
                source,
            };
            let outcome = verification::verify(&server, &claim, &budget).await;
            (claim.domains, outcome)
        }));
        Ok(())
    }

    /// Sends the result of a dialback verification, and authenticates the claimed domain if its key was valid.
    fn finish_claim(&mut self, domains: Domains, mut outcome: Outcome) {
        if outcome == Outcome::Valid
            && self
                .authenticate_domain(domains.from.clone(), Some(domains.to.clone()), AuthMethod::Dialback)
                .is_err()
        {
            outcome = Outcome::Error(Condition::ResourceConstraint.into());
        }
        let domains = domains.reversed();
        let response = Dialback::ClaimResponse { domains, outcome };
        self.stream.connection().write_xml(&response.to_xml());
    }

    /// Marks `remote` as authenticated, allowing it to send stanzas to the domain `local`, or to any local domain if
    /// that is `None`.
    fn authenticate_domain(
        &mut self,
        remote: String,
        local: Option<String>,
        auth_method: AuthMethod,
    ) -> Result<(), StreamError> {
        let acquire_quota = |domain| self.budget.add_domain(&self.server, domain);
        if !remote.parse().is_ok_and(acquire_quota) {
            let text = "your domain has too many connections to this server";
            return Err(StreamError::with_text(StreamCondition::ResourceConstraint, text));
        }
        base::metrics::S2S_STREAMS_ACCEPTED
            .with(auth_method.as_str())
            .increment();
        tracing::info!(target: "s2s", remote, local, proof = auth_method.as_str(), "remote server authenticated");
        self.server.retry_on_all_nodes(&remote);
        self.peer.add_domain(AuthenticatedDomain {
            remote,
            local,
            auth_method,
        });
        let limits = self.server.settings.load().limits();
        self.stream.connection().set_limits(limits);
        Ok(())
    }

    /// Acts as the authoritative server, reporting whether we generated a dialback key (XEP-0220 §2.2.2).
    async fn handle_verify(&mut self, domains: &Domains, id: String, key: &str) {
        let outcome = if !self.server.router.services().is_local(&domains.to) {
            Outcome::Error(Condition::ItemNotFound.into())
        } else {
            match self.server.check_key(key, domains, &id).await {
                Some(true) => Outcome::Valid,
                Some(false) => Outcome::Invalid,
                None => Outcome::Error(Condition::InternalServerError.into()),
            }
        };
        let domains = domains.clone().reversed();
        let response = Dialback::VerifyResponse { domains, id, outcome };
        self.stream.connection().write_xml(&response.to_xml());
    }
}

fn handle_timer(event: TimerEvent) -> Result<(), StreamError> {
    let text = match event {
        TimerEvent::Idle | TimerEvent::AckRequestDue | TimerEvent::MayRead | TimerEvent::OverflowTimeout => {
            return Ok(());
        }
        TimerEvent::PingTimeout => "the connection was idle for 24 hours",
        TimerEvent::WriteTimeout => "write timed out; the remote server is not reading",
        TimerEvent::ElementTimeout => "timed out waiting for the rest of a stanza",
    };
    Err(StreamError::with_text(StreamCondition::ConnectionTimeout, text))
}
