//! Delivery of messages: filters of the recipient, and what happens to messages that no session takes.
//!
//! | topic | file |
//! |---|---|
//! | choice of sessions (RFC 6121 §8.5) | `recipients` |
//! | delivery to live sessions, and the message log | `live` |
//! | messages that arrive once for each device | `repeats` |

mod live;
mod recipients;
mod repeats;

use std::sync::Arc;

use protocol::{Condition, Jid, StanzaError};

use crate::{
    Account, FilterResult, Flow, Point, Router, Step, UndeliveredMessage, expects_answer, message_rules::should_store,
    message_store,
};
use live::{DeliveryOutcome, deliver_live};
pub(crate) use recipients::remote_sessions;
use recipients::{Route, find_route};
pub(crate) use repeats::Repeats;

/// Delivers a message. Without a recipient it is for the sender's own account (RFC 6120 §10.3.1).
pub(crate) async fn message(router: &Arc<Router>, flow: &mut Flow<'_>) -> Result<(), StanzaError> {
    let to = match (&flow.stanza.to, flow.sender) {
        (Some(to), _) => to.clone(),
        (None, Some(sender)) => sender.account.jid.clone(),
        (None, None) => return Ok(()),
    };
    match to.local() {
        Some(_) => deliver_to_account(router, flow, &to).await,
        None if deliver_to_host(router, flow).await || !expects_answer(&flow.stanza) => Ok(()),
        None => Err(StanzaError::with_text(
            Condition::ServiceUnavailable,
            "the server takes no messages",
        )),
    }
}

/// Offers a message for a host itself to the features. Returns whether one has taken it.
async fn deliver_to_host(router: &Arc<Router>, flow: &Flow<'_>) -> bool {
    let cx = router.context();
    for feature in router.features().iter() {
        if feature.host_message(&cx, &flow.stanza).await {
            return true;
        }
    }
    false
}

async fn deliver_to_account(router: &Arc<Router>, flow: &mut Flow<'_>, to: &Jid) -> Result<(), StanzaError> {
    let account = match router.directory().sessions(to.bare_str()).first() {
        Some(session) => Some(session.account.clone()),
        None => router.accounts.find_recipient(flow, to).await?,
    };
    let is_admitted = match &account {
        Some(account) => router.filter_received(flow, account).await?,
        None => {
            router.tracer.trace_flow(flow, Step::UnknownAccount);
            router.run_stages(Point::ToAccount, flow).await?
        }
    };
    if !is_admitted || !router.run_stages(Point::Message, flow).await? {
        return Ok(());
    }
    flow.fingerprint = router.repeats.fingerprint(flow, to);
    if let Some(account) = &account
        && live::deliver_repeat(router, flow, account, to)
    {
        return Ok(());
    }
    if let Some(account) = &account
        && !(flow.is_counted || is_within_quota(router, flow, account).await?)
    {
        return Ok(());
    }
    if !router.run_stages(Point::Deliver, flow).await? {
        return Ok(());
    }
    flow.is_new = router.is_new_message(flow);
    let outcome = deliver_to_sessions(router, flow, account.as_ref(), to)?;
    match (outcome, account) {
        (DeliveryOutcome::Done, None) => Ok(()),
        (DeliveryOutcome::Done, Some(account)) => {
            flow.finish_delivery(router, &account);
            Ok(())
        }
        // The row makes it an offline message already.
        (DeliveryOutcome::StoredOnly(row), Some(account)) => {
            router.tracer.trace_flow(flow, Step::StoredOffline);
            router.storage().log().publish(router.offline_event(&flow.stanza, row));
            account.in_flight().abandon(row);
            account.mark_waiting(row);
            flow.finish_delivery(router, &account);
            router.replay_again(&account).await;
            Ok(())
        }
        (DeliveryOutcome::Undelivered | DeliveryOutcome::StoredOnly(_), account) => {
            store_undelivered(router, flow, account).await
        }
    }
}

/// Asks the feature that stores messages whether a message for sessions may be stored as well. Returns false if the
/// message must be dropped. For an account without sessions, the feature decides when it gets the message.
async fn is_within_quota(
    router: &Arc<Router>,
    flow: &mut Flow<'_>,
    account: &Arc<Account>,
) -> Result<bool, StanzaError> {
    let is_stored = !account.is_anonymous && should_store(&flow.stanza);
    let Some(feature) = router.features().ports().message_store.as_deref().filter(|_| is_stored) else {
        return Ok(true);
    };
    if !router.session_table.has_sessions(&account.jid) {
        return Ok(true);
    }
    match feature
        .check_quota(&router.context(), account, &flow.stanza, flow.sender)
        .await
    {
        FilterResult::Continue => {
            flow.is_counted = true;
            Ok(true)
        }
        FilterResult::Drop => Ok(false),
        FilterResult::Refuse(error) => Err(error),
    }
}

/// Delivers a message to the sessions that RFC 6121 names, if there are any.
fn deliver_to_sessions(
    router: &Arc<Router>,
    flow: &mut Flow<'_>,
    account: Option<&Arc<Account>>,
    to: &Jid,
) -> Result<DeliveryOutcome, StanzaError> {
    let _guard = router.cluster_state().routing_guard(to.bare_str());
    match (find_route(router, flow, to), account) {
        (Route::Sessions(recipients), Some(account)) => deliver_live(router, flow, account, to, recipients),
        // An account that does not exist is treated like one that is offline (RFC 6121 §8.5.1).
        (Route::Offline | Route::Sessions(_), _) => Ok(DeliveryOutcome::Undelivered),
        (Route::Bounce, _) => {
            router.tracer.trace_flow(flow, Step::NotStored);
            Err(Condition::ServiceUnavailable.into())
        }
        (Route::Drop, _) => {
            router.tracer.trace_flow(flow, Step::NotStored);
            Ok(DeliveryOutcome::Done)
        }
    }
}

/// Passes a message to the feature that stores messages. Without such a feature it is bounced. Clients that take no
/// messages for the whole account may still get copies.
async fn store_undelivered(
    router: &Arc<Router>,
    flow: &mut Flow<'_>,
    account: Option<Arc<Account>>,
) -> Result<(), StanzaError> {
    let Some(feature) = router.features().ports().message_store.as_deref() else {
        return Err(Condition::ServiceUnavailable.into());
    };
    let message = UndeliveredMessage {
        stanza: flow.stanza.clone(),
        ack_guard: flow.ack_guard(),
        is_counted: flow.is_counted,
        is_new: flow.is_new,
    };
    let stored = feature
        .store_message(&router.context(), account.as_ref(), message)
        .await;
    message_store::throttle_sender(router, flow);
    let row = stored?;
    if let Some(row) = row {
        router.repeats.add_first(flow, row, std::iter::empty());
    }
    if let Some(account) = account {
        router.copy_waiting(flow, &account, row).await;
        if row.is_some() {
            router.device_hooks.stored_offline(flow, &account);
            flow.finish_delivery(router, &account);
        }
    }
    Ok(())
}
