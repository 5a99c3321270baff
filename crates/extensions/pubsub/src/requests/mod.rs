//! Request handlers, one module per kind of request.
//!
//! Each handler authorizes the sender, makes its changes in a single transaction, and returns the response along with
//! the notifications to send.

mod affiliations;
mod collections;
mod configure;
mod create;
mod delete;
mod items;
mod options;
mod publish;
mod retract;
mod subscribe;
mod subscriptions;

use protocol::{Condition, StanzaError, xep::pubsub::NodeRequest};

use crate::{call::Call, notification::Outcome};

pub(crate) use {items::to_published_item, subscribe::subscription_notice};

/// Maximum number of items published or retracted, or nodes moved, in one request. Each one triggers a notification to
/// every subscriber.
pub(crate) const CHANGES_MAX: usize = 100;
/// Maximum number of affiliations or subscriptions changed in one request, which blocks other writes to the node while
/// it runs.
const ENTRIES_MAX: usize = 1_000;
/// Maximum length of an affiliated or subscribed JID. It bounds memory use, since a node's affiliations and
/// subscriptions are loaded in full.
const JID_BYTES_MAX: usize = 256;

/// Checks the number of items or nodes that a request changes.
fn check_changes(count: usize) -> Result<(), StanzaError> {
    check_count(count, CHANGES_MAX, "items or nodes")
}

/// Checks the number of affiliations or subscriptions that a request changes.
fn check_entries(count: usize) -> Result<(), StanzaError> {
    check_count(count, ENTRIES_MAX, "affiliations or subscriptions")
}

fn check_count(count: usize, max: usize, things: &str) -> Result<(), StanzaError> {
    if count <= max {
        return Ok(());
    }
    let text = format!("a request can change at most {max} {things}; split it into several requests");
    Err(StanzaError::with_text(Condition::PolicyViolation, text))
}

/// Dispatches a request to its handler.
pub(crate) async fn handle(call: &Call<'_>, request: NodeRequest) -> Result<Outcome, StanzaError> {
    match request {
        NodeRequest::Items {
            node,
            ids,
            max_items,
            page,
        } => items::run(call, &node, &ids, max_items, page).await,
        NodeRequest::OwnSubscriptions { node } => subscriptions::own(call, node.as_deref()).await,
        NodeRequest::OwnAffiliations { node } => affiliations::own(call, node.as_deref()).await,
        NodeRequest::GetOptions { node, jid } => options::get(call, &node, &jid).await,
        NodeRequest::SetOptions { node, jid, form } => options::set(call, &node, &jid, &form).await,
        NodeRequest::DefaultOptions => options::default(call),
        NodeRequest::Subscribe { node, jid, options } => {
            subscribe::subscribe(call, &node, &jid, options.as_ref()).await
        }
        NodeRequest::Unsubscribe { node, jid } => subscribe::unsubscribe(call, &node, &jid).await,
        NodeRequest::Publish { node, items, options } => publish::run(call, &node, items, options.as_ref()).await,
        NodeRequest::Retract { node, ids, notifies } => retract::run(call, &node, &ids, notifies).await,
        NodeRequest::Create { node, config } => create::run(call, node, config.as_ref()).await,
        NodeRequest::GetConfig { node } => configure::get(call, &node).await,
        NodeRequest::SetConfig { node, form } => configure::set(call, &node, form.as_ref()).await,
        NodeRequest::DefaultConfig { kind } => configure::default(call, kind),
        NodeRequest::Delete { node, successor } => delete::delete(call, &node, successor).await,
        NodeRequest::Purge { node } => delete::purge(call, &node).await,
        NodeRequest::GetSubscriptions { node } => subscriptions::get(call, &node).await,
        NodeRequest::SetSubscriptions { node, changes } => subscriptions::set(call, &node, changes).await,
        NodeRequest::GetAffiliations { node } => affiliations::get(call, &node).await,
        NodeRequest::SetAffiliations { node, changes } => affiliations::set(call, &node, changes).await,
    }
}

/// Rejects a JID that is too long for a node's affiliation or subscription list.
fn check_jid_length(jid: &str) -> Result<(), StanzaError> {
    if jid.len() > JID_BYTES_MAX {
        let text = format!("an affiliated or subscribed JID must be at most {JID_BYTES_MAX} bytes");
        return Err(StanzaError::with_text(Condition::PolicyViolation, text));
    }
    Ok(())
}
