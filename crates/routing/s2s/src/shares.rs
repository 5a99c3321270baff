//! Shares of the outgoing links, and of the memory for their stanzas.
//!
//! A stanza counts for the party that has caused it. That is its [initiator](router::Flow::initiator), if it has one.
//! Otherwise its recipient has asked for it, as for an answer or the messages of a room. Local accounts and remote domains
//! have separate budgets, so other servers cannot keep local users from writing.

use base::limits::{Bound, Budget, Full, Limit, Permit, UNLIMITED, Unit};
use protocol::Jid;
use router::{Router, Trust};

use crate::Settings;

/// Maximum number of pairs in memory. Users could name any number of domains, and each open stream takes 16 KB.
pub(crate) const LINKS_MAX: usize = 5_000;
/// Links among them that remote domains may cause: all together, and one.
const REMOTE_LINKS_MAX: usize = 2_000;
pub(crate) const DOMAIN_LINKS_MAX: usize = 100;
/// Memory for the stanzas of all accounts, and for those of all remote domains, in bytes. It grows with large shares.
const TOTAL_BYTES: usize = 32 << 20;
/// One party may have this part of the memory that the others leave: a quarter. So the largest are refused first.
const FREE_DIVISOR: usize = 4;
/// Memory that every party may have, in bytes. Short messages can be sent while others use all memory.
const PARTY_BYTES_MIN: usize = 16 << 10;
/// Maximum size of a short stanza, in bytes.
const SHORT_BYTES: usize = 4 << 10;
/// Reserve of each share: a sixth. Only short stanzas use that of the memory. In that of the links, unused ones are closed.
const RESERVE_DIVISOR: usize = 6;
/// Remote domains may use this part of the queue of a link: half.
pub(crate) const QUEUE_DIVISOR: usize = 2;

const LINKS_EXCESS: &str = "Near the limit, the least used connection is closed. At the limit, the stanza is refused.";
const BYTES_EXCESS: &str = "The stanza is refused. Shares shrink when little memory is free.";

pub(crate) const LINKS: Limit = Limit {
    name: "s2s_links",
    subject: "Connections to other servers",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(LINKS_MAX))],
    excess: LINKS_EXCESS,
};
pub(crate) const ACCOUNT_LINKS: Limit = Limit {
    name: "s2s_account_links",
    subject: "Connections to other servers that local users start",
    unit: Unit::Count,
    bounds: &[("account", Bound::Property("s2s.user_max_connections"))],
    excess: LINKS_EXCESS,
};
pub(crate) const DOMAIN_LINKS: Limit = Limit {
    name: "s2s_domain_links",
    subject: "Connections to other servers that remote domains cause, as for answers and invitations",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(REMOTE_LINKS_MAX)),
        ("remote domain", Bound::Fixed(DOMAIN_LINKS_MAX)),
    ],
    excess: LINKS_EXCESS,
};
pub(crate) const ACCOUNT_BYTES: Limit = Limit {
    name: "s2s_account_bytes",
    subject: "Stanzas of local users that wait for other servers",
    unit: Unit::Bytes,
    bounds: &[
        ("server", Bound::Fixed(TOTAL_BYTES)),
        ("account", Bound::Property("s2s.user_max_queued_bytes")),
    ],
    excess: BYTES_EXCESS,
};
pub(crate) const DOMAIN_BYTES: Limit = Limit {
    name: "s2s_domain_bytes",
    subject: "Stanzas that remote domains cause, and that wait for other servers",
    unit: Unit::Bytes,
    bounds: &[
        ("server", Bound::Fixed(TOTAL_BYTES)),
        ("remote domain", Bound::PartOf("s2s.max_queued_bytes", QUEUE_DIVISOR)),
    ],
    excess: BYTES_EXCESS,
};

/// The party that a stanza counts for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Party<'a> {
    /// Its [origin](router::TrustPolicy::origin).
    pub(crate) origin: &'a str,
    pub(crate) is_remote: bool,
}

/// A link in the share of a party.
pub(crate) struct LinkPermit {
    permit: Permit<String>,
    is_remote: bool,
}

/// Budgets of local and of remote parties.
pub(crate) struct Shares {
    account_links: Budget<String>,
    domain_links: Budget<String>,
    account_bytes: Budget<String>,
    domain_bytes: Budget<String>,
}

impl<'a> Party<'a> {
    /// The party of this initiator or recipient; `None` if it is at another server and trusted.
    pub(crate) fn of(router: &Router, jid: &'a Jid) -> Option<Self> {
        let is_remote = !router.services().is_local(jid.domain());
        let is_exempt = is_remote && router.trust_policy().trust_of_server(jid) == Trust::Trusted;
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

impl Default for Shares {
    fn default() -> Self {
        Self {
            account_links: Budget::new(&ACCOUNT_LINKS, UNLIMITED, UNLIMITED),
            domain_links: Budget::new(&DOMAIN_LINKS, REMOTE_LINKS_MAX, DOMAIN_LINKS_MAX),
            account_bytes: Budget::new(&ACCOUNT_BYTES, UNLIMITED, UNLIMITED),
            domain_bytes: Budget::new(&DOMAIN_BYTES, UNLIMITED, UNLIMITED),
        }
    }
}

impl Shares {
    /// Takes one link. The error has the limit if the party's own share is full.
    pub(crate) fn take_link(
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
        let permit = budget.try_take(origin.to_owned(), 1);
        let permit = permit.map_err(|full| (full == Full::Share).then_some(limit))?;
        Ok(LinkPermit { permit, is_remote })
    }

    /// Whether the party of this link is near its limit of links.
    pub(crate) fn is_party_near_limit(&self, link: &LinkPermit, settings: &Settings) -> bool {
        let (budget, max) = match link.is_remote {
            true => (&self.domain_links, DOMAIN_LINKS_MAX),
            false => (&self.account_links, settings.account_links),
        };
        budget.used_by(link.permit.key()) > without_reserve(max)
    }

    /// Whether all remote domains together are near their limit of links.
    pub(crate) fn are_domains_near_limit(&self) -> bool {
        self.domain_links.used() > without_reserve(REMOTE_LINKS_MAX)
    }

    /// Takes memory for a stanza. The error has the limit if the party's own share is full.
    pub(crate) fn take_bytes(
        &self,
        party: Party<'_>,
        bytes: usize,
        settings: &Settings,
    ) -> Result<Permit<String>, Option<&'static Limit>> {
        let (budget, limit, share) = match party.is_remote {
            true => (&self.domain_bytes, &DOMAIN_BYTES, settings.queue.bytes / QUEUE_DIVISOR),
            false => (&self.account_bytes, &ACCOUNT_BYTES, settings.account_bytes),
        };
        let total = TOTAL_BYTES.max(share.saturating_mul(FREE_DIVISOR));
        let origin = party.origin.to_owned();
        let own = budget.used_by(&origin);
        let left = total.saturating_sub(budget.used().saturating_sub(own));
        let share = match bytes > SHORT_BYTES {
            true => without_reserve(share),
            false => share,
        };
        if own + bytes > share.min(left / FREE_DIVISOR).max(PARTY_BYTES_MIN) {
            limit.count_refusal();
            return Err((own + bytes > share).then_some(limit));
        }
        Ok(budget.force(origin, bytes))
    }
}

fn without_reserve(share: usize) -> usize {
    share - share / RESERVE_DIVISOR
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes as many stanzas of this size as the party may have.
    fn fill(shares: &Shares, origin: &str, is_remote: bool, bytes: usize) -> Vec<Permit<String>> {
        let (party, settings) = (Party { origin, is_remote }, Settings::default());
        std::iter::from_fn(|| shares.take_bytes(party, bytes, &settings).ok()).collect()
    }

    #[test]
    fn a_party_with_its_share_sends_only_short_stanzas_and_others_do_not_notice() {
        for is_remote in [false, true] {
            let shares = Shares::default();
            let long = fill(&shares, "mallory", is_remote, 100_000);
            assert_eq!(long.len(), 34);
            assert!(!fill(&shares, "mallory", is_remote, SHORT_BYTES).is_empty());
            assert_eq!(fill(&shares, "romeo", is_remote, 100_000).len(), 34);
            drop(long);
            assert_eq!(fill(&shares, "mallory", is_remote, 100_000).len(), 34);
        }
    }

    #[test]
    fn many_domains_leave_memory_for_short_stanzas_of_others_and_all_memory_of_local_users() {
        let shares = Shares::default();
        let flood = |number| fill(&shares, &format!("spam{number}.example"), true, 1_000);
        let mut held: Vec<_> = (0..12).map(flood).collect();
        assert!(!fill(&shares, "honest.example", true, 200_000).is_empty());
        held.extend((12..100).map(flood));
        assert!(shares.domain_bytes.used() <= TOTAL_BYTES + held.len() * PARTY_BYTES_MIN);
        assert!(fill(&shares, "honest.example", true, 200_000).is_empty());
        assert!(!fill(&shares, "honest.example", true, 1_000).is_empty());
        assert_eq!(fill(&shares, "romeo@localhost", false, 100_000).len(), 34);
    }
}
