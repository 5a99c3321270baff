//! State of the running server.

use std::{net::IpAddr, sync::Arc};

use arc_swap::ArcSwap;
use storage::Storage;
use text::Text;

use crate::{Actor, ConsoleSettings, Expiry, Finding, OpsError, Role};

/// Operations on the running server.
#[derive(Clone)]
pub struct Servers {
    storage: Storage,
    live: Arc<dyn ServerLive>,
    settings: Arc<ArcSwap<ConsoleSettings>>,
}

/// Functions of the running process.
pub trait ServerLive: Send + Sync {
    /// Present state.
    fn info(&self) -> ServerInfo;

    /// Results of the last health checks; does not start new ones.
    fn health_warnings(&self) -> HealthWarnings;

    /// Starts the health checks again, on all members of the cluster. Does not wait for them.
    fn check_again(&self);

    /// Names of the server: of the machine, of the node, and in its certificates.
    fn names(&self) -> Vec<String>;
}

/// State of the running server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerInfo {
    /// Version of the server.
    pub version: String,
    /// Node name.
    pub node: String,
    /// Process ID.
    pub pid: u32,
    /// Start time, in microseconds since 1970.
    pub started_at: i64,
    /// Database type: sqlite, postgres or mysql.
    pub database: String,
    /// Listeners.
    pub listeners: Vec<ListenerInfo>,
    /// Certificates of the hosts that the actor may see.
    pub certificates: Vec<CertificateInfo>,
    /// Reasons why the server is not ready for clients, by component; empty: ready.
    pub not_ready: Vec<(String, String)>,
    /// Hosts that the actor may see.
    pub hosts: Vec<String>,
}

/// Results of the last health checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthWarnings {
    /// Time of the checks, in microseconds since 1970; none: no checks yet.
    pub looked_at: Option<i64>,
    /// Whether new checks are in progress.
    pub is_checking: bool,
    /// All results, good and bad, each with the name of the server that has found it. In a cluster, the problems of the
    /// other members are among them.
    pub findings: Vec<(String, Finding)>,
}

/// A listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerInfo {
    /// Kind of clients.
    pub purpose: Text,
    /// Protocol.
    pub protocol: Text,
    /// Address and port.
    pub address: String,
}

/// A certificate. Times are microseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// Domain names in the certificate.
    pub names: Vec<String>,
    /// Start of validity.
    pub not_before: i64,
    /// End of validity.
    pub not_after: i64,
    /// Whether the certificate is self-signed; clients do not trust it without asking.
    pub is_self_signed: bool,
    /// Whether the server has got it by ACME.
    pub is_ordered: bool,
}

impl CertificateInfo {
    /// Times from which its end is a problem.
    #[must_use]
    pub fn expiry(&self) -> Expiry {
        Expiry::of(self.not_before, self.not_after, self.is_ordered)
    }

    /// Whether the certificate is valid for this domain, given in ASCII.
    #[must_use]
    pub fn covers(&self, domain: &str) -> bool {
        self.names.iter().any(|name| covers(name, domain))
    }
}

impl Servers {
    /// Operations on this server.
    #[must_use]
    pub fn new(storage: Storage, live: Arc<dyn ServerLive>, settings: Arc<ArcSwap<ConsoleSettings>>) -> Self {
        Self {
            storage,
            live,
            settings,
        }
    }

    /// Whether a `Host` header, without its port, names this server's console. An attacker can point a domain of their
    /// own at this server (DNS rebinding) and read its answers from a page there. So only known names are accepted. IP
    /// addresses are safe: nobody can redirect them.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn is_named(&self, host: &str) -> Result<bool, OpsError> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        if host.is_empty() {
            return Ok(false);
        }
        let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        if is_address || host == "localhost" || host.ends_with(".localhost") {
            return Ok(true);
        }
        let settings = self.settings.load();
        let mut known = settings
            .hosts
            .iter()
            .chain(&self.live.names())
            .any(|name| covers(name, &host));
        if !known {
            known = self.storage.hosts().find(&host).await?.is_some();
        }
        Ok(known)
    }

    /// Whether this IP address may use the console and the API (`console.allowed`).
    #[must_use]
    pub fn is_address_allowed(&self, from: IpAddr) -> bool {
        self.settings.load().is_address_allowed(from)
    }

    /// Returns the results of the last health checks, which run in the background.
    ///
    /// # Errors
    /// If the actor may not see the whole server.
    pub fn health_warnings(&self, actor: &Actor) -> Result<HealthWarnings, OpsError> {
        actor.require_server()?;
        Ok(self.live.health_warnings())
    }

    /// Starts the health checks again. Their results replace those of [`Servers::health_warnings`] within seconds.
    ///
    /// # Errors
    /// If the actor may not see the whole server.
    pub fn check_again(&self, actor: &Actor) -> Result<(), OpsError> {
        actor.require_server()?;
        self.live.check_again();
        Ok(())
    }

    /// Returns the state of the server. Every administrator may see it.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn here(&self, actor: &Actor) -> Result<ServerInfo, OpsError> {
        let hosts = self.storage.hosts().list().await?.into_iter();
        let hosts = hosts.map(|host| host.domain).filter(|domain| actor.reaches(domain));
        let mut info = self.live.info();
        if let Role::Host(own) = actor.role() {
            info.certificates.retain(|certificate| certificate.covers(own));
        }
        Ok(ServerInfo {
            database: self.storage.kind().name().to_owned(),
            hosts: hosts.collect(),
            ..info
        })
    }
}

/// Whether a name, or a wildcard name as in certificates, covers this host.
pub(crate) fn covers(name: &str, host: &str) -> bool {
    // RFC 9525 §6.3: a wildcard stands for exactly one whole label.
    match name.strip_prefix("*.") {
        Some(domain) => host
            .split_once('.')
            .is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => host.eq_ignore_ascii_case(name),
    }
}

#[cfg(test)]
mod tests {
    use super::covers;

    #[test]
    fn wildcard_covers_one_label() {
        for (name, host, expected) in [
            ("chat.example.org", "chat.example.org", true),
            ("Chat.Example.org", "chat.example.org", true),
            ("chat.example.org", "evil.chat.example.org", false),
            ("*.example.org", "chat.example.org", true),
            ("*.example.org", "a.chat.example.org", false),
            ("*.example.org", "example.org", false),
            ("*", "example.org", false),
            ("", "example.org", false),
        ] {
            assert_eq!(covers(name, host), expected, "{name} {host}");
        }
    }
}
