//! State of the running server.

use std::{net::IpAddr, sync::Arc};

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use storage::Storage;

use super::SelfTestStep;
use crate::{Role, access::ConsoleSettings, certificates::Expiry, operation::prelude::*, server::Finding};

/// Show the server's version, hosts, listeners and certificates.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowServer {}

/// The server that handles the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Server {
    /// Its version.
    pub version: String,
    /// Its name in the cluster.
    pub node: String,
    /// Process ID.
    pub pid: u32,
    /// Start time.
    pub started_at: Timestamp,
    /// The database: sqlite, postgres or mysql.
    pub database: String,
    /// The hosts that the token may access.
    pub hosts: Vec<String>,
    /// The open listeners.
    pub listeners: Vec<Listener>,
    /// TLS certificates of those hosts.
    pub certificates: Vec<Certificate>,
    /// Reasons why a load balancer should send it no clients. Empty: it is ready.
    pub not_ready: Vec<NotReady>,
}

/// An open listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Listener {
    /// Kind of clients.
    #[schema(value_type = String)]
    pub purpose: Text,
    /// Protocol.
    #[schema(value_type = String)]
    pub protocol: Text,
    /// Address and port.
    pub address: String,
    /// Whether XMPP clients connect to it.
    #[serde(skip)]
    pub is_for_clients: bool,
}

/// A certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Certificate {
    /// Domains that it is valid for.
    pub names: Vec<String>,
    /// Start of validity.
    pub not_before: Timestamp,
    /// End of validity.
    pub not_after: Timestamp,
    /// Whether it is self-signed. Clients do not trust such a certificate by themselves.
    #[serde(rename = "self_signed")]
    pub is_self_signed: bool,
    /// Whether the server has got it by ACME.
    #[serde(skip)]
    pub is_ordered: bool,
}

/// A reason why the server is not ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NotReady {
    /// The part that is not working.
    pub part: String,
    /// Reason.
    pub reason: String,
}

impl Operation for ShowServer {
    const NAME: &str = "server.show";
    const ROUTE: Route = Route::get("/server");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = Server;

    async fn run(self, cx: Call<'_>) -> Result<Server, OpsError> {
        let mut server = cx.server.live.info();
        if let Role::Host(own) = cx.actor.role() {
            server.certificates.retain(|certificate| certificate.covers(own));
        }
        Ok(Server {
            database: cx.storage.kind().name().to_owned(),
            hosts: cx.domains().await?,
            ..server
        })
    }
}

impl Certificate {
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

/// This server, and the names and networks by which administrators reach it.
#[derive(Clone)]
pub struct ThisServer {
    storage: Storage,
    /// The running process.
    pub live: Arc<dyn ServerLive>,
    pub(super) settings: Arc<ArcSwap<ConsoleSettings>>,
    /// Locked while this server runs the self-test.
    pub(super) self_test_lock: Arc<tokio::sync::Mutex<()>>,
}

/// Functions of the running process.
pub trait ServerLive: Send + Sync {
    /// Present state.
    fn info(&self) -> Server;

    /// Results of the last health checks; does not start new ones.
    fn health_warnings(&self) -> HealthWarnings;

    /// Starts the health checks again, on all members of the cluster. Does not wait for them.
    fn check_again(&self);

    /// Names of the server: of the machine, of the node, and in its certificates.
    fn names(&self) -> Vec<String>;

    /// Tests a host as a client would, and returns the steps. `None` if no server runs.
    fn test_host<'a>(&'a self, _domain: &'a str) -> Option<BoxFuture<'a, Vec<SelfTestStep>>> {
        None
    }
}

/// The server for a command that runs without one.
pub struct NoServer;

impl ServerLive for NoServer {
    fn info(&self) -> Server {
        Server {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node: String::new(),
            pid: std::process::id(),
            started_at: Timestamp::now(),
            database: String::new(),
            listeners: Vec::new(),
            certificates: Vec::new(),
            not_ready: vec![NotReady {
                part: "server".to_owned(),
                reason: OpsError::NoServer.to_string(),
            }],
            hosts: Vec::new(),
        }
    }

    fn health_warnings(&self) -> HealthWarnings {
        HealthWarnings::default()
    }

    fn check_again(&self) {}

    fn names(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Results of the last health checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthWarnings {
    /// Time of the checks; none: no checks yet.
    pub looked_at: Option<Timestamp>,
    /// Whether new checks are in progress.
    pub is_checking: bool,
    /// All results, good and bad, each with the name of the server that has found it. In a cluster, the problems of the
    /// other members are among them.
    pub findings: Vec<(String, Finding)>,
    /// Findings that belong to no particular node.
    pub cluster_wide: Vec<Finding>,
}

impl ThisServer {
    /// The server with this database and these settings of its console.
    #[must_use]
    pub fn new(storage: Storage, live: Arc<dyn ServerLive>, settings: Arc<ArcSwap<ConsoleSettings>>) -> Self {
        Self {
            storage,
            live,
            settings,
            self_test_lock: Arc::default(),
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
}

/// Whether a name, or a wildcard name as in certificates, covers this host.
pub fn covers(name: &str, host: &str) -> bool {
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
