//! Wires the router to its features, services and streams.

use std::sync::Arc;

use antispam::Antispam;
use anyhow::Context as _;
use auth::Authenticator;
use base::settings::{Current, Live};
use cluster::ClusteredCache;
use im::RoomArchives;
use muc::{ClusterOwnership, RoomAccounts, Rooms};
use router::{Feature, Router};
use storage::{Host, Storage};
use transport::{Certificates, TlsServer};

/// A standalone XMPP server without listeners. Clones share it.
#[derive(Clone)]
pub struct Server {
    /// The router.
    pub router: Arc<Router>,
    /// Authentication for all entry points.
    pub authenticator: Authenticator,
    /// The clustered cache.
    pub cache: ClusteredCache,
    /// Settings of the features.
    pub feature_settings: im::LiveSettings,
    pub(crate) rooms: Option<Rooms>,
    pub(crate) clients: Option<Arc<c2s::Server>>,
    pub(crate) remote_servers: Option<Arc<s2s::Server>>,
    pub(crate) components: Option<Arc<component::Server>>,
}

/// Settings and subsystems of a [`Server`]. The default is a router with the built-in features. The binary sets every
/// field; a test leaves out the subsystems that it fakes or does not need.
#[derive(Default)]
pub struct Parts {
    /// Initial settings of the router.
    pub router: router::Settings,
    /// Settings of the features.
    pub features: im::LiveSettings,
    /// Features that run after the built-in ones.
    pub extra_features: Vec<Arc<dyn Feature>>,
    /// Webhooks and policy hooks. They run after the extra features and the rooms.
    pub integrations: Option<Arc<dyn Feature>>,
    /// Chat rooms.
    pub rooms: Option<muc::LiveSettings>,
    /// Client streams.
    pub clients: Option<Clients>,
    /// Server-to-server streams.
    pub federation: Option<Federation>,
    /// External components.
    pub components: Option<component::LiveSettings>,
    /// Properties whose changes reconfigure the router, and the domains of rooms and components.
    pub properties: Option<Current>,
}

/// Inputs of the c2s subsystem.
pub struct Clients {
    /// For STARTTLS and direct TLS.
    pub tls: TlsServer,
    /// Applied to new connections.
    pub settings: Live<c2s::Settings>,
}

/// Inputs of the s2s subsystem.
pub struct Federation {
    /// For incoming and outgoing streams.
    pub tls: s2s::Tls,
    /// Certificates of the hosts.
    pub certificates: Arc<Certificates>,
    /// Routes, limits and policy.
    pub settings: s2s::LiveSettings,
    /// Secret behind dialback keys (XEP-0185).
    pub dialback_secret: s2s::SecretSource,
}

impl Server {
    /// Builds a server, and loads the shared groups and the block list.
    ///
    /// # Errors
    /// If the database is unavailable.
    #[crate::boxed]
    pub async fn assemble(
        storage: Storage,
        hosts: Vec<Host>,
        authenticator: Authenticator,
        parts: Parts,
    ) -> anyhow::Result<Self> {
        let cache = ClusteredCache::new();
        let rooms = match parts.rooms {
            Some(settings) => {
                let ownership = Arc::new(ClusterOwnership::new(&cache));
                let rooms = Rooms::new(&storage, settings, ownership).await;
                Some(rooms.context("the chat rooms cannot be started")?)
            }
            None => None,
        };

        let mut features = im::all(&parts.features, &authenticator);
        features.extend(parts.extra_features);
        if let Some(rooms) = &rooms {
            rooms.set_archive(Arc::new(RoomArchives::new(&parts.features)));
            features.push(Arc::new(RoomAccounts::new(rooms)));
        }
        features.extend(parts.integrations);
        if let Some(settings) = &parts.components {
            features.push(component::PrivilegedPresence::new(settings));
        }

        let router = im::build_router(storage, hosts, features, parts.router);
        router.refresh_sharing().await.context("the groups cannot be read")?;
        if let Some(properties) = &parts.properties {
            let router = Arc::clone(&router);
            properties.apply(move |values| router.configure(values.read()));
        }
        let blocklist = &Antispam::of(&router).blocklist;
        blocklist
            .refresh(&router)
            .await
            .context("the block list cannot be read")?;

        if let Some(rooms) = &rooms {
            serve_rooms(rooms, &router, parts.properties.as_ref());
        }
        let remote_servers = parts.federation.map(|federation| federation.start(&router));
        let components = parts
            .components
            .map(|settings| component::Server::new(&router, authenticator.clone(), &cache, settings));
        if let Some(properties) = &parts.properties
            && let Some(components) = components.clone()
        {
            properties.apply(move |_| components.register());
        }
        // Features register their services now, so rooms and components win a conflict over a domain.
        router.announce_settings().await;

        let clients = parts.clients.map(|Clients { tls, settings }| {
            c2s::Server::new(Arc::clone(&router), authenticator.clone(), tls, settings)
        });
        Ok(Self {
            router,
            authenticator,
            cache,
            feature_settings: parts.features,
            rooms,
            clients,
            remote_servers,
            components,
        })
    }

    /// Chat rooms.
    ///
    /// # Panics
    /// Without [`Parts::rooms`].
    #[must_use]
    pub fn rooms(&self) -> &Rooms {
        self.rooms.as_ref().expect("the server was assembled with rooms")
    }

    /// Client streams.
    ///
    /// # Panics
    /// Without [`Parts::clients`].
    #[must_use]
    pub fn clients(&self) -> &Arc<c2s::Server> {
        self.clients.as_ref().expect("the server was assembled with clients")
    }

    /// Server-to-server streams.
    ///
    /// # Panics
    /// Without [`Parts::federation`].
    #[must_use]
    pub fn remote_servers(&self) -> &Arc<s2s::Server> {
        self.remote_servers
            .as_ref()
            .expect("the server was assembled with federation")
    }

    /// External components.
    ///
    /// # Panics
    /// Without [`Parts::components`].
    #[must_use]
    pub fn components(&self) -> &Arc<component::Server> {
        self.components
            .as_ref()
            .expect("the server was assembled with components")
    }
}

fn serve_rooms(rooms: &Rooms, router: &Arc<Router>, properties: Option<&Current>) {
    router.services().connect(Arc::new(rooms.clone()));
    match properties {
        Some(properties) => {
            let rooms = rooms.clone();
            let router = Arc::clone(router);
            properties.apply(move |_| rooms.serve(&router));
        }
        None => rooms.serve(router),
    }
}

impl Federation {
    fn start(self, router: &Arc<Router>) -> Arc<s2s::Server> {
        s2s::Server::new(router, self.tls, self.certificates, self.settings, self.dialback_secret)
    }
}
