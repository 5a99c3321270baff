//! Listing and managing affiliations (XEP-0060 §5.7, §8.9).

use std::collections::HashMap;

use protocol::{
    Condition, Element, Jid, Stanza, StanzaError, ns,
    xep::pubsub::{Affiliation, SubscriptionState},
};
use storage::{PubsubAffiliation, PubsubSubscription, PubsubTransaction};

use super::{check_entries, check_jid_length, subscribe::subscription_notice};
use crate::{call::RequestContext, node::Node, notification::Outcome, permissions::Action};

/// Maximum number of affiliations per node.
const MAX_AFFILIATIONS: usize = 10_000;

/// Lists the sender's affiliations, optionally limited to one node (§5.7).
pub(super) async fn list_own(ctx: &RequestContext<'_>, node: Option<&str>) -> Result<Outcome, StanzaError> {
    let rows = match ctx.owner.jid.as_str() == ctx.sender_bare_jid() {
        true => implicit_affiliations(ctx).await?,
        false => {
            let pubsub = ctx.cx.storage().pubsub();
            ctx.map_db_err(
                pubsub
                    .entity_affiliations(&ctx.owner.stored.jid, ctx.sender_bare_jid())
                    .await,
            )?
        }
    };
    if rows.is_empty() && ctx.is_stranger() {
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
async fn implicit_affiliations(ctx: &RequestContext<'_>) -> Result<Vec<PubsubAffiliation>, StanzaError> {
    const BATCH_SIZE: u32 = 200;
    let pubsub = ctx.cx.storage().pubsub();
    let mut rows = Vec::new();
    let mut after = String::new();
    loop {
        let nodes = ctx.map_db_err(
            pubsub
                .nodes(ctx.sender_bare_jid(), ctx.sender_bare_jid(), &after, BATCH_SIZE)
                .await,
        )?;
        rows.extend(
            nodes
                .iter()
                .map(|(node, _)| owner_row(&node.name, ctx.sender_bare_jid())),
        );
        match nodes.last() {
            Some((last, _)) if nodes.len() == BATCH_SIZE as usize => last.name.clone_into(&mut after),
            _ => return Ok(rows),
        }
    }
}

fn owner_row(node: &str, jid: &str) -> PubsubAffiliation {
    PubsubAffiliation {
        node: node.to_owned(),
        jid: jid.to_owned(),
        affiliation: Affiliation::Owner.as_str().to_owned(),
    }
}

/// Lists a node's affiliations, including the implicit owner of a PEP node (§8.9.1).
pub(super) async fn get(ctx: &RequestContext<'_>, name: &str) -> Result<Outcome, StanzaError> {
    let node = ctx.read_node(name, Action::Manage).await?;
    let _lock = ctx.list_lock.lock().await;
    let mut rows = ctx.map_db_err(ctx.cx.storage().pubsub().affiliations(&node.stored).await)?;
    if !ctx.owner.is_service() {
        rows.retain(|row| row.jid != ctx.owner.jid.as_str());
        rows.insert(0, owner_row(name, ctx.owner.jid.as_str()));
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
pub(super) async fn set(
    ctx: &RequestContext<'_>,
    name: &str,
    changes: Vec<(Jid, Affiliation)>,
) -> Result<Outcome, StanzaError> {
    check_entries(changes.len())?;
    let mut tx = ctx.begin().await?;
    let node = ctx.node_for_update(&mut tx, name, Action::Manage).await?;
    let mut subscriptions: HashMap<String, Vec<Subscription>> = HashMap::new();
    for row in ctx.map_db_err(tx.subscriptions(&node.stored).await)? {
        if let Ok(subscriber) = row.jid.parse::<Jid>() {
            let entity_subscriptions = subscriptions.entry(subscriber.bare_str().to_owned()).or_default();
            entity_subscriptions.push(Subscription { jid: subscriber, row });
        }
    }

    let mut outcome = Outcome::default();
    for (jid, affiliation) in changes {
        let stored = if affiliation == Affiliation::None {
            None
        } else {
            Some(affiliation.as_str())
        };
        if stored.is_some() {
            check_jid_length(jid.bare_str())?;
        }
        ctx.map_db_err(tx.set_affiliation(&node.stored, jid.bare_str(), stored).await)?;
        let entity_subscriptions = subscriptions.get(jid.bare_str()).map(Vec::as_slice);
        outcome.messages.extend(
            update_subscriptions(
                ctx,
                &mut tx,
                &node,
                entity_subscriptions.unwrap_or_default(),
                affiliation,
            )
            .await?,
        );
    }

    let rows = ctx.map_db_err(tx.affiliations(&node.stored).await)?;
    if rows.len() > MAX_AFFILIATIONS {
        let text = format!("a node can have at most {MAX_AFFILIATIONS} affiliations");
        return Err(StanzaError::with_text(Condition::PolicyViolation, text));
    }
    let is_owner = |row: &PubsubAffiliation| row.affiliation == Affiliation::Owner.as_str();
    if ctx.owner.is_service() && !rows.iter().any(is_owner) {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "the node must have at least one owner",
        ));
    }
    ctx.commit(tx).await?;
    Ok(outcome)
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
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    node: &Node,
    subscriptions: &[Subscription],
    affiliation: Affiliation,
) -> Result<Vec<Stanza>, StanzaError> {
    let state = match affiliation {
        Affiliation::Outcast => SubscriptionState::None,
        Affiliation::Owner | Affiliation::Publisher | Affiliation::Member => SubscriptionState::Subscribed,
        Affiliation::None | Affiliation::PublishOnly => return Ok(Vec::new()),
    };
    let mut messages = Vec::new();
    for Subscription { jid, row } in subscriptions
        .iter()
        .filter(|subscription| subscription.row.state != state.as_str())
    {
        match state {
            SubscriptionState::None => {
                ctx.map_db_err(tx.unsubscribe(&node.stored, &row.jid).await)?;
            }
            _ => {
                let row = PubsubSubscription {
                    state: state.as_str().to_owned(),
                    ..row.clone()
                };
                ctx.map_db_err(tx.subscribe(&node.stored, jid.bare_str(), &row).await)?;
            }
        }
        messages.push(subscription_notice(&ctx.owner.jid, jid, node.name(), jid, state));
    }
    Ok(messages)
}
