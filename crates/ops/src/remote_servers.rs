//! Connections with the servers of other domains: their state, tests of them, and closing them.

use std::{future::ready, pin::Pin, sync::Arc, time::Duration};

use crate::{Actor, Audit, OpsError, audit::AuditAction, hosts::prepared};

/// Operations on connections with the servers of other domains.
#[derive(Clone)]
pub struct RemoteServers {
    live: Arc<dyn RemoteServerControl>,
    audit: Audit,
}

/// Functions of the running servers that operations use.
pub trait RemoteServerControl: Send + Sync {
    /// Connections of all nodes.
    fn connections(&self) -> RemoteServerAnswer<'_, RemoteConnections>;

    /// Closes the connections with a domain and its subdomains on all nodes. Returns their number.
    fn close<'a>(&'a self, domain: &'a str) -> RemoteServerAnswer<'a, usize>;

    /// Connects to the server of a domain, and waits for an answer. Returns the time that it took. The error says why
    /// there is none.
    fn test<'a>(&'a self, domain: &'a str) -> RemoteServerAnswer<'a, Duration>;
}

/// Future with the answer of the running servers. It fails with [`OpsError::NoServer`] if none runs.
pub type RemoteServerAnswer<'a, T> = Pin<Box<dyn Future<Output = Result<T, OpsError>> + Send + 'a>>;

/// Implementation for processes without a running server.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoRemoteServers;

/// Connections with the servers of other domains.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemoteConnections {
    /// The connections, sorted by the other domain.
    pub connections: Vec<RemoteConnection>,
    /// Whether all nodes have answered.
    pub is_complete: bool,
}

/// A connection with the server of another domain. Each one carries stanzas in one direction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteConnection {
    /// ID of the node that has the connection.
    pub node: u64,
    /// The other domain.
    pub remote: String,
    /// Domain of this server; none: all of its domains.
    pub local: Option<String>,
    /// Whether the other server sends the stanzas.
    pub is_incoming: bool,
    /// State of the connection.
    pub state: RemoteConnectionState,
    /// IP address and port of the other server, while there is a connection.
    pub address: Option<String>,
    /// Whether the connection is encrypted.
    pub is_encrypted: bool,
    /// Proof of the domain of the sender of the stanzas, while the connection is open.
    pub proof: Option<DomainProof>,
    /// Time at which it was opened, in microseconds since 1970; none: it is not open.
    pub since: Option<i64>,
    /// Number of stanzas that wait for it.
    pub waiting: usize,
    /// Reason why the last attempt to connect has failed; none: it has not.
    pub failure: Option<String>,
}

/// State of a connection with the server of another domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoteConnectionState {
    /// Stanzas can be sent.
    Open,
    /// It is being opened.
    Connecting,
    /// The last attempt to connect has failed. The next stanza causes another one.
    Failed,
}

/// Proof of a server's domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DomainProof {
    /// By a certificate (XEP-0178).
    Certificate,
    /// By DNS: the server at the address of the domain has confirmed it (XEP-0220).
    Dialback,
}

impl RemoteServers {
    /// Operations on the connections of the running servers (`live`).
    #[must_use]
    pub fn new(live: Arc<dyn RemoteServerControl>, audit: Audit) -> Self {
        Self { live, audit }
    }

    /// Lists the connections of all nodes.
    ///
    /// # Errors
    /// If the actor lacks permission, or no server runs.
    #[crate::boxed]
    pub async fn connections(&self, actor: &Actor) -> Result<RemoteConnections, OpsError> {
        actor.require_server()?;
        self.live.connections().await
    }

    /// Closes the connections with a domain and its subdomains, on all nodes. The next stanza opens a new one. Returns
    /// their number.
    ///
    /// # Errors
    /// If the actor is not an owner, the text is not a domain, or no server runs.
    #[crate::boxed]
    pub async fn close(&self, actor: &Actor, domain: &str) -> Result<usize, OpsError> {
        let work = async {
            actor.require_owner()?;
            let domain = prepared(domain)?;
            let closed = self.live.close(&domain).await?;
            tracing::info!(%actor, domain, closed, "connections with another domain were closed");
            Ok(closed)
        };
        let action = AuditAction::new("s2s.close", domain);
        self.audit.record(actor, action, work).await
    }

    /// Tests the connections with the server of a domain, in both directions. Returns the time until its answer.
    ///
    /// # Errors
    /// If the actor is not an owner, the text is not a domain, no server runs, or there is no answer. The error says
    /// why.
    #[crate::boxed]
    pub async fn test(&self, actor: &Actor, domain: &str) -> Result<Duration, OpsError> {
        let work = async {
            actor.require_owner()?;
            self.live.test(&prepared(domain)?).await
        };
        let action = AuditAction::new("s2s.test", domain);
        self.audit.record(actor, action, work).await
    }
}

impl RemoteServerControl for NoRemoteServers {
    fn connections(&self) -> RemoteServerAnswer<'_, RemoteConnections> {
        Box::pin(ready(Err(OpsError::NoServer)))
    }

    fn close<'a>(&'a self, _domain: &'a str) -> RemoteServerAnswer<'a, usize> {
        Box::pin(ready(Err(OpsError::NoServer)))
    }

    fn test<'a>(&'a self, _domain: &'a str) -> RemoteServerAnswer<'a, Duration> {
        Box::pin(ready(Err(OpsError::NoServer)))
    }
}
