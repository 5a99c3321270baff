//! Wires the router to its features, services and streams.

use std::sync::Arc;

use antispam::Antispam;
use anyhow::Context as _;
use auth::Authenticator;
use base::settings::{CurrentProperties, Live};
use cluster::ClusteredCache;
use im::RoomArchives;
use muc::{ClusterOwnership, Rooms, RoomsFeature};
use router::{Feature, Router};
use storage::{Host, Storage};
use transport::{Certificates, TlsServer};

/// A standalone XMPP server without listeners. Clones are handles to the same server.
#[derive(Clone)]
pub struct Server {
    /// Routes stanzas between sessions, services and remote servers.
    pub router: Arc<Router>,
    /// Authentication for all entry points.
    pub authenticator: Authenticator,
    /// Cache that is replicated once the node joins a cluster.
    pub cache: ClusteredCache,
    /// Live settings for the built-in features.
    pub feature_settings: im::LiveSettings,
    pub(crate) rooms: Option<Rooms>,
    pub(crate) clients: Option<Arc<c2s::Server>>,
    pub(crate) remote_servers: Option<Arc<s2s::Server>>,
    pub(crate) components: Option<Arc<component::Server>>,
}

/// Settings and optional subsystems for a [`Server`].
///
/// The default is a router with the built-in features. The binary sets every field, while tests omit the subsystems
/// they fake or do not need.
#[derive(Default)]
pub struct ServerParts {
    /// Initial router settings.
    pub router: router::Settings,
    /// Live settings for the built-in features.
    pub features: im::LiveSettings,
    /// Features that run after the built-in ones.
    pub extra_features: Vec<Arc<dyn Feature>>,
    /// Webhooks and policy hooks. They run after the extra features and the rooms.
    pub integrations: Option<Arc<dyn Feature>>,
    /// Chat rooms.
    pub rooms: Option<muc::LiveSettings>,
    /// Client streams.
    pub clients: Option<C2sConfig>,
    /// Server-to-server streams.
    pub federation: Option<S2sConfig>,
    /// External components.
    pub components: Option<component::LiveSettings>,
    /// If set, property changes reconfigure the router and update the room and component domains.
    pub properties: Option<CurrentProperties>,
}

/// Configuration for the c2s subsystem.
pub struct C2sConfig {
    /// TLS configuration for both STARTTLS and direct TLS.
    pub tls: TlsServer,
    /// Stream settings. Changes apply to new connections.
    pub settings: Live<c2s::Settings>,
}

/// Configuration for the s2s subsystem.
pub struct S2sConfig {
    /// TLS configuration for incoming and outgoing streams.
    pub tls: s2s::Tls,
    /// Certificates for the virtual hosts.
    pub certificates: Arc<Certificates>,
    /// Routes, limits and policy.
    pub settings: s2s::LiveSettings,
    /// Secret from which dialback keys are derived (XEP-0185).
    pub dialback_secret: s2s::SecretSource,
}

impl Server {
    /// Builds a server and loads the shared groups and the blocklist.
    ///
    /// # Errors
    /// If the database is unavailable.
    #[crate::boxed]
    pub async fn assemble(
        storage: Storage,
        hosts: Vec<Host>,
        authenticator: Authenticator,
        parts: ServerParts,
    ) -> anyhow::Result<Self> {
        let cache = ClusteredCache::new();
        let rooms = match parts.rooms {
            Some(settings) => {
                let ownership = Arc::new(ClusterOwnership::new(&cache));
                let rooms = Rooms::new(&storage, settings, ownership).await;
                Some(rooms.context("failed to start the room service")?)
            }
            None => None,
        };

        let mut features = im::all(&parts.features, &authenticator);
        features.extend(parts.extra_features);
        if let Some(rooms) = &rooms {
            rooms.set_archive(Arc::new(RoomArchives::new(&parts.features)));
            features.push(Arc::new(RoomsFeature::new(rooms)));
        }
        features.extend(parts.integrations);
        if let Some(settings) = &parts.components {
            features.push(component::PrivilegedPresence::new(settings));
        }

        let router = im::build_router(storage, hosts, features, parts.router);
        router.refresh_shared_groups().await.context("failed to load groups")?;
        if let Some(properties) = &parts.properties {
            let router = Arc::clone(&router);
            properties.subscribe(move |values| router.configure(values.read()));
        }
        let blocklist = &Antispam::from_router(&router).blocklist;
        blocklist
            .refresh(&router)
            .await
            .context("failed to load the blocklist")?;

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
            properties.subscribe(move |_| components.register_domains());
        }
        // Features register their services last, so rooms and components take precedence if a domain conflicts.
        router.notify_settings_changed().await;

        let clients = parts.clients.map(|C2sConfig { tls, settings }| {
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

    /// Returns the room (MUC) service.
    ///
    /// # Panics
    /// If [`ServerParts::rooms`] was `None`.
    #[must_use]
    pub fn rooms(&self) -> &Rooms {
        self.rooms.as_ref().expect("the server was assembled with rooms")
    }

    /// Returns the c2s server.
    ///
    /// # Panics
    /// If [`ServerParts::clients`] was `None`.
    #[must_use]
    pub fn clients(&self) -> &Arc<c2s::Server> {
        self.clients.as_ref().expect("the server was assembled with clients")
    }

    /// Returns the s2s server.
    ///
    /// # Panics
    /// If [`ServerParts::federation`] was `None`.
    #[must_use]
    pub fn remote_servers(&self) -> &Arc<s2s::Server> {
        self.remote_servers
            .as_ref()
            .expect("the server was assembled with federation")
    }

    /// Returns the external component server.
    ///
    /// # Panics
    /// If [`ServerParts::components`] was `None`.
    #[must_use]
    pub fn components(&self) -> &Arc<component::Server> {
        self.components
            .as_ref()
            .expect("the server was assembled with components")
    }
}

fn serve_rooms(rooms: &Rooms, router: &Arc<Router>, properties: Option<&CurrentProperties>) {
    router.services().connect(Arc::new(rooms.clone()));
    match properties {
        Some(properties) => {
            let rooms = rooms.clone();
            let router = Arc::clone(router);
            properties.subscribe(move |_| rooms.serve(&router));
        }
        None => rooms.serve(router),
    }
}

impl S2sConfig {
    fn start(self, router: &Arc<Router>) -> Arc<s2s::Server> {
        s2s::Server::new(router, self.tls, self.certificates, self.settings, self.dialback_secret)
    }
}
