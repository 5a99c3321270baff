//! Contacts: code shared by the features of RFC 6121 (roster, subscription, presence) and blocking.

pub(crate) mod audience;
pub(crate) mod push;
pub(crate) mod push_order;
pub(crate) mod requests;
mod state;

use protocol::{Condition, Jid, PresenceType, Stanza, StanzaError};
use router::{Account, Context};
use storage::{ListQuota, RosterItem};

use crate::RosterSettings;
pub(crate) use state::{Outcome, SharedContactRule, State};

/// Ends the subscriptions and requests between an account and a contact that leaves its roster (RFC 6121 §2.5.2).
pub(crate) async fn end_subscriptions(cx: &Context, account: &Account, contact: &Jid, before: State) {
    if before.from && !account.share(contact.as_str()).from {
        audience::hide(cx, account, contact).await;
    }
    let ends = [
        (before.to || before.pending_out, PresenceType::Unsubscribe),
        (before.from || before.pending_in, PresenceType::Unsubscribed),
    ];
    for (_, kind) in ends.into_iter().filter(|(is_due, _)| *is_due) {
        let stanza = Stanza::presence(kind).from(account.jid.clone()).to(contact.clone());
        cx.send(stanza).await;
    }
}

/// Returns an error if the roster is full and does not have this contact.
pub(crate) fn check_roster_limit(
    account: &Account,
    contact: &Jid,
    settings: &RosterSettings,
) -> Result<(), StanzaError> {
    let Some(profile) = account.loaded() else { return Ok(()) };
    let contacts = profile.contacts();
    let is_listed = contacts.get(contact.as_str()).is_some_and(|item| item.listed);
    if is_listed || contacts.iter().filter(|(_, item)| item.listed).count() < settings.max_items {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::PolicyViolation,
        format!("the roster has {} contacts, which is the maximum", settings.max_items),
    ))
}

/// Quota of one roster: contacts, and requests of strangers and of known senders. `requests` divides it.
pub(crate) fn roster_quota(settings: &RosterSettings) -> ListQuota {
    ListQuota {
        items: settings
            .max_items
            .saturating_add(settings.max_requests)
            .saturating_mul(2),
        bytes: settings.max_bytes,
    }
}

/// Whether an item is only a subscription request from a stranger.
pub(crate) fn is_stranger(item: &RosterItem) -> bool {
    !item.listed && item.pending_in.is_some()
}
