//! Server assist for Message Displayed Synchronization (XEP-0490 §4.5).
//!
//! A client adds its read position to the displayed marker that it sends to a contact or room. The server removes that
//! element and publishes it to the account's private PEP node, which notifies the user's other devices.
//!
//! The message is routed regardless of whether publishing succeeds, and a failure is not reported to the client. The
//! next marker for the same chat replaces the item anyway.

use std::sync::Arc;

use protocol::{
    Child, Condition, Jid, Kind, Stanza, StanzaError, ns,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        pubsub::{AccessModel, NewItem, NodeRequest},
    },
};
use router::{Account, Context, Router, RoutingState, Session, Verdict};
use tokio::time::Instant;

use crate::{Pubsub, engine::Engine, legacy, owner::Owner, requests, service::ServiceRequest, writer};

/// Rate limit cost of publishing, in bytes. It replaces the IQ that the client would otherwise have sent.
const PUBLISH_COST: usize = 512;

/// The pipeline stage that strips the read position from a client's message and publishes it.
///
/// It must run before the message is archived, copied or shown to a hook (§5.2).
pub fn sync_displayed<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    let (Kind::Message(_), Some(sender)) = (flow.stanza.kind, flow.sender_session) else {
        return Verdict::Continue;
    };
    let Some(displayed) = flow.stanza.find("displayed", ns::DISPLAYED).cloned() else {
        return Verdict::Continue;
    };
    flow.stanza.children.retain(|child| !child.is_in(ns::DISPLAYED));

    // An error only quotes another message, and the `to` of a multicast message does not identify a chat.
    let identifies_chat = !flow.stanza.kind.is_error() && !flow.stanza.has("addresses", ns::ADDRESSES);
    // Live chat continues during a database outage, so it must not queue up behind this write.
    let can_store = !sender.account.is_anonymous && !router.storage().is_unavailable();
    // Privileged components and API tokens send from the bare JID. Their permission covers messages, not private nodes.
    let is_own_client = !sender.jid.is_bare();
    let Some(pubsub) = router.features().find::<Pubsub>() else {
        return Verdict::Continue;
    };
    if !identifies_chat || !can_store || !is_own_client {
        return Verdict::Continue;
    }

    let chat = flow.stanza.to.as_ref().unwrap_or(&sender.account.jid);
    let mut update = Stanza::new(flow.stanza.kind).from(sender.jid.clone()).to(chat.clone());
    update.children.push(displayed);
    Verdict::wait(async move {
        let cx = router.context_for(Some(sender.account.jid.clone()));
        if let Err(error) = submit(pubsub.engine(), &cx, sender, &update).await {
            log_failure(&error);
        }
        Ok(true)
    })
}

/// Publishes `update` on the account's [writer], which orders it with the other devices' updates.
async fn submit(engine: &Arc<Engine>, cx: &Context, sender: &Session, update: &Stanza) -> Result<(), StanzaError> {
    sender.add_cost(PUBLISH_COST);
    let write = ServiceRequest {
        stanza: update,
        is_guest: false,
        start_deadline: None,
    };
    let writer = writer::for_account(cx, &sender.account.jid);
    match writer::forward(cx, writer, &write).await {
        Some(forwarded) => forwarded.map(drop),
        None => publish(engine, cx, &sender.account, update, None).await,
    }
}

/// Publishes an update that a peer forwarded. The write is never started after `deadline`.
pub(crate) async fn handle_forwarded(engine: &Arc<Engine>, cx: &Context, update: &Stanza, deadline: Instant) {
    let Some(from) = &update.from else { return };
    let cx = &cx.on_behalf_of(from);
    let published = match cx.find_account(&from.to_bare()).await {
        Ok(Some(account)) => publish(engine, cx, &account, update, Some(deadline)).await,
        Ok(None) => Ok(()),
        Err(error) => Err(cx.unavailable("looking up an account", &error)),
    };
    if let Err(error) = published {
        log_failure(&error);
    }
}

/// Publishes the only child of `update`, with its verbatim `to` as the item ID (§5.1).
async fn publish(
    engine: &Arc<Engine>,
    cx: &Context,
    account: &Arc<Account>,
    update: &Stanza,
    deadline: Option<Instant>,
) -> Result<(), StanzaError> {
    let item = NewItem {
        id: Some(update.to.as_ref().map(Jid::to_string).ok_or(Condition::BadRequest)?),
        payload: update.children.first().map(Child::to_element),
    };
    // The precondition protects the item even if an imported node has a different access model.
    let access = Field::new("pubsub#access_model", FieldKind::ListSingle).value(AccessModel::Whitelist.as_str());
    let request = NodeRequest::Publish {
        node: ns::DISPLAYED.to_owned(),
        items: vec![item],
        options: Some(Form::new(FormKind::Submit).field(access)),
    };

    let owner = Owner::account(account);
    let _lock = engine.lock_with_deadline(&owner, deadline).await?;
    let actor = legacy::owner_actor(account);
    let ctx = engine.request_context(cx, &owner, actor, None).await?;
    let outcome = requests::handle(&ctx, request).await?;

    let fan_out = engine.send_notifications(&ctx, &outcome.notifications).await;
    for notification in fan_out.to_own_clients {
        notification.send(cx).await;
    }
    Ok(())
}

fn log_failure(error: &StanzaError) {
    let condition = error.condition.as_str();
    tracing::debug!(target: "pubsub", condition, "failed to publish a read position");
}
