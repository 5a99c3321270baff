//! A complete server inside the test process, on free loopback ports, with its own database.
//!
//! Scenario tests, called *stories*, run against this server. A story that is listed in `across_nodes!` runs a second
//! time against a cluster, with each client on a different node.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use assembly::{C2sConfig, Platform, ServerParts};
use auth::{Authenticator, PepperFuture, TokenPepper};
use c2s::{Encryption, Peer, TlsMode};
use protocol::{Jid, stream::Limits};
use router::Router;
use stream::{MessageConnection, MessageTransport, memory_pair};
use tempfile::TempDir;
use transport::{
    CertificateDirectory, Certificates, ConnectionLimiter, ConnectionLimits, Listener, ListenerSettings, TlsServer,
    TlsSettings, TrustAnchors,
};

use crate::{
    client::{Client, Connect},
    databases::{self, AccountsLock, Kind, TestDatabase},
    faulty_transport::FaultyTransport,
    test_cluster::across_nodes::{
        StoryCluster,
        sockets::{SocketCluster, settle_cluster},
    },
    wire::Wire,
};

/// The default virtual host for stories.
pub const HOST: &str = "hearth.test";
/// Password of every test account.
pub const PASSWORD: &str = "Vom Eise befreit";

/// Configuration for a test server.
#[derive(Clone, Default)]
pub struct Setup {
    /// Connection limits, shared by both listeners.
    pub connections: ConnectionLimits,
    /// Client stream settings.
    pub c2s: c2s::Settings,
    /// Router settings.
    pub router: router::Settings,
    /// Authentication settings. The iteration count is always overridden with the minimum to keep tests fast.
    pub auth: auth::Settings,
    /// IM feature settings.
    pub features: im::Settings,
    /// Virtual hosts to serve in addition to [`HOST`].
    pub extra_hosts: Vec<String>,
    /// The database engine. Defaults to the one named by `HEARTH_STORY_DATABASE`, or SQLite.
    pub database: Option<Kind>,
}

/// A constant pepper, so that a login token is valid on every test server.
struct FixedPepper;

impl TokenPepper for FixedPepper {
    fn is_available(&self) -> bool {
        true
    }

    fn get(&self) -> PepperFuture<'_> {
        Box::pin(std::future::ready(Some([7; 32])))
    }
}

/// A running server.
pub struct Server {
    /// Socket address of the STARTTLS listener.
    pub starttls: SocketAddr,
    /// Socket address of the direct TLS listener.
    pub direct_tls: SocketAddr,
    /// The router, for tests that inspect internal state.
    pub router: Arc<Router>,
    /// Creates and verifies credentials.
    pub authenticator: Authenticator,
    /// The c2s server behind both listeners.
    pub clients: Arc<c2s::Server>,
    /// Live client stream settings. Changes apply to new connections.
    pub c2s_settings: Arc<ArcSwap<c2s::Settings>>,
    /// The other nodes, if the story is running against a cluster.
    cluster: Option<Arc<SocketCluster>>,
    next_account_number: AtomicU32,
    _files: TempDir,
    database: Arc<TestDatabase>,
}

impl Server {
    /// Starts a server with default settings.
    pub async fn start() -> Self {
        Self::start_with(Setup::default()).await
    }

    /// Starts a server with custom settings.
    ///
    /// # Panics
    /// If the server fails to start.
    pub async fn start_with(setup: Setup) -> Self {
        let database = databases::migrated(setup.database.unwrap_or_else(story_database_kind))
            .await
            .expect("failed to create the database");
        let database = Arc::new(database);
        if StoryCluster::is_requested() {
            return Box::pin(Self::across_nodes(&database, setup)).await;
        }
        Self::open(&database, 0, setup, true).await
    }

    async fn across_nodes(database: &Arc<TestDatabase>, setup: Setup) -> Self {
        let mut first = Self::with_shared_database(database, 1, setup.clone()).await;
        let cluster = SocketCluster::open(&first.router, database, &setup).await;
        first.cluster = Some(cluster);
        first
    }

    /// Starts a node on a shared database. `node` keeps its message IDs distinct from those of its peers.
    pub(crate) async fn with_shared_database(database: &Arc<TestDatabase>, node: u16, setup: Setup) -> Self {
        Self::open(database, node, setup, false).await
    }

    async fn open(database: &Arc<TestDatabase>, node: u16, setup: Setup, cache_logins: bool) -> Self {
        let files = TempDir::new().expect("failed to create a temporary directory");
        let options = storage::Options {
            node,
            cache_logins,
            ..storage::Options::new(database.url())
        };
        let platform = Platform::system();
        let storage = platform
            .open_storage(&options)
            .await
            .expect("failed to open the database");
        let mut domains = vec![HOST.to_owned()];
        domains.extend(setup.extra_hosts);
        let hosts = storage.hosts().seed(&domains).await.expect("failed to seed hosts");

        let auth_settings = auth::Settings {
            iterations: 4096,
            ..setup.auth
        };
        let authenticator = platform
            .authenticator(&storage, auth_settings, Some(Arc::new(FixedPepper)))
            .await
            .expect("failed to create the authenticator");
        authenticator.set_allowed_networks(auth::admission::AllowedNetworks {
            users: setup.c2s.allowed_networks.clone(),
            ..Default::default()
        });

        let c2s_settings = Arc::new(ArcSwap::from_pointee(setup.c2s));
        let parts = ServerParts {
            router: setup.router,
            features: setup.features.live(),
            clients: Some(C2sConfig {
                tls: tls(&files, &domains),
                settings: c2s_settings.clone(),
            }),
            ..ServerParts::default()
        };
        let server = assembly::Server::assemble(storage, hosts, authenticator, parts).await;
        let server = server.expect("failed to assemble the server");
        let clients = Arc::clone(server.clients());
        tokio::spawn(server.router.clone().watch_shared_groups());

        let limiter = ConnectionLimiter::new(setup.connections);
        let starttls = serve(&clients, &limiter, TlsMode::StartTls);
        let direct_tls = serve(&clients, &limiter, TlsMode::DirectTls);
        Self {
            starttls,
            direct_tls,
            router: server.router,
            authenticator: server.authenticator,
            clients,
            c2s_settings,
            cluster: None,
            // Offset by node: account names must be unique in a shared database.
            next_account_number: AtomicU32::new(u32::from(node) * 1000),
            _files: files,
            database: Arc::clone(database),
        }
    }

    /// Creates an account with a unique name that begins with `name`.
    ///
    /// # Panics
    /// If the account cannot be created.
    pub async fn account(&self, name: &str) -> Jid {
        let number = self.next_account_number.fetch_add(1, Ordering::Relaxed);
        self.account_named(&format!("{name}{number}")).await
    }

    /// Creates an account with exactly this name.
    ///
    /// # Panics
    /// If the account cannot be created.
    pub async fn account_named(&self, local: &str) -> Jid {
        let jid = Jid::from_parts(Some(local), HOST, None).expect("invalid account name");
        let credentials = self
            .authenticator
            .derive_credentials(PASSWORD)
            .await
            .expect("failed to derive credentials");
        let host = self.router.hosts().id(HOST).expect("default host should exist");
        let storage = self.router.storage();
        let local = jid.local().expect("JID should have a localpart");
        storage
            .accounts()
            .create(host, local, &credentials)
            .await
            .expect("database query failed")
            .expect("account already exists");
        jid
    }

    /// Logs in to this account and binds `resource`.
    ///
    /// # Panics
    /// If the login fails.
    pub async fn client(&self, account: &Jid, resource: &str) -> Client {
        let address = self.address_for(account, resource).await;
        let unbound = Connect::DirectTls(address)
            .log_in(account, PASSWORD)
            .await
            .expect("login failed");
        unbound.bind(resource).await.expect("failed to bind the resource")
    }

    /// Returns the direct TLS socket address for a client. If the story is running against a cluster, waits until the
    /// cluster is idle and picks the node reserved for that client.
    pub(crate) async fn address_for(&self, account: &Jid, resource: &str) -> SocketAddr {
        let Some(cluster) = &self.cluster else {
            return self.direct_tls;
        };
        settle_cluster().await;
        cluster.address_for(&account.with_resource(resource).expect("invalid resource"))
    }

    /// Creates an account and returns a logged-in client that has sent initial presence.
    pub async fn user(&self, name: &str) -> Client {
        let account = self.account(name).await;
        let mut client = self.client(&account, "sofa").await;
        client.send_initial_presence().await;
        client
    }

    /// Sets up a mutual presence subscription (RFC 6121 §3) and consumes the resulting notifications.
    pub async fn make_contacts(&self, one: &mut Client, other: &mut Client) {
        for _ in 0..2 {
            let to = other.jid.to_bare();
            one.send(format!("<presence to='{to}' type='subscribe'/>")).await;
            other
                .receive(|stanza| stanza.name == "presence" && stanza.get("type") == Some("subscribe"))
                .await;
            other
                .send(format!("<presence to='{}' type='subscribed'/>", one.jid.to_bare()))
                .await;
            one.receive(|stanza| stanza.name == "presence" && stanza.get("type") == Some("subscribed"))
                .await;
            let full = other.jid.to_string();
            one.receive(|stanza| {
                stanza.name == "presence" && stanza.get("type").is_none() && stanza.get("from") == Some(&full)
            })
            .await;
            std::mem::swap(&mut *one, &mut *other);
        }
        one.receive_all().await;
        other.receive_all().await;
    }

    /// Connects over an in-memory message transport, simulating a WebSocket behind a proxy.
    #[must_use]
    pub fn connect_in_memory(&self) -> Wire {
        let (server_end, client_end) = memory_pair(64 << 10);
        self.serve_transport(server_end);
        Wire::from_transport(client_end)
    }

    /// Connects over an in-memory transport with fault injection. Once `has_fault` is set, the stream task withholds
    /// the first outgoing stanza and panics on the second.
    #[must_use]
    pub fn connect_with_fault(&self, has_fault: &Arc<AtomicBool>) -> Wire {
        let (transport, client_end) = memory_pair(64 << 10);
        self.serve_transport(FaultyTransport {
            transport,
            has_fault: Arc::clone(has_fault),
        });
        Wire::from_transport(client_end)
    }

    fn serve_transport(&self, transport: impl MessageTransport) {
        let connection = MessageConnection::new(transport, Limits::before_authentication());
        let peer = Peer {
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            transport: c2s::ClientTransport::WebSocket,
            encryption: Encryption::Proxy,
            page_origin: None,
        };
        self.clients.serve_connection(Box::new(connection), peer, None);
    }

    /// Makes login queries hang until the returned guard is dropped.
    ///
    /// # Panics
    /// If the database is not PostgreSQL.
    pub async fn lock_accounts(&self) -> AccountsLock {
        let lock = self.database.lock_accounts().await;
        lock.expect("failed to lock the accounts table (requires PostgreSQL)")
    }

    /// Shuts down gracefully, as on SIGTERM.
    pub async fn stop(&self) {
        self.clients.stop(Duration::from_secs(10)).await;
    }

    /// Stops the server and starts a new one on the same database, with default settings.
    pub async fn restart(&self) -> Self {
        self.stop().await;
        Self::open(&self.database, 1, Setup::default(), false).await
    }
}

/// Returns the database engine named by `HEARTH_STORY_DATABASE`, defaulting to SQLite.
pub(crate) fn story_database_kind() -> Kind {
    match std::env::var("HEARTH_STORY_DATABASE").as_deref() {
        Ok("postgres") => Kind::Postgres,
        Ok("mysql") => Kind::Mysql,
        _ => Kind::Sqlite,
    }
}

/// Creates a TLS acceptor with self-signed certificates for `domains`, which are stored in `files`.
///
/// # Panics
/// If the certificates cannot be generated.
#[must_use]
pub fn tls(files: &TempDir, domains: &[String]) -> TlsServer {
    let pairs: Vec<_> = domains
        .iter()
        .map(|domain| {
            CertificateDirectory::new(files.path())
                .ensure(domain)
                .expect("failed to generate a certificate")
        })
        .collect();
    let certificates = Certificates::read(&pairs).expect("failed to read the generated certificates");
    TlsServer::new(&certificates, TrustAnchors::default(), &TlsSettings::default()).expect("failed to set up TLS")
}

fn serve(clients: &Arc<c2s::Server>, limiter: &Arc<ConnectionLimiter>, tls_mode: TlsMode) -> SocketAddr {
    let listener = Listener::bind(
        (Ipv4Addr::LOCALHOST, 0).into(),
        ListenerSettings::default(),
        limiter.clone(),
    )
    .expect("failed to bind a port");
    let address = listener.local_addr();
    let clients = clients.clone();
    tokio::spawn(async move { clients.serve(listener, tls_mode).await });
    address
}
