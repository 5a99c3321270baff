//! Contact handling shared by the RFC 6121 features (roster, subscription, presence) and blocking.

pub(crate) mod audience;
pub(crate) mod missed_changes;
pub(crate) mod push;
pub(crate) mod push_order;
pub(crate) mod requests;
mod state;

use protocol::{Condition, Jid, PresenceType, Stanza, StanzaError};
use router::{Account, Context};
use storage::ListQuota;

use crate::RosterSettings;
pub(crate) use state::{SharedContactRule, State, Transition};

/// Cancels subscriptions and pending requests in both directions when a contact is removed from the roster (RFC 6121
/// §2.5.2).
pub(crate) async fn end_subscriptions(cx: &Context, account: &Account, contact: &Jid, before: State) {
    if before.from && !account.shared_subscription(contact.as_str()).from {
        audience::hide_presence(cx, account, contact).await;
    }
    let cancellations = [
        (before.to || before.pending_out, PresenceType::Unsubscribe),
        (before.from || before.pending_in, PresenceType::Unsubscribed),
    ];
    for (_, kind) in cancellations.into_iter().filter(|(is_due, _)| *is_due) {
        let stanza = Stanza::presence(kind).from(account.jid.clone()).to(contact.clone());
        cx.send(stanza).await;
    }
}

/// Returns an error if adding `contact` would exceed the roster size limit.
pub(crate) fn check_roster_limit(
    account: &Account,
    contact: &Jid,
    settings: &RosterSettings,
) -> Result<(), StanzaError> {
    let Some(profile) = account.loaded_profile() else {
        return Ok(());
    };
    let contacts = profile.contacts();
    let is_listed = contacts.get(contact.as_str()).is_some_and(|item| item.listed);
    if is_listed || contacts.iter().filter(|item| item.listed).count() < settings.max_items {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::PolicyViolation,
        format!("the roster is full; the maximum is {} contacts", settings.max_items),
    ))
}

/// Returns the overall storage quota for a roster.
///
/// Pending subscription requests are stored as roster items, so the quota must hold `max_items` contacts,
/// `max_requests` requests from strangers, and as many again as both together for requests from known senders. The
/// `requests` module enforces the limits on requests.
pub(crate) fn roster_quota(settings: &RosterSettings) -> ListQuota {
    ListQuota {
        items: settings
            .max_items
            .saturating_add(settings.max_requests)
            .saturating_mul(2),
        bytes: settings.max_bytes,
    }
}
