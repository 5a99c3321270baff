//! Per-account quota for pending subscription requests from strangers (non-contacts).
//!
//! The quota is subdivided so that one source of spam cannot lock out everyone else. One remote domain may use a fifth
//! of it, and all remote senders together three quarters, which reserves the rest for local senders.

use std::collections::{HashMap, HashSet};

use antispam::NonexistentAccounts;
use base::limits::{Bound, Limit, Unit};
use protocol::{Condition, ErrorType, Jid, PresenceType, StanzaError};
use router::{Account, Context, Trust};

use crate::RosterSettings;

/// A quarter of the quota is reserved for local senders.
const LOCAL_RESERVE_DIVISOR: usize = 4;
/// One remote domain may use a fifth of the quota.
const DOMAIN_DIVISOR: usize = 5;
/// Requests from newly registered accounts are accepted only while local strangers use less than an eighth of the
/// quota.
const NEW_ACCOUNT_DIVISOR: usize = 8;

pub(crate) const REQUESTS: Limit = Limit {
    name: "roster_requests",
    subject: "Pending subscription requests from strangers",
    unit: Unit::Count,
    bounds: &[
        ("account", Bound::Property("roster.max_requests")),
        (
            "remote domain",
            Bound::FractionOf("roster.max_requests", DOMAIN_DIVISOR),
        ),
        (
            "all new accounts",
            Bound::FractionOf("roster.max_requests", NEW_ACCOUNT_DIVISOR),
        ),
    ],
    when_exceeded: "The sender receives an error. A quarter of the limit is reserved for local accounts. Requests from \
         contacts and trusted senders do not count.",
};

/// Tracks subscription requests to nonexistent accounts, so that their quota fills up like a real account's and errors
/// do not reveal which accounts exist.
#[derive(Default)]
pub(crate) struct MissingAccountRequests(NonexistentAccounts<HashSet<Jid>>);

impl MissingAccountRequests {
    /// Records or withdraws a request as a real account would. Returns `false` if the quota is exhausted.
    pub(crate) fn receive(
        &self,
        cx: &Context,
        to: &Jid,
        from: &Jid,
        kind: PresenceType,
        settings: &RosterSettings,
    ) -> bool {
        let placeholder = Account::anonymous(to.clone());
        self.0.try_charge(to, from, |pending| match kind {
            PresenceType::Subscribe if !pending.contains(from) => {
                fits_quota(cx, &placeholder, from, pending.iter(), settings) && pending.insert(from.clone())
            }
            PresenceType::Unsubscribe => {
                pending.remove(from);
                true
            }
            _ => true,
        })
    }
}

/// Returns whether the account's quota allows a request from the bare JID `from`. If remote domains have exhausted it,
/// records a limit violation against them.
pub(crate) fn has_capacity(cx: &Context, account: &Account, from: &Jid, settings: &RosterSettings) -> bool {
    let Some(profile) = account.loaded_profile() else {
        return true;
    };
    let contacts = profile.contacts();
    // An unlisted item exists only to hold a stranger's request.
    let pending = contacts.iter().filter(|item| !item.listed && item.is_pending_in);
    contacts.get(from.as_str()).is_some() || fits_quota(cx, account, from, pending.map(|item| &item.jid), settings)
}

/// Counts an over-quota request and returns the error for its sender.
pub(crate) fn reject() -> StanzaError {
    REQUESTS.count_rejection();
    let text = "the recipient has too many pending contact requests; try again later";
    StanzaError::with_text(Condition::ResourceConstraint, text).with_type(ErrorType::Wait)
}

fn fits_quota<'a>(
    cx: &Context,
    account: &Account,
    from: &Jid,
    pending: impl Iterator<Item = &'a Jid>,
    settings: &RosterSettings,
) -> bool {
    let trust = cx.trust_policy().trust(account, from);
    let max = settings.max_requests;
    if !trust.is_stranger() {
        // Trusted senders get a much higher limit, because a gateway to another network sends one request per contact
        // when a user first connects it.
        return pending.count() < settings.max_items + max;
    }

    let mut local = 0;
    let mut remote = 0;
    // For each remote domain, one of its senders and the number of pending requests.
    let mut domains: HashMap<&str, (&Jid, usize)> = HashMap::new();
    for other in pending {
        match cx.trust_policy().trust(account, other) {
            Trust::LocalStranger => local += 1,
            Trust::RemoteStranger => {
                remote += 1;
                domains.entry(cx.trust_policy().origin(other)).or_insert((other, 0)).1 += 1;
            }
            Trust::Trusted | Trust::Contact => {}
        }
    }

    let domain_quota = max.div_ceil(DOMAIN_DIVISOR);
    if domains
        .get(cx.trust_policy().origin(from))
        .is_some_and(|(_, count)| *count >= domain_quota)
    {
        cx.record_limit_hit(from, &REQUESTS);
        return false;
    }
    if trust == Trust::RemoteStranger && remote >= max - max / LOCAL_RESERVE_DIVISOR {
        // Blame the domains that use more than half of their own quota, rather than this sender.
        for (holder, _) in domains.values().filter(|(_, count)| *count > domain_quota.div_ceil(2)) {
            cx.record_limit_hit(&holder.to_domain(), &REQUESTS);
        }
        return false;
    }
    local + remote < max && (local < max.div_ceil(NEW_ACCOUNT_DIVISOR) || !cx.is_new_account_sender(from))
}
