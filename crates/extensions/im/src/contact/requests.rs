//! Per-account quota for pending subscription requests. A quarter of it is reserved for local senders.

use std::collections::{HashMap, HashSet};

use antispam::MissingAccounts;
use base::limits::{Bound, Limit, Unit};
use protocol::{Condition, ErrorType, Jid, PresenceType, StanzaError};
use router::{Account, Context, Trust};

use super::is_stranger;
use crate::RosterSettings;

/// Divisor for the fraction of the quota that remote strangers cannot use.
const LOCAL_RESERVE_DIVISOR: usize = 4;
/// Divisor for the fraction of the quota that one remote domain may use.
const DOMAIN_DIVISOR: usize = 5;
/// Requests from new accounts are accepted only while local strangers use less than the quota divided by this value.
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

/// Tracks subscription requests to nonexistent accounts, so that the quota behaves the same as for real ones.
#[derive(Default)]
pub(crate) struct MissingAccountRequests(MissingAccounts<HashSet<Jid>>);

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
        self.0.take(to, from, |pending| match kind {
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

/// Returns whether the account's quota allows a request from the bare JID `from`. If not, reports the origins that
/// exhausted it.
pub(crate) fn has_capacity(cx: &Context, account: &Account, from: &Jid, settings: &RosterSettings) -> bool {
    let Some(profile) = account.loaded() else { return true };
    let contacts = profile.contacts();
    let pending = contacts.iter().filter(|(_, item)| is_stranger(item));
    contacts.get(from.as_str()).is_some() || fits_quota(cx, account, from, pending.map(|(jid, _)| jid), settings)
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
        // On first use, a gateway sends requests for an entire roster.
        return pending.count() < settings.max_items + max;
    }

    let mut local = 0;
    let mut remote = 0;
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
        for (holder, _) in domains.values().filter(|(_, count)| *count > domain_quota.div_ceil(2)) {
            cx.record_limit_hit(&holder.to_domain(), &REQUESTS);
        }
        return false;
    }
    local + remote < max && (local < max.div_ceil(NEW_ACCOUNT_DIVISOR) || !cx.is_new_account_sender(from))
}
