//! Routes inbound presence to local accounts.

use std::sync::Arc;

use protocol::{Jid, Kind, PresenceType, Stanza, StanzaError, ns};
use smallvec::SmallVec;

use crate::{Account, Gap, PipelinePoint, Router, RoutingState, Session, resync::presence::resend_if_moved};

/// Routes presence to its recipient's sessions, or to the feature that handles its type.
pub(crate) async fn route_inbound(router: &Arc<Router>, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
    let (Some(to), Kind::Presence(kind)) = (flow.stanza.to.clone(), flow.stanza.kind) else {
        return Ok(());
    };
    match kind {
        _ if to.local().is_none() => Ok(()),
        PresenceType::Available | PresenceType::Unavailable | PresenceType::Error => {
            deliver_to_sessions(router, flow, &to).await
        }
        _ => handle_for_account(router, flow, &to, kind).await,
    }
}

/// Delivers available, unavailable or error presence to one session, or to all available sessions (RFC 6121 §8.5.2.1.2,
/// §8.5.3.1, §8.5.3.2.2). The router never looks up an offline account.
async fn deliver_to_sessions(router: &Arc<Router>, flow: &mut RoutingState<'_>, to: &Jid) -> Result<(), StanzaError> {
    if !flow.local_only {
        let _guard = router.cluster_state().routing_guard(to.bare_str());
        // Each node runs the receiving filters for its own sessions.
        for node in nodes_for(router, to) {
            router
                .forwarder
                .send_presence(node, std::slice::from_ref(to), &flow.stanza);
        }
    }

    let sessions = router.directory().sessions(to.bare_str());
    let Some(account) = sessions.first().map(|session| session.account.clone()) else {
        if to.is_bare() && !flow.local_only && is_remote(router, &flow.stanza) && !router.session_table.has_sessions(to)
        {
            let cx = router.context();
            for feature in router.features().iter() {
                feature.remote_presence_while_offline(&cx, &flow.stanza).await;
            }
        }
        return Ok(());
    };
    if !router.run_recipient_stages(flow, &account).await? {
        return Ok(());
    }
    if !router.run_stages(PipelinePoint::Presence, flow).await? {
        return Ok(());
    }

    if is_remote(router, &flow.stanza) {
        let cx = router.context();
        let features = router.features().iter();
        features.for_each(|feature| feature.remote_presence(&cx, &account, &flow.stanza));
    }

    for session in &sessions {
        let is_recipient = session.jid == *to || (to.is_bare() && session.priority().is_some());
        let has_joined = session.jid == *to && router.device_hooks.directed_presence(router, session, &flow.stanza);
        if is_recipient && admit(router, session, &flow.stanza) {
            router.device_hooks.presence_admitted(session, &flow.stanza);
            router.forwarder.send_to_session(session, flow.stanza.clone());
        } else if is_recipient {
            flow.has_hit_inbox_limit = true;
        }
        if has_joined {
            router.device_hooks.room_joined(router, session);
        }
        if to.is_bare() && !flow.local_only {
            resend_if_moved(router, session, &flow.stanza);
        }
    }
    Ok(())
}

/// Queues presence from a peer for a session that has just moved away. The transfer forwards it in order with the
/// session's other late stanzas. Returns `false` if a stage or the inbox's limits dropped it.
pub(crate) async fn deliver_to_moved(
    router: &Arc<Router>,
    session: &Session,
    presence: Stanza,
) -> Result<bool, StanzaError> {
    let mut flow = RoutingState::new(presence, None);
    flow.local_only = true;
    let is_admitted = router.run_recipient_stages(&mut flow, &session.account).await?
        && router.run_stages(PipelinePoint::Presence, &mut flow).await?
        && admit(router, session, &flow.stanza);
    if is_admitted {
        router.forwarder.send_to_session(session, flow.take_stanza());
    }
    Ok(is_admitted)
}

/// Returns whether presence fits into the session's inbox. If a contact's does not, the resync fetches it again once
/// the client has caught up.
fn admit(router: &Router, session: &Session, presence: &Stanza) -> bool {
    if router.admission.admit(session, presence).is_continue() {
        return true;
    }

    if let Some(from) = &presence.from
        && !is_from_room(presence)
        && is_watching(&session.account, from)
    {
        // Naming the bare JID limits a flood to two gaps per contact.
        let contact = from.bare_str().to_owned();
        let gap = match presence.kind {
            Kind::Presence(PresenceType::Available) => Some(Gap::Presence(contact)),
            Kind::Presence(PresenceType::Unavailable) => Some(Gap::Resources(contact)),
            _ => None,
        };
        router.resync.gaps.add(&session.jid, session.account.id, gap);
    }
    false
}

/// Returns whether `account` receives the presence broadcasts of `sender`, so that a probe can fetch them again.
pub(crate) fn is_watching(account: &Account, sender: &Jid) -> bool {
    sender.bare_str() == account.jid.as_str() || account.can_see_presence(sender.bare_str())
}

/// Returns whether the presence comes from a remote server or a component.
fn is_remote(router: &Router, presence: &Stanza) -> bool {
    let from = presence.from.as_ref();
    from.is_some_and(|from| !router.hosts().contains(from.domain()) && !router.trust_policy.is_relay(from))
}

/// Returns whether the stanza is an occupant's presence.
pub(crate) fn is_from_room(stanza: &Stanza) -> bool {
    matches!(stanza.kind, Kind::Presence(_)) && stanza.has("x", ns::MUC_USER)
}

/// Returns the peers with sessions that match `to`. Each peer determines for itself which of them are available.
fn nodes_for(router: &Router, to: &Jid) -> SmallVec<u64, 2> {
    match to.is_bare() {
        true => router.cluster_state().nodes_with_sessions(to),
        false => router
            .cluster_state()
            .remote_sessions
            .find(to)
            .map(|entry| entry.node)
            .into_iter()
            .collect(),
    }
}

/// Passes a subscription stanza or a probe to its feature, whether or not the account has a session.
async fn handle_for_account(
    router: &Arc<Router>,
    flow: &mut RoutingState<'_>,
    to: &Jid,
    kind: PresenceType,
) -> Result<(), StanzaError> {
    let session = router.directory().sessions(to.bare_str()).into_iter().next();
    let account = match session {
        Some(session) => Some(session.account.clone()),
        None => router.accounts.find_recipient(flow, to).await?,
    };
    if account.is_none() && !router.run_stages(PipelinePoint::ToAccount, flow).await? {
        return Ok(());
    }
    if let Some(account) = &account
        && !router.run_recipient_stages(flow, account).await?
    {
        return Ok(());
    }
    if !router.run_stages(PipelinePoint::Subscription, flow).await? {
        return Ok(());
    }
    match router.features().providers().presence_handler(kind) {
        Some(feature) => {
            let cx = router.context();
            feature
                .presence_received(&cx, account.as_ref(), flow.stanza.clone())
                .await
        }
        None => Ok(()),
    }
}
