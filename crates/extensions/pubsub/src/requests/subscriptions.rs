//! Listing and managing subscriptions (XEP-0060 §5.6, §8.8).

use protocol::{
    Condition, Element, Jid, StanzaError, ns,
    xep::pubsub::{Problem, SubscriptionOptions, SubscriptionState},
};
use storage::PubsubSubscription;

use super::{
    check_entries, check_jid_length,
    subscribe::{last_item, subscription_element, subscription_notice},
};
use crate::{call::RequestContext, notification::Outcome, permissions::Action};

/// Lists the sender's subscriptions, optionally limited to one node (§5.6).
pub(super) async fn list_own(ctx: &RequestContext<'_>, node: Option<&str>) -> Result<Outcome, StanzaError> {
    let pubsub = ctx.cx.storage().pubsub();
    let rows = ctx.map_db_err(
        pubsub
            .entity_subscriptions(&ctx.owner.stored.jid, ctx.sender_bare_jid(), node)
            .await,
    )?;
    if rows.is_empty() && ctx.is_stranger() {
        return Err(Condition::ItemNotFound.into());
    }
    let list = Element::new("subscriptions", ns::PUBSUB).maybe_attr("node", node);
    let list = list.children_from(rows.iter().map(|row| subscription_element(ns::PUBSUB, row)));
    Ok(Element::new("pubsub", ns::PUBSUB).child(list).into())
}

/// Lists a node's subscriptions (§8.8.1). Pending ones are omitted, since they are retrieved separately.
pub(super) async fn get(ctx: &RequestContext<'_>, name: &str) -> Result<Outcome, StanzaError> {
    let node = ctx.read_node(name, Action::Manage).await?;
    let _lock = ctx.list_lock.lock().await;
    let rows = ctx.map_db_err(ctx.cx.storage().pubsub().subscriptions(&node.stored).await)?;
    let approved = rows
        .iter()
        .filter(|row| row.state != SubscriptionState::Pending.as_str());
    let entries = approved.map(|row| {
        Element::new("subscription", ns::PUBSUB_OWNER)
            .attr("jid", &row.jid)
            .attr("subscription", &row.state)
    });
    let list = Element::new("subscriptions", ns::PUBSUB_OWNER).attr("node", name);
    Ok(Element::new("pubsub", ns::PUBSUB_OWNER)
        .child(list.children_from(entries))
        .into())
}

/// Modifies subscriptions atomically and notifies the affected subscribers (§8.8.2). Users who have blocked the sender
/// are never subscribed.
pub(super) async fn set(
    ctx: &RequestContext<'_>,
    name: &str,
    changes: Vec<(Jid, SubscriptionState)>,
) -> Result<Outcome, StanzaError> {
    check_entries(changes.len())?;
    ctx.read_node(name, Action::Manage).await?;
    let changes = without_blocked(ctx, changes).await?;

    let mut tx = ctx.begin().await?;
    let node = ctx.node_for_update(&mut tx, name, Action::Manage).await?;
    let mut count = ctx.map_db_err(tx.count_subscriptions(&node.stored).await)?;
    let mut outcome = Outcome::default();
    let mut approved = Vec::new();
    for (jid, state) in changes {
        let existing = ctx.map_db_err(tx.subscription(&node.stored, jid.as_str()).await)?;
        let before = existing
            .as_ref()
            .map_or(SubscriptionState::None.as_str(), |row| row.state.as_str());
        if before == state.as_str() {
            continue;
        }
        if state == SubscriptionState::None {
            ctx.map_db_err(tx.unsubscribe(&node.stored, jid.as_str()).await)?;
            count = count.saturating_sub(1);
        } else {
            if before == SubscriptionState::Pending.as_str() {
                approved.push(jid.clone());
            }
            if existing.is_none() {
                check_jid_length(jid.as_str())?;
                if count >= ctx.settings.max_subscriptions as u64 {
                    return Err(Problem::TooManySubscriptions.into());
                }
                count += 1;
            }
            // Mark subscriptions that the subscriber did not ask for, since stricter checks apply to their
            // notifications.
            let default_options = SubscriptionOptions {
                is_unrequested: true,
                ..SubscriptionOptions::default()
            };
            let options = existing.map_or_else(|| default_options.to_stored(), |row| row.options);
            let row = PubsubSubscription {
                node: name.to_owned(),
                jid: jid.to_string(),
                state: state.as_str().to_owned(),
                options,
            };
            ctx.map_db_err(tx.subscribe(&node.stored, jid.bare_str(), &row).await)?;
        }
        outcome
            .messages
            .push(subscription_notice(&ctx.owner.jid, &jid, name, &jid, state));
    }
    ctx.commit(tx).await?;

    // Approved requesters are new subscribers, so they receive the last item.
    if !approved.is_empty()
        && let Some(last) = last_item(ctx, &node).await
    {
        outcome
            .messages
            .extend(approved.into_iter().map(|jid| last.clone().to(jid)));
    }
    Ok(outcome)
}

/// Drops changes that would subscribe a user who has blocked the sender.
async fn without_blocked(
    ctx: &RequestContext<'_>,
    mut changes: Vec<(Jid, SubscriptionState)>,
) -> Result<Vec<(Jid, SubscriptionState)>, StanzaError> {
    let subscribers = changes.iter().filter(|(_, state)| *state != SubscriptionState::None);
    let subscribers: Vec<Jid> = subscribers.map(|(jid, _)| jid.to_bare()).collect();
    let blockers = ctx.map_db_err(ctx.cx.find_blocking(&subscribers, &ctx.actor.jid).await)?;
    changes.retain(|(jid, state)| *state == SubscriptionState::None || !blockers.contains(&jid.to_bare()));
    Ok(changes)
}
