//! Counters for a sender's traffic to strangers (non-contacts), and the thresholds at which administrators are warned
//! about that sender.

use std::collections::BTreeMap;

use protocol::Jid;
use serde::{Deserialize, Serialize};

/// Number of distinct strangers contacted that makes a sender suspicious. No human starts this many chats in an hour.
const STRANGER_THRESHOLD: u64 = 100;
/// Threshold for messages and contact requests from a remote domain. Local accounts are exempt, since a bot may
/// legitimately send this many to one user.
const MESSAGE_THRESHOLD: u64 = 1_000;
/// Threshold for limit violations by a remote domain.
const DOMAIN_VIOLATION_THRESHOLD: u64 = 50;
/// Threshold for limit violations by a local account. It is higher because an innocent roster import can hit limits.
const ACCOUNT_VIOLATION_THRESHOLD: u64 = 500;
/// Size of the recipient bitmap in 64-bit words. The estimate is accurate up to about 10,000 recipients.
const BITMAP_WORDS: usize = 32;
/// JIDs longer than this are not tracked individually.
const MAX_JID_BYTES: usize = 255;

/// The kind of sender that a set of counters describes.
///
/// This type is sent between nodes, so add new variants at the end and never reorder them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SenderKind {
    /// A remote domain, including its subdomains.
    Domain,
    /// A local account.
    Account,
    /// All guests of a host.
    Guests,
    /// A local service, component or other [trusted](router::Trust::Trusted) sender.
    Trusted,
}

/// The reason a sender looks suspicious.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suspicion {
    /// The sender contacts many distinct strangers.
    ManyStrangers,
    /// The sender floods strangers with messages.
    ManyMessages,
    /// The sender keeps hitting limits.
    LimitViolations,
}

/// Counters for one [origin](router::TrustPolicy::origin), which is a group of JIDs that are treated as a single
/// sender.
///
/// This type is sent between nodes, so its fields must not change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SenderCounts {
    /// A local account's bare JID, a host (for guests), a local service's domain, or a remote registrable domain.
    pub origin: String,
    /// Selects the warning thresholds.
    pub kind: SenderKind,
    /// Total stanzas sent to strangers.
    pub stanzas: u64,
    /// Messages sent to strangers, included in `stanzas`.
    pub messages: u64,
    /// Contact requests sent to strangers, included in `stanzas`.
    pub requests: u64,
    /// Number of limit violations, keyed by limit name.
    pub violations: BTreeMap<String, u64>,
    /// Bitmap of recipient hashes. Bitmaps from different nodes can be merged without double-counting.
    recipients: [u64; BITMAP_WORDS],
    /// The bare JID that appears to send most of a remote domain's traffic, found with the Boyer-Moore majority vote
    /// algorithm.
    majority_candidate: String,
    /// The number of votes by which `majority_candidate` is ahead of all other JIDs combined.
    vote_margin: u64,
}

impl SenderCounts {
    pub(super) fn new(origin: &str, kind: SenderKind) -> Self {
        Self {
            origin: origin.to_owned(),
            kind,
            stanzas: 0,
            messages: 0,
            requests: 0,
            violations: BTreeMap::new(),
            recipients: [0; BITMAP_WORDS],
            majority_candidate: String::new(),
            vote_margin: 0,
        }
    }

    /// Estimates how many distinct strangers received a message or request. Uses linear counting, which is accurate to
    /// a few percent.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the estimate is between 0 and 16,000"
    )]
    pub fn strangers(&self) -> u64 {
        let count = |bits: fn(u64) -> u32| self.recipients.iter().copied().map(bits).sum::<u32>();
        let zero_bits = count(u64::count_zeros);
        let total_bits = f64::from(zero_bits + count(u64::count_ones));
        let estimate = (total_bits * (total_bits / f64::from(zero_bits.max(1))).ln()).round() as u64;
        estimate.min(self.messages + self.requests)
    }

    /// Returns the JID responsible for at least three quarters of a remote domain's activity, if any.
    #[must_use]
    pub fn dominant_jid(&self) -> Option<&str> {
        let is_ahead = self.vote_margin > 0 && 2 * self.vote_margin >= self.stanzas + self.total_violations();
        (is_ahead && !self.majority_candidate.is_empty()).then_some(self.majority_candidate.as_str())
    }

    /// Returns the reason this sender warrants a warning, if any.
    #[must_use]
    pub fn suspicion(&self) -> Option<Suspicion> {
        let (message_threshold, violation_threshold) = match self.kind {
            SenderKind::Domain | SenderKind::Guests => (MESSAGE_THRESHOLD, DOMAIN_VIOLATION_THRESHOLD),
            SenderKind::Account => (u64::MAX, ACCOUNT_VIOLATION_THRESHOLD),
            SenderKind::Trusted => return None,
        };
        if self.strangers() >= STRANGER_THRESHOLD {
            Some(Suspicion::ManyStrangers)
        } else if self.total_violations() >= violation_threshold {
            Some(Suspicion::LimitViolations)
        } else {
            (self.messages + self.requests >= message_threshold).then_some(Suspicion::ManyMessages)
        }
    }

    fn total_violations(&self) -> u64 {
        self.violations.values().sum()
    }

    /// Returns a sort key that is greater for worse offenders.
    pub(super) fn weight(&self) -> (bool, u64) {
        let weight = self.stanzas + 10 * (self.strangers() + self.total_violations());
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
        self.recipients[usize::from(word) % BITMAP_WORDS] |= 1 << (bit % 64);
    }

    pub(super) fn add_violation(&mut self, limit: &str) {
        *self.violations.entry(limit.to_owned()).or_default() += 1;
    }

    /// Casts a vote for `sender` as the domain's dominant JID.
    pub(super) fn vote(&mut self, sender: &Jid) {
        if self.kind == SenderKind::Domain {
            let is_tracked = sender.local().is_some() && sender.bare_str().len() <= MAX_JID_BYTES;
            self.add_votes(if is_tracked { sender.bare_str() } else { "" }, 1);
        }
    }

    fn add_votes(&mut self, jid: &str, votes: u64) {
        if self.majority_candidate == jid {
            self.vote_margin += votes;
            return;
        }
        if votes > self.vote_margin {
            jid.clone_into(&mut self.majority_candidate);
        }
        self.vote_margin = self.vote_margin.abs_diff(votes);
    }

    /// Merges in the counters from another period or node.
    pub(super) fn merge(&mut self, other: &Self) {
        self.stanzas += other.stanzas;
        self.messages += other.messages;
        self.requests += other.requests;
        for (limit, times) in &other.violations {
            *self.violations.entry(limit.clone()).or_default() += times;
        }
        for (own, other) in self.recipients.iter_mut().zip(other.recipients) {
            *own |= other;
        }
        self.add_votes(&other.majority_candidate, other.vote_margin);
    }
}

/// Computes a hash that is stable across nodes and versions: FNV-1a, with extra mixing for the high bits.
fn hash(text: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let mix = |hash: u64| (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mix(mix(text.bytes().fold(0xcbf2_9ce4_8422_2325, step)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn sample_counts(kind: SenderKind, recipients: std::ops::Range<u64>, times: u64, violations: u64) -> SenderCounts {
        let mut counts = SenderCounts::new("spam.example", kind);
        for number in recipients {
            let to = format!("user{number}@localhost").parse().unwrap();
            (0..times).for_each(|_| counts.add_message(&to));
        }
        (0..violations).for_each(|_| counts.add_violation("limit"));
        counts
    }

    #[test]
    fn recipient_seen_on_several_nodes_counts_once() {
        for number in [1, 3, 50, 300, 5_000] {
            let mut sum = sample_counts(SenderKind::Domain, 0..number, 2, 0);
            sum.merge(&sample_counts(SenderKind::Domain, number / 2..number, 1, 0));
            let estimate = sum.strangers();
            assert!(estimate.abs_diff(number) <= number / 12, "{estimate} for {number}");
        }
    }

    #[test]
    fn floods_are_suspicious_but_normal_traffic_is_not() {
        use SenderKind::{Account, Domain, Trusted};
        for (kind, strangers, times, violations, expected) in [
            (Domain, 300, 10, 0, Some(Suspicion::ManyStrangers)),
            (Account, 300, 1, 0, Some(Suspicion::ManyStrangers)),
            (Domain, 1, 1_000, 0, Some(Suspicion::ManyMessages)),
            (Domain, 0, 0, 50, Some(Suspicion::LimitViolations)),
            (Account, 0, 0, 500, Some(Suspicion::LimitViolations)),
            // A colleague, an alerting bot, a partner's domain, and a gateway starting for the first time.
            (Account, 50, 20, 100, None),
            (Account, 1, 5_000, 0, None),
            (Domain, 60, 10, 20, None),
            (Trusted, 2_000, 2, 2_000, None),
        ] {
            let counts = sample_counts(kind, 0..strangers, times, violations);
            assert_eq!(
                counts.suspicion(),
                expected,
                "{kind:?} {strangers} {times} {violations}"
            );
        }
    }

    #[test]
    fn jid_is_reported_only_if_it_dominates_its_domain() {
        for (others, expected) in [(0, Some("a@big.example")), (30, Some("a@big.example")), (90, None)] {
            let mut counts = SenderCounts::new("big.example", SenderKind::Domain);
            for number in 0..100 {
                let senders = ["a@big.example/x".to_owned(), format!("b{number}@big.example")];
                for sender in &senders[..=usize::from(number < others)] {
                    counts.vote(&sender.parse().unwrap());
                    counts.stanzas += 1;
                }
            }
            assert_eq!(counts.dominant_jid(), expected, "{others}");
        }
    }
}
