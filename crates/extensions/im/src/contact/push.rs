//! Builds client-facing roster items and roster pushes (RFC 6121 §2.1.6). The `push_order` module sends them.
//!
//! The roster that a client sees merges the user's personal roster with the contacts from shared groups, which
//! administrators manage.

use std::sync::Arc;

use protocol::{Child, Element, IqType, Jid, Stanza, ns};
use router::{Account, Context, Session, SharedSubscription};
use storage::{RosterEditOutcome, RosterItem, Subscription};

use super::State;

/// Returns the account's local sessions that have requested the roster (RFC 6121 §2.2).
pub(crate) fn interested_sessions(cx: &Context, account: &Account) -> impl Iterator<Item = Arc<Session>> + use<> {
    let sessions = cx.local_sessions(&account.jid);
    sessions.into_iter().filter(|session| session.is_interested())
}

/// Returns the JIDs of the items in a roster or blocklist push.
pub(crate) fn item_jids(push: &Stanza) -> Vec<String> {
    let Some(payload) = push.children.first().map(Child::to_element) else {
        return Vec::new();
    };
    payload
        .elements()
        .filter_map(|item| item.get("jid"))
        .map(str::to_owned)
        .collect()
}

/// Copies a push for another session, giving it a fresh ID.
pub(crate) fn copy_for(push: &Stanza, to: &Jid) -> Stanza {
    Stanza {
        children: push.children.clone(),
        ..new_push(to)
    }
}

/// Returns the item to push for an edit, or `None` if the change is not visible to clients.
pub(crate) fn visible_change(account: &Account, edited: &RosterEditOutcome) -> Option<Element> {
    let jid = edited.before.as_ref().or(edited.after.as_ref())?.jid.clone();
    let shared = account.shared_subscription(&jid);
    let [before, after] = [&edited.before, &edited.after].map(|item| item_for_client(&jid, item.as_ref(), &shared));
    match (before, after) {
        (before, Some(after)) => (before.as_ref() != Some(&after)).then_some(after),
        (Some(_), None) => Some(removed_item(&jid)),
        (None, None) => None,
    }
}

/// Builds a contact's roster item by merging the user's own data with that from shared groups. Returns `None` if the
/// contact is not in the roster.
pub(crate) fn item_for_client(jid: &str, item: Option<&RosterItem>, shared: &SharedSubscription) -> Option<Element> {
    let personal_item = item.filter(|item| item.listed);
    if personal_item.is_none() && !shared.to {
        return None;
    }
    let mut merged = personal_item.cloned().unwrap_or_else(|| RosterItem {
        jid: jid.to_owned(),
        ..RosterItem::default()
    });
    let state = State::from_item(Some(&merged)).with_shared(shared);
    merged.subscription = state.subscription();
    if merged.name.is_empty() {
        merged.name.clone_from(&shared.name);
    }
    merged.ask = state.pending_out;
    let added = shared.groups.iter().filter(|group| !merged.groups.contains(group));
    let added: Vec<String> = added.cloned().collect();
    merged.groups.extend(added);
    Some(item_element(&merged))
}

/// Formats the roster version sent to clients (RFC 6121 §2.6), which combines the personal roster's version with the
/// shared groups' fingerprint.
pub(crate) fn format_version(personal_version: i64, fingerprint: u64) -> String {
    match fingerprint {
        0 => personal_version.to_string(),
        fingerprint => format!("{personal_version}.{fingerprint:x}"),
    }
}

/// Placeholder version for a push that does not bring the client fully up to date. It is never accepted as the base for
/// incremental updates, so a client that disconnects before the next push reloads the full roster.
pub(crate) const PARTIAL_VERSION: &str = "half-way";

/// Parses a string produced by [`format_version`]. Returns `None` if it is invalid.
pub(crate) fn parse_version(text: &str) -> Option<(i64, u64)> {
    match text.split_once('.') {
        None => Some((text.parse().ok()?, 0)),
        Some((personal_version, fingerprint)) => Some((
            personal_version.parse().ok()?,
            u64::from_str_radix(fingerprint, 16).ok()?,
        )),
    }
}

/// Builds a roster push for a single item.
pub(crate) fn item_push(to: &Jid, item: Element, version: &str) -> Stanza {
    let query = Element::new("query", ns::ROSTER).attr("ver", version).child(item);
    new_push(to).child(&query)
}

/// Builds an empty push with an unguessable ID.
pub(crate) fn new_push(to: &Jid) -> Stanza {
    let id = format!("{:016x}", u64::from_be_bytes(base::random::bytes()));
    Stanza::iq(IqType::Set).from(to.to_bare()).to(to.clone()).id(&id)
}

fn item_element(item: &RosterItem) -> Element {
    Element::new("item", ns::ROSTER)
        .attr("jid", &item.jid)
        .maybe_attr("name", (!item.name.is_empty()).then_some(&item.name))
        .attr("subscription", subscription_attribute(item.subscription))
        .maybe_attr("ask", item.ask.then_some("subscribe"))
        .maybe_attr("approved", item.approved.then_some("true"))
        .children_from(
            item.groups
                .iter()
                .map(|group| Element::new("group", ns::ROSTER).text(group)),
        )
}

/// Builds the `<item/>` that announces a contact's removal.
pub(crate) fn removed_item(jid: &str) -> Element {
    Element::new("item", ns::ROSTER)
        .attr("jid", jid)
        .attr("subscription", "remove")
}

fn subscription_attribute(subscription: Subscription) -> &'static str {
    match subscription {
        Subscription::None => "none",
        Subscription::To => "to",
        Subscription::From => "from",
        Subscription::Both => "both",
    }
}
