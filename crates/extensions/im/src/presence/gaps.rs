//! Resends presence that a session may have missed during a fault or a move between nodes.

use std::collections::HashSet;

use protocol::Jid;
use router::{Context, Gap, Session};

use crate::contact::audience::{
    broadcast, fetch_presence, hide_from_former_watchers, hide_session, may_see, probe, send_to_session, unavailable,
};

pub(super) async fn fill(cx: &Context, session: &Session, gap: &Gap) {
    let account = &session.account;
    if *gap == Gap::Unknown {
        hide_from_former_watchers(cx, session).await;
    }
    if session.priority().is_none() && !matches!(gap, Gap::Hide(_) | Gap::Viewer(_)) {
        return;
    }
    let address = match gap {
        Gap::Unknown => return exchange_all(cx, session).await,
        Gap::Resources(jid)
        | Gap::Departure(jid)
        | Gap::Presence(jid)
        | Gap::Probe(jid)
        | Gap::Hide(jid)
        | Gap::Viewer(jid) => jid,
        Gap::RosterSince(_)
        | Gap::BlocklistSince(_)
        | Gap::RosterItem(_)
        | Gap::BlocklistItem(_)
        | Gap::SubscriptionRequest(_)
        | Gap::AvatarHash
        | Gap::LastItems
        | Gap::LastItemsSince(_) => return,
    };
    let Ok(jid) = address.parse::<Jid>() else { return };

    match gap {
        Gap::Resources(_) => reset(cx, session, &jid).await,
        Gap::Departure(_) => fill_departure(cx, session, &jid, gap).await,
        Gap::Presence(_) => fetch(cx, session, &jid).await,
        Gap::Probe(_) => super::handle_node_probe(cx, account, probe(&jid)).await,
        Gap::Hide(_) => hide_session(cx, session, &jid).await,
        Gap::Viewer(_) => {
            session.viewers.add([&jid]);
            // The viewer may have lost access, or the session its visibility, before this node knew of the viewer.
            hide_session(cx, session, &jid).await;
        }
        _ => {}
    }
}

/// Rebroadcasts the session's presence, and schedules that of each contact to be sent afresh.
async fn exchange_all(cx: &Context, session: &Session) {
    let account = &session.account;
    let mut contacts: HashSet<String> = cx.watched_jids(account).iter().map(Jid::to_string).collect();
    contacts.extend(account.shared_roster().contacts.keys().map(ToString::to_string));
    contacts.insert(account.jid.to_string());
    cx.resync().gaps.add(
        &session.jid,
        session.account.id,
        contacts.into_iter().map(Gap::Resources),
    );

    if let Some(presence) = session.presence() {
        super::send_to_own_sessions(cx, account, &presence);
        cx.recheck_sent_presence(session, &presence, [&account.jid]);
        if !session.is_invisible() {
            broadcast(cx, session, &presence).await;
        }
    }
}

/// Sends unavailable presence from `resource`, unless it is still visible or the announcement of its loss does so.
async fn fill_departure(cx: &Context, session: &Session, resource: &Jid, gap: &Gap) {
    let gaps = &cx.resync().gaps;
    match is_shown(cx, resource, &session.jid).await {
        Some(true) => {}
        // The announcement cancels the gap before the loss stops being pending, so check in this order.
        Some(false) if !cx.is_loss_pending(resource) => {
            if !gaps.is_cancelled(session, gap) {
                reset(cx, session, resource).await;
            }
        }
        Some(false) | None => gaps.add(&session.jid, session.account.id, [gap.clone()]),
    }
}

/// Returns whether `viewer` should see `resource` as available, or `None` if the database is unavailable.
async fn is_shown(cx: &Context, resource: &Jid, viewer: &Jid) -> Option<bool> {
    if !is_published(cx, resource, viewer) {
        return Some(false);
    }
    let Some(account) = cx.find_account(&resource.to_bare()).await.ok()? else {
        return Some(false);
    };
    account.profile(cx.storage()).await.ok()?;
    Some(may_see(&account, viewer))
}

/// Returns whether the session directory lists `resource` as available and not invisible to `viewer`.
pub(super) fn is_published(cx: &Context, resource: &Jid, viewer: &Jid) -> bool {
    cx.resources(resource)
        .iter()
        .any(|entry| entry.jid == *resource && entry.is_shown_to(viewer))
}

/// Marks `jid` as unavailable, then fetches whatever presence it still has.
async fn reset(cx: &Context, session: &Session, jid: &Jid) {
    if !is_blocked(session, jid) {
        send_to_session(session, unavailable(jid).to(session.account.jid.clone()));
        cx.resync().presence.on_unavailable(jid, session.account.id);
        fetch(cx, session, jid).await;
    }
}

async fn fetch(cx: &Context, session: &Session, jid: &Jid) {
    let contact = jid.to_bare();
    let is_watched = contact == session.account.jid || session.account.can_see_presence(contact.as_str());
    if is_watched && !is_blocked(session, jid) && (jid.is_bare() || cx.is_bound(jid)) {
        fetch_presence(cx, session, &HashSet::from([contact])).await;
    }
}

fn is_blocked(session: &Session, jid: &Jid) -> bool {
    let profile = session.account.loaded_profile();
    jid.bare_str() != session.jid.bare_str() && profile.is_some_and(|profile| profile.blocked().matches(jid))
}
