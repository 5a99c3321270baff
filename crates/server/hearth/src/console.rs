//! Reports this node's status to the admin console and the REST API.

use std::{net::SocketAddr, sync::Arc};

use diagnostics::{HealthMonitor, self_test::SelfTester};
use futures_util::future::BoxFuture;
use http_server::Readiness;
use i18n::StaticText;
use jiff::Timestamp;
use ops::server::{HealthWarnings, Listener, NotReady, SelfTestStep, Server, ServerControl};
use rustls::ServerConfig;
use transport::{Certificates, TlsSettings, tls_server_config};

use crate::listeners::Addresses;

/// Builds the TLS configuration for HTTPS, using the same certificates as c2s.
pub(crate) fn https_config(
    certificates: &Arc<Certificates>,
    settings: &TlsSettings,
) -> anyhow::Result<Arc<ServerConfig>> {
    let settings = TlsSettings {
        alpn: vec![b"http/1.1".to_vec()],
        ..settings.clone()
    };
    Ok(tls_server_config(certificates, &settings, None)?)
}

/// Implements `ServerControl` for the running node.
pub(crate) struct LocalServer {
    pub(crate) node: String,
    pub(crate) started_at: Timestamp,
    pub(crate) addresses: Addresses,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) health: HealthMonitor,
    pub(crate) tester: SelfTester,
}

impl LocalServer {
    /// Creates the status provider, recording the current time as the start time.
    pub(crate) fn new(
        node: &str,
        addresses: &Addresses,
        certificates: &Arc<Certificates>,
        readiness: &Arc<Readiness>,
        health: &HealthMonitor,
        tester: SelfTester,
    ) -> Self {
        Self {
            node: node.to_owned(),
            started_at: Timestamp::now(),
            addresses: addresses.clone(),
            certificates: Arc::clone(certificates),
            readiness: Arc::clone(readiness),
            health: health.clone(),
            tester,
        }
    }
}

impl ServerControl for LocalServer {
    fn health_warnings(&self) -> HealthWarnings {
        self.health.warnings()
    }

    fn rerun_checks(&self) {
        self.health.recheck_all_nodes();
    }

    fn test_host<'a>(&'a self, domain: &'a str) -> Option<BoxFuture<'a, Vec<SelfTestStep>>> {
        Some(Box::pin(self.tester.test(domain)))
    }

    fn names(&self) -> Vec<String> {
        let certificates = self.certificates.pairs();
        let subject_names = certificates.iter().flat_map(|pair| pair.info().subject_names.clone());
        let hostname = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
        subject_names.chain(hostname).chain([self.node.clone()]).collect()
    }

    fn info(&self) -> Server {
        let reasons = self.readiness.reasons();
        Server {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node: self.node.clone(),
            pid: std::process::id(),
            started_at: self.started_at,
            database: String::new(),
            listeners: listeners(&self.addresses),
            certificates: self.health.describe(&self.certificates),
            is_degraded: !reasons.is_empty() && self.readiness.accepts_clients(),
            not_ready: reasons
                .into_iter()
                .map(|(part, reason)| NotReady {
                    part: part.to_owned(),
                    reason,
                })
                .collect(),
            hosts: Vec::new(),
        }
    }
}

/// Describes the open listeners.
///
/// API clients identify a listener by its purpose and protocol strings, so these keep their original wording: "other
/// domains" means federation (s2s), and "certificate authorities" means ACME challenges.
fn listeners(addresses: &Addresses) -> Vec<Listener> {
    let describe = |purpose: StaticText, protocol: StaticText, sockets: &[SocketAddr]| {
        let info = move |socket: &SocketAddr| Listener {
            purpose: purpose.into(),
            protocol: protocol.into(),
            address: socket.to_string(),
            is_for_clients: addresses.c2s.contains(socket) || addresses.c2s_tls.contains(socket),
        };
        sockets.iter().map(info).collect::<Vec<_>>()
    };
    [
        describe(StaticText("clients"), StaticText("XMPP with STARTTLS"), &addresses.c2s),
        describe(
            StaticText("clients"),
            StaticText("XMPP with direct TLS"),
            &addresses.c2s_tls,
        ),
        describe(
            StaticText("other domains"),
            StaticText("XMPP with STARTTLS"),
            &addresses.s2s,
        ),
        describe(
            StaticText("other domains"),
            StaticText("XMPP with direct TLS"),
            &addresses.s2s_tls,
        ),
        describe(
            StaticText("components"),
            StaticText("XMPP without TLS"),
            &addresses.components,
        ),
        describe(
            StaticText("file transfer proxy"),
            StaticText("SOCKS5"),
            &addresses.proxy65,
        ),
        describe(StaticText("web clients"), StaticText("HTTP"), &addresses.http),
        describe(StaticText("web clients"), StaticText("HTTPS"), &addresses.http_tls),
        describe(
            StaticText("console and monitoring"),
            StaticText("HTTP, for this machine"),
            &addresses.admin,
        ),
        describe(StaticText("console"), StaticText("HTTPS"), &addresses.admin_tls),
        describe(
            StaticText("certificate authorities"),
            StaticText("HTTP, for challenges"),
            &addresses.acme,
        ),
    ]
    .concat()
}
