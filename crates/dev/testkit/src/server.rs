//! A complete server inside the test process, on free loopback ports, with its own database.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use assembly::{Clients, Parts, Platform};
use auth::{Authenticator, PepperReply, TokenPepper};
use c2s::{Begin, Encryption, Peer};
use protocol::{Jid, stream::Limits};
use router::Router;
use stream::{MessageConnection, MessageTransport, memory_pair};
use tempfile::TempDir;
use transport::{
    CertificateFolder, Certificates, ConnectionLimiter, ConnectionLimits, Listener, ListenerSettings, TlsServer,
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

/// Default host of all stories.
pub const HOST: &str = "hearth.test";
/// Password of every test account.
pub const PASSWORD: &str = "Vom Eise befreit";

/// Settings that differ from the defaults.
#[derive(Clone, Default)]
pub struct Setup {
    /// Limits on connections.
    pub connections: ConnectionLimits,
    /// Client streams.
    pub c2s: c2s::Settings,
    /// Routing.
    pub router: router::Settings,
    /// Authentication. The iteration count is always the minimum, to save time.
    pub auth: auth::Settings,
    /// Features.
    pub features: im::Settings,
    /// Hosts besides [`HOST`].
    pub more_hosts: Vec<String>,
    /// The database.
    pub database: Option<Kind>,
}

/// The same pepper for all test servers, so that login tokens work on each of them.
struct FixedPepper;

impl TokenPepper for FixedPepper {
    fn is_available(&self) -> bool {
        true
    }

    fn get(&self) -> PepperReply<'_> {
        Box::pin(std::future::ready(Some([7; 32])))
    }
}

/// A running server.
pub struct Server {
    /// Address for STARTTLS.
    pub starttls: SocketAddr,
    /// Address for direct TLS.
    pub direct_tls: SocketAddr,
    /// The router, for tests that look inside.
    pub router: Arc<Router>,
    /// Authentication.
    pub authenticator: Authenticator,
    /// Client streams.
    pub clients: Arc<c2s::Server>,
    /// Live settings of client streams. They apply to new connections.
    pub c2s_settings: Arc<ArcSwap<c2s::Settings>>,
    /// The other nodes, if the story runs across nodes.
    cluster: Option<Arc<SocketCluster>>,
    users: AtomicU32,
    _files: TempDir,
    database: Arc<TestDatabase>,
}

impl Server {
    /// Starts a server with default settings.
    pub async fn start() -> Self {
        Self::with(Setup::default()).await
    }

    /// Starts a server with other settings.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn with(setup: Setup) -> Self {
        let database = databases::migrated(setup.database.unwrap_or_else(chosen))
            .await
            .expect("a fresh database");
        let database = Arc::new(database);
        if StoryCluster::is_requested() {
            return Box::pin(Self::across_nodes(&database, setup)).await;
        }
        Self::open(&database, 0, setup, true).await
    }

    async fn across_nodes(database: &Arc<TestDatabase>, setup: Setup) -> Self {
        let mut first = Self::over(database, 1, setup.clone()).await;
        let cluster = SocketCluster::open(&first.router, database, &setup).await;
        first.cluster = Some(cluster);
        first
    }

    /// Starts a server on a shared database. `node` makes its message ids unique.
    pub(crate) async fn over(database: &Arc<TestDatabase>, node: u16, setup: Setup) -> Self {
        Self::open(database, node, setup, false).await
    }

    async fn open(database: &Arc<TestDatabase>, node: u16, setup: Setup, cache_logins: bool) -> Self {
        let files = TempDir::new().expect("a temporary directory");
        let options = storage::Options {
            node,
            cache_logins,
            ..storage::Options::new(database.url())
        };
        let platform = Platform::system();
        let storage = platform.open_storage(&options).await.expect("the database opens");
        let mut domains = vec![HOST.to_owned()];
        domains.extend(setup.more_hosts);
        let hosts = storage.hosts().seed(&domains).await.expect("hosts are seeded");

        let cheap = auth::Settings {
            iterations: 4096,
            ..setup.auth
        };
        let authenticator = platform
            .authenticator(&storage, cheap, Some(Arc::new(FixedPepper)))
            .await
            .expect("secrets are made");
        authenticator.set_allowed_networks(auth::admission::AllowedNetworks {
            users: setup.c2s.allowed.clone(),
            ..Default::default()
        });

        let c2s_settings = Arc::new(ArcSwap::from_pointee(setup.c2s));
        let parts = Parts {
            router: setup.router,
            features: setup.features.live(),
            clients: Some(Clients {
                tls: tls(&files, &domains),
                settings: c2s_settings.clone(),
            }),
            ..Parts::default()
        };
        let server = assembly::Server::assemble(storage, hosts, authenticator, parts).await;
        let server = server.expect("the server is assembled");
        let clients = Arc::clone(server.clients());
        tokio::spawn(server.router.clone().follow_sharing());

        let limiter = ConnectionLimiter::new(setup.connections);
        let starttls = serve(&clients, &limiter, Begin::StartTls);
        let direct_tls = serve(&clients, &limiter, Begin::DirectTls);
        Self {
            starttls,
            direct_tls,
            router: server.router,
            authenticator: server.authenticator,
            clients,
            c2s_settings,
            cluster: None,
            // Offset by node: account names must be unique in a shared database.
            users: AtomicU32::new(u32::from(node) * 1000),
            _files: files,
            database: Arc::clone(database),
        }
    }

    /// Creates an account with a unique name that begins with `name`.
    ///
    /// # Panics
    /// If the account cannot be created.
    pub async fn account(&self, name: &str) -> Jid {
        let number = self.users.fetch_add(1, Ordering::Relaxed);
        self.account_named(&format!("{name}{number}")).await
    }

    /// Creates an account with exactly this name.
    ///
    /// # Panics
    /// If the account cannot be created.
    pub async fn account_named(&self, local: &str) -> Jid {
        let jid = Jid::from_parts(Some(local), HOST, None).expect("a valid name");
        let credentials = self
            .authenticator
            .make_credentials(PASSWORD)
            .await
            .expect("a valid password");
        let host = self.router.hosts().id(HOST).expect("seeded");
        let storage = self.router.storage();
        let local = jid.local().expect("just made");
        storage
            .accounts()
            .create(host, local, &credentials)
            .await
            .expect("the database works")
            .expect("a fresh name");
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
            .expect("the password is right");
        unbound.bind(resource).await.expect("the resource is free")
    }

    /// The direct TLS address for this client. Across nodes, settles the cluster and returns the client's own node.
    pub(crate) async fn address_for(&self, account: &Jid, resource: &str) -> SocketAddr {
        let Some(cluster) = &self.cluster else {
            return self.direct_tls;
        };
        settle_cluster().await;
        cluster.address_for(&account.with_resource(resource).expect("a valid resource"))
    }

    /// Creates an account and logs in with one available client.
    pub async fn user(&self, name: &str) -> Client {
        let account = self.account(name).await;
        let mut client = self.client(&account, "sofa").await;
        client.available().await;
        client
    }

    /// Subscribes two users to each other (RFC 6121 §3) and waits until both have all notifications.
    pub async fn make_contacts(&self, one: &mut Client, other: &mut Client) {
        for _ in 0..2 {
            let to = other.jid.to_bare();
            one.send(format!("<presence to='{to}' type='subscribe'/>")).await;
            other
                .receive(|it| it.name == "presence" && it.get("type") == Some("subscribe"))
                .await;
            other
                .send(format!("<presence to='{}' type='subscribed'/>", one.jid.to_bare()))
                .await;
            one.receive(|it| it.name == "presence" && it.get("type") == Some("subscribed"))
                .await;
            let full = other.jid.to_string();
            one.receive(|it| it.name == "presence" && it.get("type").is_none() && it.get("from") == Some(&full))
                .await;
            std::mem::swap(&mut *one, &mut *other);
        }
        one.all().await;
        other.all().await;
    }

    /// Connects by text messages in memory, as a WebSocket behind a proxy would.
    #[must_use]
    pub fn text_messages(&self) -> Wire {
        let (server_end, client_end) = memory_pair(64 << 10);
        self.serve_transport(server_end);
        Wire::text_messages(client_end)
    }

    /// Connects by text messages, too. Once `has_fault` is set, the stream's task keeps the first stanza for the client
    /// and panics at the second.
    #[must_use]
    pub fn text_messages_until(&self, has_fault: &Arc<AtomicBool>) -> Wire {
        let (transport, client_end) = memory_pair(64 << 10);
        self.serve_transport(FaultyTransport {
            transport,
            has_fault: Arc::clone(has_fault),
        });
        Wire::text_messages(client_end)
    }

    fn serve_transport(&self, transport: impl MessageTransport) {
        let connection = MessageConnection::new(transport, Limits::before_authentication());
        let peer = Peer {
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            encryption: Encryption::Proxy,
            page_origin: None,
        };
        self.clients.serve_connection(Box::new(connection), peer, None);
    }

    /// Makes the database hang for logins, until the returned value is dropped. Only with PostgreSQL.
    ///
    /// # Panics
    /// If the database is another one.
    pub async fn lock_accounts(&self) -> AccountsLock {
        let locked = self.database.lock_accounts().await;
        locked.expect("PostgreSQL locks the table")
    }

    /// Stops as on SIGTERM.
    pub async fn stop(&self) {
        self.clients.stop(Duration::from_secs(10)).await;
    }

    /// Stops the server, and starts one with default settings on its database.
    pub async fn restart(&self) -> Self {
        self.stop().await;
        Self::open(&self.database, 1, Setup::default(), false).await
    }
}

/// The database for stories: SQLite, or the one named by `HEARTH_STORY_DATABASE`.
pub(crate) fn chosen() -> Kind {
    match std::env::var("HEARTH_STORY_DATABASE").as_deref() {
        Ok("postgres") => Kind::Postgres,
        Ok("mysql") => Kind::Mysql,
        _ => Kind::Sqlite,
    }
}

fn tls(files: &TempDir, domains: &[String]) -> TlsServer {
    let pairs: Vec<_> = domains
        .iter()
        .map(|domain| {
            CertificateFolder::new(files.path())
                .ensure(domain)
                .expect("a certificate is made")
        })
        .collect();
    let certificates = Certificates::read(&pairs).expect("the files were just created");
    TlsServer::new(&certificates, TrustAnchors::default(), &TlsSettings::default()).expect("TLS is set up")
}

fn serve(clients: &Arc<c2s::Server>, limiter: &Arc<ConnectionLimiter>, begin: Begin) -> SocketAddr {
    let listener = Listener::bind(
        (Ipv4Addr::LOCALHOST, 0).into(),
        ListenerSettings::default(),
        limiter.clone(),
    )
    .expect("a free port");
    let address = listener.local_addr();
    let clients = clients.clone();
    tokio::spawn(async move { clients.serve(listener, begin).await });
    address
}
