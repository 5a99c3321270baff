//! Subscribing and unsubscribing (XEP-0060 §6.1, §6.2).

use protocol::{
    Condition, Element, Jid, MessageType, Stanza, StanzaError, ns,
    xep::{
        data_forms::Form,
        pubsub::{Event, LastItem, Problem, SubscriptionOptions, SubscriptionState, unsupported},
    },
};
use storage::{ItemStart, PubsubChange, PubsubSubscription};

use crate::{
    approval,
    call::Call,
    last_items,
    node::{self, Node},
    notification::{Audience, Outcome, OwnerMessages},
    random_id,
    rights::Action,
};

/// Maximum number of subscriptions to a node across one entity's resources, so that it cannot take every slot.
const PER_ENTITY_MAX: u64 = 20;

/// Subscribes one of the sender's JIDs (§6.1), and sends it the last published item if the node's configuration calls
/// for that.
pub(super) async fn subscribe(
    call: &Call<'_>,
    name: &str,
    jid: &Jid,
    form: Option<&Form>,
) -> Result<Outcome, StanzaError> {
    let mut change = call.begin().await?;
    let node = call.node(&mut change, name, Action::Subscribe).await?;
    call.check_own_jid(&node, jid, Problem::InvalidJid)?;
    super::check_jid_length(jid.as_str())?;
    if call.actor.is_guest {
        let text = "guests cannot subscribe because their addresses are temporary";
        return Err(StanzaError::with_text(Condition::Forbidden, text));
    }
    if !node.config.allows_subscriptions {
        return Err(unsupported("subscribe"));
    }

    let existing = call.map_db_err(change.subscription(&node.stored, jid.as_str()).await)?;
    let (state, mut options) = match &existing {
        Some(row) => (
            node::parse_subscription(Some(&row.state)),
            SubscriptionOptions::from_stored(&row.options),
        ),
        None => (
            initial_state(call, &mut change, &node).await?,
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
    call.map_db_err(change.subscribe(&node.stored, call.bare(), &row).await)?;
    let to_owners = match existing {
        Some(_) => None,
        None => owner_messages(call, &mut change, &node, jid, state).await?,
    };
    call.commit(change).await?;

    let mut done = Outcome::from(Element::new("pubsub", ns::PUBSUB).child(subscription_element(ns::PUBSUB, &row)));
    done.to_owners = to_owners;
    if state == SubscriptionState::Subscribed {
        let last = last_item(call, &node).await;
        done.messages.extend(last.map(|last| last.to(jid.clone())));
    }
    Ok(done)
}

/// Checks the subscription limits and returns a new subscription's state, which is pending unless the sender can
/// already read the node.
async fn initial_state(
    call: &Call<'_>,
    change: &mut PubsubChange,
    node: &Node,
) -> Result<SubscriptionState, StanzaError> {
    let count = call.map_db_err(change.count_subscriptions(&node.stored).await)?;
    let own = call.map_db_err(change.count_subscriptions_of(&node.stored, call.bare()).await)?;
    if count >= call.settings.max_subscriptions as u64 || own >= PER_ENTITY_MAX {
        return Err(Problem::TooManySubscriptions.into());
    }
    call.check_subscription_quota(change, node, count).await?;
    Ok(match call.check(Action::Read, node) {
        Ok(()) => SubscriptionState::Subscribed,
        Err(_) => SubscriptionState::Pending,
    })
}

/// Removes one of the sender's subscriptions (§6.2).
pub(super) async fn unsubscribe(call: &Call<'_>, name: &str, jid: &Jid) -> Result<Outcome, StanzaError> {
    let mut change = call.begin().await?;
    let node = call.find(&mut change, name).await?.ok_or(Condition::ItemNotFound)?;
    call.check_own_jid(&node, jid, Condition::Forbidden)?;
    if !call.map_db_err(change.unsubscribe(&node.stored, jid.as_str()).await)? {
        // Strangers must not learn that the node exists.
        call.check(Action::Subscribe, &node)?;
        return Err(Problem::NoSubscription.into());
    }
    let to_owners = owner_messages(call, &mut change, &node, jid, SubscriptionState::None).await?;
    call.commit(change).await?;
    Ok(Outcome {
        to_owners,
        ..Outcome::default()
    })
}

/// Builds the messages for a node's owners: an approval request, or a subscription notice if those are enabled.
async fn owner_messages(
    call: &Call<'_>,
    change: &mut PubsubChange,
    node: &Node,
    jid: &Jid,
    state: SubscriptionState,
) -> Result<Option<OwnerMessages>, StanzaError> {
    let is_request = state == SubscriptionState::Pending;
    if !is_request && !node.config.notifies_subscriptions {
        return Ok(None);
    }
    // Rate limit these messages, so that strangers cannot flood the owners by subscribing repeatedly.
    match (is_request, call.owner.is_service()) {
        // A service's notices are exempt, because their recipients already limit them like any stranger's headlines.
        (false, true) => {}
        _ if call.charge_request(node) => {}
        // Over the limit, a PEP node rejects the subscription, since its owner would never learn of the request. Only a
        // service lets owners retrieve pending subscriptions later (§8.7).
        (true, false) => return Err(Problem::TooManySubscriptions.into()),
        _ => return Ok(None),
    }

    let audience = call.map_db_err(Audience::read(change, node).await)?;
    let from = &call.owner.jid;
    let others = audience.owners().filter_map(|owner| owner.parse::<Jid>().ok());
    let own = (!call.owner.is_service()).then(|| from.clone());
    let messages = own.into_iter().chain(others).map(|owner| match is_request {
        true => approval::request(from, &owner, node.name(), jid),
        false => subscription_notice(from, &owner, node.name(), jid, state),
    });
    Ok(Some(OwnerMessages {
        responsible: call.owner.responsible_for(node),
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
pub(super) async fn last_item(call: &Call<'_>, node: &Node) -> Option<Stanza> {
    if node.config.last_item == LastItem::Never {
        return None;
    }
    let pubsub = call.cx.storage().pubsub();
    let found = pubsub.items(&node.stored, ItemStart::Before(i64::MAX), 1).await;
    // The subscription is already committed, so an error here must not fail the request.
    let item = call.map_db_err(found).ok()?.into_iter().next()?;
    Some(last_items::message(&call.owner.jid, node, item))
}

/// Builds a `<subscription/>` element in its parent's namespace `ns`.
pub(super) fn subscription_element(ns: &str, row: &PubsubSubscription) -> Element {
    Element::new("subscription", ns)
        .attr("node", &row.node)
        .attr("jid", &row.jid)
        .attr("subscription", &row.state)
}
