//! The router's built-in stages. A *stage* is a handler that runs at a fixed point on each stanza's path (see `stage`).
//! Like any other stage, these only run if the server includes them in its stage list.

use std::sync::Arc;

use protocol::{Condition, IqType, Kind, PresenceType, Stanza, StanzaError, ns};
use storage::{LogDirection, events::EventType};

use crate::{
    Account, Router, RoutingState, Session, Side, Step, Verdict,
    message_store::Commit,
    sequencer::{Role, SentOptions},
};

pub use crate::{
    multicast::expand_multicast,
    policy::{apply_policy, apply_policy_unless_blocked},
};

/// Dispatches stanzas from the server's end-to-end self-test (`hearth self-test`) directly, so that they skip the
/// remaining sender-side stages.
pub fn isolate_self_test<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    let Some(sender) = flow.sender_session.filter(|sender| sender.account.is_self_test) else {
        return Verdict::Continue;
    };
    if let Err(error) = check_self_test(router, sender, &flow.stanza) {
        return Verdict::Reject(error);
    }
    record_recipient(flow);
    Verdict::wait(async move { router.dispatch(flow).await.map(|()| false) })
}

/// Runs the features' filters for [`Side::Sending`].
pub fn sender_filters<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    router.features().filter(Side::Sending, flow).into()
}

/// Records the recipient if the stanza reveals the client's full JID to it.
pub fn remember_recipient<'a>(_router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    record_recipient(flow);
    Verdict::Continue
}

/// Records that the user has written to a JID outside the roster, so that replies count as coming from a contact.
pub fn remember_correspondent<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    router.correspondents.record_correspondent(flow);
    Verdict::Continue
}

/// Adds a message to its sender's archive, and sends carbons to the sender's other clients.
pub fn archive_and_copy<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    record_sent_message(router, flow).into()
}

/// Consumes the response to a request that this server has sent.
pub fn take_response<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    if router.request_tracker.take_response(&flow.stanza) {
        Verdict::Stop
    } else {
        Verdict::Continue
    }
}

/// Re-evaluates whether the message's delivery trace counts toward the quota for strangers or for known senders. This
/// could not be decided before the recipient's contacts were loaded.
pub fn reclassify_trace<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    if flow.recipient.is_some() {
        router.tracer.reclassify_trace(flow);
    }
    Verdict::Continue
}

/// Runs the features' filters for [`Side::Receiving`].
pub fn recipient_filters<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    if flow.recipient.is_none() {
        return Verdict::Continue;
    }
    let result = router.features().filter(Side::Receiving, flow);
    if !result.is_continue()
        && let Some(profile) = flow.recipient.as_deref().and_then(Account::loaded_profile)
        && let Some(from) = &flow.stanza.from
        && profile.blocked().matches(from)
    {
        router.tracer.trace_flow(flow, Step::BlockedByRecipient);
    }
    result.into()
}

/// Rejects any stanza from the self-test session that the test has no need to send. Self-test stanzas bypass filters,
/// rules and archives, so they must not reach other users.
fn check_self_test(router: &Router, sender: &Session, stanza: &Stanza) -> Result<(), StanzaError> {
    let is_allowed = match (stanza.kind, &stanza.to, &stanza.children[..]) {
        (Kind::Message(_), Some(to), _) => *to == sender.jid,
        (Kind::Iq(IqType::Get), Some(to), [payload]) => {
            matches!(payload.ns(), ns::HTTP_UPLOAD | ns::EXTERNAL_SERVICES)
                && to.local().is_none()
                && router.message_events.owning_host(to) == sender.jid.domain()
        }
        _ => false,
    };
    is_allowed.then_some(()).ok_or_else(|| Condition::Forbidden.into())
}

/// Records the recipient if the stanza reveals the client's full JID to it.
///
/// Subscription stanzas do not, since they are sent from the bare JID. Nor do IQs to another user's bare JID, which the
/// server handles. The client's own host is never recorded.
fn record_recipient(flow: &RoutingState<'_>) {
    let Some(sender) = flow.sender_session else { return };
    sender.inbox.track_query(&flow.stanza);

    let Some(to) = &flow.stanza.to else { return };
    if to.as_str() == sender.jid.domain() {
        return;
    }
    if matches!(flow.stanza.kind, Kind::Iq(kind) if kind.is_request()) {
        sender.add_queried(to);
    }
    match flow.stanza.kind {
        Kind::Message(_) | Kind::Presence(PresenceType::Available) => sender.add_recipient(to),
        Kind::Iq(_) if to.local().is_none() || !to.is_bare() => sender.add_recipient(to),
        Kind::Presence(PresenceType::Unavailable) => sender.remove_recipient(to),
        Kind::Iq(_) | Kind::Presence(_) => {}
    }
}

/// Archives a message for its sender and sends carbons to the sender's other clients. Messages to the sender's own
/// account are skipped, because they are archived and copied on receipt.
fn record_sent_message(router: &Arc<Router>, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
    let (Kind::Message(_), Some(sender), Some(to)) = (flow.stanza.kind, flow.sender_session, &flow.stanza.to) else {
        return Ok(());
    };
    let account = &sender.account;
    if to.bare_str() == account.jid.as_str() {
        return Ok(());
    }

    let is_archived = router
        .message_log
        .is_archived(account, &flow.stanza, LogDirection::Sent);
    // For local accounts the event is emitted on delivery, and rooms emit their own events.
    let needs_event = router.storage().events().has_subscribers(EventType::MessageSent)
        && !router.hosts().contains(to.domain())
        && !router.trust_policy.is_relay(to);
    let options = SentOptions {
        is_archived,
        needs_sent_event: needs_event,
    };
    router.carbons.expect_errors(sender, &flow.stanza);

    let sequencer = &router.sequencer;
    if !sequencer.must_sequence(account, &flow.stanza, is_archived) {
        return store_sent(router, flow, account, options);
    }
    let Some(_turn) = sequencer.try_turn(router, flow, account, Role::Sender(options)) else {
        return sequencer.submit(router, flow, account, Role::Sender(options));
    };
    let stored = store_sent(router, flow, account, options);
    flow.turn = None;
    stored
}

/// The part of [`archive_and_copy`] that runs on the sequencer of the sender's account.
pub(crate) fn store_sent(
    router: &Arc<Router>,
    flow: &RoutingState<'_>,
    account: &Account,
    options: SentOptions,
) -> Result<(), StanzaError> {
    let SentOptions {
        is_archived,
        needs_sent_event: needs_event,
    } = options;
    let to = flow.stanza.to.as_ref().unwrap_or(&account.jid);
    let id = (is_archived || needs_event).then(|| router.storage().log().next_id());
    let event = match id {
        Some(id) if needs_event => router.message_events.sent_event(&flow.stanza, id, None),
        _ => None,
    };

    // The ID of the message's row in the sender's archive, if it is archived.
    let row = if is_archived { id } else { None };
    if let Some(row) = row {
        router
            .message_log
            .append_sent(router, account, to, &flow.stanza, row, Commit::new(flow, event))?;
        flow.keep_commit_on_bounce();
        router.tracer.trace_flow(flow, Step::ArchivedForSender);
        router.message_log.throttle_sender(flow);
    } else {
        router.message_events.publish_unstored(flow, event)?;
    }
    router.carbons.copy_sent(router, flow, account, row);
    Ok(())
}
