//! Requests about nodes: one file for each kind. Each checks the sender's rights, changes the nodes in one transaction,
//! and returns the answer with the notifications to send.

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

use crate::{call::Call, notification::Done};

pub(crate) use {items::published, subscribe::about};

/// Maximum number of items that one request publishes or removes, and of nodes that it moves. Each causes a notification for
/// every subscriber.
pub(crate) const CHANGES_MAX: usize = 100;
/// Maximum number of affiliations or subscriptions that one request changes. Other changes of the node wait meanwhile.
const ENTRIES_MAX: usize = 1_000;
/// Maximum length of an address with an affiliation or a subscription, in bytes. The lists of a node are read as a whole.
const ADDRESS_BYTES_MAX: usize = 256;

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
    let text = format!("one request can change at most {max} {things}; send several requests");
    Err(StanzaError::with_text(Condition::PolicyViolation, text))
}

/// Handles a request.
pub(crate) async fn handle(call: &Call<'_>, request: NodeRequest) -> Result<Done, StanzaError> {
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

/// Refuses an address that is too long for the lists of a node.
fn check_address(address: &str) -> Result<(), StanzaError> {
    if address.len() > ADDRESS_BYTES_MAX {
        let text = format!("an address in the lists of a node may have at most {ADDRESS_BYTES_MAX} bytes");
        return Err(StanzaError::with_text(Condition::PolicyViolation, text));
    }
    Ok(())
}
