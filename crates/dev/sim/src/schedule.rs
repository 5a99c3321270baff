//! Seeded fault schedules.

use std::{fmt, ops::Range, time::Duration};

use fastrand::Rng;

use crate::{Fault, cast::Revocation};

/// One round of a run. Faults are injected and users' access is revoked while the clients chat; the cluster then
/// recovers and must have delivered every message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Round {
    /// Any subset of these is a valid round too, which lets a failing schedule be shrunk.
    pub incidents: Vec<Incident>,
}

/// A fault with its duration, or a revocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incident(Vec<(Duration, Step)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Inject(Fault),
    Heal(Fault),
    Revoke(Revocation),
}

impl Round {
    /// Creates a round with every kind of revocation and no faults.
    #[must_use]
    pub fn fault_free() -> Self {
        let incidents = Revocation::ALL.map(|revocation| Incident::revocation(revocation, Duration::from_secs(10)));
        Self {
            incidents: incidents.to_vec(),
        }
    }

    /// Generates an infinite schedule from the faults that the deployment supports. Each round draws one to three
    /// faults. The first comes from a shuffled deck, so that every kind occurs before any repeats.
    pub fn random(nodes: usize, seed: u64, is_supported: fn(&Fault) -> bool) -> impl Iterator<Item = Self> {
        let shuffled_deck = move |rng: &mut Rng| {
            let mut deck = Fault::deck(nodes, rng);
            deck.retain(is_supported);
            rng.shuffle(&mut deck);
            deck
        };
        let mut rng = Rng::with_seed(seed);
        let mut deck = Vec::new();
        std::iter::from_fn(move || {
            if deck.is_empty() {
                deck = shuffled_deck(&mut rng);
            }
            let mut faults = vec![deck.pop()?];
            for _ in 0..rng.u8(..3) {
                let fits = |candidate: &Fault| faults.iter().all(|fault| fault.can_overlap(*candidate));
                faults.extend(shuffled_deck(&mut rng).into_iter().find(fits));
            }
            Some(Self::with_faults(&faults, &mut rng))
        })
    }

    fn with_faults(faults: &[Fault], rng: &mut Rng) -> Self {
        let mut intervals = Vec::new();
        for &fault in faults {
            let start = random_millis(rng, 1_000..5_000);
            let duration = match rng.u8(..4) {
                // A blip that the cluster may not notice.
                0 => random_millis(rng, 100..1_500),
                // Long enough for a node to be declared dead.
                1 | 2 => random_millis(rng, 1_500..12_000),
                // Long enough for a fenced node to disconnect its clients.
                _ => random_millis(rng, 12_000..20_000),
            };
            if fault == Fault::ReplicationLag {
                let failover = start + random_millis(rng, 500..4_000);
                intervals.push((Fault::DatabaseFailover, failover..failover + duration));
                intervals.push((fault, start..failover + duration));
            } else {
                intervals.push((fault, start..start + duration));
            }
        }

        let mut revocations = Vec::new();
        for revocation in Revocation::ALL {
            // A node is most likely to miss a revocation shortly before it recovers.
            let at = match rng.choice(&intervals) {
                Some((_, active)) if rng.bool() => active.end.saturating_sub(random_millis(rng, 0..2_000)),
                _ => random_millis(rng, 1_000..12_000),
            };
            // Steps run in sequence, so a revocation that waited for the database would prolong the outage.
            let is_blocked = intervals
                .iter()
                .any(|(fault, active)| fault.stops_database() && active.contains(&at));
            if rng.bool() && !is_blocked {
                revocations.push(Incident::revocation(revocation, at));
            }
        }
        let faults = intervals
            .into_iter()
            .map(|(fault, active)| Incident::fault(fault, active));
        Self {
            incidents: faults.chain(revocations).collect(),
        }
    }

    /// Returns the faults that this round injects.
    #[must_use]
    pub fn faults(&self) -> Vec<Fault> {
        let injected = self.steps().into_iter().filter_map(|(_, step)| match step {
            Step::Inject(fault) => Some(fault),
            Step::Heal(_) | Step::Revoke(_) => None,
        });
        injected.collect()
    }

    /// Returns whether this round has faults of all these [kinds](Fault::kind).
    #[must_use]
    pub fn combines(&self, kinds: &[String]) -> bool {
        let faults = self.faults();
        kinds
            .iter()
            .all(|kind| faults.iter().any(|fault| fault.kind() == *kind))
    }

    /// Returns all steps, sorted by their offset from the start of the round.
    pub(crate) fn steps(&self) -> Vec<(Duration, Step)> {
        let mut steps: Vec<_> = self.incidents.iter().flat_map(|incident| incident.0.clone()).collect();
        steps.sort_by_key(|(offset, _)| *offset);
        steps
    }
}

fn random_millis(rng: &mut Rng, range: Range<u64>) -> Duration {
    Duration::from_millis(rng.u64(range))
}

impl Incident {
    /// Injects `fault` for an interval, which is measured from the start of the round.
    #[must_use]
    pub fn fault(fault: Fault, active: Range<Duration>) -> Self {
        Self(vec![
            (active.start, Step::Inject(fault)),
            (active.end, Step::Heal(fault)),
        ])
    }

    fn revocation(revocation: Revocation, at: Duration) -> Self {
        Self(vec![(at, Step::Revoke(revocation))])
    }
}

impl fmt::Display for Incident {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(at, step)| match step {
            Step::Inject(fault) => write!(formatter, "{fault:?} from {at:?}"),
            Step::Heal(_) => write!(formatter, " to {at:?}"),
            Step::Revoke(revocation) => write!(formatter, "{revocation:?} at {at:?}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_determines_schedule() {
        let schedule = |seed| Round::random(3, seed, |_| true).take(20).collect::<Vec<_>>();
        assert_eq!(schedule(1), schedule(1));
        assert_ne!(schedule(1), schedule(2));
    }

    #[test]
    fn faults_overlap_and_all_heal_at_every_cluster_size() {
        for nodes in 1..=5 {
            let mut overlaps = 0;
            for round in Round::random(nodes, 1, |_| true).take(1_000) {
                let mut active = Vec::new();
                for (_, step) in round.steps() {
                    match step {
                        Step::Inject(fault) => active.push(fault),
                        Step::Heal(fault) => active.retain(|other| *other != fault),
                        Step::Revoke(_) => {}
                    }
                    overlaps += usize::from(active.len() > 1);
                }
                assert_eq!(active, [], "{round:?}");
            }
            assert!(overlaps > 100);
        }
    }
}
