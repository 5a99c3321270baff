//! Client stream negotiation, from the first stream header to resource binding (RFC 6120 §4–§7).
//!
//! | Stream state | Permitted requests |
//! |---|---|
//! | Unencrypted, TLS required | `<starttls/>` |
//! | Encrypted, or TLS optional | SASL, SASL2, and registration if it is open or the client is invited |
//! | Authenticated | Resource binding or stream resumption |
//!
//! A single deadline covers the entire negotiation.

mod bind;
mod bind2;
mod deadline;
mod failure;
mod features;
mod header;
mod invitation;
mod register;
mod sasl;
mod sasl2;
mod starttls;
mod user_agent;

use std::{io, sync::Arc, time::Duration};

use auth::{AuthenticatedClient, ClientTransport, ConnectionAttempt, ConnectionStage, admission::Grant};
use protocol::{
    Condition, Element, IqType, Jid, Kind, Stanza, StanzaError, StreamCondition, StreamError, ns, stream::Frame,
};
use router::{Account, NewAccountLimits};
use storage::LoginFailure;
use stream::{Connection, ConnectionError, stream_management::failed};
use tokio::time::{Instant, timeout};
use transport::client_network;

use crate::{
    Peer, PendingLogin, Server, Settings, TlsMode, admission::LoginStep, bound_stream::BoundStream, close,
    resume::stale_login_error, shutdown::shutting_down,
};
use deadline::Deadline;
use invitation::VerifiedInvitation;
use user_agent::UserAgent;

/// Maximum total size of the responses sent before resource binding. A normal login needs a few kilobytes.
///
/// Anyone can open a stream, and responses stay in memory until the client reads them.
const MAX_RESPONSE_BYTES: usize = 16 * 1024;

/// Error text for a request that needs a session.
const NOT_BOUND: &str = "authenticate and bind a resource first";

/// A client stream that has not yet bound a resource.
pub(crate) struct Negotiation {
    server: Arc<Server>,
    settings: Arc<Settings>,
    /// `None` only during the TLS handshake.
    connection: Option<Box<dyn Connection>>,
    peer: Peer,
    /// Whether our stream header has been sent, which must happen before any stream error.
    has_sent_header: bool,
    /// The virtual host requested in the first stream header.
    host: Option<Jid>,
    login: PendingLogin,
    /// Records the connection as failed, unless it gets a session.
    attempt: ConnectionAttempt,
    authenticated: Option<Grant<AuthenticatedClient>>,
    /// The authenticated account, watched for changes that invalidate the login.
    account: Option<Arc<Account>>,
    user_agent: UserAgent,
    /// The resource of the client's previous session, if resuming it failed but it is still hibernating (kept alive for
    /// push notifications). The new session replaces it.
    former_resource: Option<String>,
    /// Orders this connection among its client's attempts to resume a stream.
    opened_at: Instant,
    sasl_failures: u32,
    is_awaiting_sasl_response: bool,
    has_requested_form: bool,
    has_registered: bool,
    /// The invitation that the client presented in order to register.
    invitation: Option<VerifiedInvitation>,
    rejected_registrations: u32,
    /// Total size of the responses sent so far.
    response_bytes: usize,
    deadline: Deadline,
}

/// Outcome of one negotiation step.
pub(crate) enum Step {
    /// Negotiation continues on the same stream.
    Continue,
    /// A new stream header must follow (RFC 6120 §4.3.3).
    Restart,
    /// Negotiation is complete.
    Bound(Box<BoundStream>),
}

impl Negotiation {
    pub(crate) fn new(server: Arc<Server>, connection: Box<dyn Connection>, peer: Peer, login: PendingLogin) -> Self {
        let settings = server.settings();
        let attempt = server.begin_connection(peer.transport, peer.address.ip());
        if matches!(peer.transport, ClientTransport::WebSocket | ClientTransport::Bosh) {
            attempt.advance(ConnectionStage::Stream);
        }
        Self {
            deadline: Deadline::new(Duration::from_secs(settings.negotiation_secs)),
            settings,
            server,
            connection: Some(connection),
            peer,
            has_sent_header: false,
            host: None,
            login,
            attempt,
            authenticated: None,
            account: None,
            user_agent: UserAgent::default(),
            former_resource: None,
            opened_at: Instant::now(),
            sasl_failures: 0,
            is_awaiting_sasl_response: false,
            has_requested_form: false,
            has_registered: false,
            invitation: None,
            rejected_registrations: 0,
            response_bytes: 0,
        }
    }

    /// Runs the negotiation. If it fails or times out, closes the connection and returns `None`.
    pub(crate) async fn run(mut self, tls_mode: TlsMode) -> Option<(BoundStream, Box<dyn Connection>)> {
        let stopping = self.server.stopping.clone();
        let deadline = self.deadline.clone();
        let login = self.login.clone();
        let outcome = tokio::select! {
            outcome = self.negotiate(tls_mode) => outcome,
            () = stopping.cancelled() => Err(shutting_down().into()),
            () = deadline.expired() => Err(self.timed_out()),
            () = login.evicted() => {
                self.close_evicted().await;
                return None;
            }
        };
        if let Err(error) = &outcome {
            self.note_failure(error);
        }
        match outcome {
            Ok(bound) => {
                self.attempt.dismiss();
                Some((bound, self.connection?))
            }
            Err(ConnectionError::Stream(error)) => {
                base::metrics::C2S_NEGOTIATIONS_FAILED
                    .with(error.condition.as_str())
                    .increment();
                self.close(&error).await;
                None
            }
            Err(ConnectionError::Lost(error)) => {
                tracing::debug!(target: "c2s", %error, "connection lost before resource binding");
                None
            }
        }
    }

    /// Builds the timeout error (RFC 6120 §4.9.3.4). A client that never sent a stream header is disconnected without a
    /// stream error, to avoid spending more time on it.
    fn timed_out(&self) -> ConnectionError {
        if self.has_sent_header {
            let text = "login timed out";
            return StreamError::with_text(StreamCondition::ConnectionTimeout, text).into();
        }
        self.attempt.fail(self.timeout_reason());
        base::metrics::C2S_NEGOTIATIONS_FAILED
            .with(StreamCondition::ConnectionTimeout.as_str())
            .increment();
        io::Error::from(io::ErrorKind::TimedOut).into()
    }

    /// Closes a stream that was evicted to make room for another login (see `pending_logins`). Does not wait for the
    /// client to read the error, as that would delay freeing the memory.
    async fn close_evicted(self) {
        self.attempt.fail(LoginFailure::TooManyLogins);
        let text = "too many clients are logging in; try again later";
        let error = StreamError::with_text(StreamCondition::ResourceConstraint, text);
        base::metrics::C2S_NEGOTIATIONS_FAILED
            .with(error.condition.as_str())
            .increment();
        // A single poll is enough to send the error, unless the client has stopped reading.
        let _ = timeout(Duration::ZERO, self.close(&error)).await;
    }

    async fn close(mut self, error: &StreamError) {
        if !self.has_sent_header && self.connection.is_some() {
            self.write_header(None);
        }
        // Record the failure now, because closing can take seconds.
        drop(self.attempt);
        if let Some(connection) = self.connection {
            close(connection, Some(error)).await;
        }
    }

    async fn negotiate(&mut self, tls_mode: TlsMode) -> Result<BoundStream, ConnectionError> {
        if tls_mode == TlsMode::DirectTls {
            self.encrypt().await?;
        }
        loop {
            self.open().await?;
            match self.run_until_restart().await? {
                Some(bound) => return Ok(bound),
                None => {
                    self.connection().restart();
                    self.has_sent_header = false;
                }
            }
        }
    }

    /// Handles frames until a resource is bound. Returns `None` if the stream must restart first.
    async fn run_until_restart(&mut self) -> Result<Option<BoundStream>, ConnectionError> {
        loop {
            let frame = self.next_frame().await?;
            match self.step(frame).await? {
                Step::Continue => self.check_response_limit()?,
                Step::Restart => return Ok(None),
                Step::Bound(bound) => return Ok(Some(*bound)),
            }
        }
    }

    /// Accounts for newly written responses, and fails if the client has sent too many requests without completing its
    /// login.
    fn check_response_limit(&mut self) -> Result<(), ConnectionError> {
        self.response_bytes += self.connection().take_bytes_written();
        if self.response_bytes > MAX_RESPONSE_BYTES {
            let text = "too many requests before resource binding";
            return Err(ConnectionError::policy_violation(text));
        }
        Ok(())
    }

    /// Reads the next frame. Fails if the authenticated account is locked, deleted or given a new password in the
    /// meantime.
    async fn next_frame(&mut self) -> Result<Frame, ConnectionError> {
        let Some(account) = self.account.clone() else {
            return self.connection().next_frame().await;
        };
        let version = self.authenticated.as_ref().map_or(0, |login| login.credentials_version);
        tokio::select! {
            frame = self.connection().next_frame() => frame,
            () = account.wait_for_login_revoked(version) => Err(stale_login_error().into()),
        }
    }

    /// Dispatches a frame, rejecting it if it is not allowed in the current state.
    async fn step(&mut self, frame: Frame) -> Result<Step, ConnectionError> {
        match frame {
            Frame::Open(_) => Err(ConnectionError::policy_violation("unexpected stream header")),
            Frame::Close => Err(self.on_closed().await),
            Frame::Element(element) => self.handle_element(&element).await,
            Frame::Stanza(stanza) if self.authenticated.is_some() => self.bind(&stanza).await,
            Frame::Stanza(stanza) => self.register(&stanza).await,
            Frame::Malformed(_) => Err(not_authorized()),
        }
    }

    async fn handle_element(&mut self, element: &Element) -> Result<Step, ConnectionError> {
        let may_authenticate = self.authenticated.is_none() && !self.must_start_tls();
        match (element.ns.as_str(), element.name.as_str()) {
            (ns::TLS, "starttls") if self.can_start_tls() && self.authenticated.is_none() => self.starttls().await,
            (ns::TLS, _) => Err(ConnectionError::policy_violation("the stream is already encrypted")),
            (ns::SASL, "auth") if !may_authenticate && self.authenticated.is_none() => {
                self.reject_unencrypted(element).await;
                Ok(Step::Continue)
            }
            (ns::SASL, "auth") if may_authenticate => self.sasl(element).await,
            (ns::SASL2, "authenticate") if may_authenticate => self.sasl2(element).await,
            (ns::SASL, _) if may_authenticate => self.sasl_without_exchange(element),
            (ns::STREAM_MANAGEMENT, "resume") if self.authenticated.is_some() => self.resume(element).await,
            // XEP-0198 §3: a premature request is not fatal to the stream.
            (ns::STREAM_MANAGEMENT, name) if self.authenticated.is_some() || matches!(name, "enable" | "resume") => {
                self.connection().write_element(&failed(Condition::UnexpectedRequest));
                Ok(Step::Continue)
            }
            (ns::SASL | ns::SASL2, _) => {
                if self.must_start_tls() {
                    self.attempt.fail(LoginFailure::TlsRequired);
                }
                Err(ConnectionError::policy_violation("unexpected authentication request"))
            }
            _ => Err(not_authorized()),
        }
    }

    /// Responds to the client's closing tag with our own (RFC 6120 §4.4).
    async fn on_closed(&mut self) -> ConnectionError {
        if let Some(connection) = self.connection.take() {
            close(connection, None).await;
        }
        ConnectionError::Lost(io::ErrorKind::ConnectionAborted.into())
    }

    /// Runs an expensive step once the `admission` module, which limits how many run concurrently, lets it proceed.
    ///
    /// Time spent queuing is added to the deadline. Otherwise, under heavy load, logins would reach the front of the
    /// queue with too little time left to finish.
    fn with_admission<T, F: Future<Output = T>>(
        &self,
        step: LoginStep,
        work: F,
    ) -> impl Future<Output = T> + use<T, F> {
        let login = self.login.clone();
        let deadline = self.deadline.clone();
        let queued_at = Instant::now();
        let work = Box::pin(work);
        login.begin_wait();
        Arc::clone(&self.server.admission).run(self.peer.address.ip(), step, async move {
            let waited = queued_at.elapsed();
            login.end_wait(waited);
            deadline.extend(waited);
            work.await
        })
    }

    fn connection(&mut self) -> &mut dyn Connection {
        self.connection
            .as_deref_mut()
            .expect("connection is present outside the TLS handshake")
    }

    fn host(&self) -> &Jid {
        self.host.as_ref().expect("host is set by the first stream header")
    }

    fn is_openfire_compatible(&self) -> bool {
        self.server.is_openfire_compatible(self.host())
    }

    fn write_stanza(&mut self, stanza: &Stanza) {
        let server = Arc::clone(&self.server);
        let host = self.host().clone();
        server.write_stanza(self.connection(), &host, stanza);
    }

    /// Counts a rejected stanza and bounces it with `error`.
    fn reject(&mut self, stanza: &Stanza, error: &StanzaError) {
        if let Some(response) = crate::reject(stanza, error) {
            self.write_stanza(&response);
        }
    }

    /// Handles a stanza that requires a bound resource, which normally closes the stream (RFC 6120 §4.9.3.12).
    ///
    /// COMPAT(Openfire, 5.1): it only bounces the stanza, unless it is addressed to a third party.
    fn reject_premature(&mut self, stanza: &Stanza) -> Result<Step, ConnectionError> {
        self.attempt.fail_with(self.premature_stanza_reason(), NOT_BOUND);
        let is_for_server = stanza.to.as_ref().is_none_or(|to| to == self.host());
        // Without a response, nothing would count toward `MAX_RESPONSE_BYTES`.
        let gets_response = !stanza.kind.is_error() && stanza.kind != Kind::Iq(IqType::Result);
        if !(is_for_server && gets_response && self.is_openfire_compatible()) {
            return Err(not_authorized());
        }

        self.reject(stanza, &StanzaError::with_text(Condition::NotAuthorized, NOT_BOUND));
        Ok(Step::Continue)
    }

    /// Records a successful authentication and releases the pending login slot.
    fn set_authenticated(&mut self, authenticated: Grant<AuthenticatedClient>) {
        let account = authenticated.account_id.map(|id| (id, authenticated.jid.clone()));
        self.attempt.set_account(account);
        self.attempt.advance(ConnectionStage::Bind);
        self.account = Some(self.find_account(&authenticated));
        self.authenticated = Some(authenticated);
        self.login.finish();
    }

    /// Returns the client's account, with the limits for new accounts or guests applied where appropriate.
    fn find_account(&self, authenticated: &Grant<AuthenticatedClient>) -> Arc<Account> {
        if authenticated.is_self_test {
            return Arc::new(Account::self_test(authenticated.jid.clone()));
        }
        let settings = self.server.authenticator.settings();
        let address = self.peer.address.ip();
        let recipients = settings.registration.new_account_max_recipients;
        let Some(id) = authenticated.account_id else {
            let guest = Account::anonymous(authenticated.jid.clone());
            let limits = || NewAccountLimits::for_guest(client_network(address), recipients);
            guest.set_new_account_limits((!settings.is_trusted(address)).then(limits));
            return Arc::new(guest);
        };
        let account = self.server.router.accounts().get_or_insert(id, &authenticated.jid);
        let limits = |until| NewAccountLimits::for_account(until, recipients);
        account.set_new_account_limits(authenticated.new_account_limits_until.map(limits));
        account
    }
}

fn not_authorized() -> ConnectionError {
    StreamError::with_text(StreamCondition::NotAuthorized, NOT_BOUND).into()
}
