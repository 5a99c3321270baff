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

use crate::{call::RequestContext, notification::Outcome};

pub(crate) use {items::to_published_item, subscribe::subscription_notice};

/// Maximum number of items published or retracted, or nodes moved, in one request. Each one triggers a notification to
/// every subscriber.
pub(crate) const MAX_CHANGES: usize = 100;
/// Maximum number of affiliations or subscriptions changed in one request, which blocks other writes to the node while
/// it runs.
const MAX_ENTRIES: usize = 1_000;
/// Maximum length of an affiliated or subscribed JID. It bounds memory use, since a node's affiliations and
/// subscriptions are loaded in full.
const MAX_JID_BYTES: usize = 256;

/// Checks the number of items or nodes that a request changes.
fn check_batch_size(count: usize) -> Result<(), StanzaError> {
    check_count(count, MAX_CHANGES, "items or nodes")
}

/// Checks the number of affiliations or subscriptions that a request changes.
fn check_entries(count: usize) -> Result<(), StanzaError> {
    check_count(count, MAX_ENTRIES, "affiliations or subscriptions")
}

fn check_count(count: usize, max: usize, noun: &str) -> Result<(), StanzaError> {
    if count <= max {
        return Ok(());
    }
    let text = format!("a request can change at most {max} {noun}; split it into several requests");
    Err(StanzaError::with_text(Condition::PolicyViolation, text))
}

/// Dispatches a request to its handler.
pub(crate) async fn handle(ctx: &RequestContext<'_>, request: NodeRequest) -> Result<Outcome, StanzaError> {
    match request {
        NodeRequest::Items {
            node,
            ids,
            max_items,
            page,
        } => items::run(ctx, &node, &ids, max_items, page).await,
        NodeRequest::OwnSubscriptions { node } => subscriptions::list_own(ctx, node.as_deref()).await,
        NodeRequest::OwnAffiliations { node } => affiliations::list_own(ctx, node.as_deref()).await,
        NodeRequest::GetOptions { node, jid } => options::get(ctx, &node, &jid).await,
        NodeRequest::SetOptions { node, jid, form } => options::set(ctx, &node, &jid, &form).await,
        NodeRequest::DefaultOptions => options::default(ctx),
        NodeRequest::Subscribe { node, jid, options } => subscribe::subscribe(ctx, &node, &jid, options.as_ref()).await,
        NodeRequest::Unsubscribe { node, jid } => subscribe::unsubscribe(ctx, &node, &jid).await,
        NodeRequest::Publish { node, items, options } => publish::run(ctx, &node, items, options.as_ref()).await,
        NodeRequest::Retract { node, ids, notifies } => retract::run(ctx, &node, &ids, notifies).await,
        NodeRequest::Create { node, config } => create::run(ctx, node, config.as_ref()).await,
        NodeRequest::GetConfig { node } => configure::get(ctx, &node).await,
        NodeRequest::SetConfig { node, form } => configure::set(ctx, &node, form.as_ref()).await,
        NodeRequest::DefaultConfig { kind } => configure::default(ctx, kind),
        NodeRequest::Delete { node, redirect_uri } => delete::delete(ctx, &node, redirect_uri).await,
        NodeRequest::Purge { node } => delete::purge(ctx, &node).await,
        NodeRequest::GetSubscriptions { node } => subscriptions::get(ctx, &node).await,
        NodeRequest::SetSubscriptions { node, changes } => subscriptions::set(ctx, &node, changes).await,
        NodeRequest::GetAffiliations { node } => affiliations::get(ctx, &node).await,
        NodeRequest::SetAffiliations { node, changes } => affiliations::set(ctx, &node, changes).await,
    }
}

/// Rejects a JID that is too long for a node's affiliation or subscription list.
fn check_jid_length(jid: &str) -> Result<(), StanzaError> {
    if jid.len() > MAX_JID_BYTES {
        let text = format!("an affiliated or subscribed JID must be at most {MAX_JID_BYTES} bytes");
        return Err(StanzaError::with_text(Condition::PolicyViolation, text));
    }
    Ok(())
}
