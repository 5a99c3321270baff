//! Presence visibility checks and presence delivery, shared by the RFC 6121 features.

use std::{collections::HashSet, sync::Arc};

use protocol::{Jid, Kind, PresenceType, Stanza};
use router::{Account, Contact, Context, Delivery, Gap, Profile, Session};

use crate::{VcardAudience, blocking::is_blocked};

/// Discount on the rate limit cost of a presence broadcast: the sender is charged one sixteenth of the size of each
/// copy. A typical presence sent to 5,000 contacts then costs about 200 KB, which is too little to throttle the sender.
const COPY_COST_DIVISOR: usize = 16;

/// Returns whether `other` may see the account's presence. An account can always see its own.
pub(crate) fn may_see(account: &Account, other: &Jid) -> bool {
    other.bare_str() == account.jid.as_str() || account.may_show_presence_to(other)
}

/// Returns whether `reader` may read the account's vCard. Does not check blocklists.
pub(crate) fn may_read_vcard(account: &Account, audience: VcardAudience, reader: &Jid) -> bool {
    let reader = reader.bare_str();
    let is_contact = || {
        let profile = account.loaded_profile();
        profile.is_some_and(|profile| profile.contacts().get(reader).is_some_and(|item| item.listed))
            || account.shared_subscription(reader).to
    };
    audience == VcardAudience::Everybody || reader == account.jid.as_str() || is_contact()
}

/// Returns the account's available sessions on this node.
pub(crate) fn available_sessions(cx: &Context, account: &Jid) -> Vec<Arc<Session>> {
    let sessions = cx.local_sessions(account);
    sessions
        .into_iter()
        .filter(|session| session.priority().is_some())
        .collect()
}

/// Returns whether the account has an available resource that is visible to other accounts.
pub(crate) fn is_visible(cx: &Context, account: &Jid) -> bool {
    cx.resources(account).iter().any(|resource| resource.is_shown())
}

/// Like [`is_visible`], but for a specific viewer. An account can see its own invisible sessions.
pub(crate) fn is_visible_to(cx: &Context, account: &Jid, viewer: &Jid) -> bool {
    cx.resources(account)
        .iter()
        .any(|resource| resource.is_shown_to(viewer))
}

/// Sends a session's presence to the bare JID of every contact allowed to see it (RFC 6121 §4.2.2).
pub(crate) async fn broadcast(cx: &Context, session: &Session, presence: &Arc<Stanza>) {
    let watchers = cx.watchers(&session.account);
    session.add_cost(broadcast_cost(presence, watchers.len()));
    if presence.kind == Kind::Presence(PresenceType::Unavailable) {
        session.viewers.take(&watchers);
        cx.broadcast_presence(presence, watchers).await;
    } else {
        cx.broadcast_snapshot(session, presence, &watchers).await;
    }
}

/// Returns the rate limit cost, in bytes, of sending `presence` to `copies` contacts.
pub(crate) fn broadcast_cost(presence: &Stanza, copies: usize) -> usize {
    presence.size() * copies / COPY_COST_DIVISOR
}

/// Name of the feature that handles presence probes between nodes.
pub(crate) const PRESENCE_FEATURE: &str = "presence";

/// Sends the presence of the account's available sessions to `to`.
pub(crate) async fn show_presence(cx: &Context, account: &Account, to: &Jid) {
    cx.send_to_account_nodes(PRESENCE_FEATURE, &account.jid, probe(to))
        .await;
}

/// Performs [`show_presence`] for the sessions on this node.
pub(crate) async fn show_local_presence(cx: &Context, account: &Account, to: &Jid) {
    for session in available_sessions(cx, &account.jid) {
        if let Some(presence) = reveal_to(&session, to) {
            cx.send(copy_addressed_to(&presence, to)).await;
            cx.recheck_sent_presence(&session, &presence, [to]);
        }
    }
}

/// Returns the session's presence for sending to `viewer`, and records the viewer. Only its own account can see an
/// invisible session.
fn reveal_to(session: &Session, viewer: &Jid) -> Option<Arc<Stanza>> {
    if viewer.bare_str() == session.account.jid.as_str() {
        return session.presence();
    }
    let presence = session.visible_presence()?;
    session.viewers.add([viewer]);
    Some(presence)
}

/// Sends unavailable presence to `to`, who has lost access, from each of the account's sessions that it has seen.
///
/// Each node is asked to do this for its own sessions, for two reasons. It keeps the stanza in order with the session's
/// earlier presence. In addition, a receiving node discards unavailable presence if the session is available on a node
/// other than the one that sent the stanza.
pub(crate) async fn hide_presence(cx: &Context, account: &Account, to: &Jid) {
    let request = Stanza::presence(PresenceType::Unavailable).to(to.clone());
    cx.send_to_account_nodes(PRESENCE_FEATURE, &account.jid, request).await;
}

/// Performs [`hide_presence`] for the sessions on this node.
pub(crate) async fn hide_local_presence(cx: &Context, account: &Account, to: &Jid) {
    for session in cx.local_sessions(&account.jid) {
        hide_session(cx, &session, to).await;
    }
}

/// Performs [`hide_presence`] for one session. An invisible or unavailable session can still have viewers, because
/// its last broadcast skipped those who had just lost access.
pub(crate) async fn hide_session(cx: &Context, session: &Session, to: &Jid) {
    // Another node may have restored access while the request was in flight.
    if may_see(&session.account, to) && session.visible_presence().is_some() {
        return;
    }
    for viewer in session.viewers.take([to]) {
        cx.send(unavailable(&session.jid).to(viewer.clone())).await;
        cx.recheck_hidden_presence(session, [&viewer]);
    }
}

/// Sends unavailable presence to those `former_watchers` who have seen the session.
pub(crate) async fn hide_from(cx: &Context, session: &Session, former_watchers: &[Jid]) {
    let viewers = session.viewers.take(former_watchers);
    cx.broadcast_presence(&unavailable(&session.jid), viewers.clone()).await;
    cx.recheck_hidden_presence(session, &viewers);
}

/// Hides the session from viewers who have lost access, for when a [`hide_presence`] request may never reach it.
pub(crate) async fn hide_from_former_watchers(cx: &Context, session: &Session) {
    let account = &session.account;
    let Some(profile) = account.loaded_profile() else {
        return;
    };

    // Viewers are stored as hashes, so their JIDs have to come from the roster and the recent list changes.
    let mut candidates: Vec<Jid> = profile.contacts().jids().cloned().collect();
    for change in account.push_ledger.recent() {
        if let Gap::RosterItem(address) | Gap::BlocklistItem(address) = change
            && let Ok(jid) = address.parse::<Jid>()
        {
            candidates.push(jid.to_bare());
        }
    }

    for jid in candidates {
        if session.viewers.contains(&jid) && !may_see(account, &jid) {
            hide_session(cx, session, &jid).await;
        }
    }
}

/// Hides this node's sessions from contacts who have lost access to the account's presence since `before`, and shows them
/// to those who have gained it (RFC 6121 §3.1.5, §3.2.2; XEP-0191 §3.3).
pub(crate) async fn update_watchers(cx: &Context, account: &Account, before: &Profile) {
    let old = cx.watchers_for_profile(account, before);
    let new = cx.watchers(account);
    let hidden: Vec<Jid> = old.difference(&new).cloned().collect();
    let shown: HashSet<Jid> = new.difference(&old).cloned().collect();
    for session in cx.local_sessions(&account.jid) {
        hide_from(cx, &session, &hidden).await;
        if let Some(presence) = session.visible_presence() {
            cx.broadcast_snapshot(&session, &presence, &shown).await;
        }
    }
}

/// Catches up with the contacts that have approved the account's subscription since `before`. The presence (RFC 6121
/// §3.1.5) and last items (XEP-0163 §4.3.4) that follow an approval can be missed along with the roster push.
pub(crate) async fn catch_up_with_new_contacts(cx: &Context, account: &Account, before: &Profile) {
    let Some(profile) = account.loaded_profile() else {
        return;
    };
    let is_subscribed = |profile: &Profile, jid: &Jid| {
        profile
            .contacts()
            .get(jid.as_str())
            .is_some_and(Contact::has_subscription_to)
    };
    let mut contacts = cx.watched_jids(account);
    contacts.retain(|jid| is_subscribed(profile, jid) && !is_subscribed(before, jid));
    catch_up(cx, account, &contacts, &Gap::LastItems).await;
}

/// Sends local sessions the presence of `contacts`, whom the account gained access to on a peer, and schedules the PEP
/// items that `items` covers.
pub(crate) async fn catch_up(cx: &Context, account: &Account, contacts: &HashSet<Jid>, items: &Gap) {
    if contacts.is_empty() {
        return;
    }
    for session in available_sessions(cx, &account.jid) {
        fetch_presence(cx, &session, contacts).await;
        cx.resync().gaps.add(&session.jid, account.id, [items.clone()]);
    }
}

/// Fetches the presence of `contacts` for a session (RFC 6121 §4.3). Local sessions are read directly, each peer
/// receives a single probe, and contacts on remote servers are probed individually.
///
/// Overflowing the session's inbox would close it, so once it is half full, the resync sends the remaining contacts.
pub(crate) async fn fetch_presence(cx: &Context, session: &Session, contacts: &HashSet<Jid>) {
    for contact in contacts {
        if !cx.hosts().contains(contact.domain()) {
            cx.send(probe(&session.account.jid).to(contact.clone())).await;
            continue;
        }
        let others = available_sessions(cx, contact);
        if !others.is_empty() && !session.inbox.has_spare_capacity() {
            let gap = Gap::Presence(contact.to_string());
            cx.resync().gaps.add(&session.jid, session.account.id, [gap]);
            continue;
        }
        for other in others {
            if may_see(&other.account, &session.jid)
                && !is_blocked(&session.account, &other.jid)
                && let Some(presence) = reveal_to(&other, &session.jid)
            {
                send_to_session(session, copy_addressed_to(&presence, &session.jid));
                cx.recheck_sent_presence(&other, &presence, [&session.jid]);
            }
        }
    }
    cx.send_probe_to_nodes(PRESENCE_FEATURE, contacts, &probe(&session.jid));
}

/// Builds a presence probe with no recipient.
pub(crate) fn probe(from: &Jid) -> Stanza {
    Stanza::presence(PresenceType::Probe).from(from.clone())
}

/// Returns a copy of `presence` addressed to `to`.
pub(crate) fn copy_addressed_to(presence: &Stanza, to: &Jid) -> Stanza {
    presence.clone().to(to.clone())
}

/// Builds an unavailable presence from `session`, with no status text.
pub(crate) fn unavailable(session: &Jid) -> Stanza {
    Stanza::presence(PresenceType::Unavailable).from(session.clone())
}

/// Delivers a stanza without storing it. The stanza is dropped if the session has ended.
pub(crate) fn send_to_session(session: &Session, stanza: Stanza) {
    try_send_to_session(session, stanza);
}

/// Like [`send_to_session`], and returns whether the stanza was queued.
pub(crate) fn try_send_to_session(session: &Session, stanza: Stanza) -> bool {
    let is_queued = session.inbox.push(Delivery::new(stanza)).is_ok();
    if !is_queued {
        base::metrics::STANZAS_FOR_ENDED_SESSIONS.increment();
    }
    is_queued
}
