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
use crate::{call::Call, notification::Outcome, rights::Action};

/// Lists the sender's subscriptions, optionally limited to one node (§5.6).
pub(super) async fn own(call: &Call<'_>, node: Option<&str>) -> Result<Outcome, StanzaError> {
    let pubsub = call.cx.storage().pubsub();
    let rows = call.map_db_err(pubsub.subscriptions_of(&call.owner.stored.jid, call.bare(), node).await)?;
    if rows.is_empty() && call.is_stranger() {
        return Err(Condition::ItemNotFound.into());
    }
    let list = Element::new("subscriptions", ns::PUBSUB).maybe_attr("node", node);
    let list = list.children_from(rows.iter().map(|row| subscription_element(ns::PUBSUB, row)));
    Ok(Element::new("pubsub", ns::PUBSUB).child(list).into())
}

/// Lists a node's subscriptions (§8.8.1). Pending ones are omitted, since they are retrieved separately.
pub(super) async fn get(call: &Call<'_>, name: &str) -> Result<Outcome, StanzaError> {
    let node = call.read(name, Action::Manage).await?;
    let _lock = call.list_lock.lock().await;
    let rows = call.map_db_err(call.cx.storage().pubsub().subscriptions(&node.stored).await)?;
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
    call: &Call<'_>,
    name: &str,
    changes: Vec<(Jid, SubscriptionState)>,
) -> Result<Outcome, StanzaError> {
    check_entries(changes.len())?;
    call.read(name, Action::Manage).await?;
    let changes = without_blocked(call, changes).await?;

    let mut change = call.begin().await?;
    let node = call.node(&mut change, name, Action::Manage).await?;
    let mut count = call.map_db_err(change.count_subscriptions(&node.stored).await)?;
    let mut done = Outcome::default();
    let mut approved = Vec::new();
    for (jid, state) in changes {
        let existing = call.map_db_err(change.subscription(&node.stored, jid.as_str()).await)?;
        let before = existing
            .as_ref()
            .map_or(SubscriptionState::None.as_str(), |row| row.state.as_str());
        if before == state.as_str() {
            continue;
        }
        if state == SubscriptionState::None {
            call.map_db_err(change.unsubscribe(&node.stored, jid.as_str()).await)?;
            count = count.saturating_sub(1);
        } else {
            if before == SubscriptionState::Pending.as_str() {
                approved.push(jid.clone());
            }
            if existing.is_none() {
                check_jid_length(jid.as_str())?;
                if count >= call.settings.max_subscriptions as u64 {
                    return Err(Problem::TooManySubscriptions.into());
                }
                count += 1;
            }
            // Mark subscriptions that the subscriber did not ask for, since stricter checks apply to their
            // notifications.
            let unrequested = SubscriptionOptions {
                is_unrequested: true,
                ..SubscriptionOptions::default()
            };
            let options = existing.map_or_else(|| unrequested.to_stored(), |row| row.options);
            let row = PubsubSubscription {
                node: name.to_owned(),
                jid: jid.to_string(),
                state: state.as_str().to_owned(),
                options,
            };
            call.map_db_err(change.subscribe(&node.stored, jid.bare_str(), &row).await)?;
        }
        done.messages
            .push(subscription_notice(&call.owner.jid, &jid, name, &jid, state));
    }
    call.commit(change).await?;

    // Approved requesters are new subscribers, so they receive the last item.
    if !approved.is_empty()
        && let Some(last) = last_item(call, &node).await
    {
        done.messages
            .extend(approved.into_iter().map(|jid| last.clone().to(jid)));
    }
    Ok(done)
}

/// Drops changes that would subscribe a user who has blocked the sender.
async fn without_blocked(
    call: &Call<'_>,
    mut changes: Vec<(Jid, SubscriptionState)>,
) -> Result<Vec<(Jid, SubscriptionState)>, StanzaError> {
    let subscribers = changes.iter().filter(|(_, state)| *state != SubscriptionState::None);
    let subscribers: Vec<Jid> = subscribers.map(|(jid, _)| jid.to_bare()).collect();
    let blocking = call.map_db_err(call.cx.find_blocking(&subscribers, &call.actor.jid).await)?;
    changes.retain(|(jid, state)| *state == SubscriptionState::None || !blocking.contains(&jid.to_bare()));
    Ok(changes)
}
