//! Subscribing and unsubscribing (XEP-0060 §6.1, §6.2).

use protocol::{
    Condition, Element, Jid, MessageType, Stanza, StanzaError, ns,
    xep::{
        data_forms::Form,
        pubsub::{Event, LastItem, Problem, SubscriptionOptions, SubscriptionState, unsupported},
    },
};
use storage::{ItemStart, PubsubSubscription, PubsubTransaction};

use crate::{
    approval,
    call::RequestContext,
    last_items,
    node::{self, Node},
    notification::{Audience, Outcome, OwnerMessages},
    permissions::Action,
    random_id,
};

/// Maximum number of subscriptions to a node across one entity's resources, so that it cannot take every slot.
const MAX_SUBSCRIPTIONS_PER_ENTITY: u64 = 20;

/// Subscribes one of the sender's JIDs (§6.1), and sends it the last published item if the node's configuration calls
/// for that.
pub(super) async fn subscribe(
    ctx: &RequestContext<'_>,
    name: &str,
    jid: &Jid,
    form: Option<&Form>,
) -> Result<Outcome, StanzaError> {
    let mut tx = ctx.begin().await?;
    let node = ctx.node_for_update(&mut tx, name, Action::Subscribe).await?;
    ctx.check_own_jid(&node, jid, Problem::InvalidJid)?;
    super::check_jid_length(jid.as_str())?;
    if ctx.actor.is_guest {
        let text = "guests cannot subscribe because their addresses are temporary";
        return Err(StanzaError::with_text(Condition::Forbidden, text));
    }
    if !node.config.allows_subscriptions {
        return Err(unsupported("subscribe"));
    }

    let existing = ctx.map_db_err(tx.subscription(&node.stored, jid.as_str()).await)?;
    let (state, mut options) = match &existing {
        Some(row) => (
            node::parse_subscription(Some(&row.state)),
            SubscriptionOptions::from_stored(&row.options),
        ),
        None => (
            initial_state(ctx, &mut tx, &node).await?,
            SubscriptionOptions::default(),
        ),
    };
    if existing.is_some() && state == SubscriptionState::Pending {
        return Err(Problem::PendingSubscription.into());
    }
    if let Some(form) = form {
        options.apply(form)?;
    }

    let row = PubsubSubscription {
        node: name.to_owned(),
        jid: jid.to_string(),
        state: state.as_str().to_owned(),
        options: options.to_stored(),
    };
    ctx.map_db_err(tx.subscribe(&node.stored, ctx.sender_bare_jid(), &row).await)?;
    let owner_notices = match existing {
        Some(_) => None,
        None => owner_messages(ctx, &mut tx, &node, jid, state).await?,
    };
    ctx.commit(tx).await?;

    let mut outcome = Outcome::from(Element::new("pubsub", ns::PUBSUB).child(subscription_element(ns::PUBSUB, &row)));
    outcome.owner_notices = owner_notices;
    if state == SubscriptionState::Subscribed {
        let last = last_item(ctx, &node).await;
        outcome.messages.extend(last.map(|last| last.to(jid.clone())));
    }
    Ok(outcome)
}

/// Checks the subscription limits and returns a new subscription's state, which is pending unless the sender can
/// already read the node.
async fn initial_state(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    node: &Node,
) -> Result<SubscriptionState, StanzaError> {
    let count = ctx.map_db_err(tx.count_subscriptions(&node.stored).await)?;
    let sender_count = ctx.map_db_err(tx.count_entity_subscriptions(&node.stored, ctx.sender_bare_jid()).await)?;
    if count >= ctx.settings.max_subscriptions as u64 || sender_count >= MAX_SUBSCRIPTIONS_PER_ENTITY {
        return Err(Problem::TooManySubscriptions.into());
    }
    ctx.check_subscription_quota(tx, node, count).await?;
    Ok(match ctx.check(Action::Read, node) {
        Ok(()) => SubscriptionState::Subscribed,
        Err(_) => SubscriptionState::Pending,
    })
}

/// Removes one of the sender's subscriptions (§6.2).
pub(super) async fn unsubscribe(ctx: &RequestContext<'_>, name: &str, jid: &Jid) -> Result<Outcome, StanzaError> {
    let mut tx = ctx.begin().await?;
    let node = ctx.find_node(&mut tx, name).await?.ok_or(Condition::ItemNotFound)?;
    ctx.check_own_jid(&node, jid, Condition::Forbidden)?;
    if !ctx.map_db_err(tx.unsubscribe(&node.stored, jid.as_str()).await)? {
        // Strangers must not learn that the node exists.
        ctx.check(Action::Subscribe, &node)?;
        return Err(Problem::NoSubscription.into());
    }
    let owner_notices = owner_messages(ctx, &mut tx, &node, jid, SubscriptionState::None).await?;
    ctx.commit(tx).await?;
    Ok(Outcome {
        owner_notices,
        ..Outcome::default()
    })
}

/// Builds the messages for a node's owners: an approval request, or a subscription notice if those are enabled.
async fn owner_messages(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    node: &Node,
    jid: &Jid,
    state: SubscriptionState,
) -> Result<Option<OwnerMessages>, StanzaError> {
    let needs_approval = state == SubscriptionState::Pending;
    if !needs_approval && !node.config.notifies_subscriptions {
        return Ok(None);
    }
    // Rate limit these messages, so that strangers cannot flood the owners by subscribing repeatedly.
    match (needs_approval, ctx.owner.is_service()) {
        // A service's notices are exempt, because their recipients already limit them like any stranger's headlines.
        (false, true) => {}
        _ if ctx.try_charge_owner_message(node) => {}
        // Over the limit, a PEP node rejects the subscription, since its owner would never learn of the request. Only a
        // service lets owners retrieve pending subscriptions later (§8.7).
        (true, false) => return Err(Problem::TooManySubscriptions.into()),
        _ => return Ok(None),
    }

    let audience = ctx.map_db_err(Audience::load(tx, node).await)?;
    let from = &ctx.owner.jid;
    let affiliated_owners = audience.owners().filter_map(|owner| owner.parse::<Jid>().ok());
    let implicit_owner = (!ctx.owner.is_service()).then(|| from.clone());
    let messages = implicit_owner
        .into_iter()
        .chain(affiliated_owners)
        .map(|owner| match needs_approval {
            true => approval::request(from, &owner, node.name(), jid),
            false => subscription_notice(from, &owner, node.name(), jid, state),
        });
    Ok(Some(OwnerMessages {
        charged_jid: ctx.owner.charged_jid(node),
        messages: messages.collect(),
    }))
}

/// Builds a notice that the subscription state of `jid` has changed (§8.8.4).
pub(crate) fn subscription_notice(from: &Jid, to: &Jid, node: &str, jid: &Jid, state: SubscriptionState) -> Stanza {
    let event = Event::Subscription(jid.clone(), state).to_element(node);
    let message = Stanza::message(MessageType::Headline).id(&random_id());
    message.from(from.clone()).to(to.clone()).child(&event)
}

/// Builds the unaddressed last-item notification for new subscribers, if they should receive one.
pub(super) async fn last_item(ctx: &RequestContext<'_>, node: &Node) -> Option<Stanza> {
    if node.config.last_item == LastItem::Never {
        return None;
    }
    let pubsub = ctx.cx.storage().pubsub();
    let found = pubsub.items(&node.stored, ItemStart::Before(i64::MAX), 1).await;
    // The subscription is already committed, so an error here must not fail the request.
    let item = ctx.map_db_err(found).ok()?.into_iter().next()?;
    Some(last_items::message(&ctx.owner.jid, node, item))
}

/// Builds a `<subscription/>` element in its parent's namespace `ns`.
pub(super) fn subscription_element(ns: &str, row: &PubsubSubscription) -> Element {
    Element::new("subscription", ns)
        .attr("node", &row.node)
        .attr("jid", &row.jid)
        .attr("subscription", &row.state)
}
