//! The configuration: settings that the server needs before it can read its database. All other settings are system
//! properties (see `properties`).
//!
//! | to find | look in |
//! |---|---|
//! | all keys | `keys` |
//! | sources of values, and their priority | `layers`, with `file`, `environment`, `flags` |
//! | error messages | `problem` |
//! | `hearth config sample`, `hearth config show` | `sample`, `show` |

mod environment;
mod file;
mod flags;
mod keys;
mod layers;
mod ports;
mod problem;
mod sample;
mod show;
#[cfg(test)]
mod tests;
mod warnings;

use std::{
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use protocol::Jid;

pub(crate) use environment::CONFIG_VARIABLE;
pub(crate) use file::{DEFAULT_FILE, SYSTEM_FILE, is_toml};
pub(crate) use flags::{add_flags, flags_of};
pub(crate) use keys::mask_url;
pub(crate) use layers::{Configuration, Origin, Pin, Sources, to_toml};
pub(crate) use ports::Ports;
pub(crate) use problem::{Problem, ProblemKind, Problems};
pub(crate) use sample::sample;
pub(crate) use show::{ShownKey, show};
pub(crate) use warnings::warnings;

/// The effective configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Config {
    pub(crate) domains: Vec<String>,
    pub(crate) data_dir: PathBuf,
    pub(crate) node_name: String,
    pub(crate) secret: SecretKey,
    pub(crate) first_admin: FirstAdmin,
    pub(crate) database: Database,
    pub(crate) tls: Tls,
    pub(crate) c2s: C2s,
    pub(crate) s2s: S2s,
    pub(crate) components: Components,
    pub(crate) proxy65: Proxy65,
    pub(crate) http: Http,
    pub(crate) admin: Admin,
    pub(crate) acme: Acme,
    pub(crate) cluster: Cluster,
    pub(crate) log: Log,
}

/// Key that encrypts secrets in the database.
#[derive(Clone, PartialEq, Eq, Default)]
pub(crate) struct SecretKey {
    /// 64 hexadecimal digits.
    pub(crate) key: Option<String>,
    /// File with the key; by default `secret.key` in the data directory.
    pub(crate) file: Option<PathBuf>,
}

/// `[first_admin]`
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct FirstAdmin {
    pub(crate) name: String,
    pub(crate) password: Option<String>,
}

/// `[database]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Database {
    pub(crate) url: String,
    pub(crate) max_connections: u32,
    /// Time that the start waits for a database that does not answer.
    pub(crate) wait: Duration,
}

/// `[tls]`
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Tls {
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) trust: Vec<PathBuf>,
    pub(crate) crl: Vec<PathBuf>,
}

/// `[c2s]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct C2s {
    pub(crate) listen: Vec<SocketAddr>,
    pub(crate) tls_listen: Vec<SocketAddr>,
}

/// `[s2s]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct S2s {
    pub(crate) listen: Vec<SocketAddr>,
    pub(crate) tls_listen: Vec<SocketAddr>,
}

/// `[components]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Components {
    pub(crate) listen: Vec<SocketAddr>,
}

/// `[proxy65]`
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Proxy65 {
    pub(crate) listen: Vec<SocketAddr>,
}

/// `[http]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Http {
    pub(crate) listen: Vec<SocketAddr>,
    pub(crate) tls_listen: Vec<SocketAddr>,
    pub(crate) chat_page_directory: Option<PathBuf>,
}

/// `[admin]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Admin {
    pub(crate) listen: Vec<SocketAddr>,
    pub(crate) tls_listen: Vec<SocketAddr>,
}

/// `[acme]`
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Acme {
    pub(crate) listen: Vec<SocketAddr>,
    pub(crate) agree_to_terms: bool,
}

/// `[cluster]`
#[derive(Clone, PartialEq, Eq, Default)]
pub(crate) struct Cluster {
    pub(crate) ports: Ports,
    /// Empty: all interfaces.
    pub(crate) interfaces: Vec<String>,
    /// `host:port`
    pub(crate) advertise: Option<String>,
    pub(crate) secret: Option<String>,
    /// Replaces the key in the data directory.
    pub(crate) server_id: Option<String>,
}

/// `[log]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Log {
    pub(crate) format: String,
    pub(crate) level: String,
}

impl Database {
    /// Path of the SQLite database if the file does not exist yet. `None` also if that is unknown, because this user may
    /// not read the directory.
    pub(crate) fn missing_file(&self) -> Option<&Path> {
        self.file().filter(|path| path.try_exists().is_ok_and(|exists| !exists))
    }

    /// Returns whether the database is a file in this directory, with symbolic links resolved.
    pub(crate) fn is_in(&self, directory: &Path) -> bool {
        let real = |path: &Path| path.canonicalize().ok();
        let place = self.file().and_then(|path| real(path).or_else(|| real(path.parent()?)));
        place
            .zip(real(directory))
            .is_some_and(|(place, directory)| place.starts_with(directory))
    }

    /// Makes a relative path of the SQLite database relative to this directory.
    fn resolve(&mut self, directory: &Path) {
        if let Some(path) = self.file().filter(|path| path.is_relative()) {
            self.url = format!("sqlite:{}", directory.join(path).display());
        }
    }

    /// Path of the SQLite database.
    fn file(&self) -> Option<&Path> {
        let path = self.url.strip_prefix("sqlite:")?;
        let path = Path::new(path.strip_prefix("//").unwrap_or(path));
        (path != Path::new(":memory:")).then_some(path)
    }
}

impl Database {
    /// Host and port of a database server; `None` for a file or a Unix socket.
    pub(crate) fn host_and_port(&self) -> Option<String> {
        let (scheme, rest) = self.url.split_once("://")?;
        let default_port = match scheme {
            "postgres" | "postgresql" => 5432,
            "mysql" | "mariadb" => 3306,
            _ => return None,
        };
        if rest.contains("host=") || rest.contains("socket=") {
            return None;
        }
        let credentials_end = rest.rfind('@').map_or(0, |at| at + 1);
        let rest = &rest[credentials_end..];
        let host = &rest[..rest.find(['/', '?', '#']).unwrap_or(rest.len())];
        if host.is_empty() || host.contains('%') {
            return None;
        }
        let has_port = host
            .rsplit_once(':')
            .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        Some(if has_port {
            host.to_owned()
        } else {
            format!("{host}:{default_port}")
        })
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
            .field("server_id", &self.server_id)
            .finish()
    }
}

impl Default for Config {
    /// Defaults: all addresses are loopback addresses.
    fn default() -> Self {
        let loopback = |port| vec![SocketAddr::from(([127, 0, 0, 1], port))];
        Self {
            domains: vec!["localhost".into()],
            data_dir: "data".into(),
            node_name: host_name(),
            secret: SecretKey::default(),
            first_admin: FirstAdmin {
                name: "admin".into(),
                password: None,
            },
            // `complete` sets it, because it depends on `data_dir`.
            database: Database {
                url: String::new(),
                max_connections: 10,
                wait: Duration::ZERO,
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
                chat_page_directory: None,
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
    /// All files and directories, each with its key. The SQLite database is part of `database.url`.
    fn paths(&mut self) -> Vec<(&'static str, &mut PathBuf)> {
        let mut paths = vec![("data_dir", &mut self.data_dir)];
        paths.extend(self.secret.file.as_mut().map(|path| ("secret_key_file", path)));
        paths.extend(self.tls.certificate.as_mut().map(|path| ("tls.certificate", path)));
        paths.extend(self.tls.key.as_mut().map(|path| ("tls.key", path)));
        paths.extend(self.tls.trust.iter_mut().map(|path| ("tls.trust", path)));
        paths.extend(self.tls.crl.iter_mut().map(|path| ("tls.crl", path)));
        let chat_page = self.http.chat_page_directory.as_mut();
        paths.extend(chat_page.map(|path| ("http.chat_page_directory", path)));
        paths
    }

    /// Sets defaults that depend on other keys.
    fn complete(&mut self) {
        self.domains = normalised(&self.domains);
        if self.database.url.is_empty() {
            self.database.url = format!("sqlite:{}", self.data_dir.join("hearth.db").display());
        }
    }
}

/// Normalised domains (RFC 7622) without duplicates.
fn normalised(domains: &[String]) -> Vec<String> {
    let mut prepared: Vec<String> = Vec::new();
    for domain in domains
        .iter()
        .filter_map(|domain| Jid::from_parts(None, domain, None).ok())
    {
        if !prepared.iter().any(|other| other == domain.domain()) {
            prepared.push(domain.domain().to_owned());
        }
    }
    prepared
}

/// Absolute form of a path, for messages: users may need it in another directory.
pub(crate) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

fn host_name() -> String {
    let name = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    name.filter(|name| !name.is_empty())
        .unwrap_or_else(|| "localhost".into())
}
