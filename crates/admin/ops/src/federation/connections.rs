//! Connections with the servers of other domains: their state, tests of them, and closing them.

use std::{future::ready, pin::Pin, time::Duration};

use crate::{
    abuse::{Block, ListSenders, RemoveFromBlocklist},
    cluster::NodeNames,
    lookup::prepared,
    operation::prelude::*,
};

/// Functions of the running servers that operations use.
pub trait RemoteServerControl: Send + Sync {
    /// Connections of all nodes.
    fn connections(&self) -> RemoteServerAnswer<'_, RemoteConnectionList>;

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

impl RemoteServerControl for NoRemoteServers {
    fn connections(&self) -> RemoteServerAnswer<'_, RemoteConnectionList> {
        Box::pin(ready(Err(OpsError::NoServer)))
    }

    fn close<'a>(&'a self, _domain: &'a str) -> RemoteServerAnswer<'a, usize> {
        Box::pin(ready(Err(OpsError::NoServer)))
    }

    fn test<'a>(&'a self, _domain: &'a str) -> RemoteServerAnswer<'a, Duration> {
        Box::pin(ready(Err(OpsError::NoServer)))
    }
}

/// List the connections with the servers of other domains, and the failed attempts to connect with their reasons.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListConnections {}

/// Connections with the servers of other domains.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemoteConnectionList {
    /// The connections, sorted by the other domain. Each node lists at most 1,000.
    pub connections: Vec<RemoteConnection>,
    /// Whether all nodes have answered.
    pub is_complete: bool,
    /// IDs of the nodes that did not respond.
    #[serde(default)]
    pub unreachable_nodes: Vec<u64>,
    /// Names for the node IDs in this result.
    #[serde(default)]
    pub node_names: NodeNames,
}

/// A connection with the server of another domain. Each one carries stanzas in one direction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemoteConnection {
    /// Number of the node that has the connection.
    pub node: u64,
    /// The other domain.
    pub remote: String,
    /// Domain of this server; null: all of its domains.
    pub local: Option<String>,
    /// Whether the other server sends the stanzas.
    pub is_incoming: bool,
    /// State of the connection.
    pub state: ConnectionState,
    /// IP address and port of the other server, while there is a connection.
    pub address: Option<String>,
    /// Whether the connection is encrypted.
    pub is_encrypted: bool,
    /// Proof of the domain of the sender of the stanzas, while the connection is open.
    pub proof: Option<DomainProof>,
    /// Time at which it was opened.
    pub since: Option<Timestamp>,
    /// Number of stanzas that wait for it.
    pub waiting: usize,
    /// Reason why the last attempt to connect has failed.
    pub failure: Option<String>,
    /// Stanzas that the other domain has sent to strangers in the last 30 to 60 minutes, as in `/senders`. All
    /// subdomains of its registrable domain count together.
    pub stanzas_to_strangers: u64,
    /// Times that it has hit a limit in that time.
    pub limits_hit: u64,
}

/// State of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ConnectionState {
    /// Stanzas can be sent.
    Open,
    /// It is being opened.
    Connecting,
    /// The last attempt to connect has failed. The next stanza causes another one.
    Failed,
}

/// Proof of a server's domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum DomainProof {
    /// By a certificate.
    Certificate,
    /// By DNS: the server at the address of the domain has confirmed it (XEP-0220).
    Dialback,
}

impl Operation for ListConnections {
    const NAME: &str = "s2s.list";
    const ROUTE: Route = Route::get("/s2s");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = RemoteConnectionList;

    async fn run(self, cx: Call<'_>) -> Result<RemoteConnectionList, OpsError> {
        let mut list = cx.federation.connections().await?;
        let senders = cx.call(ListSenders {}).await?;
        for connection in &mut list.connections {
            (connection.stanzas_to_strangers, connection.limits_hit) = senders.of_domain(&connection.remote);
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
            row(connection, &list.node_names)
        })
        .with_note(
            list.node_names
                .incomplete_note(&list.unreachable_nodes)
                .map(|note| note.to_string()),
        )
    }
}

fn row(connection: &RemoteConnection, names: &NodeNames) -> [String; 8] {
    let state = match (connection.state, connection.proof) {
        (ConnectionState::Open, Some(DomainProof::Certificate)) => "open, proved by certificate".to_owned(),
        (ConnectionState::Open, _) => "open, proved by DNS".to_owned(),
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
        connection.since.map_or_else(String::new, time_text),
        or_dash(connection.is_incoming.then_some(connection.stanzas_to_strangers)),
        or_dash(connection.is_incoming.then_some(connection.limits_hit)),
        names.of(connection.node),
    ]
}

/// Test the connections with a domain in both directions, and say what is wrong.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct TestConnection {
    /// Domain, such as example.org.
    pub domain: String,
}

/// Result of a test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectionTest {
    /// Milliseconds until the other server has answered.
    pub milliseconds: u64,
}

impl Operation for TestConnection {
    const NAME: &str = "s2s.test";
    const ROUTE: Route = Route::post("/s2s/{domain}/test");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::Outbound];
    type Output = ConnectionTest;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.domain))
    }

    async fn run(self, cx: Call<'_>) -> Result<ConnectionTest, OpsError> {
        let time = cx.federation.test(&prepared(&self.domain)?).await?;
        Ok(ConnectionTest {
            milliseconds: u64::try_from(time.as_millis()).unwrap_or(u64::MAX),
        })
    }
}

impl Command for TestConnection {
    fn print(&self, test: &ConnectionTest) -> Printout {
        format!(
            "the server of {} has answered after {} ms",
            self.domain, test.milliseconds
        )
        .into()
    }
}

/// Close the connections with a domain and its subdomains. The next message opens a new one.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct CloseConnections {
    /// Domain, such as example.org.
    pub domain: String,
}

/// Result of closing connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClosedConnections {
    /// Number of closed connections, on all nodes.
    pub closed_connections: usize,
}

impl Operation for CloseConnections {
    const NAME: &str = "s2s.close";
    const ROUTE: Route = Route::delete("/s2s/{domain}");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ClosedConnections;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::of(&self.domain).logged(
                |actor, _, domain| tracing::info!(%actor, domain, "connections with another domain were closed"),
            ),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<ClosedConnections, OpsError> {
        let closed_connections = cx.federation.close(&prepared(&self.domain)?).await?;
        Ok(ClosedConnections { closed_connections })
    }
}

impl Command for CloseConnections {
    fn print(&self, closed: &ClosedConnections) -> Printout {
        let connections = counted(closed.closed_connections, "connection", "connections");
        format!("closed {connections} with {}", self.domain).into()
    }
}

/// Block a domain and its subdomains, as `PUT /blocklist/{address}` does.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BlockDomain {
    /// The other domain.
    pub domain: String,
}

impl Operation for BlockDomain {
    const NAME: &str = "s2s.block";
    const ROUTE: Route = Route::put("/s2s/{domain}/blocked");
    const NEEDS: Needs = Block::NEEDS;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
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

/// Remove the block of a domain from the block list. An exemption stays.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct UnblockDomain {
    /// Domain, such as example.org.
    pub domain: String,
}

impl Operation for UnblockDomain {
    const NAME: &str = "s2s.unblock";
    const ROUTE: Route = Route::delete("/s2s/{domain}/blocked");
    const NEEDS: Needs = RemoveFromBlocklist::NEEDS;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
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
        format!("{} is not on the block list any more", self.domain).into()
    }
}
