//! Streams with other servers (RFC 6120), so that users of different servers can talk to each other.
//!
//! | topic | module |
//! |---|---|
//! | stanzas for other servers, from the router | `service` |
//! | one queue and one task for each pair of domains; limits on their number | `links` |
//! | stanzas of chat rooms that wait for a server that cannot be reached | `links/outage` |
//! | shares of accounts and of remote domains in the links and their memory | `shares` |
//! | addresses of a server, and connections to them | `dns`, `dialer` |
//! | streams to other servers | `outgoing/` |
//! | streams from other servers | `incoming/` |
//! | verification of dialback keys (XEP-0220), and their secret | `verification`, `secret` |
//! | limits for peers that have proved no domain | `sources` |
//! | list of connections, and a test of them, for operators | `report`, `connection_test` |
//! | rules and limits; reasons of failures | `settings`, `failure` |
//!
//! Each stream carries stanzas in one direction only. Every node of a cluster has its own streams, so that no stanza
//! needs another node on its way. Any node can confirm a dialback key, because all have the same secret.

mod connection_test;
mod dialer;
mod dns;
mod failure;
mod incoming;
mod links;
mod outgoing;
mod report;
mod secret;
mod service;
mod settings;
mod shares;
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
use transport::{Accepted, Certificates, Io, Listener, TlsClient, TlsServer, TrustAnchors};

pub use connection_test::NoAnswer;
pub use report::{ConnectionState, Direction, RemoteConnection, RemoteConnections, StreamCounts};
pub use secret::SecretSource;
pub use settings::{DomainName, LiveSettings, NoDomain, NoRoute, Route, Settings};

use dns::Resolver;
use incoming::{IncomingLimits, Peers, StreamBudget};
use links::Links;
use service::RemoteService;
use verification::CheckLimits;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &incoming::budget::BYTES,
    &incoming::budget::STREAMS,
    &incoming::budget::NETWORK_UNPROVED,
    &incoming::budget::ADDRESS_UNPROVED,
    &verification::CLAIMS,
    &verification::CHECKS,
    &verification::ADDRESS_CHECKS,
    &verification::STREAM_CHECKS,
    &verification::DOMAIN_CHECKS,
    &shares::LINKS,
    &shares::ACCOUNT_LINKS,
    &shares::DOMAIN_LINKS,
    &shares::ACCOUNT_BYTES,
    &shares::DOMAIN_BYTES,
    &links::QUEUE,
];

/// XEPs about streams between servers.
pub const XEPS: &[Xep] = &[Xep(178, "1.2"), Xep(185, "1.0"), Xep(220, "1.1.1"), Xep(368, "1.1.0")];

/// Proof of a server's domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// A certificate (XEP-0178).
    Certificate,
    /// A key that the server at the address of the domain has confirmed (XEP-0220).
    Dialback,
}

impl Proof {
    /// Name for logs and metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Dialback => "dialback",
        }
    }
}

/// TLS in both directions. Clones share the trusted authorities.
#[derive(Clone)]
pub struct Tls {
    /// For streams of other servers.
    pub server: TlsServer,
    /// For streams to other servers. It must report invalid certificates.
    pub client: TlsClient,
}

impl Tls {
    /// Replaces the trusted authorities.
    pub fn set_trust_anchors(&self, anchors: &TrustAnchors) {
        self.server.set_trust_anchors(anchors.clone());
        self.client.set_trust_anchors(anchors.clone());
    }
}

/// Talks to other servers.
pub struct Server {
    router: Arc<Router>,
    tls: Tls,
    certificates: Arc<Certificates>,
    settings: LiveSettings,
    resolver: Resolver,
    secret: SecretSource,
    links: Links,
    peers: Peers,
    incoming: IncomingLimits,
    checks: CheckLimits,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Server {
    /// Creates the service, and has the router send it the stanzas for all foreign domains.
    ///
    /// # Panics
    /// If the router has such a service already.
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
            resolver: Resolver::of_system(),
            secret,
            links: Links::default(),
            peers: Peers::default(),
            incoming: IncomingLimits::default(),
            checks: CheckLimits::default(),
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
        });
        let service = Arc::new(RemoteService(Arc::downgrade(&server)));
        server.register_rpc();
        router.services().connect(service.clone());
        router.services().set_remote(service);
        server
    }

    /// Accepts streams of other servers until this one stops. `is_direct_tls`: they begin with the TLS handshake
    /// (XEP-0368).
    pub async fn serve(self: &Arc<Self>, listener: Listener, is_direct_tls: bool) {
        let server = self.clone();
        let accept = move |accepted| {
            let Accepted {
                socket, peer, permit, ..
            } = accepted;
            // A connection that has ended already is noticed when it is read.
            let _ = dialer::detect_dead_peer(&socket);
            if !server.settings.load().is_enabled {
                return;
            }
            let Some(budget) = StreamBudget::admit(&server, peer.ip()) else {
                tracing::debug!(target: "s2s", address = %peer, "refused a connection: too many have proved no domain");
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

    /// Closes all streams. Waiting stanzas are sent before, as far as that is possible within the time limit.
    pub async fn stop(&self, limit: Duration) {
        self.stopping.cancel();
        self.tasks.close();
        if timeout(limit, self.tasks.wait()).await.is_err() {
            let streams = self.tasks.len();
            tracing::warn!(target: "s2s", streams, "some connections with other servers did not close in time");
        }
    }

    /// Whether this server talks to the servers of a domain.
    fn allows(&self, domain: &str) -> bool {
        self.settings.load().allows(domain) && !self.router.blocklist().refuses_domain(domain)
    }

    /// Current time.
    fn now(&self) -> Timestamp {
        self.router.storage().now()
    }
}
