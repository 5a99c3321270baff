//! Typed configuration sections and their defaults.

#![allow(missing_docs, reason = "each field is a key that is documented in `keys`")]

use std::{
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

pub use certificates::Tls;
use protocol::Jid;

use crate::config::Ports;

/// The effective configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    pub domains: Vec<String>,
    pub data_dir: PathBuf,
    pub node_name: String,
    pub secret: SecretKey,
    pub first_admin: FirstAdmin,
    pub database: Database,
    pub tls: Tls,
    pub c2s: C2s,
    pub s2s: S2s,
    pub components: Components,
    pub proxy65: Proxy65,
    pub http: Http,
    pub admin: Admin,
    pub acme: Acme,
    pub cluster: Cluster,
    pub log: Log,
}

/// The encryption key for secrets in the database, given inline or as a file.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct SecretKey {
    /// 64 hexadecimal digits.
    pub key: Option<String>,
    /// Path of the key file. Defaults to `secret.key` in the data directory.
    pub file: Option<PathBuf>,
}

/// `[first_admin]`
#[derive(Clone, PartialEq, Eq)]
pub struct FirstAdmin {
    pub name: String,
    pub password: Option<String>,
}

/// `[database]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Database {
    pub url: String,
    pub(super) max_connections: u32,
    /// Maximum time to wait for the database at startup.
    pub wait: Duration,
    pub backend_files: Vec<PathBuf>,
}

/// `[c2s]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct C2s {
    pub listen: Vec<SocketAddr>,
    pub tls_listen: Vec<SocketAddr>,
}

/// `[s2s]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S2s {
    pub listen: Vec<SocketAddr>,
    pub tls_listen: Vec<SocketAddr>,
}

/// `[components]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Components {
    pub listen: Vec<SocketAddr>,
}

/// `[proxy65]`
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Proxy65 {
    pub listen: Vec<SocketAddr>,
}

/// `[http]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Http {
    pub listen: Vec<SocketAddr>,
    pub tls_listen: Vec<SocketAddr>,
    pub web_client_directory: Option<PathBuf>,
}

/// `[admin]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admin {
    pub listen: Vec<SocketAddr>,
    pub tls_listen: Vec<SocketAddr>,
}

/// `[acme]`
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Acme {
    pub listen: Vec<SocketAddr>,
    pub agree_to_terms: bool,
}

/// `[cluster]`
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Cluster {
    pub ports: Ports,
    /// An empty list means all interfaces.
    pub interfaces: Vec<String>,
    /// `host:port`
    pub advertise: Option<String>,
    pub secret: Option<String>,
    /// Overrides the ID stored in the data directory.
    pub node_id: Option<String>,
}

/// `[log]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Log {
    pub format: String,
    pub level: String,
}

impl Database {
    /// Returns the SQLite database path if the file is known not to exist. An unreadable directory yields `None`.
    pub fn missing_file(&self) -> Option<&Path> {
        self.file().filter(|path| path.try_exists().is_ok_and(|exists| !exists))
    }

    /// Returns whether the database is a file inside `directory`, after resolving symbolic links.
    pub fn is_in(&self, directory: &Path) -> bool {
        let canonical = |path: &Path| path.canonicalize().ok();
        let location = self
            .file()
            .and_then(|path| canonical(path).or_else(|| canonical(path.parent()?)));
        location
            .zip(canonical(directory))
            .is_some_and(|(location, directory)| location.starts_with(directory))
    }

    /// Resolves a relative SQLite path against `directory`.
    pub(super) fn resolve(&mut self, directory: &Path) {
        if let Some(path) = self.file().filter(|path| path.is_relative()) {
            self.url = format!("sqlite:{}", directory.join(path).display());
        }
    }

    /// Returns the path of an on-disk SQLite database.
    fn file(&self) -> Option<&Path> {
        let path = self.url.strip_prefix("sqlite:")?;
        let path = Path::new(path.strip_prefix("//").unwrap_or(path));
        (path != Path::new(":memory:")).then_some(path)
    }
}

impl Database {
    /// Returns `host:port` for each database server. The list is empty for SQLite and Unix sockets.
    pub fn addresses(&self) -> Vec<String> {
        storage::Options::new(&self.url).addresses()
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretKey")
            .field("has_key", &self.key.is_some())
            .field("file", &self.file)
            .finish()
    }
}

impl fmt::Debug for FirstAdmin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FirstAdmin")
            .field("name", &self.name)
            .field("has_password", &self.password.is_some())
            .finish()
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("ports", &self.ports)
            .field("interfaces", &self.interfaces)
            .field("advertise", &self.advertise)
            .field("has_secret", &self.secret.is_some())
            .field("node_id", &self.node_id)
            .finish()
    }
}

impl Default for Config {
    /// By default, the XMPP and HTTP listeners bind only to loopback.
    fn default() -> Self {
        let loopback = |port| vec![SocketAddr::from(([127, 0, 0, 1], port))];
        Self {
            domains: vec!["localhost".into()],
            data_dir: "data".into(),
            node_name: hostname(),
            secret: SecretKey::default(),
            first_admin: FirstAdmin {
                name: "admin".into(),
                password: None,
            },
            // The URL depends on `data_dir`, so `apply_derived_defaults` fills it in later.
            database: Database {
                url: String::new(),
                max_connections: storage::Options::DEFAULT_CONNECTIONS,
                wait: Duration::ZERO,
                backend_files: Vec::new(),
            },
            tls: Tls::default(),
            c2s: C2s {
                listen: loopback(5222),
                tls_listen: loopback(5223),
            },
            s2s: S2s {
                listen: loopback(5269),
                tls_listen: loopback(5270),
            },
            components: Components { listen: loopback(5275) },
            proxy65: Proxy65::default(),
            http: Http {
                listen: loopback(7070),
                tls_listen: loopback(7443),
                web_client_directory: None,
            },
            admin: Admin {
                listen: loopback(9090),
                tls_listen: loopback(9091),
            },
            acme: Acme::default(),
            cluster: Cluster::default(),
            log: Log {
                format: "human".into(),
                level: "info".into(),
            },
        }
    }
}

impl Config {
    /// Returns every path-valued field with its key, except for the SQLite path embedded in `database.url`.
    pub(super) fn paths(&mut self) -> Vec<(&'static str, &mut PathBuf)> {
        let mut paths = vec![("data_dir", &mut self.data_dir)];
        paths.extend(self.secret.file.as_mut().map(|path| ("secret_key_file", path)));
        paths.extend(self.tls.certificate.as_mut().map(|path| ("tls.certificate", path)));
        paths.extend(self.tls.key.as_mut().map(|path| ("tls.key", path)));
        paths.extend(self.tls.trust.iter_mut().map(|path| ("tls.trust", path)));
        paths.extend(self.tls.crl.iter_mut().map(|path| ("tls.crl", path)));
        let backend_files = self.database.backend_files.iter_mut();
        paths.extend(backend_files.map(|path| ("database.backend_files", path)));
        let web_client = self.http.web_client_directory.as_mut();
        paths.extend(web_client.map(|path| ("http.web_client_directory", path)));
        paths
    }

    /// Sets defaults that depend on other keys.
    pub(super) fn apply_derived_defaults(&mut self) {
        self.domains = normalize_domains(&self.domains);
        if self.database.url.is_empty() {
            self.database.url = format!("sqlite:{}", self.data_dir.join("hearth.db").display());
        }
    }
}

/// Normalizes domains (RFC 7622) and removes duplicates, preserving order.
fn normalize_domains(domains: &[String]) -> Vec<String> {
    let mut normalized: Vec<String> = Vec::new();
    for domain in domains
        .iter()
        .filter_map(|domain| Jid::from_parts(None, domain, None).ok())
    {
        if !normalized.iter().any(|other| other == domain.domain()) {
            normalized.push(domain.domain().to_owned());
        }
    }
    normalized
}

fn hostname() -> String {
    let name = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    name.filter(|name| !name.is_empty())
        .unwrap_or_else(|| "localhost".into())
}
