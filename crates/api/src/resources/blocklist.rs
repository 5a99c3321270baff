//! `/blocklist`: the block list of the server. `/shared-blocklists`: the lists of others that it follows.

use ops::{BlockInfo, Needs, SharedListInfo, cut_page};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::{
    request::{Caller, OptionalBody, PathParam, PathParams, Query, limit},
    response::{Json, NoContent, Outcome},
    routes::{Route, route},
    types::Time,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        route(Needs::Server, routes!(list)),
        route(Needs::Server, routes!(check)),
        route(Needs::Owner, routes!(block, remove)),
        route(Needs::Owner, routes!(exempt)),
        route(Needs::Server, routes!(shared_lists)),
        route(Needs::Owner, routes!(follow, unfollow)),
    ]
}

/// Query parameters of the block list.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct BlocklistQuery {
    /// Start of the page: the `next` value of the previous page.
    after: Option<String>,
    /// Maximum number of entries, 1 to 499. Default: 50.
    limit: Option<u32>,
}

/// A page of the block list, sorted by JID.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BlocklistPage {
    /// The entries.
    pub entries: Vec<BlocklistEntry>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// An entry of the block list.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BlocklistEntry {
    /// Bare JID, or a domain with its subdomains.
    pub jid: String,
    /// Whether it is never blocked, whatever wider entries and shared lists say.
    pub is_exempt: bool,
    /// Explanation by the administrator. It may be empty.
    pub reason: String,
    /// The administrator; null: the property `s2s.blocked` has the domain.
    pub added_by: Option<String>,
    /// Time of the entry; null for the property.
    pub added_at: Option<Time>,
    /// Number of refused stanzas and streams. Those of the last 10 seconds may be missing.
    pub hits: u64,
}

/// Details of a new entry.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewBlocklistEntry {
    /// Explanation for other administrators, of at most 500 characters.
    reason: Option<String>,
}

/// Result of a block.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BlockResult {
    /// The JID or domain, normalised.
    pub jid: String,
    /// Number of removed messages that were not delivered yet.
    pub messages: u64,
    /// Number of removed held messages.
    pub held_messages: u64,
    /// Number of removed contact requests.
    pub contact_requests: u64,
    /// Number of removed subscriptions to publish-subscribe nodes.
    pub subscriptions: u64,
    /// Number of occupants that were removed from rooms.
    pub occupants: u64,
    /// Number of contacts and rooms that were declared unavailable, once for each session.
    pub presences: u64,
    /// Number of closed connections with other servers.
    pub closed_connections: usize,
    /// Whether the removal is over. If not, the server continues it within minutes, or after its next start.
    pub is_finished: bool,
    /// Whether all nodes have confirmed the block.
    pub is_everywhere: bool,
}

/// The reason why an address is blocked, or is not.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct BlockCheck {
    /// The address, normalised.
    pub jid: String,
    /// Whether it is blocked.
    pub is_blocked: bool,
    /// The entry that blocks or exempts it.
    pub entry: Option<String>,
    /// Service of the shared list that blocks it.
    pub service: Option<String>,
    /// Node of that list.
    pub node: Option<String>,
}

/// The shared block lists that the server follows.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SharedBlocklists {
    /// The lists, the oldest first.
    pub lists: Vec<SharedBlocklist>,
}

/// A shared block list (RTBL).
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SharedBlocklist {
    /// JID of the publish-subscribe service.
    pub service: String,
    /// Node that has the list.
    pub node: String,
    /// Host of this server that subscribes.
    pub host: String,
    /// Number of entries.
    pub entries: u64,
    /// Number of refused stanzas and streams.
    pub hits: u64,
    /// `new`, `current`, `unsubscribed`, `incomplete`, `too-long`, `failed` or `deleted`.
    pub state: String,
    /// The state as a sentence, with the error if there was one.
    pub message: String,
    /// Time at which the list was last fetched.
    pub fetched_at: Option<Time>,
}

/// Details of a list to follow.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewSharedBlocklist {
    /// Host of this server that subscribes. Default: the oldest one.
    host: Option<String>,
}

/// Lists the entries of the block list.
#[utoipa::path(get, path = "/blocklist", params(BlocklistQuery), responses((status = 200, body = BlocklistPage)))]
async fn list(caller: Caller, Query(query): Query<BlocklistQuery>) -> Outcome<Json<BlocklistPage>> {
    let (after, limit) = (query.after.unwrap_or_default(), limit(query.limit)?);
    let mut entries = caller.services.blocklist.list(&caller.actor, &after, limit + 1).await?;
    let next = cut_page(&mut entries, limit).map(|last| last.jid.clone());
    Ok(Json(BlocklistPage {
        entries: entries.into_iter().map(BlocklistEntry::from).collect(),
        next,
    }))
}

/// Says whether an address is blocked, and by which entry or shared list.
#[utoipa::path(get, path = "/blocklist/{address}",
    params(("address" = String, Path, description = "Bare JID or domain.")),
    responses((status = 200, body = BlockCheck)))]
async fn check(caller: Caller, PathParam(address): PathParam) -> Outcome<Json<BlockCheck>> {
    let check = caller.services.blocklist.check(&caller.actor, &address).await?;
    let (service, node) = check.list.unzip();
    Ok(Json(BlockCheck {
        jid: check.jid,
        is_blocked: check.is_blocked,
        entry: check.entry,
        service,
        node,
    }))
}

/// Blocks an address, or a domain with its subdomains, for all users and rooms. Removes what it has left.
#[utoipa::path(put, path = "/blocklist/{address}", request_body = NewBlocklistEntry,
    params(("address" = String, Path, description = "Bare JID or domain.")),
    responses((status = 200, body = BlockResult)))]
async fn block(
    caller: Caller,
    PathParam(address): PathParam,
    OptionalBody(new): OptionalBody<NewBlocklistEntry>,
) -> Outcome<Json<BlockResult>> {
    let reason = new.reason.unwrap_or_default();
    let result = caller
        .services
        .blocklist
        .block(&caller.actor, &address, &reason)
        .await?;
    Ok(Json(BlockResult {
        jid: result.jid,
        messages: result.removed.messages,
        held_messages: result.removed.held,
        contact_requests: result.removed.requests,
        subscriptions: result.removed.subscriptions,
        occupants: result.removed.occupants,
        presences: result.removed.presences,
        closed_connections: result.connections,
        is_finished: result.is_finished,
        is_everywhere: result.is_everywhere,
    }))
}

/// Removes an entry from the block list: a block or an exemption.
#[utoipa::path(delete, path = "/blocklist/{address}",
    params(("address" = String, Path, description = "Bare JID or domain.")), responses((status = 204)))]
async fn remove(caller: Caller, PathParam(address): PathParam) -> Outcome<NoContent> {
    caller.services.blocklist.remove(&caller.actor, &address).await?;
    Ok(NoContent)
}

/// Exempts an address, or a domain with its subdomains, from wider entries and from shared lists.
#[utoipa::path(put, path = "/blocklist/{address}/exempt", request_body = NewBlocklistEntry,
    params(("address" = String, Path, description = "Bare JID or domain.")), responses((status = 204)))]
async fn exempt(
    caller: Caller,
    PathParam(address): PathParam,
    OptionalBody(new): OptionalBody<NewBlocklistEntry>,
) -> Outcome<NoContent> {
    let reason = new.reason.unwrap_or_default();
    caller
        .services
        .blocklist
        .exempt(&caller.actor, &address, &reason)
        .await?;
    Ok(NoContent)
}

/// Lists the shared block lists that the server follows.
#[utoipa::path(get, path = "/shared-blocklists", responses((status = 200, body = SharedBlocklists)))]
async fn shared_lists(caller: Caller) -> Outcome<Json<SharedBlocklists>> {
    let lists = caller.services.blocklist.shared_lists(&caller.actor).await?;
    let lists = lists.into_iter().map(SharedBlocklist::from).collect();
    Ok(Json(SharedBlocklists { lists }))
}

/// Follows a shared block list. The server fetches it soon, also if it follows it already.
#[utoipa::path(put, path = "/shared-blocklists/{service}/{name}", request_body = NewSharedBlocklist,
    params(("service" = String, Path, description = "JID of the publish-subscribe service."),
        ("name" = String, Path, description = "Node that has the list, percent-encoded.")),
    responses((status = 204)))]
async fn follow(
    caller: Caller,
    PathParams([service, node]): PathParams<2>,
    OptionalBody(new): OptionalBody<NewSharedBlocklist>,
) -> Outcome<NoContent> {
    let (blocklist, host) = (&caller.services.blocklist, new.host.unwrap_or_default());
    blocklist.follow(&caller.actor, &service, &node, &host).await?;
    Ok(NoContent)
}

/// Stops following a shared block list. Its entries block nobody any more.
#[utoipa::path(delete, path = "/shared-blocklists/{service}/{name}",
    params(("service" = String, Path, description = "JID of the publish-subscribe service."),
        ("name" = String, Path, description = "Node that has the list, percent-encoded.")),
    responses((status = 204)))]
async fn unfollow(caller: Caller, PathParams([service, node]): PathParams<2>) -> Outcome<NoContent> {
    caller
        .services
        .blocklist
        .unfollow(&caller.actor, &service, &node)
        .await?;
    Ok(NoContent)
}

impl From<BlockInfo> for BlocklistEntry {
    fn from(info: BlockInfo) -> Self {
        let (added_by, added_at) = info.added.unzip();
        Self {
            jid: info.jid,
            is_exempt: info.is_exempt,
            reason: info.reason,
            added_by,
            added_at: added_at.map(Time),
            hits: info.hits,
        }
    }
}

impl From<SharedListInfo> for SharedBlocklist {
    fn from(info: SharedListInfo) -> Self {
        Self {
            service: info.service,
            node: info.node,
            host: info.host,
            entries: info.entries,
            hits: info.hits,
            state: info.state.as_str().to_owned(),
            message: info.message.to_string(),
            fetched_at: info.fetched_at.map(Time),
        }
    }
}
