//! Listing the clients that cannot connect, across the cluster, with advice for each reason.
//!
//! Each node filters its own in-memory records (see [`auth::ConnectionAttempt`]), and the node that handles the request
//! merges them. The limit on listed clients applies per reason, so that a flood cannot hide any other reason.

mod advice;

use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr};

use auth::{ClientTransport, ConnectionStage, FailureEntry, FailureSnapshot};
use i18n::quoted;
use protocol::Jid;
use storage::LoginFailure;
use transport::{Network, client_network};

pub use advice::advice_for;

use crate::{
    Role,
    cluster::NodeNames,
    lookup::parse_account_jid,
    operation::{micros, prelude::*},
};

/// Maximum number of clients listed per reason.
const MAX_CLIENTS: usize = 20;
/// Maximum number of clients listed if the request selects a single reason.
const MAX_CLIENTS_OF_ONE_REASON: usize = 500;

/// List the clients that cannot connect, grouped by reason, with the setting or command that fixes each.
///
/// Covers all nodes. A node remembers a client for 7 days after its last failure, or until the node restarts. Host
/// administrators see only clients that asked for their host.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListConnectionFailures {
    /// Only this account, such as alice@localhost. A username alone matches on any host.
    #[arg(long, value_name = "JID")]
    pub account: Option<String>,
    /// Only this IP address or network, such as 192.0.2.7 or 10.0.0.0/8.
    #[arg(long)]
    pub address: Option<String>,
    /// Only this reason, such as tls-required. Lists up to 500 clients instead of 20.
    #[arg(long)]
    pub reason: Option<String>,
}

/// Failed client connections on all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectionFailures {
    /// The failures by reason, most recent first. Routine reasons come last.
    pub reasons: Vec<ConnectionFailureGroup>,
    /// IDs of the nodes that did not respond. Their failures are not included.
    pub unreachable_nodes: Vec<u64>,
    /// Names for the node IDs in this result.
    pub node_names: NodeNames,
}

/// All failed connections with one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConnectionFailureGroup {
    /// Stable name of the reason.
    #[schema(example = "tls-required")]
    pub reason: String,
    /// What happened.
    #[schema(value_type = String)]
    pub description: Text,
    /// How to fix it.
    #[schema(value_type = String)]
    pub advice: Text,
    /// The properties that the advice names.
    pub properties: Vec<String>,
    /// Whether a healthy server sees this all the time, for example from health checks and port scanners.
    pub is_routine: bool,
    /// Number of failed connections, including those of clients that are not listed.
    pub count: u64,
    /// Time of the most recent failure.
    pub last_seen: Timestamp,
    /// The clients: those with an account first, then those that failed repeatedly, then the most recent.
    pub clients: Vec<FailedClient>,
}

/// A client that failed to connect one or more times. It is also sent between nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailedClient {
    /// IP address. For IPv6, the most recent address in the client's /64.
    pub address: String,
    /// The account that the client named, if it exists. Before the `bind` stage, the client has not proved that it owns it.
    pub account: Option<String>,
    /// The virtual host that the client asked for, if it is served here.
    pub host: Option<String>,
    /// One of `tcp`, `direct-tls`, `websocket` and `bosh`, or `http` if the client reached neither HTTP endpoint.
    #[schema(value_type = String)]
    pub transport: ClientTransport,
    /// How far the client got: `connect`, `tls`, `stream`, `features`, `authentication`, `bind` or `session`.
    #[schema(value_type = String)]
    pub stage: ConnectionStage,
    /// The software name that the client reported, if any.
    pub software: Option<String>,
    /// A technical detail of the most recent failure, which may come from the client.
    pub detail: Option<String>,
    /// Number of failed connections.
    pub count: u64,
    /// Time of the first failure.
    #[serde(with = "micros")]
    pub first_seen: Timestamp,
    /// Time of the most recent failure.
    #[serde(with = "micros")]
    pub last_seen: Timestamp,
}

/// A query for a node's failed connections (wire type).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureFilter {
    host: Option<String>,
    /// A normalized bare JID or localpart.
    account: Option<String>,
    /// A valid [`Network`].
    network: Option<String>,
    reason: Option<String>,
}

/// One node's failed connections with one reason (wire type).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFailures {
    /// Sent by name, so that nodes can differ in the reasons that they know.
    reason: String,
    count: u64,
    #[serde(with = "micros")]
    last_seen: Timestamp,
    clients: Vec<FailedClient>,
}

impl Operation for ListConnectionFailures {
    const NAME: &str = "connection.failures";
    const ROUTE: Route = Route::get("/connection-failures");
    const PERMISSION: Permission = Permission::AnyAdmin;
    // Like the session list, this shows who connects from where, but nothing about their messages.
    const EFFECTS: &[Effect] = &[];
    type Output = ConnectionFailures;

    async fn run(self, cx: Call<'_>) -> Result<ConnectionFailures, OpsError> {
        let filter = self.to_filter(cx.actor)?;
        cx.clustering.require_running()?;

        let mut merged = BTreeMap::new();
        let mut unreachable_nodes = Vec::new();
        for (node, reply) in cx.clustering.live.connection_failures(filter.clone()).await {
            match reply {
                Ok(failures) => failures
                    .into_iter()
                    .for_each(|failures| failures.merge_into(&mut merged)),
                Err(_) => unreachable_nodes.push(node),
            }
        }

        let groups = merged.into_values().map(|failures| failures.truncated(&filter));
        let mut reasons: Vec<_> = groups.map(ConnectionFailureGroup::new).collect();
        reasons.sort_by_key(|group| (group.is_routine, Reverse(group.last_seen)));
        Ok(ConnectionFailures {
            reasons,
            unreachable_nodes,
            node_names: NodeNames::read(&cx, cx.actor).await,
        })
    }
}

impl ListConnectionFailures {
    fn to_filter(&self, actor: &Actor) -> Result<FailureFilter, OpsError> {
        let account = match non_empty(self.account.as_deref()) {
            Some(account) if account.contains('@') => {
                let (jid, _) = parse_account_jid(account)?;
                actor.require_host(jid.domain())?;
                Some(jid.to_string())
            }
            username => username.map(str::to_lowercase),
        };
        let network = non_empty(self.address.as_deref()).map(parse_network).transpose()?;
        let reason = non_empty(self.reason.as_deref()).map(parse_reason).transpose()?;
        Ok(FailureFilter {
            host: match actor.role() {
                Role::Host(domain) => Some(domain.clone()),
                _ => None,
            },
            account,
            network: network.map(|network| network.to_string()),
            reason: reason.map(|reason| reason.as_str().to_owned()),
        })
    }
}

fn non_empty(text: Option<&str>) -> Option<&str> {
    text.map(str::trim).filter(|text| !text.is_empty())
}

/// Parses a network or an IP address. An IPv6 address stands for its /64, by which clients are aggregated.
fn parse_network(text: &str) -> Result<Network, OpsError> {
    let network = match text.parse().map(client_network) {
        Ok(IpAddr::V4(address)) => address.to_string().parse(),
        Ok(IpAddr::V6(address)) => format!("{address}/64").parse(),
        Err(_) => text.parse(),
    };
    network.map_err(|_| {
        OpsError::InvalidInput(text!(
            "{address} is not an IP address or network",
            address = quoted(text)
        ))
    })
}

fn parse_reason(name: &str) -> Result<LoginFailure, OpsError> {
    LoginFailure::from_name(name).ok_or_else(|| {
        let names: Vec<_> = LoginFailure::ALL.iter().map(|reason| reason.as_str()).collect();
        OpsError::InvalidInput(text!("the reason must be one of {names}", names = names.join(", ")))
    })
}

impl Command for ListConnectionFailures {
    const NEEDS_SERVER: bool = true;

    fn print(&self, failures: &ConnectionFailures) -> Printout {
        let sections: Vec<String> = failures.reasons.iter().map(format_group).collect();
        let text = if sections.is_empty() {
            "no failed connections".to_owned()
        } else {
            sections.join("\n\n")
        };
        let note = failures.node_names.incomplete_note(&failures.unreachable_nodes);
        Printout::from(text).with_note(note.map(|note| note.to_string()))
    }
}

fn format_group(group: &ConnectionFailureGroup) -> String {
    let connections = counted(group.count, "connection", "connections");
    let mut lines = vec![
        format!("{}: {} ({connections})", group.reason, group.description),
        format!("advice: {}", group.advice),
    ];
    let headings = [
        "ACCOUNT",
        "ADDRESS",
        "TRANSPORT",
        "STAGE",
        "COUNT",
        "FIRST",
        "LAST",
        "CLIENT",
        "DETAIL",
    ];
    let table = Printout::table(&group.clients, headings, |client| {
        [
            or_dash(client.account.as_ref()),
            client.address.clone(),
            client.transport.as_str().to_owned(),
            client.stage.as_str().to_owned(),
            client.count.to_string(),
            format_timestamp(client.first_seen),
            format_timestamp(client.last_seen),
            or_dash(client.software.as_ref()),
            or_dash(client.detail.as_ref()),
        ]
    });
    lines.push(table.text);
    if group.unlisted() > 0 {
        lines.push(format!("and {} from other clients", group.unlisted()));
    }
    lines.join("\n")
}

impl ConnectionFailureGroup {
    fn new(failures: NodeFailures) -> Self {
        let reason = LoginFailure::from_name(&failures.reason).unwrap_or(LoginFailure::Unknown);
        let (advice, properties) = advice_for(reason);
        Self {
            reason: failures.reason,
            description: reason.text(),
            advice,
            properties: properties.iter().map(|name| (*name).to_owned()).collect(),
            is_routine: reason.is_routine(),
            count: failures.count,
            last_seen: failures.last_seen,
            clients: failures.clients,
        }
    }

    /// Returns the number of failed connections whose clients are not listed.
    #[must_use]
    pub fn unlisted(&self) -> u64 {
        let listed = self.clients.iter().map(|client| client.count).sum();
        self.count.saturating_sub(listed)
    }
}

/// Runs a query, which may have come from a peer, against this node's failed connections.
#[must_use]
pub fn list_local_failures(snapshot: &FailureSnapshot, filter: &FailureFilter) -> Vec<NodeFailures> {
    let network = filter.network.as_deref().and_then(|network| network.parse().ok());
    let mut groups = BTreeMap::new();
    // The totals also cover evicted clients, but cannot be filtered by client.
    let uses_totals = filter.account.is_none() && filter.network.is_none();
    for total in &snapshot.totals {
        if uses_totals && filter.includes(total.reason, total.host.as_deref()) {
            let failures = NodeFailures {
                reason: total.reason.as_str().to_owned(),
                count: total.occurrences.count,
                last_seen: total.occurrences.last,
                clients: Vec::new(),
            };
            failures.merge_into(&mut groups);
        }
    }

    for entry in &snapshot.entries {
        if filter.includes_client(entry, network) {
            let failures = NodeFailures {
                reason: entry.latest.reason.as_str().to_owned(),
                count: if uses_totals { 0 } else { entry.occurrences.count },
                last_seen: entry.occurrences.last,
                clients: vec![FailedClient::new(entry)],
            };
            failures.merge_into(&mut groups);
        }
    }
    groups.into_values().map(|group| group.truncated(filter)).collect()
}

impl FailureFilter {
    fn includes(&self, reason: LoginFailure, host: Option<&str>) -> bool {
        self.reason.as_deref().is_none_or(|name| name == reason.as_str())
            && self.host.as_deref().is_none_or(|own| host == Some(own))
    }

    fn includes_client(&self, entry: &FailureEntry, network: Option<Network>) -> bool {
        let failure = &entry.latest;
        let has_account = |name: &str| {
            let account = failure.account.as_ref();
            account.is_some_and(|jid| jid.as_str() == name || jid.local() == Some(name))
        };
        self.includes(failure.reason, failure.host.as_ref().map(Jid::domain))
            && self.account.as_deref().is_none_or(has_account)
            && network.is_none_or(|network| network.contains(failure.address))
    }
}

impl NodeFailures {
    fn merge_into(self, groups: &mut BTreeMap<String, Self>) {
        let Some(group) = groups.get_mut(&self.reason) else {
            groups.insert(self.reason.clone(), self);
            return;
        };
        group.count += self.count;
        group.last_seen = group.last_seen.max(self.last_seen);
        group.clients.extend(self.clients);
    }

    /// Combines each client's failures on different nodes, and keeps the most relevant clients.
    fn truncated(mut self, filter: &FailureFilter) -> Self {
        self.clients.sort_by_key(|client| Reverse(client.last_seen));
        let mut clients: BTreeMap<_, FailedClient> = BTreeMap::new();
        for client in self.clients {
            let network = client.address.parse().ok().map(client_network);
            let step = (client.transport.as_str(), client.stage.as_str());
            let key = (network, step, client.account.clone(), client.host.clone());
            clients
                .entry(key)
                .and_modify(|latest| {
                    latest.count += client.count;
                    latest.first_seen = latest.first_seen.min(client.first_seen);
                })
                .or_insert(client);
        }

        let mut clients: Vec<_> = clients.into_values().collect();
        clients.sort_by_key(|client| (client.account.is_none(), client.count == 1, Reverse(client.last_seen)));
        clients.truncate(match filter.reason {
            Some(_) => MAX_CLIENTS_OF_ONE_REASON,
            None => MAX_CLIENTS,
        });
        Self { clients, ..self }
    }
}

impl FailedClient {
    fn new(entry: &FailureEntry) -> Self {
        let failure = &entry.latest;
        Self {
            address: failure.address.to_string(),
            account: failure.account.as_ref().map(Jid::to_string),
            host: failure.host.as_ref().map(Jid::to_string),
            transport: failure.transport,
            stage: failure.stage,
            software: failure.software.as_deref().map(str::to_owned),
            detail: failure.detail.as_deref().map(str::to_owned),
            count: entry.occurrences.count,
            first_seen: entry.occurrences.first,
            last_seen: entry.occurrences.last,
        }
    }
}
