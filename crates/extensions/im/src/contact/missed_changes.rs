//! Schedules the presence and PEP items that a session has missed along with a roster or blocklist push.
//!
//! The node that changes a list notifies only the sessions in its directory, which can be behind. The resync repairs the
//! other sessions where they are, but one that moves first only learns which entries may have changed. Each affected
//! contact becomes a gap of its own, so that large rosters are repaired at the pace at which the client reads.

use std::{collections::BTreeSet, time::Duration};

use protocol::Jid;
use router::{Contact, Context, Gap, Profile, Session};

use super::audience::may_see;

/// Handles a roster item whose subscriptions may have been approved or canceled (RFC 6121 §3.1.5, §3.2.2).
pub(crate) fn on_roster_item(cx: &Context, session: &Session, contact: &str) {
    let account = &session.account;
    let (Some(profile), Ok(contact)) = (account.loaded_profile(), contact.parse::<Jid>()) else {
        return;
    };
    let contacts = profile.contacts();
    let item = contacts.get(contact.as_str());

    let mut gaps = Vec::new();
    // Access that only a shared group grants is handled when the group changes.
    if item.is_some() || !may_see(account, &contact) {
        gaps.extend(visibility_gap(session, &contact));
    }
    if item.is_some_and(Contact::has_subscription_to) {
        gaps.extend([Gap::Presence(contact.to_string()), Gap::LastItems]);
    }
    schedule(cx, session, gaps);
}

/// Handles a blocklist entry that may have been added or removed (XEP-0191 §3.3, §3.4). `None` stands for any entry.
pub(crate) fn on_blocklist_entry(cx: &Context, session: &Session, entry: Option<&Jid>) {
    let account = &session.account;
    let Some(profile) = account.loaded_profile() else {
        return;
    };
    let contacts = match entry {
        Some(entry) if entry.local().is_some() => BTreeSet::from([entry.to_bare()]),
        _ => contacts_in_domain(cx, session, profile, entry.map(Jid::domain)),
    };

    let recent_items = Gap::recent_items(cx, Duration::ZERO);
    let mut gaps = Vec::new();
    for contact in contacts {
        gaps.extend(visibility_gap(session, &contact));
        if account.can_see_presence(contact.as_str()) && !profile.blocked().matches(&contact) {
            gaps.extend([Gap::Presence(contact.to_string()), recent_items.clone()]);
        }
    }
    schedule(cx, session, gaps);
}

/// Returns the roster's contacts and the online members of shared groups, limited to `domain` if there is one.
fn contacts_in_domain(cx: &Context, session: &Session, profile: &Profile, domain: Option<&str>) -> BTreeSet<Jid> {
    let mut shared = Vec::new();
    if domain.is_none_or(|domain| cx.hosts().contains(domain)) {
        let index = cx.sharing();
        shared.extend(cx.shared_watchers(&index, &session.account.jid));
        shared.extend(cx.shared_contacts(&index, &session.account.jid));
    }

    let roster = profile.contacts();
    let contacts = roster.jids().chain(&shared);
    contacts
        .filter(|contact| domain.is_none_or(|domain| contact.domain() == domain))
        .cloned()
        .collect()
}

/// Returns the gap that shows or hides the session, if what `contact` has been sent does not match its access.
fn visibility_gap(session: &Session, contact: &Jid) -> Option<Gap> {
    match (may_see(&session.account, contact), session.viewers.contains(contact)) {
        (true, false) => Some(Gap::Probe(contact.to_string())),
        (false, true) => Some(Gap::Hide(contact.to_string())),
        (true, true) | (false, false) => None,
    }
}

fn schedule(cx: &Context, session: &Session, gaps: Vec<Gap>) {
    if !gaps.is_empty() {
        cx.resync().gaps.add(&session.jid, session.account.id, gaps);
    }
}
