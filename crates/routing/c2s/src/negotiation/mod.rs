//! Negotiation of a client stream, from the first header to the bound resource (RFC 6120 §4–§7).
//!
//! | state of the stream | allowed |
//! |---|---|
//! | not encrypted, TLS required | `<starttls/>` |
//! | encrypted | SASL, SASL2, registration if it is open or the client is invited |
//! | authenticated | binding a resource, or resuming a stream |
//!
//! All steps together have a time limit (`time_limit`).

mod bind;
mod bind2;
mod features;
mod header;
mod invitation;
mod register;
mod sasl;
mod sasl2;
mod starttls;
mod time_limit;
mod user_agent;

use std::{io, sync::Arc, time::Duration};

use auth::{Authenticated, admission::Grant};
use protocol::{Condition, Element, Jid, StreamCondition, StreamError, ns, stream::Frame};
use router::{Account, YoungLimits};
use stream::{Connection, ConnectionError, stream_management::failed};
use tokio::time::{Instant, timeout};
use transport::client_network;

use crate::{
    Begin, Peer, PendingLogin, Server, Settings, admission::LoginStep, bound_stream::BoundStream, close,
    resume::outdated_login, shutdown::shutting_down,
};
use invitation::Invited;
use time_limit::TimeLimit;
use user_agent::UserAgent;

/// Maximum size of all answers before a resource is bound, in bytes. A login needs a few thousand. Anybody can open
/// streams, and answers that are not read stay in memory.
const ANSWER_BYTES_MAX: usize = 16 * 1024;

/// A stream without a bound resource.
pub(crate) struct Negotiation {
    server: Arc<Server>,
    settings: Arc<Settings>,
    /// `None` only during the TLS handshake.
    connection: Option<Box<dyn Connection>>,
    peer: Peer,
    /// Whether this server has sent its header. An error must come after one.
    has_header: bool,
    /// The requested domain. The first header decides.
    host: Option<Jid>,
    login: PendingLogin,
    authenticated: Option<Grant<Authenticated>>,
    /// The account of an authenticated client. It tells when the stream must end.
    account: Option<Arc<Account>>,
    user_agent: UserAgent,
    /// Resource of the sleeping session whose stream the client could not resume.
    former_resource: Option<String>,
    sasl_failures: u32,
    has_requested_form: bool,
    has_registered: bool,
    /// The invitation that the client has named for its registration.
    invitation: Option<Invited>,
    /// Number of refused registrations.
    refused_registrations: u32,
    /// Size of the answers so far.
    answer_bytes: usize,
    time_limit: TimeLimit,
}

/// Result of one step.
pub(crate) enum Step {
    /// The stream continues.
    Continue,
    /// A new stream header must follow (RFC 6120 §4.3.3).
    Restart,
    /// The resource is bound.
    Bound(Box<BoundStream>),
}

impl Negotiation {
    pub(crate) fn new(server: Arc<Server>, connection: Box<dyn Connection>, peer: Peer, login: PendingLogin) -> Self {
        let settings = server.settings();
        Self {
            time_limit: TimeLimit::new(Duration::from_secs(settings.negotiation_secs)),
            settings,
            server,
            connection: Some(connection),
            peer,
            has_header: false,
            host: None,
            login,
            authenticated: None,
            account: None,
            user_agent: UserAgent::default(),
            former_resource: None,
            sasl_failures: 0,
            has_requested_form: false,
            has_registered: false,
            invitation: None,
            refused_registrations: 0,
            answer_bytes: 0,
        }
    }

    /// Negotiates until the time limit. On `None` the connection is closed.
    pub(crate) async fn run(mut self, begin: Begin) -> Option<(BoundStream, Box<dyn Connection>)> {
        let (stopping, time_limit) = (self.server.stopping.clone(), self.time_limit.clone());
        let login = self.login.clone();
        let outcome = tokio::select! {
            outcome = self.negotiate(begin) => outcome,
            () = stopping.cancelled() => Err(shutting_down().into()),
            () = time_limit.over() => Err(self.timed_out()),
            () = login.evicted() => {
                self.make_room().await;
                return None;
            }
        };
        match outcome {
            Ok(bound) => Some((bound, self.connection?)),
            Err(ConnectionError::Stream(error)) => {
                base::metrics::C2S_NEGOTIATIONS_FAILED
                    .with(error.condition.as_str())
                    .increment();
                self.close(&error).await;
                None
            }
            Err(ConnectionError::Lost(error)) => {
                tracing::debug!(target: "c2s", %error, "a connection ended before it was bound");
                None
            }
        }
    }

    /// RFC 6120 §4.9.3.4. A client that has not even sent its stream header gets no reason: it costs no more time.
    fn timed_out(&self) -> ConnectionError {
        if self.has_header {
            let text = "the login took too long";
            return StreamError::with_text(StreamCondition::ConnectionTimeout, text).into();
        }
        base::metrics::C2S_NEGOTIATIONS_FAILED
            .with(StreamCondition::ConnectionTimeout.as_str())
            .increment();
        io::Error::from(io::ErrorKind::TimedOut).into()
    }

    /// Ends the stream for another one. Does not wait until the client has read the reason: that would keep the memory.
    async fn make_room(self) {
        let text = "too many clients are logging in; try again later";
        let error = StreamError::with_text(StreamCondition::ResourceConstraint, text);
        base::metrics::C2S_NEGOTIATIONS_FAILED
            .with(error.condition.as_str())
            .increment();
        // It is sent in any case, unless the client does not read.
        let _ = timeout(Duration::ZERO, self.close(&error)).await;
    }

    async fn close(mut self, error: &StreamError) {
        if !self.has_header && self.connection.is_some() {
            self.write_header(None);
        }
        if let Some(connection) = self.connection {
            close(connection, Some(error)).await;
        }
    }

    async fn negotiate(&mut self, begin: Begin) -> Result<BoundStream, ConnectionError> {
        if begin == Begin::DirectTls {
            self.encrypt().await?;
        }
        loop {
            self.open().await?;
            match self.until_restart().await? {
                Some(bound) => return Ok(bound),
                None => {
                    self.connection().restart();
                    self.has_header = false;
                }
            }
        }
    }

    async fn until_restart(&mut self) -> Result<Option<BoundStream>, ConnectionError> {
        loop {
            let frame = self.next_frame().await?;
            match self.step(frame).await? {
                Step::Continue => self.count_answers()?,
                Step::Restart => return Ok(None),
                Step::Bound(bound) => return Ok(Some(*bound)),
            }
        }
    }

    /// Ends a stream whose client sends many requests without finishing its login.
    fn count_answers(&mut self) -> Result<(), ConnectionError> {
        self.answer_bytes += self.connection().take_bytes_written();
        if self.answer_bytes > ANSWER_BYTES_MAX {
            let text = "too many requests before a resource is bound";
            return Err(ConnectionError::policy_violation(text));
        }
        Ok(())
    }

    /// Reads the next frame. If the client has authenticated, and its account is locked, deleted or gets another
    /// password meanwhile, the stream ends.
    async fn next_frame(&mut self) -> Result<Frame, ConnectionError> {
        let Some(account) = self.account.clone() else {
            return self.connection().next_frame().await;
        };
        let version = self.authenticated.as_ref().map_or(0, |login| login.credentials_version);
        tokio::select! {
            frame = self.connection().next_frame() => frame,
            () = account.unbound_closed(version) => Err(outdated_login().into()),
        }
    }

    /// Decides whether a frame is allowed now.
    async fn step(&mut self, frame: Frame) -> Result<Step, ConnectionError> {
        match frame {
            Frame::Open(_) => Err(ConnectionError::policy_violation("no new stream header is allowed now")),
            Frame::Close => Err(self.on_closed().await),
            Frame::Element(element) => self.element(&element).await,
            Frame::Stanza(stanza) if self.authenticated.is_some() => self.bind(&stanza).await,
            Frame::Stanza(stanza) => self.register(&stanza).await,
            Frame::Malformed(_) => Err(not_authorized()),
        }
    }

    async fn element(&mut self, element: &Element) -> Result<Step, ConnectionError> {
        let is_encrypted = self.peer.is_encrypted();
        let may_authenticate = self.authenticated.is_none() && (is_encrypted || !self.settings.is_tls_required);
        match (element.ns.as_str(), element.name.as_str()) {
            (ns::TLS, "starttls") if self.can_start_tls() && self.authenticated.is_none() => self.starttls().await,
            (ns::TLS, _) => Err(ConnectionError::policy_violation("the stream is encrypted already")),
            (ns::SASL, "auth") if !may_authenticate && self.authenticated.is_none() => {
                self.refuse_unencrypted();
                Ok(Step::Continue)
            }
            (ns::SASL, "auth") if may_authenticate => self.sasl(element).await,
            (ns::SASL2, "authenticate") if may_authenticate => self.sasl2(element).await,
            (ns::SASL, _) if may_authenticate => self.sasl_without_exchange(element),
            (ns::STREAM_MANAGEMENT, "resume") if self.authenticated.is_some() => self.resume(element).await,
            // XEP-0198 §3: too early, but no reason to end the stream.
            (ns::STREAM_MANAGEMENT, name) if self.authenticated.is_some() || matches!(name, "enable" | "resume") => {
                self.connection().write_element(&failed(Condition::UnexpectedRequest));
                Ok(Step::Continue)
            }
            (ns::SASL | ns::SASL2, _) => Err(ConnectionError::policy_violation("no authentication is expected now")),
            _ => Err(not_authorized()),
        }
    }

    /// The client has closed the stream. It gets a closing tag, too (RFC 6120 §4.4).
    async fn on_closed(&mut self) -> ConnectionError {
        if let Some(connection) = self.connection.take() {
            close(connection, None).await;
        }
        ConnectionError::Lost(io::ErrorKind::ConnectionAborted.into())
    }

    /// Runs an expensive step when it is its turn. The time that it has waited is given back to the client. Otherwise,
    /// in a long queue, each login would begin just before its time is over.
    fn in_turn<T, F: Future<Output = T>>(&self, step: LoginStep, work: F) -> impl Future<Output = T> + use<T, F> {
        let (login, time_limit, asked) = (self.login.clone(), self.time_limit.clone(), Instant::now());
        let work = Box::pin(work);
        login.begin_wait();
        Arc::clone(&self.server.admission).run(self.peer.address.ip(), step, async move {
            let waited = asked.elapsed();
            login.end_wait(waited);
            time_limit.extend(waited);
            work.await
        })
    }

    fn connection(&mut self) -> &mut dyn Connection {
        self.connection
            .as_deref_mut()
            .expect("only the TLS handshake takes the connection, and it puts it back or ends the stream")
    }

    fn host(&self) -> &Jid {
        self.host
            .as_ref()
            .expect("the first header sets the host before anything else is read")
    }

    /// Records that the client has authenticated.
    fn set_authenticated(&mut self, authenticated: Grant<Authenticated>) {
        self.account = Some(self.find_account(&authenticated));
        self.authenticated = Some(authenticated);
        self.login.finish();
    }

    /// The account of an authenticated client, with its limits if it is young or a guest.
    fn find_account(&self, authenticated: &Grant<Authenticated>) -> Arc<Account> {
        if authenticated.is_self_test {
            return Arc::new(Account::self_test(authenticated.jid.clone()));
        }
        let (settings, address) = (self.server.authenticator.settings(), self.peer.address.ip());
        let recipients = settings.registration.young_recipients;
        let Some(id) = authenticated.account_id else {
            let guest = Account::anonymous(authenticated.jid.clone());
            let limits = || YoungLimits::of_guest(client_network(address), recipients);
            guest.set_young_limits((!settings.is_trusted(address)).then(limits));
            return Arc::new(guest);
        };
        let account = self.server.router.accounts().get_or_insert(id, &authenticated.jid);
        let limits = |until| YoungLimits::of_account(until, recipients);
        account.set_young_limits(authenticated.young_until.map(limits));
        account
    }
}

fn not_authorized() -> ConnectionError {
    let text = "authenticate and bind a resource first";
    StreamError::with_text(StreamCondition::NotAuthorized, text).into()
}
