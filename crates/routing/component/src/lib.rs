//! External components (XEP-0114): separate processes that serve their own domain, such as gateways to other networks.
//!
//! In a cluster, a component connects to a single node. The other nodes forward any stanzas addressed to it to that
//! node.
//!
//! - `negotiation`: stream header and handshake
//! - `claim`: cluster-wide ownership of a component's domain
//! - `connection`: the authenticated stream
//! - `service`: routing to components, including from other nodes
//! - `privileges`, `privileged`, `presence`: components that act on behalf of users (XEP-0356)
//! - `outage`: buffering of room stanzas while a component is disconnected

mod claim;
mod connection;
mod negotiation;
mod outage;
mod presence;
mod privileged;
mod privileges;
mod service;
mod settings;

use std::{collections::HashMap, sync::Arc, time::Duration};

use auth::Authenticator;
use cluster::{Claims, ClusteredCache, tables};
use parking_lot::Mutex;
use protocol::{ns, stream::Limits, xep::Xep};
use router::{Registration, Router, SenderQueues};
use stream::SocketConnection;
use tokio::time::timeout;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use transport::{AcceptedConnection, Io, Listener};

pub use presence::PrivilegedPresence;
pub use privileges::{InvalidPrivilege, Privileges};
pub use settings::{ComponentSecret, InvalidComponentSecret, LiveSettings, Settings};

use connection::Component;
use outage::Outages;
use service::ComponentService;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &connection::INBOUND_RATE,
    &connection::QUEUED_STANZAS,
    &connection::QUEUED_REMOTE_BYTES,
];

/// XEPs that this crate implements.
pub const XEPS: &[Xep] = &[Xep(114, "1.6"), Xep(356, "0.4.1")];

/// Accepts component connections and routes stanzas to them.
pub struct Server {
    router: Arc<Router>,
    /// Tracks failed handshakes for lockout.
    authenticator: Authenticator,
    settings: LiveSettings,
    /// The node that each component is connected to, by domain.
    domain_claims: Claims<String>,
    /// Components that are connected to this node, by domain.
    connections: Mutex<HashMap<String, Arc<Component>>>,
    /// Each component's incoming stanzas, by domain. The queues outlive a connection, so that the next one cannot overtake
    /// its throttled backlog.
    queues: Mutex<HashMap<String, Arc<SenderQueues>>>,
    outages: Outages,
    /// Component domains registered with the router.
    registrations: Mutex<HashMap<String, Registration>>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Server {
    /// Creates the service and registers all configured component domains.
    ///
    /// # Panics
    ///
    /// Panics if the router already has a component service, if [`tables::COMPONENTS`] is already open, or if called
    /// outside a Tokio runtime.
    #[must_use]
    pub fn new(
        router: &Arc<Router>,
        authenticator: Authenticator,
        cache: &ClusteredCache,
        settings: LiveSettings,
    ) -> Arc<Self> {
        let server = Arc::new(Self {
            router: router.clone(),
            authenticator,
            settings,
            domain_claims: cache.claims(tables::COMPONENTS),
            connections: Mutex::default(),
            queues: Mutex::default(),
            outages: Outages::default(),
            registrations: Mutex::default(),
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
        });
        router
            .services()
            .connect(Arc::new(ComponentService(Arc::downgrade(&server))));
        server.register_domains();
        server
    }

    /// Registers the domains of new components and releases those of removed ones. Call this whenever the settings or
    /// virtual hosts change.
    pub fn register_domains(self: &Arc<Self>) {
        let settings = self.settings.load();
        let is_configured = |domain: &str| settings.secret_for(domain).is_some();
        let mut registered = self.registrations.lock();
        registered.retain(|domain, _| is_configured(domain));
        for ComponentSecret { domain, .. } in &settings.components {
            if registered.contains_key(domain) {
                continue;
            }
            let service = Arc::new(ComponentService(Arc::downgrade(self)));
            match self.router.services().register(domain, service) {
                Ok(registration) => {
                    registered.insert(domain.clone(), registration);
                }
                Err(error) => tracing::warn!(target: "component", %error, "failed to register component domain"),
            }
        }
        drop(registered);
        self.queues.lock().retain(|domain, _| is_configured(domain));

        let connected = self.connections.lock();
        for component in connected.values().filter(|component| !is_configured(&component.domain)) {
            component.closing.cancel();
        }
        connected
            .values()
            .for_each(|component| component.settings_changed.notify_one());
    }

    /// Accepts component connections until the server stops.
    pub async fn serve(self: &Arc<Self>, listener: Listener) {
        let server = self.clone();
        let accept = move |accepted| {
            let AcceptedConnection {
                socket, peer, permit, ..
            } = accepted;
            let connection = SocketConnection::new(Io::from(socket), ns::COMPONENT, Limits::before_authentication());
            let stream = negotiation::run(server.clone(), Box::new(connection), peer);
            server.tasks.spawn(async move {
                stream.await;
                drop(permit);
            });
        };
        listener.serve(self.stopping.clone(), accept).await;
    }

    /// Closes all streams and waits up to `limit` for them to finish.
    pub async fn stop(&self, limit: Duration) {
        self.stopping.cancel();
        self.queues.lock().clear();
        self.tasks.close();
        if timeout(limit, self.tasks.wait()).await.is_err() {
            let streams = self.tasks.len();
            tracing::warn!(target: "component", streams, "timed out waiting for components to disconnect");
        }
    }

    /// Returns the number of components connected to this node.
    #[must_use]
    pub fn connected_count(&self) -> usize {
        self.connections.lock().len()
    }

    /// Returns the ID of the node that the component is connected to, or `None` if it is disconnected.
    #[must_use]
    pub fn connected_node(&self, domain: &str) -> Option<u64> {
        self.domain_claims.owner(&domain.to_owned()).map(|node| node.0)
    }
}
