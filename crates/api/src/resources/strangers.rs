//! `/hosts/{host}/strangers`, `/accounts/{jid}/strangers` and `/accounts/{jid}/held`: policies for the messages of
//! strangers, and the messages that they hold.

use ops::{Needs, parse_stranger_policy};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::{
    request::{Caller, HostName, Jid, JsonBody, Query},
    response::{Json, NoContent, Outcome},
    routes::{Route, route},
    types::Time,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        route(Needs::Login, routes!(show_host)),
        route(Needs::Change, routes!(set_host)),
        route(Needs::Login, routes!(show)),
        route(Needs::Change, routes!(set)),
        route(Needs::Owner, routes!(read)),
        route(Needs::Change, routes!(release)),
        route(Needs::Change, routes!(discard)),
    ]
}

/// A policy for the messages of strangers.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StrangerPolicy {
    /// `deliver`, `hold`, `refuse`; or `hold-remote` and `refuse-remote`, which deliver those of local senders. Null: an
    /// account has the policy of its host, and a host delivers.
    pub policy: Option<String>,
}

/// Policy and held messages of an account.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Strangers {
    /// The account's own policy. Null: it has that of its host.
    pub policy: Option<String>,
    /// Policy of its host.
    pub host_policy: String,
    /// Senders of held messages, the latest first.
    pub senders: Vec<HeldSender>,
}

/// A sender of held messages.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct HeldSender {
    /// Bare JID.
    pub jid: String,
    /// Number of messages.
    pub messages: u64,
    /// Time of the last one.
    pub last_at: Time,
}

/// Held messages of one sender, the oldest first.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct HeldMessages {
    /// The messages.
    pub messages: Vec<HeldMessage>,
}

/// A held message with its content.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct HeldMessage {
    /// Time of its arrival.
    pub at: Time,
    /// Its text. Null: it has none.
    pub body: Option<String>,
    /// The room to which it invites.
    pub room: Option<String>,
    /// The complete stanza.
    pub xml: String,
}

/// Result of releasing messages.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ReleasedMessages {
    /// Number of messages that were delivered, or stored for the next client.
    pub delivered: u64,
    /// Number of messages that could not be delivered now. They are still held.
    pub kept: u64,
}

/// Result of discarding messages.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct DiscardedMessages {
    /// Number of deleted messages.
    pub discarded: u64,
}

/// Query parameters for the messages of one sender.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct OneSender {
    /// Address of the sender.
    sender: String,
}

/// Query parameters for the messages of one sender, or of all.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct AnySender {
    /// Address of the sender. Default: all senders.
    sender: Option<String>,
}

/// Returns the policy of a host for the messages of strangers.
#[utoipa::path(get, path = "/hosts/{host}/strangers", params(HostName),
    responses((status = 200, body = StrangerPolicy)))]
async fn show_host(caller: Caller, HostName(host): HostName) -> Outcome<Json<StrangerPolicy>> {
    let policy = caller.services.hosts.stranger_policy(&caller.actor, &host).await?;
    let policy = Some(policy.as_str().to_owned());
    Ok(Json(StrangerPolicy { policy }))
}

/// Sets the policy of a host. It applies to the accounts that have none of their own.
#[utoipa::path(put, path = "/hosts/{host}/strangers", params(HostName), request_body = StrangerPolicy,
    responses((status = 204)))]
async fn set_host(
    caller: Caller,
    HostName(host): HostName,
    JsonBody(body): JsonBody<StrangerPolicy>,
) -> Outcome<NoContent> {
    let policy = body.policy.as_deref().map(parse_stranger_policy).transpose()?;
    let (hosts, policy) = (&caller.services.hosts, policy.unwrap_or_default());
    hosts.set_stranger_policy(&caller.actor, &host, policy).await?;
    Ok(NoContent)
}

/// Returns the policy of an account for the messages of strangers, and the senders of those that are held.
#[utoipa::path(get, path = "/accounts/{jid}/strangers", params(Jid), responses((status = 200, body = Strangers)))]
async fn show(caller: Caller, Jid(jid): Jid) -> Outcome<Json<Strangers>> {
    let info = caller.services.accounts.held(&caller.actor, &jid).await?;
    let senders = info.senders.into_iter().map(|sender| HeldSender {
        jid: sender.peer,
        messages: sender.messages,
        last_at: Time(sender.last_at),
    });
    Ok(Json(Strangers {
        policy: info.policy.map(|policy| policy.as_str().to_owned()),
        host_policy: info.host_policy.as_str().to_owned(),
        senders: senders.collect(),
    }))
}

/// Sets the policy of an account. Its user can change it again.
#[utoipa::path(put, path = "/accounts/{jid}/strangers", params(Jid), request_body = StrangerPolicy,
    responses((status = 204)))]
async fn set(caller: Caller, Jid(jid): Jid, JsonBody(body): JsonBody<StrangerPolicy>) -> Outcome<NoContent> {
    let policy = body.policy.as_deref().map(parse_stranger_policy).transpose()?;
    let accounts = &caller.services.accounts;
    accounts.set_stranger_policy(&caller.actor, &jid, policy).await?;
    Ok(NoContent)
}

/// Returns the held messages of one sender. Only owners may do this, and it is recorded in the audit log.
#[utoipa::path(post, path = "/accounts/{jid}/held/read", params(Jid, OneSender),
    responses((status = 200, body = HeldMessages)))]
async fn read(caller: Caller, Jid(jid): Jid, Query(query): Query<OneSender>) -> Outcome<Json<HeldMessages>> {
    let accounts = &caller.services.accounts;
    let read = accounts.read_held(&caller.actor, &jid, &query.sender).await?;
    let messages = read.into_iter().map(|message| HeldMessage {
        at: Time(message.at),
        body: message.body,
        room: message.room,
        xml: message.xml,
    });
    let messages = messages.collect();
    Ok(Json(HeldMessages { messages }))
}

/// Delivers held messages, with the time at which they arrived.
#[utoipa::path(post, path = "/accounts/{jid}/held/release", params(Jid, AnySender),
    responses((status = 200, body = ReleasedMessages)))]
async fn release(caller: Caller, Jid(jid): Jid, Query(query): Query<AnySender>) -> Outcome<Json<ReleasedMessages>> {
    let (accounts, sender) = (&caller.services.accounts, query.sender.as_deref());
    let ops::Released { delivered, kept } = accounts.release_held(&caller.actor, &jid, sender).await?;
    Ok(Json(ReleasedMessages { delivered, kept }))
}

/// Deletes held messages. Their senders are not told.
#[utoipa::path(delete, path = "/accounts/{jid}/held", params(Jid, AnySender),
    responses((status = 200, body = DiscardedMessages)))]
async fn discard(caller: Caller, Jid(jid): Jid, Query(query): Query<AnySender>) -> Outcome<Json<DiscardedMessages>> {
    let (accounts, sender) = (&caller.services.accounts, query.sender.as_deref());
    let discarded = accounts.discard_held(&caller.actor, &jid, sender).await?;
    Ok(Json(DiscardedMessages { discarded }))
}
