//! Listing and closing sessions across the cluster.
//!
//! Each node filters and sorts its own sessions, and the node that handles the request merges the results. The types
//! marked as wire types are sent between nodes: append new fields and variants, and never reorder them.

use std::cmp::Ordering;

use protocol::Jid;

use super::{SessionControl, SessionInfo};
use crate::{MAX_PAGE_SIZE, Role, cluster::NodeNames, operation::prelude::*};

/// List sessions. By default, the CLI lists only the local node's sessions, while the REST API lists those of all
/// nodes.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListSessions {
    /// Only sessions on this host.
    #[arg(skip)]
    pub host: Option<String>,
    /// Only sessions on the node that handles this request.
    #[serde(default)]
    #[arg(long = "all", action = clap::ArgAction::SetFalse, help = "List the sessions of all nodes")]
    pub here: bool,
    /// Only sessions whose JID or IP address contains this text, ignoring case.
    #[serde(default)]
    #[arg(skip)]
    pub text: String,
    /// Pagination parameters.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of sessions, sorted by JID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionPage {
    /// Sessions on this page.
    pub sessions: Vec<Session>,
    /// Total number of matching sessions across all pages, excluding those on nodes that did not respond.
    pub total: u64,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
    /// Nodes that did not respond. Their sessions are not included.
    #[serde(rename = "silent")]
    pub unreachable_nodes: Vec<UnreachableNode>,
    /// ID of the only node that was queried, if the cluster has others.
    pub only_node: Option<u64>,
    /// Names for the node IDs in this result.
    #[serde(default)]
    pub node_names: NodeNames,
}

/// A client session and the node it is on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Session {
    /// ID of the node that holds the session.
    pub node: u64,
    /// Session details.
    #[serde(flatten)]
    pub info: SessionInfo,
}

/// A node that did not respond.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Silent)]
pub struct UnreachableNode {
    /// Node ID.
    pub node: u64,
    /// Error message.
    #[schema(value_type = String)]
    pub reason: Text,
}

impl Operation for ListSessions {
    const NAME: &str = "session.list";
    const ROUTE: Route = Route::get("/sessions");
    const PERMISSION: Permission = FilterSessions::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = SessionPage;

    async fn run(self, cx: Call<'_>) -> Result<SessionPage, OpsError> {
        if let Some(host) = &self.host {
            cx.actor.require_host(host)?;
        }
        let filter = SessionFilter {
            host: self.host,
            text: self.text,
            limit: self.page.size()?,
            after: self.page.after,
            ..SessionFilter::default()
        };
        let mut page = if self.here {
            // Read local sessions directly, so that this works without the cluster.
            let sessions = list_local(&*cx.sessions, &filter.to_node_query(cx.actor));
            let local = cx.clustering.live.local_state();
            let node = local.node.unwrap_or_default();
            SessionPage {
                only_node: (local.members.len() > 1).then_some(node),
                ..SessionPage::merge(&filter, vec![(node, Ok(sessions))])
            }
        } else {
            cx.call(FilterSessions { node: None, filter }).await?
        };
        page.node_names = NodeNames::read(&cx, cx.actor).await;
        Ok(page)
    }
}

impl Command for ListSessions {
    const NEEDS_SERVER: bool = true;

    fn print(&self, page: &SessionPage) -> Printout {
        let headings = [
            "SESSION",
            "ADDRESS",
            "ENCRYPTED",
            "MECHANISM",
            "PRIORITY",
            "SINCE",
            "NODE",
        ];
        let note = match page.only_node {
            Some(node) => Some(format!(
                "showing only sessions on node {}; use --all for the whole cluster",
                page.node_names.display_name(node)
            )),
            None => page.incomplete_note().map(|note| note.to_string()),
        };
        Printout::table(&page.sessions, headings, |Session { node, info }| {
            [
                info.jid.clone(),
                info.address.clone(),
                yes_or_no(info.encrypted),
                info.mechanism.clone(),
                or_dash(info.priority),
                format_timestamp(info.bound_at),
                page.node_names.display_name(*node),
            ]
        })
        .with_note(note)
    }
}

/// List a page of the sessions visible to the actor. The result names any nodes that timed out.
#[derive(Debug, Default)]
pub struct FilterSessions {
    /// Only sessions on this node.
    pub node: Option<u64>,
    /// Filter, sort order and pagination.
    pub filter: SessionFilter,
}

impl Operation for FilterSessions {
    const NAME: &str = "session.filter";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = SessionPage;

    async fn run(self, cx: Call<'_>) -> Result<SessionPage, OpsError> {
        let replies = cx
            .clustering
            .live
            .sessions(self.node, self.filter.to_node_query(cx.actor))
            .await;
        let mut page = SessionPage::merge(&self.filter, replies);
        if !page.unreachable_nodes.is_empty() {
            page.node_names = NodeNames::read(&cx, cx.actor).await;
        }
        Ok(page)
    }
}

/// Find a session on any node.
#[derive(Debug, Default)]
pub struct ShowSession {
    /// Full JID of the session.
    pub jid: String,
}

impl Operation for ShowSession {
    const NAME: &str = "session.show";
    const PERMISSION: Permission = FilterSessions::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = Session;

    async fn run(self, cx: Call<'_>) -> Result<Session, OpsError> {
        let full = parse_full_jid(&self.jid)?;
        cx.actor.require_host(full.domain())?;
        let filter = SessionFilter {
            exact_jid: full.to_string(),
            limit: 1,
            ..SessionFilter::default()
        };
        let mut page = cx.call(FilterSessions { node: None, filter }).await?;
        page.sessions
            .pop()
            .ok_or_else(|| match page.unreachable_nodes.into_iter().next() {
                Some(UnreachableNode { node, reason }) => OpsError::node_unreachable(node, reason),
                None => OpsError::SessionNotFound(full),
            })
    }
}

/// Close one session (user@host/resource) or all of an account's sessions (user@host), on any node.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct CloseSessions {
    /// Bare or full JID, such as alice@localhost or alice@localhost/phone.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
    /// Reason sent to the client.
    #[serde(default = "default_reason")]
    #[arg(long, default_value_t = default_reason())]
    pub reason: String,
}

pub(crate) fn default_reason() -> String {
    "closed by an operator".to_owned()
}

/// Result of a request that closes sessions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Closed {
    /// Number of sessions closed across all nodes.
    pub closed_sessions: usize,
}

impl Operation for CloseSessions {
    const NAME: &str = "session.close";
    const ROUTE: Route = Route::delete("/sessions/{jid}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = Closed;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::new(&self.jid)
                .after(self.reason.clone())
                .with_log(|actor, _, account| tracing::info!(%actor, %account, "sessions were closed")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<Closed, OpsError> {
        let jid: Jid = self.jid.parse().map_err(|_| OpsError::InvalidAccountJid(self.jid))?;
        cx.require_account_change(&jid).await?;
        match cx.sessions.close(&jid, &self.reason) {
            0 => Err(OpsError::SessionNotFound(jid)),
            closed_sessions => Ok(Closed { closed_sessions }),
        }
    }
}

impl Command for CloseSessions {
    const NEEDS_SERVER: bool = true;

    fn print(&self, closed: &Closed) -> Printout {
        format!("closed: {}", closed.closed_sessions).into()
    }
}

impl Closed {
    /// Formats a CLI confirmation, appending the number of closed sessions to `confirmation` if there were any.
    #[must_use]
    pub fn summary(confirmation: &str, sessions: usize) -> String {
        match sessions {
            0 => confirmation.to_owned(),
            sessions => format!("{confirmation}; sessions closed: {sessions}"),
        }
    }
}

/// A query for one page of a node's sessions (wire type).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionFilter {
    /// Host to match, or `None` for all hosts.
    pub host: Option<String>,
    /// Case-insensitive substring of the JID or IP address. An empty string matches all sessions.
    pub text: String,
    /// Cursor: the full JID of the previous page's last session.
    pub after: String,
    /// Page size.
    pub limit: u32,
    /// Sort order.
    pub order: SessionOrder,
    /// Whether the order is descending.
    pub is_descending: bool,
    /// Second part of the cursor: the sort key of the session named by `after`, or 0 when sorting by JID.
    pub after_sort_key: i64,
    /// Session state to match.
    pub state: StateFilter,
    /// Full JID to match exactly. An empty string matches all sessions.
    pub exact_jid: String,
}

/// Sort order for sessions, with ties broken by JID (wire type).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionOrder {
    /// By JID.
    #[default]
    Jid,
    /// By when the resource was bound.
    BoundAt,
    /// By when data was last received from the client.
    LastActivity,
    /// By priority; unavailable sessions come first.
    Priority,
    /// By number of stanzas in both directions.
    Stanzas,
}

/// Filters sessions by state (wire type).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateFilter {
    /// All sessions.
    #[default]
    All,
    /// Available sessions.
    Available,
    /// Unavailable sessions.
    Unavailable,
    /// Sessions of inactive clients (XEP-0352).
    Inactive,
    /// Disconnected sessions that are awaiting resumption.
    Disconnected,
    /// Unencrypted sessions.
    Unencrypted,
}

/// One node's response to a session query (wire type).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionList {
    /// Total number of matching sessions across all pages.
    pub total: u64,
    /// Page of sessions in the requested order.
    pub sessions: Vec<SessionInfo>,
}

/// Runs a session query, which may have come from a peer, against this node's sessions.
#[must_use]
pub fn list_local(live: &dyn SessionControl, filter: &SessionFilter) -> SessionList {
    let mut sessions = live.list();
    sessions.retain(|session| filter.matches(session));
    let total = sessions.len() as u64;
    sessions.retain(|session| filter.is_after_cursor(session));
    sessions.sort_by(|a, b| filter.compare(a, b));
    sessions.truncate(filter.limit.min(MAX_PAGE_SIZE + 1) as usize);
    sessions.iter_mut().for_each(|session| live.add_presence(session));
    SessionList { total, sessions }
}

impl SessionPage {
    /// Returns a note naming the unreachable nodes, if there are any.
    #[must_use]
    pub fn incomplete_note(&self) -> Option<Text> {
        let nodes: Vec<u64> = self.unreachable_nodes.iter().map(|peer| peer.node).collect();
        self.node_names.incomplete_note(&nodes)
    }

    /// Merges the nodes' replies to [`SessionFilter::to_node_query`] into one page.
    fn merge(filter: &SessionFilter, replies: Vec<(u64, Result<SessionList, Text>)>) -> Self {
        let mut page = Self::default();
        for (node, reply) in replies {
            match reply {
                Ok(response) => {
                    page.total += response.total;
                    let sessions = response.sessions.into_iter();
                    page.sessions
                        .extend(sessions.map(|session| Session { node, info: session }));
                }
                Err(reason) => page.unreachable_nodes.push(UnreachableNode { node, reason }),
            }
        }
        page.sessions.sort_by(|a, b| filter.compare(&a.info, &b.info));
        page.next =
            truncate_page(&mut page.sessions, filter.limit.clamp(1, MAX_PAGE_SIZE)).map(|last| last.info.jid.clone());
        page
    }
}

impl SessionFilter {
    /// Returns the query to send to each node: restricted to the actor's host, with lowercased text and one extra row
    /// for pagination.
    fn to_node_query(&self, actor: &Actor) -> Self {
        Self {
            host: match actor.role() {
                Role::Host(domain) => Some(domain.clone()),
                _ => self.host.clone(),
            },
            text: self.text.trim().to_lowercase(),
            limit: self.limit.clamp(1, MAX_PAGE_SIZE) + 1,
            ..self.clone()
        }
    }

    fn matches(&self, session: &SessionInfo) -> bool {
        if !self.exact_jid.is_empty() && self.exact_jid != session.jid {
            return false;
        }
        let matches_text = self.text.is_empty()
            || session.jid.to_lowercase().contains(&self.text)
            || session.address.contains(&self.text);
        let matches_host = |host: &String| jid_domain(&session.jid).is_some_and(|domain| domain == *host);
        matches_text && self.state.matches(session) && self.host.as_ref().is_none_or(matches_host)
    }

    /// Returns a session's sort key under the selected order.
    #[must_use]
    pub fn sort_key(&self, session: &SessionInfo) -> i64 {
        match self.order {
            SessionOrder::Jid => 0,
            SessionOrder::BoundAt => session.bound_at.as_microsecond(),
            SessionOrder::LastActivity => session.last_activity_at.as_microsecond(),
            SessionOrder::Priority => session.priority.map_or(i64::MIN, i64::from),
            SessionOrder::Stanzas => {
                i64::try_from(session.stanzas_in.saturating_add(session.stanzas_out)).unwrap_or(i64::MAX)
            }
        }
    }

    fn compare(&self, one: &SessionInfo, other: &SessionInfo) -> Ordering {
        let order = (self.sort_key(one), &one.jid).cmp(&(self.sort_key(other), &other.jid));
        if self.is_descending { order.reverse() } else { order }
    }

    fn is_after_cursor(&self, session: &SessionInfo) -> bool {
        if self.after.is_empty() {
            return true;
        }
        let order = (self.sort_key(session), &session.jid).cmp(&(self.after_sort_key, &self.after));
        order
            == if self.is_descending {
                Ordering::Less
            } else {
                Ordering::Greater
            }
    }
}

impl StateFilter {
    fn matches(self, session: &SessionInfo) -> bool {
        match self {
            Self::All => true,
            Self::Available => session.priority.is_some(),
            Self::Unavailable => session.priority.is_none(),
            Self::Inactive => session.is_inactive,
            Self::Disconnected => !session.is_connected,
            Self::Unencrypted => !session.encrypted,
        }
    }
}

fn jid_domain(jid: &str) -> Option<String> {
    jid.parse::<Jid>().ok().map(|jid| jid.domain().to_owned())
}

pub(super) fn parse_full_jid(jid: &str) -> Result<Jid, OpsError> {
    let full = jid.parse::<Jid>().ok().filter(|jid| jid.resource().is_some());
    full.ok_or_else(|| OpsError::InvalidSessionJid(jid.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_node_listing_is_marked_partial() {
        let page = SessionPage {
            only_node: Some(2),
            ..SessionPage::default()
        };
        let note = ListSessions::default().print(&page).note;
        assert_eq!(
            note.as_deref(),
            Some("showing only sessions on node 2; use --all for the whole cluster")
        );
    }
}
