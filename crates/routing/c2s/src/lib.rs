//! Client-to-server (c2s) streams, from the accepted connection to the end of the session.
//!
//! This crate builds on `stream`, which contains everything that is not specific to clients.
//!
//! - `negotiation`: the steps up to resource binding, one per file
//! - `pending_logins`, `admission`: overload protection for logins
//! - `failures`: recording clients that cannot connect
//! - `session`: the event loop of a bound stream
//! - `bound_stream`: state that outlives a connection, and session teardown
//! - `stream_management`, `resume`, `remote_resume`: acks and resumption (XEP-0198), on this node or a peer
//! - `hibernation`: keeping a disconnected device's session alive for days if push notifications can wake it
//! - `client_state`: traffic reduction for inactive clients (XEP-0352)
//! - `openfire`: quirks for hosts with Openfire compatibility
//! - `fence`: pausing streams while this node is cut off from its cluster
//! - `shutdown`: draining streams when the node stops

mod admission;
mod bound_stream;
mod client_state;
mod failures;
mod fence;
mod hibernation;
mod negotiation;
mod openfire;
mod peer;
mod pending_logins;
mod remote_resume;
mod resume;
mod session;
mod settings;
mod shutdown;
mod stream_management;

use std::sync::{Arc, Weak, atomic::AtomicBool};

use arc_swap::ArcSwap;
use auth::Authenticator;
use base::limits::KeyedRate;
use protocol::{Stanza, StanzaError, StreamError, ns, stream::Limits, xep::Xep};
use router::{Router, Session};
use storage::LogId;
use stream::{Connection, SocketConnection};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use transport::{AcceptedConnection, ConnectionPermit, ConnectionRejection, Io, Listener, TlsServer};

pub use auth::{ClientTransport, ConnectionAttempt, ConnectionStage};
pub use peer::{Encryption, Peer, Protection};
pub use pending_logins::PendingLogin;
pub use settings::Settings;
pub use storage::LoginFailure;

use negotiation::Negotiation;
use pending_logins::PendingLogins;
use resume::ResumptionRegistry;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &session::INBOUND_RATE,
    &pending_logins::PENDING_LOGINS,
    &admission::LOGIN_STEPS,
];

/// XEPs that this crate implements.
pub const XEPS: &[Xep] = &[
    Xep(86, "1.0"),
    Xep(198, "1.6.3"),
    Xep(352, "1.0.0"),
    Xep(368, "1.1.0"),
    Xep(386, "1.1.0"),
    Xep(388, "1.0.4"),
    Xep(445, "0.2.0"),
];

/// Selects how a listener's connections negotiate TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    /// Connections start in plaintext and are offered STARTTLS (RFC 6120 §5).
    StartTls,
    /// Connections start with the TLS handshake (XEP-0368).
    DirectTls,
}

/// Accepts client connections and holds the state that their streams share.
pub struct Server {
    weak_self: Weak<Self>,
    router: Arc<Router>,
    authenticator: Authenticator,
    tls: TlsServer,
    settings: Arc<ArcSwap<Settings>>,
    resumptions: ResumptionRegistry,
    /// Each account's rate limiter state, saved when a connection closes so that a client cannot reset its limit by
    /// reconnecting.
    account_rates: KeyedRate<storage::AccountId>,
    pending_logins: Arc<PendingLogins>,
    admission: Arc<admission::Admission>,
    streams: TaskTracker,
    stopping: CancellationToken,
    /// Set during shutdown if clients should resume their streams on other nodes.
    is_handing_over: AtomicBool,
}

impl Server {
    /// Creates a server without listeners. `settings` may change at any time and apply to new connections.
    #[must_use]
    pub fn new(
        router: Arc<Router>,
        authenticator: Authenticator,
        tls: TlsServer,
        settings: Arc<ArcSwap<Settings>>,
    ) -> Arc<Self> {
        let storage = router.storage().clone();
        let server = Arc::new_cyclic(|myself| Self {
            weak_self: Weak::clone(myself),
            router,
            authenticator,
            tls,
            settings,
            resumptions: ResumptionRegistry::default(),
            account_rates: KeyedRate::new(&session::INBOUND_RATE),
            pending_logins: Arc::default(),
            admission: admission::Admission::new(move || storage.is_congested()),
            streams: TaskTracker::new(),
            stopping: CancellationToken::new(),
            is_handing_over: AtomicBool::new(false),
        });
        server.router.transfers().set_streams(server.weak_self.clone());
        server
    }

    /// Accepts connections until the server stops.
    pub async fn serve(self: &Arc<Self>, listener: Listener, tls_mode: TlsMode) {
        let transport = match tls_mode {
            TlsMode::StartTls => ClientTransport::Tcp,
            TlsMode::DirectTls => ClientTransport::DirectTls,
        };
        let listener = self.record_rejections(listener, transport);
        let server = self.clone();
        let accept = move |accepted| {
            let AcceptedConnection {
                socket, peer, permit, ..
            } = accepted;
            let connection = SocketConnection::new(Io::from(socket), ns::CLIENT, Limits::before_authentication());
            server.spawn_stream(
                Box::new(connection),
                Peer::unencrypted(peer, transport),
                tls_mode,
                Some(Arc::new(permit)),
            );
        };
        let listener = match tls_mode {
            TlsMode::StartTls => listener.with_rejection_message(rejection_stream),
            TlsMode::DirectTls => listener,
        };
        listener.serve(self.stopping.clone(), accept).await;
    }

    /// Spawns a task to serve a connection that was accepted elsewhere, such as a WebSocket.
    ///
    /// Create the connection with [`Limits::before_authentication`]. `permit` is held until the session ends or is
    /// resumed on another connection.
    ///
    /// The returned handle counts toward the limit on connections that have not logged in yet. If the transport has its
    /// own buffers that can outlive the stream, it must keep the handle until they are freed, and shut down when the
    /// handle reports that the connection was evicted to make room for another.
    pub fn serve_connection(
        self: &Arc<Self>,
        connection: Box<dyn Connection>,
        peer: Peer,
        permit: Option<Arc<ConnectionPermit>>,
    ) -> PendingLogin {
        self.spawn_stream(connection, peer, TlsMode::StartTls, permit)
    }

    fn spawn_stream(
        self: &Arc<Self>,
        connection: Box<dyn Connection>,
        peer: Peer,
        tls_mode: TlsMode,
        permit: Option<Arc<ConnectionPermit>>,
    ) -> PendingLogin {
        let limit = self.settings.load().max_pending_logins;
        let login = self.pending_logins.add(peer.address.ip(), limit);
        let stream = self
            .clone()
            .run_stream(connection, peer, tls_mode, login.clone(), permit);
        self.streams.spawn(stream);
        login
    }

    async fn run_stream(
        self: Arc<Self>,
        connection: Box<dyn Connection>,
        peer: Peer,
        tls_mode: TlsMode,
        login: PendingLogin,
        permit: Option<Arc<ConnectionPermit>>,
    ) {
        let transport = peer.transport;
        // The negotiation future is much larger than the session's. Boxing it frees that memory once the stream is
        // bound.
        let negotiated = Box::pin(Negotiation::new(self.clone(), connection, peer, login).run(tls_mode)).await;
        if let Some((bound, connection)) = negotiated {
            if let Some(permit) = &permit
                && !bound.session.account.is_self_registered()
            {
                permit.count_known_user();
            }
            session::run(self, bound, connection, transport).await;
        }
        drop(permit);
    }

    /// Returns the settings that apply to new connections.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.load_full()
    }

    /// Returns whether `domain` is one of this server's virtual hosts.
    #[must_use]
    pub fn serves(&self, domain: &str) -> bool {
        self.router.hosts().contains(domain)
    }

    /// Discards a queued stanza if its sender has since been blocked. Returns `true` if it was discarded.
    fn discard_if_blocked(&self, session: &Session, delivery: &router::Delivery) -> bool {
        let is_blocked = !delivery.blocks_ack() && self.router.blocklist().rejects_stanza(&delivery.stanza);
        if is_blocked {
            self.router
                .tracer()
                .trace(&delivery.stanza, router::Step::BlockedByServer);
        }
        if let (true, Some(log_id)) = (is_blocked, delivery.log_id) {
            self.router.message_log().discard_message(session, log_id);
        }
        is_blocked
    }

    /// Marks messages as delivered in the message log, which stores each message until a client has received it.
    fn acknowledge(&self, session: &Session, log_ids: Vec<LogId>) {
        if log_ids.is_empty() {
            return;
        }
        self.router
            .storage()
            .log()
            .acknowledge(session.account.id, log_ids.iter().copied());
        for log_id in log_ids {
            session.release_message(log_id);
        }
    }
}

/// Builds the complete error stream for a connection that exceeds a limit (RFC 6120 §4.9.1.2, §4.9.3.17).
fn rejection_stream(rejection: ConnectionRejection) -> String {
    let client = ns::CLIENT;
    let streams = ns::STREAM;
    let errors = ns::STREAM_ERRORS;
    format!(
        "<?xml version='1.0'?><stream:stream xmlns='{client}' xmlns:stream='{streams}' version='1.0'><stream:error>\
         <resource-constraint xmlns='{errors}'/><text xmlns='{errors}'>{rejection}; try again later</text>\
         </stream:error></stream:stream>"
    )
}

/// Counts a rejected stanza and returns its bounce, or `None` if it must not be bounced.
fn reject(stanza: &Stanza, error: &StanzaError) -> Option<Stanza> {
    base::metrics::STANZAS_REJECTED
        .with(error.condition.as_str())
        .increment();
    stanza.bounce(error)
}

/// Closes a stream, sending `error` first if there is one.
async fn close(mut connection: Box<dyn Connection>, error: Option<&StreamError>) {
    if let Some(error) = error {
        let condition = error.condition.as_str();
        base::metrics::C2S_STREAM_ERRORS.with(condition).increment();
        tracing::debug!(target: "c2s", condition, text = error.text.as_deref(), "stream error");
        connection.write_error(error);
    }
    connection.close().await;
}
