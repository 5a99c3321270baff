//! Federation: server-to-server (s2s) streams (RFC 6120).
//!
//! Each stream carries stanzas in one direction only. Every cluster node opens its own streams, so outgoing stanzas
//! never take a detour through another node. All nodes share the dialback secret, so any of them can verify a key.
//!
//! - `service`: receives stanzas for remote domains from the router
//! - `links`: one outgoing queue and task (a *link*) for each pair of local and remote domains
//! - `quotas`: link and memory quotas per account and remote domain
//! - `dns`, `dialer`: resolving and connecting to remote servers
//! - `outgoing`, `incoming`: the streams in each direction
//! - `verification`, `secret`: Server Dialback (XEP-0220)
//! - `sources`: per-IP limits for unauthenticated connections
//! - `report`, `connection_test`: diagnostics for administrators

mod connection_test;
mod dialer;
mod dns;
mod failure;
mod incoming;
mod links;
mod outgoing;
mod quotas;
mod report;
mod secret;
mod service;
mod settings;
mod sources;
mod verification;

use std::{sync::Arc, time::Duration};

use jiff::Timestamp;
use protocol::{ns, stream::Limits, xep::Xep};
use router::Router;
use serde::{Deserialize, Serialize};
use stream::SocketConnection;
use tokio::time::timeout;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use transport::{AcceptedConnection, Certificates, Io, Listener, TlsClient, TlsServer, TrustAnchors};

pub use connection_test::ConnectionTestError;
pub use report::{ConnectionState, Direction, RemoteConnection, RemoteConnections, StreamCounts};
pub use secret::SecretSource;
pub use settings::{DomainName, InvalidDomain, InvalidRoute, LiveSettings, Route, Settings};

use dns::Resolver;
use incoming::{IncomingLimits, RemotePeers, StreamBudget};
use links::Links;
use service::RemoteService;
use verification::VerificationLimits;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &incoming::budget::BYTE_RATE_LIMIT,
    &incoming::budget::STREAM_LIMIT,
    &incoming::budget::UNAUTHENTICATED_STREAMS_PER_NETWORK,
    &incoming::budget::UNAUTHENTICATED_STREAMS_PER_IP,
    &verification::CLAIMS,
    &verification::VERIFICATIONS,
    &verification::VERIFICATIONS_PER_IP,
    &verification::VERIFICATIONS_PER_STREAM,
    &verification::VERIFICATIONS_PER_DOMAIN,
    &quotas::LINKS,
    &quotas::ACCOUNT_LINKS,
    &quotas::DOMAIN_LINKS,
    &quotas::ACCOUNT_BYTES,
    &quotas::DOMAIN_BYTES,
    &links::QUEUE_LIMIT,
];

/// XEPs that this crate implements.
pub const XEPS: &[Xep] = &[Xep(178, "1.2"), Xep(185, "1.0"), Xep(220, "1.1.1"), Xep(368, "1.1.0")];

/// The method by which a server authenticated its domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthMethod {
    /// SASL EXTERNAL with a TLS certificate (XEP-0178).
    Certificate,
    /// A dialback key verified by the domain's authoritative server (XEP-0220).
    Dialback,
}

impl AuthMethod {
    /// Returns the label used in logs and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Dialback => "dialback",
        }
    }
}

/// TLS configuration for both directions. Clones share the trusted CAs.
#[derive(Clone)]
pub struct Tls {
    /// Used for incoming streams.
    pub server: TlsServer,
    /// Used for outgoing streams. Must be configured to report invalid certificates rather than reject them.
    pub client: TlsClient,
}

impl Tls {
    /// Replaces the trusted CAs in both directions.
    pub fn set_trust_anchors(&self, anchors: &TrustAnchors) {
        self.server.set_trust_anchors(anchors.clone());
        self.client.set_trust_anchors(anchors.clone());
    }
}

/// The federation service, which owns this node's s2s streams.
pub struct Server {
    router: Arc<Router>,
    tls: Tls,
    certificates: Arc<Certificates>,
    settings: LiveSettings,
    resolver: Resolver,
    secret: SecretSource,
    links: Links,
    incoming_streams: RemotePeers,
    incoming_limits: IncomingLimits,
    verification_limits: VerificationLimits,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Server {
    /// Creates the service and registers it with the router as the handler for all remote domains.
    ///
    /// # Panics
    ///
    /// Panics if the router already has a federation service.
    pub fn new(
        router: &Arc<Router>,
        tls: Tls,
        certificates: Arc<Certificates>,
        settings: LiveSettings,
        secret: SecretSource,
    ) -> Arc<Self> {
        let server = Arc::new(Self {
            router: router.clone(),
            tls,
            certificates,
            settings,
            resolver: Resolver::from_system(),
            secret,
            links: Links::default(),
            incoming_streams: RemotePeers::default(),
            incoming_limits: IncomingLimits::default(),
            verification_limits: VerificationLimits::default(),
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
        });
        let service = Arc::new(RemoteService(Arc::downgrade(&server)));
        server.register_rpc();
        router.services().connect(service.clone());
        router.services().set_remote(service);
        server
    }

    /// Accepts incoming streams until the server stops. If `is_direct_tls` is set, connections start with the TLS
    /// handshake (XEP-0368).
    pub async fn serve(self: &Arc<Self>, listener: Listener, is_direct_tls: bool) {
        let server = self.clone();
        let accept = move |accepted| {
            let AcceptedConnection {
                socket, peer, permit, ..
            } = accepted;
            // If the connection is already dead, the first read will report it.
            let _ = dialer::detect_dead_peer(&socket);
            if !server.settings.load().is_enabled {
                return;
            }
            let Some(budget) = StreamBudget::admit(&server, peer.ip()) else {
                tracing::debug!(target: "s2s", address = %peer, "connection rejected: too many unauthenticated streams");
                return;
            };
            let connection = SocketConnection::new(Io::from(socket), ns::SERVER, Limits::before_authentication());
            let stream = incoming::run(server.clone(), Box::new(connection), peer, is_direct_tls, budget);
            server.tasks.spawn(async move {
                stream.await;
                drop(permit);
            });
        };
        listener.serve(self.stopping.clone(), accept).await;
    }

    /// Closes all streams, allowing up to `grace_period` for queued stanzas to be sent first.
    pub async fn stop(&self, grace_period: Duration) {
        self.stopping.cancel();
        self.tasks.close();
        if timeout(grace_period, self.tasks.wait()).await.is_err() {
            let streams = self.tasks.len();
            tracing::warn!(target: "s2s", streams, "timed out waiting for s2s streams to close");
        }
    }

    /// Returns whether both the settings and the blocklist permit federation with `domain`.
    fn allows(&self, domain: &str) -> bool {
        self.settings.load().allows(domain) && !self.router.blocklist().rejects_domain(domain)
    }

    fn now(&self) -> Timestamp {
        self.router.storage().now()
    }
}
