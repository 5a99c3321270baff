//! Input to the diagnostic checks, built from the configuration.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use base::settings::Catalogue;
use certificates::CertificateSources;
use cluster::{
    link::LinkSettings,
    secrets::{KeyFile, SecretCipher},
};
use ops::properties::{PinnedValues, Properties};
use storage::Storage;

/// The parts of a node's configuration that the checks inspect.
pub struct Deployment {
    /// Name of the node being checked.
    pub node_name: String,
    /// Virtual hosts to create on first start.
    pub domains: Vec<String>,
    /// Whether `domains` was configured, rather than left at its default.
    pub has_explicit_domains: bool,
    /// Configured listen addresses.
    pub listeners: Listeners,
    /// Database connection settings.
    pub database: Database,
    /// Ports and interfaces for cluster links.
    pub links: LinkSettings,
    /// Location of the certificates.
    pub certificates: CertificateSources,
    /// Location of the encryption key.
    pub key: KeyFile,
    /// Definitions of all properties.
    pub catalog: Arc<Catalogue>,
    /// Properties whose values are fixed (pinned) in the configuration file.
    pub pins: PinnedValues,
}

/// Configured listen addresses.
#[derive(Debug, Clone, Default)]
pub struct Listeners {
    /// `c2s.listen`
    pub c2s: Vec<SocketAddr>,
    /// `c2s.tls_listen`
    pub c2s_tls: Vec<SocketAddr>,
    /// `s2s.listen`
    pub s2s: Vec<SocketAddr>,
    /// `s2s.tls_listen`
    pub s2s_tls: Vec<SocketAddr>,
    /// `components.listen`
    pub components: Vec<SocketAddr>,
    /// `proxy65.listen`
    pub proxy65: Vec<SocketAddr>,
    /// `http.listen`
    pub http: Vec<SocketAddr>,
    /// `http.tls_listen`
    pub http_tls: Vec<SocketAddr>,
    /// `admin.listen`
    pub admin: Vec<SocketAddr>,
    /// `admin.tls_listen`
    pub admin_tls: Vec<SocketAddr>,
    /// `acme.listen`
    pub acme: Vec<SocketAddr>,
}

/// The configured database.
pub struct Database {
    /// Connection options.
    pub options: storage::Options,
    /// The URL, with its password redacted.
    pub redacted_url: String,
    /// Path of the SQLite file, if it does not exist yet.
    pub missing_file: Option<PathBuf>,
    /// How long startup waits for an unreachable database.
    pub wait: Duration,
}

impl Deployment {
    pub(crate) fn properties(&self, storage: &Storage, secrets: &SecretCipher) -> Properties {
        Properties::new(
            storage.clone(),
            secrets.clone(),
            Arc::clone(&self.catalog),
            Arc::new(ArcSwap::from_pointee(self.pins.clone())),
            self.node_name.clone(),
        )
    }
}
