//! Listing and managing affiliations (XEP-0060 §5.7, §8.9).

use std::collections::HashMap;

use protocol::{
    Condition, Element, Jid, Stanza, StanzaError, ns,
    xep::pubsub::{Affiliation, SubscriptionState},
};
use storage::{PubsubAffiliation, PubsubChange, PubsubSubscription};

use super::{check_entries, check_jid_length, subscribe::subscription_notice};
use crate::{call::Call, node::Node, notification::Outcome, rights::Action};

/// Maximum number of affiliations per node.
const AFFILIATIONS_MAX: usize = 10_000;

/// Lists the sender's affiliations, optionally limited to one node (§5.7).
pub(super) async fn own(call: &Call<'_>, node: Option<&str>) -> Result<Outcome, StanzaError> {
    let rows = match call.owner.jid.as_str() == call.bare() {
        true => implicit_affiliations(call).await?,
        false => {
            let pubsub = call.cx.storage().pubsub();
            call.map_db_err(pubsub.affiliations_of(&call.owner.stored.jid, call.bare()).await)?
        }
    };
    if rows.is_empty() && call.is_stranger() {
        return Err(Condition::ItemNotFound.into());
    }
    let rows = rows.iter().filter(|row| node.is_none_or(|node| row.node == node));
    let entries = rows.map(|row| {
        Element::new("affiliation", ns::PUBSUB)
            .attr("node", &row.node)
            .attr("affiliation", &row.affiliation)
    });
    let list = Element::new("affiliations", ns::PUBSUB).maybe_attr("node", node);
    Ok(Element::new("pubsub", ns::PUBSUB)
        .child(list.children_from(entries))
        .into())
}

/// Synthesizes an account's owner affiliations with its PEP nodes, which are not stored in the database.
async fn implicit_affiliations(call: &Call<'_>) -> Result<Vec<PubsubAffiliation>, StanzaError> {
    const BATCH_SIZE: u32 = 200;
    let pubsub = call.cx.storage().pubsub();
    let mut rows = Vec::new();
    let mut after = String::new();
    loop {
        let nodes = call.map_db_err(pubsub.nodes(call.bare(), call.bare(), &after, BATCH_SIZE).await)?;
        rows.extend(nodes.iter().map(|(node, _)| owner(&node.name, call.bare())));
        match nodes.last() {
            Some((last, _)) if nodes.len() == BATCH_SIZE as usize => last.name.clone_into(&mut after),
            _ => return Ok(rows),
        }
    }
}

fn owner(node: &str, jid: &str) -> PubsubAffiliation {
    PubsubAffiliation {
        node: node.to_owned(),
        jid: jid.to_owned(),
        affiliation: Affiliation::Owner.as_str().to_owned(),
    }
}

/// Lists a node's affiliations, including the implicit owner of a PEP node (§8.9.1).
pub(super) async fn get(call: &Call<'_>, name: &str) -> Result<Outcome, StanzaError> {
    let node = call.read(name, Action::Manage).await?;
    let _lock = call.list_lock.lock().await;
    let mut rows = call.map_db_err(call.cx.storage().pubsub().affiliations(&node.stored).await)?;
    if !call.owner.is_service() {
        rows.retain(|row| row.jid != call.owner.jid.as_str());
        rows.insert(0, owner(name, call.owner.jid.as_str()));
    }
    let entries = rows.iter().map(|row| {
        Element::new("affiliation", ns::PUBSUB_OWNER)
            .attr("jid", &row.jid)
            .attr("affiliation", &row.affiliation)
    });
    let list = Element::new("affiliations", ns::PUBSUB_OWNER).attr("node", name);
    Ok(Element::new("pubsub", ns::PUBSUB_OWNER)
        .child(list.children_from(entries))
        .into())
}

/// Modifies affiliations atomically (§8.9.2). Outcasts also lose their subscriptions.
pub(super) async fn set(call: &Call<'_>, name: &str, changes: Vec<(Jid, Affiliation)>) -> Result<Outcome, StanzaError> {
    check_entries(changes.len())?;
    let mut change = call.begin().await?;
    let node = call.node(&mut change, name, Action::Manage).await?;
    let mut subscriptions: HashMap<String, Vec<Subscription>> = HashMap::new();
    for row in call.map_db_err(change.subscriptions(&node.stored).await)? {
        if let Ok(address) = row.jid.parse::<Jid>() {
            let own = subscriptions.entry(address.bare_str().to_owned()).or_default();
            own.push(Subscription { jid: address, row });
        }
    }

    let mut done = Outcome::default();
    for (jid, affiliation) in changes {
        let stored = if affiliation == Affiliation::None {
            None
        } else {
            Some(affiliation.as_str())
        };
        if stored.is_some() {
            check_jid_length(jid.bare_str())?;
        }
        call.map_db_err(change.affiliate(&node.stored, jid.bare_str(), stored).await)?;
        let own = subscriptions.get(jid.bare_str()).map(Vec::as_slice);
        done.messages
            .extend(update_subscriptions(call, &mut change, &node, own.unwrap_or_default(), affiliation).await?);
    }

    let rows = call.map_db_err(change.affiliations(&node.stored).await)?;
    if rows.len() > AFFILIATIONS_MAX {
        let text = format!("a node can have at most {AFFILIATIONS_MAX} affiliations");
        return Err(StanzaError::with_text(Condition::PolicyViolation, text));
    }
    let is_owner = |row: &PubsubAffiliation| row.affiliation == Affiliation::Owner.as_str();
    if call.owner.is_service() && !rows.iter().any(is_owner) {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "the node must have at least one owner",
        ));
    }
    call.commit(change).await?;
    Ok(done)
}

/// A stored subscription with its parsed JID.
struct Subscription {
    jid: Jid,
    row: PubsubSubscription,
}

/// Updates an entity's subscriptions to match its new affiliation (§8.7), and returns the notices to send.
///
/// If the entity can now read the node, its pending subscriptions are approved. If it is now an outcast, all its
/// subscriptions are removed.
async fn update_subscriptions(
    call: &Call<'_>,
    change: &mut PubsubChange,
    node: &Node,
    own: &[Subscription],
    affiliation: Affiliation,
) -> Result<Vec<Stanza>, StanzaError> {
    let state = match affiliation {
        Affiliation::Outcast => SubscriptionState::None,
        Affiliation::Owner | Affiliation::Publisher | Affiliation::Member => SubscriptionState::Subscribed,
        Affiliation::None | Affiliation::PublishOnly => return Ok(Vec::new()),
    };
    let mut messages = Vec::new();
    for Subscription { jid, row } in own.iter().filter(|subscription| subscription.row.state != state.as_str()) {
        match state {
            SubscriptionState::None => {
                call.map_db_err(change.unsubscribe(&node.stored, &row.jid).await)?;
            }
            _ => {
                let row = PubsubSubscription {
                    state: state.as_str().to_owned(),
                    ..row.clone()
                };
                call.map_db_err(change.subscribe(&node.stored, jid.bare_str(), &row).await)?;
            }
        }
        messages.push(subscription_notice(&call.owner.jid, jid, node.name(), jid, state));
    }
    Ok(messages)
}
