//! Counts of one sender, and the thresholds for a warning.

use std::collections::BTreeMap;

use protocol::Jid;
use serde::{Deserialize, Serialize};

/// Number of different strangers at which a sender is suspect. People do not begin so many chats within an hour.
const STRANGERS_MIN: u64 = 100;
/// The same, for messages and contact requests of a remote domain. A local bot may send as many to a colleague.
const MESSAGES_MIN: u64 = 1_000;
/// The same, for the times that a remote domain has hit limits.
const DOMAIN_EXCESSES_MIN: u64 = 50;
/// The same, for a local account. A client that imports a roster hits some without bad intent.
const ACCOUNT_EXCESSES_MIN: u64 = 500;
/// Size of the bitmap of recipients, in words of 64 bits. The estimate is good up to about 10,000 recipients.
const WORDS: usize = 32;
/// Longer addresses are not remembered, in bytes.
const ADDRESS_BYTES_MAX: usize = 255;

/// Kind of an origin.
///
/// Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SenderKind {
    /// A remote domain with its subdomains.
    Domain,
    /// An account of this server.
    Account,
    /// All guests of a host.
    Guests,
    /// A service, component or other [trusted](router::Trust::Trusted) sender of this server.
    Trusted,
}

/// Reason to warn of a sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suspicion {
    /// It writes to many different strangers.
    ManyStrangers,
    /// It sends very many messages to strangers.
    ManyMessages,
    /// It keeps hitting limits.
    Excesses,
}

/// Counts of one [origin](router::TrustPolicy::origin).
///
/// Sent between nodes: never change the fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SenderCounts {
    /// Bare JID of a local account, host of guests, domain of a local service, or a registrable domain.
    pub origin: String,
    /// Kind of the origin.
    pub kind: SenderKind,
    /// Stanzas of all kinds to strangers.
    pub stanzas: u64,
    /// Messages among them.
    pub messages: u64,
    /// Contact requests among them.
    pub requests: u64,
    /// Times that it has hit each limit, by the name of the limit.
    pub excesses: BTreeMap<String, u64>,
    /// One bit for the hash of each recipient. Bitmaps of several nodes add up without counting a recipient twice.
    recipients: [u64; WORDS],
    /// The bare JID that leads among those of a domain, and its lead (the majority vote of Boyer and Moore).
    leader: String,
    lead: u64,
}

impl SenderCounts {
    pub(super) fn new(origin: &str, kind: SenderKind) -> Self {
        Self {
            origin: origin.to_owned(),
            kind,
            stanzas: 0,
            messages: 0,
            requests: 0,
            excesses: BTreeMap::new(),
            recipients: [0; WORDS],
            leader: String::new(),
            lead: 0,
        }
    }

    /// Number of different strangers that got its messages and requests. It is an estimate (linear counting), whose
    /// error is a few percent.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the estimate is between 0 and 16,000"
    )]
    pub fn strangers(&self) -> u64 {
        let count = |bits: fn(u64) -> u32| self.recipients.iter().copied().map(bits).sum::<u32>();
        let free = count(u64::count_zeros);
        let all = f64::from(free + count(u64::count_ones));
        let estimate = (all * (all / f64::from(free.max(1))).ln()).round() as u64;
        estimate.min(self.messages + self.requests)
    }

    /// The one address of a remote domain that causes at least three quarters of its counts, if there is one.
    #[must_use]
    pub fn main_address(&self) -> Option<&str> {
        let is_ahead = self.lead > 0 && 2 * self.lead >= self.stanzas + self.all_excesses();
        (is_ahead && !self.leader.is_empty()).then_some(self.leader.as_str())
    }

    /// The reason to warn of the sender, if there is one.
    #[must_use]
    pub fn suspicion(&self) -> Option<Suspicion> {
        let (messages_min, excesses_min) = match self.kind {
            SenderKind::Domain | SenderKind::Guests => (MESSAGES_MIN, DOMAIN_EXCESSES_MIN),
            SenderKind::Account => (u64::MAX, ACCOUNT_EXCESSES_MIN),
            SenderKind::Trusted => return None,
        };
        if self.strangers() >= STRANGERS_MIN {
            Some(Suspicion::ManyStrangers)
        } else if self.all_excesses() >= excesses_min {
            Some(Suspicion::Excesses)
        } else {
            (self.messages + self.requests >= messages_min).then_some(Suspicion::ManyMessages)
        }
    }

    fn all_excesses(&self) -> u64 {
        self.excesses.values().sum()
    }

    /// Rank among other senders: a greater one is worse.
    pub(super) fn weight(&self) -> (bool, u64) {
        let weight = self.stanzas + 10 * (self.strangers() + self.all_excesses());
        (self.suspicion().is_some(), weight)
    }

    pub(super) fn add_message(&mut self, to: &Jid) {
        self.messages += 1;
        self.add_recipient(to);
    }

    pub(super) fn add_request(&mut self, to: &Jid) {
        self.requests += 1;
        self.add_recipient(to);
    }

    fn add_recipient(&mut self, to: &Jid) {
        self.stanzas += 1;
        let [.., word, bit] = hash(to.bare_str()).to_le_bytes();
        self.recipients[usize::from(word) % WORDS] |= 1 << (bit % 64);
    }

    pub(super) fn add_excess(&mut self, limit: &str) {
        *self.excesses.entry(limit.to_owned()).or_default() += 1;
    }

    /// Notes the address that has caused a count.
    pub(super) fn vote(&mut self, sender: &Jid) {
        if self.kind == SenderKind::Domain {
            let is_kept = sender.local().is_some() && sender.bare_str().len() <= ADDRESS_BYTES_MAX;
            self.add_votes(if is_kept { sender.bare_str() } else { "" }, 1);
        }
    }

    fn add_votes(&mut self, address: &str, votes: u64) {
        if self.leader == address {
            self.lead += votes;
            return;
        }
        if votes > self.lead {
            address.clone_into(&mut self.leader);
        }
        self.lead = self.lead.abs_diff(votes);
    }

    /// Adds the counts of another period or node.
    pub(super) fn add(&mut self, other: &Self) {
        self.stanzas += other.stanzas;
        self.messages += other.messages;
        self.requests += other.requests;
        for (limit, times) in &other.excesses {
            *self.excesses.entry(limit.clone()).or_default() += times;
        }
        for (own, other) in self.recipients.iter_mut().zip(other.recipients) {
            *own |= other;
        }
        self.add_votes(&other.leader, other.lead);
    }
}

/// A hash that is the same on all nodes and in all versions: FNV-1a, mixed further for its high bits.
fn hash(text: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let mix = |hash: u64| (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mix(mix(text.bytes().fold(0xcbf2_9ce4_8422_2325, step)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn written(kind: SenderKind, recipients: std::ops::Range<u64>, times: u64, excesses: u64) -> SenderCounts {
        let mut counts = SenderCounts::new("spam.example", kind);
        for number in recipients {
            let to = format!("user{number}@localhost").parse().unwrap();
            (0..times).for_each(|_| counts.add_message(&to));
        }
        (0..excesses).for_each(|_| counts.add_excess("limit"));
        counts
    }

    #[test]
    fn a_recipient_on_several_nodes_counts_once() {
        for number in [1, 3, 50, 300, 5_000] {
            let mut sum = written(SenderKind::Domain, 0..number, 2, 0);
            sum.add(&written(SenderKind::Domain, number / 2..number, 1, 0));
            let estimate = sum.strangers();
            assert!(estimate.abs_diff(number) <= number / 12, "{estimate} for {number}");
        }
    }

    #[test]
    fn floods_are_suspect_and_ordinary_work_is_not() {
        use SenderKind::{Account, Domain, Trusted};
        for (kind, strangers, times, excesses, expected) in [
            (Domain, 300, 10, 0, Some(Suspicion::ManyStrangers)),
            (Account, 300, 1, 0, Some(Suspicion::ManyStrangers)),
            (Domain, 1, 1_000, 0, Some(Suspicion::ManyMessages)),
            (Domain, 0, 0, 50, Some(Suspicion::Excesses)),
            (Account, 0, 0, 500, Some(Suspicion::Excesses)),
            // A colleague, a bot with alerts, a partner's domain, and the first start of a gateway.
            (Account, 50, 20, 100, None),
            (Account, 1, 5_000, 0, None),
            (Domain, 60, 10, 20, None),
            (Trusted, 2_000, 2, 2_000, None),
        ] {
            let counts = written(kind, 0..strangers, times, excesses);
            assert_eq!(counts.suspicion(), expected, "{kind:?} {strangers} {times} {excesses}");
        }
    }

    #[test]
    fn an_address_is_named_only_if_it_causes_most_of_the_counts() {
        for (others, expected) in [(0, Some("a@big.example")), (30, Some("a@big.example")), (90, None)] {
            let mut counts = SenderCounts::new("big.example", SenderKind::Domain);
            for number in 0..100 {
                let senders = ["a@big.example/x".to_owned(), format!("b{number}@big.example")];
                for sender in &senders[..=usize::from(number < others)] {
                    counts.vote(&sender.parse().unwrap());
                    counts.stanzas += 1;
                }
            }
            assert_eq!(counts.main_address(), expected, "{others}");
        }
    }
}
