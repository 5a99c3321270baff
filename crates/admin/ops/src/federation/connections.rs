//! Listing, testing and closing server-to-server (s2s) connections.

use std::{future::ready, pin::Pin, time::Duration};

use crate::{
    abuse::{Block, ListSenders, RemoveFromBlocklist},
    cluster::NodeNames,
    lookup::parse_domain,
    operation::prelude::*,
};

/// Access to the running server's s2s connections.
pub trait RemoteServerControl: Send + Sync {
    /// Lists the connections on all nodes.
    fn connections(&self) -> RemoteServerFuture<'_, RemoteConnectionList>;

    /// Closes all connections to and from a domain and its subdomains, on all nodes. Returns the number closed.
    fn close<'a>(&'a self, domain: &'a str) -> RemoteServerFuture<'a, usize>;

    /// Connects to a domain's server and returns how long it took to respond.
    fn test<'a>(&'a self, domain: &'a str) -> RemoteServerFuture<'a, Duration>;
}

/// The pending result of an s2s request. Resolves to [`OpsError::NotRunning`] if the server is not running.
pub type RemoteServerFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, OpsError>> + Send + 'a>>;

/// Stub implementation for processes that are not running the server.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoRemoteServers;

impl RemoteServerControl for NoRemoteServers {
    fn connections(&self) -> RemoteServerFuture<'_, RemoteConnectionList> {
        Box::pin(ready(Err(OpsError::NotRunning)))
    }

    fn close<'a>(&'a self, _domain: &'a str) -> RemoteServerFuture<'a, usize> {
        Box::pin(ready(Err(OpsError::NotRunning)))
    }

    fn test<'a>(&'a self, _domain: &'a str) -> RemoteServerFuture<'a, Duration> {
        Box::pin(ready(Err(OpsError::NotRunning)))
    }
}

/// List s2s connections, including failed attempts and their errors.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListConnections {}

/// Server-to-server (s2s) connections.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemoteConnectionList {
    /// Connections, sorted by remote domain. Each node reports at most 1,000.
    pub connections: Vec<RemoteConnection>,
    /// Whether all nodes responded.
    pub is_complete: bool,
    /// IDs of the nodes that did not respond.
    #[serde(default)]
    pub unreachable_nodes: Vec<u64>,
    /// Names for the node IDs in this result.
    #[serde(default)]
    pub node_names: NodeNames,
}

/// An s2s connection, which carries stanzas in one direction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemoteConnection {
    /// ID of the node that holds the connection.
    pub node: u64,
    /// Remote domain.
    pub remote: String,
    /// Local domain. Null if the connection serves all local domains.
    pub local: Option<String>,
    /// Whether the connection carries stanzas from the remote server.
    pub is_incoming: bool,
    /// Connection state.
    pub state: ConnectionState,
    /// The remote server's IP address and port, while connected.
    pub address: Option<String>,
    /// Whether the connection is encrypted.
    pub is_encrypted: bool,
    /// Method that authenticated the sending domain. Set while the connection is open.
    pub proof: Option<DomainProof>,
    /// When the connection was opened.
    pub since: Option<Timestamp>,
    /// Number of stanzas queued for the connection.
    #[serde(rename = "waiting")]
    pub queued_stanzas: usize,
    /// Error from the last connection attempt.
    pub failure: Option<String>,
    /// Number of stanzas that the remote domain sent in the last 30 to 60 minutes to users who do not have the sender
    /// as a contact. As in `/senders`, all subdomains of a registrable domain are counted together.
    pub stanzas_to_strangers: u64,
    /// Number of times the remote domain hit a limit in the same period.
    pub limits_hit: u64,
}

/// State of an s2s connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ConnectionState {
    /// Stanzas can be sent.
    Open,
    /// The connection is being established.
    Connecting,
    /// The last connection attempt failed. The next stanza triggers a retry.
    Failed,
}

/// Method used to authenticate a server's domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum DomainProof {
    /// TLS certificate.
    Certificate,
    /// Server dialback (XEP-0220): confirmed by the server that DNS lists for the domain.
    Dialback,
}

impl Operation for ListConnections {
    const NAME: &str = "s2s.list";
    const ROUTE: Route = Route::get("/s2s");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = RemoteConnectionList;

    async fn run(self, cx: Call<'_>) -> Result<RemoteConnectionList, OpsError> {
        let mut list = cx.federation.connections().await?;
        let senders = cx.call(ListSenders {}).await?;
        for connection in &mut list.connections {
            (connection.stanzas_to_strangers, connection.limits_hit) = senders.domain_totals(&connection.remote);
        }
        list.node_names = NodeNames::read(&cx, cx.actor).await;
        Ok(list)
    }
}

impl Command for ListConnections {
    fn print(&self, list: &RemoteConnectionList) -> Printout {
        let headings = [
            "DOMAIN",
            "WITH",
            "DIRECTION",
            "STATE",
            "SINCE",
            "TO STRANGERS",
            "LIMITS HIT",
            "NODE",
        ];
        Printout::table(&list.connections, headings, |connection| {
            table_row(connection, &list.node_names)
        })
        .with_note(
            list.node_names
                .incomplete_note(&list.unreachable_nodes)
                .map(|note| note.to_string()),
        )
    }
}

fn table_row(connection: &RemoteConnection, names: &NodeNames) -> [String; 8] {
    let state = match (connection.state, connection.proof) {
        (ConnectionState::Open, Some(DomainProof::Certificate)) => "open, authenticated by certificate".to_owned(),
        (ConnectionState::Open, _) => "open, authenticated by dialback".to_owned(),
        (ConnectionState::Connecting, _) => "connecting".to_owned(),
        (ConnectionState::Failed, _) => {
            format!("failed: {}", connection.failure.as_deref().unwrap_or_default())
        }
    };
    [
        connection.remote.clone(),
        connection.local.clone().unwrap_or_else(|| "all".to_owned()),
        if connection.is_incoming { "incoming" } else { "outgoing" }.to_owned(),
        state,
        connection.since.map_or_else(String::new, format_timestamp),
        or_dash(connection.is_incoming.then_some(connection.stanzas_to_strangers)),
        or_dash(connection.is_incoming.then_some(connection.limits_hit)),
        names.display_name(connection.node),
    ]
}

/// Test federation with a domain in both directions, and report any problem.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct TestConnection {
    /// Domain, such as example.org.
    pub domain: String,
}

/// Result of a successful federation test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectionTest {
    /// The remote server's response time, in milliseconds.
    pub milliseconds: u64,
}

impl Operation for TestConnection {
    const NAME: &str = "s2s.test";
    const ROUTE: Route = Route::post("/s2s/{domain}/test");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::Outbound];
    type Output = ConnectionTest;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.domain))
    }

    async fn run(self, cx: Call<'_>) -> Result<ConnectionTest, OpsError> {
        let elapsed = cx.federation.test(&parse_domain(&self.domain)?).await?;
        Ok(ConnectionTest {
            milliseconds: u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
        })
    }
}

impl Command for TestConnection {
    fn print(&self, test: &ConnectionTest) -> Printout {
        format!("{} responded in {} ms", self.domain, test.milliseconds).into()
    }
}

/// Close the connections to and from a domain and its subdomains. The next message reconnects.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct CloseConnections {
    /// Domain, such as example.org.
    pub domain: String,
}

/// Result of closing connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClosedConnections {
    /// Number of connections closed across all nodes.
    pub closed_connections: usize,
}

impl Operation for CloseConnections {
    const NAME: &str = "s2s.close";
    const ROUTE: Route = Route::delete("/s2s/{domain}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ClosedConnections;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::new(&self.domain)
                .with_log(|actor, _, domain| tracing::info!(%actor, domain, "s2s connections closed")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<ClosedConnections, OpsError> {
        let closed_connections = cx.federation.close(&parse_domain(&self.domain)?).await?;
        Ok(ClosedConnections { closed_connections })
    }
}

impl Command for CloseConnections {
    fn print(&self, closed: &ClosedConnections) -> Printout {
        let connections = counted(closed.closed_connections, "connection", "connections");
        format!("closed {connections} with {}", self.domain).into()
    }
}

/// Block a domain and its subdomains. Equivalent to `PUT /blocklist/{address}`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BlockDomain {
    /// Remote domain.
    pub domain: String,
}

impl Operation for BlockDomain {
    const NAME: &str = "s2s.block";
    const ROUTE: Route = Route::put("/s2s/{domain}/blocked");
    const PERMISSION: Permission = Block::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        // The nested `Block` call writes the audit entry.
        None
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        cx.call(Block {
            address: self.domain,
            reason: None,
        })
        .await
        .map(drop)
    }
}

/// Unblock a domain. An exemption for the domain is not removed.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct UnblockDomain {
    /// Domain, such as example.org.
    pub domain: String,
}

impl Operation for UnblockDomain {
    const NAME: &str = "s2s.unblock";
    const ROUTE: Route = Route::delete("/s2s/{domain}/blocked");
    const PERMISSION: Permission = RemoveFromBlocklist::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        // The nested `RemoveFromBlocklist` call writes the audit entry.
        None
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        cx.call(RemoveFromBlocklist {
            address: self.domain,
            keeps_exemption: true,
        })
        .await
    }
}

impl Command for UnblockDomain {
    fn print(&self, (): &()) -> Printout {
        format!("{} is no longer on the blocklist", self.domain).into()
    }
}
