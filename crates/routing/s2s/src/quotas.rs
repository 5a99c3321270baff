//! Quotas on outgoing links and on the memory used by their stanzas.
//!
//! A *link* is the outgoing connection and queue for one pair of local and remote domains. Each stanza, and any link
//! opened for it, is charged to a *party*: the local account or remote domain that caused the stanza to be sent. This
//! is the stanza's [initiator](router::RoutingState::initiator) if it has one. Otherwise it is the recipient, who
//! solicited the stanza, for example by sending a request or joining a room.
//!
//! Local accounts and remote domains have separate budgets, so remote servers cannot starve local users.

use base::limits::{Bound, Budget, BudgetExceeded, Limit, Permit, UNLIMITED, Unit};
use protocol::Jid;
use router::{Router, Trust};

use crate::Settings;

/// Maximum number of links in memory. Users can address any number of domains, and each open stream uses 16 KB.
pub(crate) const MAX_LINKS: usize = 5_000;
/// Maximum number of links caused by remote domains, in total and per domain.
const MAX_REMOTE_LINKS: usize = 2_000;
pub(crate) const MAX_DOMAIN_LINKS: usize = 100;
/// Size of each memory pool, one for accounts and one for remote domains. It scales up if large quotas are configured.
const TOTAL_BYTES: usize = 32 << 20;
/// A party may use a quarter of the memory that other parties leave free, so the heaviest users are rejected first.
const FREE_DIVISOR: usize = 4;
/// Memory guaranteed to every party, so that short messages get through even when the pool is exhausted.
const MIN_PARTY_BYTES: usize = 16 << 10;
/// Size up to which a stanza counts as short.
const SHORT_STANZA_BYTES: usize = 4 << 10;
/// The last sixth of each quota is a reserve. Only short stanzas may use the reserve of a memory quota. When a party
/// starts using the reserve of its link quota, its least recently used link is closed.
const RESERVE_DIVISOR: usize = 6;
/// Stanzas charged to remote domains may fill only half of a link's queue, which leaves the rest for local users.
pub(crate) const QUEUE_DIVISOR: usize = 2;

const WHEN_LINKS_EXCEEDED: &str =
    "Near the limit, the least recently used connection is closed. At the limit, the stanza is rejected.";
const WHEN_BYTES_EXCEEDED: &str = "The stanza is rejected. Quotas shrink when little memory is free.";

pub(crate) const LINKS: Limit = Limit {
    name: "s2s_links",
    subject: "Outgoing s2s connections",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(MAX_LINKS))],
    when_exceeded: WHEN_LINKS_EXCEEDED,
};
pub(crate) const ACCOUNT_LINKS: Limit = Limit {
    name: "s2s_account_links",
    subject: "Outgoing s2s connections initiated by local users",
    unit: Unit::Count,
    bounds: &[("account", Bound::Property("s2s.user_max_connections"))],
    when_exceeded: WHEN_LINKS_EXCEEDED,
};
pub(crate) const DOMAIN_LINKS: Limit = Limit {
    name: "s2s_domain_links",
    subject: "Outgoing s2s connections caused by remote domains, such as for responses and invitations",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(MAX_REMOTE_LINKS)),
        ("remote domain", Bound::Fixed(MAX_DOMAIN_LINKS)),
    ],
    when_exceeded: WHEN_LINKS_EXCEEDED,
};
pub(crate) const ACCOUNT_BYTES: Limit = Limit {
    name: "s2s_account_bytes",
    subject: "Stanzas from local users queued for remote servers",
    unit: Unit::Bytes,
    bounds: &[
        ("server", Bound::Fixed(TOTAL_BYTES)),
        ("account", Bound::Property("s2s.user_max_queued_bytes")),
    ],
    when_exceeded: WHEN_BYTES_EXCEEDED,
};
pub(crate) const DOMAIN_BYTES: Limit = Limit {
    name: "s2s_domain_bytes",
    subject: "Stanzas caused by remote domains and queued for remote servers",
    unit: Unit::Bytes,
    bounds: &[
        ("server", Bound::Fixed(TOTAL_BYTES)),
        (
            "remote domain",
            Bound::FractionOf("s2s.max_queued_bytes", QUEUE_DIVISOR),
        ),
    ],
    when_exceeded: WHEN_BYTES_EXCEEDED,
};

/// The account or remote domain that a stanza is charged to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Party<'a> {
    /// The [origin](router::TrustPolicy::origin) used as the quota key.
    pub(crate) origin: &'a str,
    pub(crate) is_remote: bool,
}

/// One link charged to a party's quota.
pub(crate) struct LinkPermit {
    permit: Permit<String>,
    is_remote: bool,
}

/// Link and memory budgets for local accounts and remote domains.
pub(crate) struct Quotas {
    account_links: Budget<String>,
    domain_links: Budget<String>,
    account_bytes: Budget<String>,
    domain_bytes: Budget<String>,
}

impl<'a> Party<'a> {
    /// Returns the party to charge for `jid`, or `None` if it is a trusted remote entity.
    pub(crate) fn for_jid(router: &Router, jid: &'a Jid) -> Option<Self> {
        let is_remote = !router.services().is_local(jid.domain());
        let is_exempt = is_remote && router.trust_policy().trust_for_server(jid) == Trust::Trusted;
        (!is_exempt).then(|| Self {
            origin: router.trust_policy().origin(jid),
            is_remote,
        })
    }
}

impl LinkPermit {
    pub(crate) fn party(&self) -> Party<'_> {
        Party {
            origin: self.permit.key(),
            is_remote: self.is_remote,
        }
    }
}

impl Default for Quotas {
    fn default() -> Self {
        Self {
            account_links: Budget::new(&ACCOUNT_LINKS, UNLIMITED, UNLIMITED),
            domain_links: Budget::new(&DOMAIN_LINKS, MAX_REMOTE_LINKS, MAX_DOMAIN_LINKS),
            account_bytes: Budget::new(&ACCOUNT_BYTES, UNLIMITED, UNLIMITED),
            domain_bytes: Budget::new(&DOMAIN_BYTES, UNLIMITED, UNLIMITED),
        }
    }
}

impl Quotas {
    /// Charges one link to `party`. The error contains the limit only if the party's own quota is exhausted.
    pub(crate) fn acquire_link(
        &self,
        party: Party<'_>,
        settings: &Settings,
    ) -> Result<LinkPermit, Option<&'static Limit>> {
        self.account_links.resize(UNLIMITED, settings.account_links);
        let Party { origin, is_remote } = party;
        let (budget, limit) = match is_remote {
            true => (&self.domain_links, &DOMAIN_LINKS),
            false => (&self.account_links, &ACCOUNT_LINKS),
        };
        let permit = budget.try_acquire(origin.to_owned(), 1);
        let permit = permit.map_err(|full| (full == BudgetExceeded::Quota).then_some(limit))?;
        Ok(LinkPermit { permit, is_remote })
    }

    /// Returns whether the party that holds `link` is close to its link quota.
    pub(crate) fn is_party_near_limit(&self, link: &LinkPermit, settings: &Settings) -> bool {
        let (budget, max) = match link.is_remote {
            true => (&self.domain_links, MAX_DOMAIN_LINKS),
            false => (&self.account_links, settings.account_links),
        };
        budget.used_by(link.permit.key()) > without_reserve(max)
    }

    /// Returns whether remote domains are collectively close to their link quota.
    pub(crate) fn are_domains_near_limit(&self) -> bool {
        self.domain_links.used() > without_reserve(MAX_REMOTE_LINKS)
    }

    /// Charges `bytes` to `party`. The error contains the limit only if the party's own quota is exhausted.
    pub(crate) fn acquire_bytes(
        &self,
        party: Party<'_>,
        bytes: usize,
        settings: &Settings,
    ) -> Result<Permit<String>, Option<&'static Limit>> {
        let (budget, limit, quota) = match party.is_remote {
            true => (&self.domain_bytes, &DOMAIN_BYTES, settings.queue.bytes / QUEUE_DIVISOR),
            false => (&self.account_bytes, &ACCOUNT_BYTES, settings.account_bytes),
        };
        let total = TOTAL_BYTES.max(quota.saturating_mul(FREE_DIVISOR));
        let origin = party.origin.to_owned();
        let used_by_party = budget.used_by(&origin);
        let available = total.saturating_sub(budget.used().saturating_sub(used_by_party));
        let quota = match bytes > SHORT_STANZA_BYTES {
            true => without_reserve(quota),
            false => quota,
        };
        if used_by_party + bytes > quota.min(available / FREE_DIVISOR).max(MIN_PARTY_BYTES) {
            limit.count_rejection();
            return Err((used_by_party + bytes > quota).then_some(limit));
        }
        Ok(budget.force_acquire(origin, bytes))
    }
}

fn without_reserve(quota: usize) -> usize {
    quota - quota / RESERVE_DIVISOR
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reserves stanzas of size `bytes` until the party's quota is exhausted.
    fn fill(quotas: &Quotas, origin: &str, is_remote: bool, bytes: usize) -> Vec<Permit<String>> {
        let party = Party { origin, is_remote };
        let settings = Settings::default();
        std::iter::from_fn(|| quotas.acquire_bytes(party, bytes, &settings).ok()).collect()
    }

    #[test]
    fn party_at_quota_can_send_short_stanzas_and_others_are_unaffected() {
        for is_remote in [false, true] {
            let quotas = Quotas::default();
            let permits = fill(&quotas, "mallory", is_remote, 100_000);
            assert_eq!(permits.len(), 34);
            assert!(!fill(&quotas, "mallory", is_remote, SHORT_STANZA_BYTES).is_empty());
            assert_eq!(fill(&quotas, "romeo", is_remote, 100_000).len(), 34);
            drop(permits);
            assert_eq!(fill(&quotas, "mallory", is_remote, 100_000).len(), 34);
        }
    }

    #[test]
    fn flood_from_many_domains_spares_short_stanzas_and_local_users() {
        let quotas = Quotas::default();
        let flood = |number| fill(&quotas, &format!("spam{number}.example"), true, 1_000);
        let mut held: Vec<_> = (0..12).map(flood).collect();
        assert!(!fill(&quotas, "honest.example", true, 200_000).is_empty());
        held.extend((12..100).map(flood));
        assert!(quotas.domain_bytes.used() <= TOTAL_BYTES + held.len() * MIN_PARTY_BYTES);
        assert!(fill(&quotas, "honest.example", true, 200_000).is_empty());
        assert!(!fill(&quotas, "honest.example", true, 1_000).is_empty());
        assert_eq!(fill(&quotas, "romeo@localhost", false, 100_000).len(), 34);
    }
}
