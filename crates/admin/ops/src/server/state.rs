//! Status of the running node, and the interface through which operations query it.

use std::{net::IpAddr, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use storage::Storage;

use super::SelfTestStep;
use crate::{Role, access::ConsoleSettings, certificates::Expiry, operation::prelude::*, server::Finding};

/// The [`NotReady::part`] under which the node reports database problems.
const DATABASE_PART: &str = "database";
/// Timeout for reading the hosts during a known database outage. It must stay well below that of `hearth health`.
const OUTAGE_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Show the server's version, hosts, listeners and certificates.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowServer {}

/// Status of the node that handled the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Server {
    /// Hearth version.
    pub version: String,
    /// Node name.
    pub node: String,
    /// Process ID.
    pub pid: u32,
    /// Start time.
    pub started_at: Timestamp,
    /// Database type: sqlite, postgres or mysql.
    pub database: String,
    /// Hosts that the token can access.
    pub hosts: Vec<String>,
    /// The open listeners.
    pub listeners: Vec<Listener>,
    /// TLS certificates for those hosts.
    pub certificates: Vec<Certificate>,
    /// Reasons why this node is not ready or is degraded. Empty if it is healthy.
    pub not_ready: Vec<NotReady>,
    /// Whether the node has problems but still accepts clients, so load balancers should keep it in rotation.
    #[serde(default)]
    pub is_degraded: bool,
}

/// An open listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Listener {
    /// The kind of client that the listener serves.
    #[schema(value_type = String)]
    pub purpose: Text,
    /// Protocol that the listener speaks.
    #[schema(value_type = String)]
    pub protocol: Text,
    /// IP address and port.
    pub address: String,
    /// Whether the listener accepts XMPP client connections.
    #[serde(skip)]
    pub is_for_clients: bool,
}

/// Summary of a TLS certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Certificate {
    /// Domains that the certificate is valid for.
    pub names: Vec<String>,
    /// Start of the validity period.
    pub not_before: Timestamp,
    /// End of the validity period.
    pub not_after: Timestamp,
    /// Whether the certificate is self-signed, and therefore not trusted by clients by default.
    #[serde(rename = "self_signed")]
    pub is_self_signed: bool,
    /// Whether the certificate was obtained through ACME.
    #[serde(skip)]
    pub is_acme: bool,
}

/// A failed readiness check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NotReady {
    /// Subsystem that is not ready.
    pub part: String,
    /// Description of the problem.
    pub reason: String,
}

impl Operation for ShowServer {
    const NAME: &str = "server.show";
    const ROUTE: Route = Route::get("/server");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Server;

    async fn run(self, cx: Call<'_>) -> Result<Server, OpsError> {
        let mut server = cx.server.live.info();
        if let Role::Host(own) = cx.actor.role() {
            server.certificates.retain(|certificate| certificate.covers(own));
        } else if let Some(check) = server.not_ready.iter_mut().find(|check| check.part == "cluster")
            && let Some(problem) = cx.clustering.live.local_state().problem
        {
            // The problem can name peers, so neither host administrators nor the unauthenticated `/readyz` get it.
            check.reason = format!("{}: {problem}", check.reason);
        }

        server.database = cx.storage.kind().name().to_owned();
        if matches!(cx.actor, Actor::Local { .. }) {
            add_hosts_if_readable(cx, &mut server).await;
        } else {
            server.hosts = cx.domains().await?;
        }
        Ok(server)
    }
}

/// Fills in the hosts, or else leaves them empty and ensures that the status names a database problem.
///
/// Local commands diagnose outages from this status, so it must not depend on the database.
async fn add_hosts_if_readable(cx: Call<'_>, server: &mut Server) {
    if server.database_problem().is_some() {
        if let Ok(Ok(hosts)) = tokio::time::timeout(OUTAGE_READ_TIMEOUT, cx.domains()).await {
            server.hosts = hosts;
        }
        return;
    }

    match cx.domains().await {
        Ok(hosts) => server.hosts = hosts,
        // The periodic readiness probe has not noticed the outage yet.
        Err(error) => {
            server.is_degraded |= server.not_ready.is_empty();
            server.not_ready.push(NotReady {
                part: DATABASE_PART.to_owned(),
                reason: error.to_string(),
            });
        }
    }
}

impl Server {
    /// Returns the reason if the node cannot read from or commit to the database.
    #[must_use]
    pub fn database_problem(&self) -> Option<&str> {
        let problem = self.not_ready.iter().find(|check| check.part == DATABASE_PART)?;
        Some(problem.reason.as_str())
    }

    /// Returns the [database problem](Self::database_problem) as a finding, with advice.
    #[must_use]
    pub fn database_finding(&self) -> Option<Finding> {
        let reason = self.database_problem()?;
        Some(Finding {
            severity: "bad",
            subject: text!("database"),
            message: text!("the server is running, but cannot use the database: {reason}"),
            advice: Some(text!(
                "fix the database (see Troubleshooting in the manual); avoid restarting nodes, because they \
                 recover automatically"
            )),
        })
    }
}

impl Listener {
    /// Returns the purpose as it should be displayed. The `purpose` field still says "other domains" for the federation
    /// listener, because API clients written for version 0.1.0 match on that string.
    #[must_use]
    pub fn purpose_label(&self) -> Text {
        match self.purpose.to_string().as_str() {
            "other domains" => text!("federation"),
            _ => self.purpose.clone(),
        }
    }
}

impl Certificate {
    /// Returns the certificate's expiry warning thresholds.
    #[must_use]
    pub fn expiry(&self) -> Expiry {
        Expiry::new(self.not_before, self.not_after, self.is_acme)
    }

    /// Returns whether the certificate is valid for `domain`, which must be in ASCII form.
    #[must_use]
    pub fn covers(&self, domain: &str) -> bool {
        self.names.iter().any(|name| covers(name, domain))
    }
}

/// A handle to this node, including the hostnames and networks through which administrators may reach it.
#[derive(Clone)]
pub struct LocalNodeHandle {
    storage: Storage,
    /// The running process.
    pub live: Arc<dyn ServerControl>,
    pub(super) settings: Arc<ArcSwap<ConsoleSettings>>,
    /// Held while this node runs the self-test.
    pub(super) self_test_lock: Arc<tokio::sync::Mutex<()>>,
}

/// Access to the running server process.
pub trait ServerControl: Send + Sync {
    /// Returns the node's current status.
    fn info(&self) -> Server;

    /// Returns the latest health check results without running new checks.
    fn health_warnings(&self) -> HealthWarnings;

    /// Triggers new health checks on every node, without waiting for them.
    fn rerun_checks(&self);

    /// Returns this node's known names: its hostname, its node name and the names in its certificates.
    fn names(&self) -> Vec<String>;

    /// Tests a host as a client would and returns the step results. Returns `None` if the server is not running.
    fn test_host<'a>(&'a self, _domain: &'a str) -> Option<BoxFuture<'a, Vec<SelfTestStep>>> {
        None
    }
}

/// Stub implementation for processes that are not running the server.
pub struct NoServer;

impl ServerControl for NoServer {
    fn info(&self) -> Server {
        Server {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node: String::new(),
            pid: std::process::id(),
            started_at: Timestamp::now(),
            database: String::new(),
            listeners: Vec::new(),
            certificates: Vec::new(),
            is_degraded: false,
            not_ready: vec![NotReady {
                part: "server".to_owned(),
                reason: OpsError::NotRunning.to_string(),
            }],
            hosts: Vec::new(),
        }
    }

    fn health_warnings(&self) -> HealthWarnings {
        HealthWarnings::default()
    }

    fn rerun_checks(&self) {}

    fn names(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Results of the last health checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthWarnings {
    /// When the checks last ran, or `None` if they have not run yet.
    pub checked_at: Option<Timestamp>,
    /// Whether new checks are in progress.
    pub is_checking: bool,
    /// All results, both good and bad, each with the name of the node that reported it. Includes problems reported by
    /// peers.
    pub findings: Vec<(String, Finding)>,
    /// Findings that belong to no particular node.
    pub cluster_wide: Vec<Finding>,
}

impl LocalNodeHandle {
    /// Creates the handle. `settings` may be updated at runtime.
    #[must_use]
    pub fn new(storage: Storage, live: Arc<dyn ServerControl>, settings: Arc<ArcSwap<ConsoleSettings>>) -> Self {
        Self {
            storage,
            live,
            settings,
            self_test_lock: Arc::default(),
        }
    }

    /// Returns whether a `Host` header value, without its port, is a known name for this console.
    ///
    /// This prevents DNS rebinding, in which an attacker points their own domain at this server to read its responses
    /// from their page. IP addresses cannot be rebound, so they are always accepted.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn is_known_hostname(&self, host: &str) -> Result<bool, OpsError> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        if host.is_empty() {
            return Ok(false);
        }
        let is_ip = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        if is_ip || host == "localhost" || host.ends_with(".localhost") {
            return Ok(true);
        }

        let settings = self.settings.load();
        let mut is_known = settings
            .hosts
            .iter()
            .chain(&self.live.names())
            .any(|name| covers(name, &host));
        if !is_known {
            is_known = self.storage.hosts().find(&host).await?.is_some();
        }
        Ok(is_known)
    }
}

/// Returns whether a certificate name, which may be a wildcard, matches `host`.
pub fn covers(name: &str, host: &str) -> bool {
    // RFC 9525 §6.3: a wildcard matches exactly one whole label.
    match name.strip_prefix("*.") {
        Some(domain) => host
            .split_once('.')
            .is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => host.eq_ignore_ascii_case(name),
    }
}

#[cfg(test)]
mod tests {
    use i18n::Text;

    use super::{Listener, covers};

    #[test]
    fn s2s_listener_is_displayed_as_federation() {
        for (purpose, expected) in [("other domains", "federation"), ("clients", "clients")] {
            let listener = Listener {
                purpose: Text::new(purpose),
                protocol: Text::default(),
                address: String::new(),
                is_for_clients: false,
            };
            assert_eq!(listener.purpose_label().to_string(), expected);
        }
    }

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
