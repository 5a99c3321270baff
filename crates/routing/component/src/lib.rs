//! External components (XEP-0114): programs that serve a domain of their own, such as gateways to other networks.
//!
//! | topic | module |
//! |---|---|
//! | domains and their secrets | `settings` |
//! | stream header and handshake | `negotiation` |
//! | claim of a domain, also from an earlier connection that is dead | `claim` |
//! | stream of a component | `connection` |
//! | stanzas for components, also from other nodes | `service` |
//! | components that act for users (XEP-0356) | `privileges`, `privileged`, `presence` |
//! | stanzas of chat rooms that wait for a component to connect again | `outage` |
//!
//! A component is connected to one node of a cluster. The other nodes send its stanzas there.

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
use router::{Registration, Router};
use stream::SocketConnection;
use tokio::time::timeout;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use transport::{Accepted, Io, Listener};

pub use presence::PrivilegedPresence;
pub use privileges::{NoPrivilege, Privileges};
pub use settings::{ComponentSecret, LiveSettings, NoComponentSecret, Settings};

use connection::Component;
use outage::Outages;
use service::ComponentService;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[&connection::BYTES, &connection::WAITING, &connection::REMOTE_WAITING];

/// XEPs about components.
pub const XEPS: &[Xep] = &[Xep(114, "1.6"), Xep(356, "0.4.1")];

/// Serves components.
pub struct Server {
    router: Arc<Router>,
    /// Counts wrong secrets.
    authenticator: Authenticator,
    settings: LiveSettings,
    /// Nodes that components are connected to, by domain.
    placement: Claims<String>,
    /// Components that are connected to this node, by domain.
    connected: Mutex<HashMap<String, Arc<Component>>>,
    outages: Outages,
    /// Domains that the router knows.
    registered: Mutex<HashMap<String, Registration>>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Server {
    /// Creates the service, and registers the domains of all components.
    ///
    /// # Panics
    /// If the router has such a service already, if [`tables::COMPONENTS`] is open, or outside of a tokio runtime.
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
            placement: cache.claims(tables::COMPONENTS),
            connected: Mutex::default(),
            outages: Outages::default(),
            registered: Mutex::default(),
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
        });
        router
            .services()
            .connect(Arc::new(ComponentService(Arc::downgrade(&server))));
        server.register();
        server
    }

    /// Registers the domains of new components, and releases those of removed ones. Call it when the settings or the
    /// hosts have changed.
    pub fn register(self: &Arc<Self>) {
        let settings = self.settings.load();
        let is_known = |domain: &str| settings.secret_of(domain).is_some();
        let mut registered = self.registered.lock();
        registered.retain(|domain, _| is_known(domain));
        for ComponentSecret { domain, .. } in &settings.components {
            if registered.contains_key(domain) {
                continue;
            }
            let service = Arc::new(ComponentService(Arc::downgrade(self)));
            match self.router.services().register(domain, service) {
                Ok(registration) => {
                    registered.insert(domain.clone(), registration);
                }
                Err(error) => tracing::warn!(target: "component", %error, "a component cannot have its domain"),
            }
        }
        drop(registered);
        let connected = self.connected.lock();
        for component in connected.values().filter(|component| !is_known(&component.domain)) {
            component.closing.cancel();
        }
        connected
            .values()
            .for_each(|component| component.settings_changed.notify_one());
    }

    /// Accepts components until this server stops.
    pub async fn serve(self: &Arc<Self>, listener: Listener) {
        let server = self.clone();
        let accept = move |accepted| {
            let Accepted {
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

    /// Closes all streams.
    pub async fn stop(&self, limit: Duration) {
        self.stopping.cancel();
        self.tasks.close();
        if timeout(limit, self.tasks.wait()).await.is_err() {
            let streams = self.tasks.len();
            tracing::warn!(target: "component", streams, "some components did not disconnect in time");
        }
    }

    /// Number of the components that are connected to this node.
    #[must_use]
    pub fn connected_count(&self) -> usize {
        self.connected.lock().len()
    }

    /// ID of the node that the component of this domain is connected to.
    #[must_use]
    pub fn node_of(&self, domain: &str) -> Option<u64> {
        self.placement.owner(&domain.to_owned()).map(|node| node.0)
    }
}
