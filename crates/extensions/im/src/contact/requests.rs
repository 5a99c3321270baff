//! Per-account quota for pending subscription requests. A quarter of it is reserved for local senders.

use std::collections::{HashMap, HashSet};

use antispam::MissingAccounts;
use base::limits::{Bound, Limit, Unit};
use protocol::{Condition, ErrorType, Jid, PresenceType, StanzaError};
use router::{Account, Context, Trust};

use super::is_stranger;
use crate::RosterSettings;

/// Divisor for the fraction of the quota that remote strangers cannot use.
const LOCAL_PART: usize = 4;
/// Divisor for the fraction of the quota that one remote domain may use.
const DOMAIN_PART: usize = 5;
/// Requests from new accounts are accepted only while local strangers use less than the quota divided by this value.
const YOUNG_PART: usize = 8;

pub(crate) const REQUESTS: Limit = Limit {
    name: "roster_requests",
    subject: "Pending subscription requests from strangers",
    unit: Unit::Count,
    bounds: &[
        ("account", Bound::Property("roster.max_requests")),
        ("remote domain", Bound::PartOf("roster.max_requests", DOMAIN_PART)),
        ("all new accounts", Bound::PartOf("roster.max_requests", YOUNG_PART)),
    ],
    excess: "The sender receives an error. A quarter of the limit is reserved for local accounts. Requests from \
         contacts and trusted senders do not count.",
};

/// Tracks subscription requests to nonexistent accounts, so that the quota behaves the same as for real ones.
#[derive(Default)]
pub(crate) struct RequestsForNobody(MissingAccounts<HashSet<Jid>>);

impl RequestsForNobody {
    /// Records or withdraws a request as a real account would. Returns `false` if the quota is exhausted.
    pub(crate) fn receive(&self, cx: &Context, to: &Jid, from: &Jid, kind: PresenceType, max: &RosterSettings) -> bool {
        let nobody = Account::anonymous(to.clone());
        self.0.take(to, from, |waiting| match kind {
            PresenceType::Subscribe if !waiting.contains(from) => {
                fits(cx, &nobody, from, waiting.iter(), max) && waiting.insert(from.clone())
            }
            PresenceType::Unsubscribe => {
                waiting.remove(from);
                true
            }
            _ => true,
        })
    }
}

/// Returns whether the account's quota allows a request from the bare JID `from`. If not, reports the origins that
/// exhausted it.
pub(crate) fn has_room(cx: &Context, account: &Account, from: &Jid, settings: &RosterSettings) -> bool {
    let Some(profile) = account.loaded() else { return true };
    let contacts = profile.contacts();
    let waiting = contacts.iter().filter(|(_, item)| is_stranger(item));
    contacts.get(from.as_str()).is_some() || fits(cx, account, from, waiting.map(|(jid, _)| jid), settings)
}

/// Counts an over-quota request and returns the error for its sender.
pub(crate) fn refuse() -> StanzaError {
    REQUESTS.count_refusal();
    let text = "the recipient has too many pending contact requests; try again later";
    StanzaError::with_text(Condition::ResourceConstraint, text).of_type(ErrorType::Wait)
}

fn fits<'a>(
    cx: &Context,
    account: &Account,
    from: &Jid,
    waiting: impl Iterator<Item = &'a Jid>,
    settings: &RosterSettings,
) -> bool {
    let (trust, max) = (cx.trust_policy().trust(account, from), settings.max_requests);
    if !trust.is_stranger() {
        // On first use, a gateway sends requests for an entire roster.
        return waiting.count() < settings.max_items + max;
    }

    let (mut local, mut remote) = (0, 0);
    let mut domains: HashMap<&str, (&Jid, usize)> = HashMap::new();
    for other in waiting {
        match cx.trust_policy().trust(account, other) {
            Trust::LocalStranger => local += 1,
            Trust::RemoteStranger => {
                remote += 1;
                domains.entry(cx.trust_policy().origin(other)).or_insert((other, 0)).1 += 1;
            }
            Trust::Trusted | Trust::Contact => {}
        }
    }

    let share = max.div_ceil(DOMAIN_PART);
    if domains
        .get(cx.trust_policy().origin(from))
        .is_some_and(|(_, count)| *count >= share)
    {
        cx.note_excess(from, &REQUESTS);
        return false;
    }
    if trust == Trust::RemoteStranger && remote >= max - max / LOCAL_PART {
        for (holder, _) in domains.values().filter(|(_, count)| *count > share.div_ceil(2)) {
            cx.note_excess(&holder.to_domain(), &REQUESTS);
        }
        return false;
    }
    local + remote < max && (local < max.div_ceil(YOUNG_PART) || !cx.is_young_sender(from))
}
