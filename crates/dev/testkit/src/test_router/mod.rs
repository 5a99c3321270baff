//! A socketless test harness: a router with all features and its own database.
//!
//! Clients are bound sessions whose inboxes the test reads directly. Tests never need to sleep, because a stanza has
//! been fully processed by the time `Client::sends` returns.
//!
//! A scenario test written against this harness is called a story. The `across_nodes!` macro can rerun a story on a
//! cluster, with each client on a different node.

mod client;
mod patterns;

use std::{
    future::poll_fn,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    task::Poll,
};

use assembly::{Platform, Server, ServerParts};
use auth::Authenticator;
use im::{LiveSettings, Settings};
use protocol::{Jid, Stanza};
use router::{Account, ClientInfo, ConflictPolicy, Feature, Router, Session};
use storage::{Credentials, Options};
use tempfile::TempDir;

use crate::test_cluster::{FakeNetwork, across_nodes::StoryCluster};
pub use client::Client;
pub(crate) use patterns::{element, matches_element};

/// Domains served by the router.
pub const DOMAINS: [&str; 2] = ["localhost", "example.net"];

/// A router with all features.
pub struct Harness {
    /// The router under test.
    pub router: Arc<Router>,
    /// Live feature settings, which tests may change at any time.
    pub settings: LiveSettings,
    /// Creates and verifies account credentials.
    pub authenticator: Authenticator,
    /// The cluster that hosts the clients under `across_nodes!`, or `None` in a single-node run.
    pub(crate) cluster: Option<Arc<StoryCluster>>,
    /// The network of the `ClusterHarness` that this node belongs to.
    pub(crate) network: Option<Arc<FakeNetwork>>,
    _dir: Option<TempDir>,
}

impl Harness {
    /// Starts a router with default settings.
    pub async fn open() -> Self {
        Self::with_settings(Settings::default()).await
    }

    /// Starts a router with custom feature settings.
    pub async fn with_settings(settings: Settings) -> Self {
        Self::with_router_settings(settings, router::Settings::default()).await
    }

    /// Starts a router with custom feature and router settings.
    pub async fn with_router_settings(settings: Settings, router_settings: router::Settings) -> Self {
        Self::in_temp_dir(settings, router_settings, None).await
    }

    /// Starts a router with an extra feature from outside the `im` crate.
    pub async fn with_feature(feature: Arc<dyn Feature>) -> Self {
        Self::in_temp_dir(Settings::default(), router::Settings::default(), Some(feature)).await
    }

    async fn in_temp_dir(
        settings: Settings,
        router_settings: router::Settings,
        extra_feature: Option<Arc<dyn Feature>>,
    ) -> Self {
        let settings = settings.live();
        if StoryCluster::is_requested() {
            return Box::pin(StoryCluster::open(settings, router_settings, extra_feature)).await;
        }

        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let file = dir.path().join("hearth.db");
        crate::databases::copy_sqlite_template(&file)
            .await
            .expect("failed to copy the database template");
        let url = format!("sqlite:{}", file.display());
        Self::assemble(Options::new(url), settings, router_settings, Some(dir), extra_feature).await
    }

    /// Starts a router with an extra feature on a shared database. `node` keeps its message IDs distinct from those of
    /// its peers.
    pub async fn with_shared_database(url: &str, node: u16, feature: Arc<dyn Feature>) -> Self {
        let options = Options {
            node,
            ..Options::new(url)
        };
        let router_settings = router::Settings::default();
        Self::assemble(
            options,
            Settings::default().live(),
            router_settings,
            None,
            Some(feature),
        )
        .await
    }

    pub(crate) async fn assemble(
        options: Options,
        settings: LiveSettings,
        router_settings: router::Settings,
        dir: Option<TempDir>,
        extra_feature: Option<Arc<dyn Feature>>,
    ) -> Self {
        crate::descriptors::raise_limit();
        let platform = Platform::system();
        let storage = platform
            .open_storage(&options)
            .await
            .expect("failed to open the database");
        let hosts = storage.hosts().seed(&DOMAINS).await.expect("failed to seed hosts");
        let auth_settings = auth::Settings {
            iterations: *auth::Settings::ITERATIONS.start(),
            ..auth::Settings::default()
        };
        let authenticator = platform
            .authenticator(&storage, auth_settings, None)
            .await
            .expect("failed to create the authenticator");

        let parts = ServerParts {
            router: router_settings,
            features: settings,
            extra_features: extra_feature.into_iter().collect(),
            ..ServerParts::default()
        };
        let server = Server::assemble(storage, hosts, authenticator, parts).await;
        let server = server.expect("failed to assemble the server");
        Self {
            router: server.router,
            settings: server.feature_settings,
            authenticator: server.authenticator,
            cluster: None,
            network: None,
            _dir: dir,
        }
    }

    /// Returns a harness that shares this router but spreads its clients across the nodes of `cluster`.
    pub(crate) fn in_cluster(&self, cluster: Arc<StoryCluster>) -> Self {
        Self {
            router: self.router.clone(),
            settings: self.settings.clone(),
            authenticator: self.authenticator.clone(),
            cluster: Some(cluster),
            network: None,
            _dir: None,
        }
    }

    /// Waits for background work to finish on all nodes.
    pub async fn settled(&self) {
        match &self.cluster {
            Some(cluster) => cluster.settle().await,
            None => self.router.settled().await,
        }
    }

    /// Notifies the features on all nodes that [`Self::settings`] has changed.
    pub async fn announce_settings(&self) {
        for router in self.routers() {
            router.notify_settings_changed().await;
        }
        self.settle_cluster().await;
    }

    fn routers(&self) -> Vec<Arc<Router>> {
        match &self.cluster {
            Some(cluster) => cluster.routers(),
            None => vec![self.router.clone()],
        }
    }

    async fn settle_cluster(&self) {
        if let Some(cluster) = &self.cluster {
            cluster.settle().await;
        }
    }

    /// Returns the account for a bare JID, creating it if necessary.
    pub async fn account(&self, bare: &str) -> Arc<Account> {
        let jid = jid(bare);
        if let Some(account) = self.router.accounts().find(&jid).await.expect("database query failed") {
            return account;
        }
        let host = self.router.hosts().id(jid.domain()).expect("unknown host");
        let id = self
            .router
            .storage()
            .accounts()
            .create(
                host,
                jid.local().expect("account JID should have a localpart"),
                &Credentials::default(),
            )
            .await
            .expect("database query failed")
            .expect("account already exists");
        self.router.accounts().get_or_insert(id, &jid)
    }

    /// Returns the account for a bare JID. A missing account is created as if by open registration, and remains subject
    /// to the anti-spam restrictions on new accounts indefinitely.
    pub async fn newly_registered_account(&self, bare: &str) -> Arc<Account> {
        let jid = jid(bare);
        let credentials = Credentials::default();
        let host = self.router.hosts().id(jid.domain()).expect("unknown host");
        let registration = storage::NewRegistration {
            address: Ipv4Addr::LOCALHOST.into(),
            invited_by: None,
            new_account_limits_until: Some(jiff::Timestamp::MAX),
            quota: None,
            reserved_since: storage::time(0),
        };
        let new_account = storage::NewAccount {
            source: storage::OriginKind::OpenRegistration,
            registration: Some(&registration),
            ..storage::NewAccount::new(
                host,
                jid.local().expect("account JID should have a localpart"),
                &credentials,
            )
        };
        let added = self.router.storage().accounts().add(&new_account).await;
        added.expect("database query failed");
        self.account(bare).await
    }

    /// Binds a client to a full JID without sending any stanzas. Creates the account if necessary.
    pub async fn client(&self, full: &str) -> Client {
        let account = self.account(jid(full).bare_str()).await;
        self.connect(account, full).await
    }

    /// Binds a client that has requested its roster and is available.
    pub async fn online(&self, full: &str) -> Client {
        let mut client = self.client(full).await;
        client
            .sends("<iq type='get' id='roster'><query xmlns='jabber:iq:roster'/></iq>")
            .await;
        client.sends("<presence/>").await;
        client.skips();
        client
    }

    /// Binds an anonymous client, without an account.
    pub async fn guest(&self, full: &str) -> Client {
        let account = Arc::new(Account::anonymous(jid(full).to_bare()));
        self.connect(account, full).await
    }

    /// Binds a client, on a node of its own if the story runs across nodes.
    async fn connect(&self, mut account: Arc<Account>, full: &str) -> Client {
        let Some(cluster) = &self.cluster else {
            let session = self.bind(&account, full).await;
            if let Some(network) = &self.network {
                network.deliver_frames().await;
            }
            return self.client_for_session(session);
        };

        let node = cluster.node_for(&jid(full)).await;
        if !account.is_anonymous {
            account = node.account(jid(full).bare_str()).await;
        }
        let session = node.bind(&account, full).await;
        cluster.settle().await;
        cluster.verify_placement(&session.jid, &node.router);
        Client::new(node.router.clone(), session, Some(cluster.clone()))
    }

    async fn bind(&self, account: &Arc<Account>, full: &str) -> Arc<Session> {
        let row = self.router.storage().accounts().get(account.id).await;
        let row = row.expect("database query failed");
        let client_info = ClientInfo {
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, 5222)),
            is_encrypted: true,
            page_origin: None,
            tls: None,
            mechanism: "SCRAM-SHA-256",
            id: jid(full).resource().unwrap_or_default().into(),
            software: None,
            device: None,
            bound_at: storage::time(0),
            credentials_version: row.map_or(0, |row| row.credentials_version),
            revocations_version: 0,
            is_bind2: false,
        };
        self.router
            .bind(account, jid(full), client_info, ConflictPolicy::Reject)
            .await
            .expect("failed to bind the resource")
    }

    /// Returns a client for a session that already exists on this router.
    #[must_use]
    pub fn client_for_session(&self, session: Arc<Session>) -> Client {
        Client::new(self.router.clone(), session, self.cluster.clone())
    }

    /// Starts a reload of the account's profile, which blocks deliveries to it until the returned guard is dropped.
    pub async fn stall_deliveries<'a>(&'a self, account: &'a Account) -> impl Sized + 'a {
        // SQLite may answer before the first poll.
        loop {
            self.router.accounts().reload_profile(account.jid.as_str());
            let mut reload = Box::pin(account.profile(self.router.storage()));
            if poll_fn(|cx| Poll::Ready(reload.as_mut().poll(cx).is_pending())).await {
                return reload;
            }
        }
    }

    /// Sets up a mutual presence subscription between two accounts.
    pub async fn make_contacts(&self, one: &str, other: &str) {
        // Bind directly, so that these temporary sessions do not start extra nodes.
        let mut clients = Vec::new();
        for bare in [one, other] {
            let account = self.account(bare).await;
            let session = self.bind(&account, &format!("{bare}/subscribing")).await;
            clients.push(self.client_for_session(session));
        }

        let jids = [jid(one), jid(other)];
        for (from, to) in [(0, 1), (1, 0)] {
            let contact = &jids[to];
            let subscriber = &jids[from];
            clients[from]
                .sends(&format!("<presence type='subscribe' to='{contact}'/>"))
                .await;
            clients[to]
                .sends(&format!("<presence type='subscribed' to='{subscriber}'/>"))
                .await;
        }
        for client in clients {
            client.leaves().await;
        }
    }

    /// Routes a stanza that did not come from a local client, such as one from a remote server.
    pub async fn inject(&self, xml: &str) {
        self.router.route(stanza(xml)).await;
        self.settle_cluster().await;
    }
}

/// Parses a JID.
#[must_use]
pub fn jid(text: &str) -> Jid {
    text.parse().expect("invalid JID in test")
}

fn stanza(xml: &str) -> Stanza {
    Stanza::parse(xml.as_bytes()).unwrap_or_else(|error| panic!("{xml}: {error:?}"))
}
