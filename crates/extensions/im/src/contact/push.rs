//! Roster items as clients see them, and the stanzas of roster pushes (RFC 6121 §2.1.6). `push_order` sends them.

use std::sync::Arc;

use protocol::{Element, IqType, Jid, Stanza, ns};
use router::{Account, Context, Session, Share};
use storage::{RosterEdited, RosterItem, Subscription};

use super::State;

/// Sessions that requested the roster (RFC 6121 §2.2).
pub(crate) fn interested(cx: &Context, account: &Account) -> impl Iterator<Item = Arc<Session>> + use<> {
    let sessions = cx.local_sessions(&account.jid);
    sessions.into_iter().filter(|session| session.is_interested())
}

/// Copy of a push for another session, with its own id.
pub(crate) fn copy_for(push: &Stanza, to: &Jid) -> Stanza {
    Stanza {
        children: push.children.clone(),
        ..new_push(to)
    }
}

/// The changed item as a client sees it; `None` if a client sees no change.
pub(crate) fn change(account: &Account, edited: &RosterEdited) -> Option<Element> {
    let jid = edited.before.as_ref().or(edited.after.as_ref())?.jid.clone();
    let share = account.share(&jid);
    let [before, after] = [&edited.before, &edited.after].map(|item| item_for_client(&jid, item.as_ref(), &share));
    match (before, after) {
        (before, Some(after)) => (before.as_ref() != Some(&after)).then_some(after),
        (Some(_), None) => Some(removed_item(&jid)),
        (None, None) => None,
    }
}

/// The item of a contact as a client sees it: the user's own data, and what shared groups add. `None` if the contact is
/// not in the roster.
pub(crate) fn item_for_client(jid: &str, item: Option<&RosterItem>, share: &Share) -> Option<Element> {
    let own = item.filter(|item| item.listed);
    if own.is_none() && !share.to {
        return None;
    }
    let mut shown = own.cloned().unwrap_or_else(|| RosterItem {
        jid: jid.to_owned(),
        ..RosterItem::default()
    });
    let state = State::of(Some(&shown)).with_shared(share);
    shown.subscription = state.subscription();
    if shown.name.is_empty() {
        shown.name.clone_from(&share.name);
    }
    shown.ask = state.pending_out;
    let added = share.groups.iter().filter(|group| !shown.groups.contains(group));
    let added: Vec<String> = added.cloned().collect();
    shown.groups.extend(added);
    Some(element(&shown))
}

/// Roster version for clients (RFC 6121 §2.6): the version of the user's own roster, and the fingerprint of the shared
/// groups.
pub(crate) fn version(own: i64, fingerprint: u64) -> String {
    match fingerprint {
        0 => own.to_string(),
        fingerprint => format!("{own}.{fingerprint:x}"),
    }
}

/// Roster version of a push after which a client does not know all changes. No client gets updates since this version.
/// So the client loads the whole roster if its stream ends before the next push.
pub(crate) const PARTIAL_VERSION: &str = "half-way";

/// Parses a version from [`version`]; `None` if it is invalid.
pub(crate) fn read_version(text: &str) -> Option<(i64, u64)> {
    match text.split_once('.') {
        None => Some((text.parse().ok()?, 0)),
        Some((own, fingerprint)) => Some((own.parse().ok()?, u64::from_str_radix(fingerprint, 16).ok()?)),
    }
}

/// A roster push of one item to one session.
pub(crate) fn item_push(to: &Jid, item: Element, version: &str) -> Stanza {
    let query = Element::new("query", ns::ROSTER).attr("ver", version).child(item);
    new_push(to).child(&query)
}

/// An empty push to a client, with a random id that others cannot guess.
pub(crate) fn new_push(to: &Jid) -> Stanza {
    let id = format!("{:016x}", u64::from_be_bytes(base::random::bytes()));
    Stanza::iq(IqType::Set).from(to.to_bare()).to(to.clone()).id(&id)
}

/// `<item/>` of a contact.
fn element(item: &RosterItem) -> Element {
    Element::new("item", ns::ROSTER)
        .attr("jid", &item.jid)
        .maybe_attr("name", (!item.name.is_empty()).then_some(&item.name))
        .attr("subscription", subscription(item.subscription))
        .maybe_attr("ask", item.ask.then_some("subscribe"))
        .maybe_attr("approved", item.approved.then_some("true"))
        .children_from(
            item.groups
                .iter()
                .map(|group| Element::new("group", ns::ROSTER).text(group)),
        )
}

/// `<item/>` of a removed contact.
pub(crate) fn removed_item(jid: &str) -> Element {
    Element::new("item", ns::ROSTER)
        .attr("jid", jid)
        .attr("subscription", "remove")
}

fn subscription(subscription: Subscription) -> &'static str {
    match subscription {
        Subscription::None => "none",
        Subscription::To => "to",
        Subscription::From => "from",
        Subscription::Both => "both",
    }
}
