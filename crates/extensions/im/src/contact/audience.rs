//! Accounts that see each other's presence, and sending presence to them. Shared by several features of RFC 6121.

use std::{collections::HashSet, sync::Arc};

use protocol::{Jid, PresenceType, Stanza};
use router::{Account, Context, Delivery, Profile, Session};

use crate::VcardAudience;

/// A copy for one contact costs this part of its bytes against the sender's rate limit. So a usual presence to 5,000
/// contacts costs as much as sending 200 KB, and stops nobody.
const COPY_COST_DIVISOR: usize = 16;

/// Whether `other` may see the presence of `account`. An account sees its own.
pub(crate) fn may_see(account: &Account, other: &Jid) -> bool {
    let is_blocked = || account.loaded().is_none_or(|profile| profile.blocked().matches(other));
    other.bare_str() == account.jid.as_str() || (account.may_be_seen_by(other.bare_str()) && !is_blocked())
}

/// Whether `reader` may read the account's vCard, apart from block lists.
pub(crate) fn may_read_vcard(account: &Account, audience: VcardAudience, reader: &Jid) -> bool {
    let reader = reader.bare_str();
    let is_contact = || {
        let profile = account.loaded();
        profile.is_some_and(|profile| profile.contacts().get(reader).is_some_and(|item| item.listed))
            || account.share(reader).to
    };
    audience == VcardAudience::Everybody || reader == account.jid.as_str() || is_contact()
}

/// The account's available sessions on this node.
pub(crate) fn available(cx: &Context, account: &Jid) -> Vec<Arc<Session>> {
    let sessions = cx.local_sessions(account);
    sessions
        .into_iter()
        .filter(|session| session.priority().is_some())
        .collect()
}

/// Whether other accounts see an available resource of the account.
pub(crate) fn is_shown(cx: &Context, account: &Jid) -> bool {
    cx.resources(account).iter().any(|resource| resource.is_shown())
}

/// Like [`is_shown`], for one viewer. An account sees its own invisible sessions.
pub(crate) fn is_shown_to(cx: &Context, account: &Jid, viewer: &Jid) -> bool {
    cx.resources(account)
        .iter()
        .any(|resource| resource.is_shown_to(viewer))
}

/// Sends a session's presence to the contacts who may see it (RFC 6121 §4.2.2), each by its bare JID.
pub(crate) async fn broadcast(cx: &Context, session: &Session, presence: &Stanza) {
    let watchers = cx.watchers(&session.account);
    session.add_cost(copies_cost(presence, watchers.len()));
    cx.broadcast_presence(presence, watchers).await;
}

/// Cost of sending a presence to this number of contacts, in bytes.
pub(crate) fn copies_cost(presence: &Stanza, copies: usize) -> usize {
    presence.size() * copies / COPY_COST_DIVISOR
}

/// Name of the feature that answers probes between nodes.
pub(crate) const PRESENCE: &str = "presence";

/// Sends the presence of the account's available sessions to `to`.
pub(crate) async fn show(cx: &Context, account: &Account, to: &Jid) {
    cx.send_to_account_nodes(PRESENCE, &account.jid, probe(to)).await;
}

/// Like [`show`], for the sessions of this node.
pub(crate) async fn show_local(cx: &Context, account: &Account, to: &Jid) {
    for session in available(cx, &account.jid) {
        if let Some(presence) = presence_for(&session, to) {
            cx.send(addressed(&presence, to)).await;
        }
    }
}

/// The presence of a session for a viewer. An invisible session has it only for its own account.
fn presence_for(session: &Session, viewer: &Jid) -> Option<Arc<Stanza>> {
    match viewer.bare_str() == session.account.jid.as_str() {
        true => session.presence(),
        false => session.shown_presence(),
    }
}

/// Sends unavailable presence of the account's available sessions to `to`, who has just lost access to it.
///
/// Each node sends for its own sessions. That orders the stanza after their earlier presence, and receiving nodes discard
/// unavailable presence for a session that is available on a different node.
pub(crate) async fn hide(cx: &Context, account: &Account, to: &Jid) {
    let request = Stanza::presence(PresenceType::Unavailable).to(to.clone());
    cx.send_to_account_nodes(PRESENCE, &account.jid, request).await;
}

/// This node's part of [`hide`].
pub(crate) async fn hide_local(cx: &Context, account: &Account, to: &Jid) {
    // Another node may have restored the access while the request was in flight.
    if may_see(account, to) {
        return;
    }
    for session in available(cx, &account.jid) {
        if !session.is_invisible() {
            cx.send(unavailable(&session.jid).to(to.clone())).await;
        }
    }
}

/// Hides this node's sessions from contacts who have lost access to the account's presence since `before`, and shows them
/// to those who have gained it (RFC 6121 §3.1.5, §3.2.2; XEP-0191 §3.3).
pub(crate) async fn update_watchers(cx: &Context, account: &Account, before: &Profile) {
    let old = cx.watchers_by(account, before);
    let new = cx.watchers(account);
    let hidden: Vec<Jid> = old.difference(&new).cloned().collect();
    let shown: Vec<Jid> = new.difference(&old).cloned().collect();
    for session in available(cx, &account.jid) {
        if let Some(presence) = session.shown_presence() {
            cx.broadcast_presence(&unavailable(&session.jid), hidden.clone()).await;
            cx.broadcast_presence(&presence, shown.clone()).await;
        }
    }
}

/// Fetches the presence of contacts for a session (RFC 6121 §4.3): from this node's sessions, with one probe from each
/// other node, and with probes from other servers.
pub(crate) async fn fetch_presence(cx: &Context, session: &Session, contacts: &HashSet<Jid>) {
    for contact in contacts {
        if !cx.hosts().contains(contact.domain()) {
            cx.send(probe(&session.account.jid).to(contact.clone())).await;
            continue;
        }
        for other in available(cx, contact) {
            if may_see(&other.account, &session.jid)
                && let Some(presence) = presence_for(&other, &session.jid)
            {
                send_to_session(session, addressed(&presence, &session.jid));
            }
        }
    }
    cx.send_to_nodes(PRESENCE, contacts, &probe(&session.jid));
}

/// A presence probe without a recipient.
pub(crate) fn probe(from: &Jid) -> Stanza {
    Stanza::presence(PresenceType::Probe).from(from.clone())
}

/// The same presence for another recipient.
pub(crate) fn addressed(presence: &Stanza, to: &Jid) -> Stanza {
    presence.clone().to(to.clone())
}

/// Unavailable presence of a session, without a status.
pub(crate) fn unavailable(session: &Jid) -> Stanza {
    Stanza::presence(PresenceType::Unavailable).from(session.clone())
}

/// Sends a session a stanza that is not stored. If the session has ended, the stanza is dropped.
pub(crate) fn send_to_session(session: &Session, stanza: Stanza) {
    if session.inbox.push(Delivery::new(stanza)).is_err() {
        base::metrics::STANZAS_FOR_ENDED_SESSIONS.increment();
    }
}
