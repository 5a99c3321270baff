//! A single-domain federating server for tests.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use s2s::{LiveSettings, Route, SecretSource, Server, Settings, Tls};
use testkit::test_router::{DOMAINS, Harness};
use transport::{
    CertificateDirectory, CertificateFiles, Certificates, ConnectionLimiter, ConnectionLimits,
    InvalidCertificatePolicy, Listener, ListenerSettings, TlsClient, TlsServer, TlsSettings, TrustAnchors,
};

/// The dialback secret.
pub(crate) const SECRET: [u8; 32] = [7; 32];

pub(crate) struct TestServer {
    /// Controls whether the dialback secret is available.
    pub(crate) has_secret: Arc<AtomicBool>,
    /// The router with its clients.
    pub(crate) harness: Harness,
    pub(crate) server: Arc<Server>,
    pub(crate) settings: LiveSettings,
    /// Socket address of the s2s listener.
    pub(crate) address: SocketAddr,
}

/// Returns settings with optional TLS, so that a test can act as the remote server.
pub(crate) fn plain() -> Settings {
    Settings {
        is_tls_required: false,
        needs_certificates: false,
        retry_secs: 0,
        hold_secs: 0,
        ..Settings::default()
    }
}

/// Starts servers for `localhost` and `example.net` with routes to each other. They trust each other's certificates if
/// `has_trust` is set.
pub(crate) async fn two_servers(settings: &Settings, has_trust: bool) -> [TestServer; 2] {
    let files = tempfile::tempdir().unwrap();
    let directory = CertificateDirectory::new(files.path());
    let pairs = DOMAINS.map(|domain| directory.ensure(domain).unwrap());
    let chains: Vec<PathBuf> = pairs.iter().map(|pair| pair.chain.clone()).collect();
    let anchors = match has_trust {
        true => TrustAnchors::read(&chains, false).unwrap(),
        false => TrustAnchors::default(),
    };
    let [here, there] = DOMAINS;
    let one = TestServer::start(Harness::open().await, here, &pairs[0], &anchors, settings).await;
    let other = TestServer::start(Harness::open().await, there, &pairs[1], &anchors, settings).await;
    one.add_route(there, other.address);
    other.add_route(here, one.address);
    [one, other]
}

/// Starts a server for `localhost` that trusts no certificate.
pub(crate) async fn one_server(settings: &Settings) -> TestServer {
    one_server_on(Harness::open().await, settings).await
}

/// Like `one_server`, but uses an existing harness.
pub(crate) async fn one_server_on(harness: Harness, settings: &Settings) -> TestServer {
    let files = tempfile::tempdir().unwrap();
    let pair = CertificateDirectory::new(files.path()).ensure(DOMAINS[0]).unwrap();
    TestServer::start(harness, DOMAINS[0], &pair, &TrustAnchors::default(), settings).await
}

impl TestServer {
    /// Replaces the blocklist with `domains`.
    pub(crate) fn block(&self, domains: &[&str]) {
        let domains = domains.iter().map(ToString::to_string);
        self.harness
            .router
            .blocklist()
            .set_configured_domains(domains.collect());
    }

    async fn start(
        harness: Harness,
        domain: &str,
        pair: &CertificateFiles,
        anchors: &TrustAnchors,
        settings: &Settings,
    ) -> Self {
        let hosts = harness.router.storage().hosts().list().await.unwrap();
        let own = hosts.into_iter().filter(|host| host.domain == domain);
        harness.router.replace_hosts(own);
        harness.router.notify_settings_changed().await;

        let certificates = Certificates::read(std::slice::from_ref(pair)).unwrap();
        let for_servers = TlsSettings {
            alpn: vec![b"xmpp-server".to_vec()],
            ..TlsSettings::default()
        };
        let timeout = Duration::from_secs(20);
        let tls = Tls {
            server: TlsServer::new(&certificates, anchors.clone(), &for_servers).unwrap(),
            client: TlsClient::new(anchors.clone(), InvalidCertificatePolicy::Report, timeout).unwrap(),
        };
        let settings = settings.clone().live();
        let has_secret = Arc::new(AtomicBool::new(true));
        let source = has_secret.clone();
        let secret: SecretSource =
            Box::new(move || Box::pin(std::future::ready(source.load(Ordering::Relaxed).then_some(SECRET))));
        let server = Server::new(&harness.router, tls, certificates, settings.clone(), secret);
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let free_port = (Ipv4Addr::LOCALHOST, 0).into();
        let listener = Listener::bind(free_port, ListenerSettings::default(), limiter).unwrap();
        let address = listener.local_addr();
        let accepting = server.clone();
        tokio::spawn(async move { accepting.serve(listener, false).await });
        Self {
            harness,
            server,
            settings,
            has_secret,
            address,
        }
    }

    /// Adds a static route for `domain`.
    pub(crate) fn add_route(&self, domain: &str, address: SocketAddr) {
        self.update_settings(|settings| {
            settings.routes.push(Route {
                domain: domain.parse().unwrap(),
                host: address.ip().to_string(),
                port: address.port(),
            });
        });
    }

    pub(crate) fn update_settings(&self, change: impl FnOnce(&mut Settings)) {
        let mut settings = Settings::clone(&self.settings.load());
        change(&mut settings);
        self.settings.store(Arc::new(settings));
    }
}

pub(crate) fn stanza(xml: &str) -> protocol::Stanza {
    protocol::Stanza::parse(xml.as_bytes()).unwrap()
}
