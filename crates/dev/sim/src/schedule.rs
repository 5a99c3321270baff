//! Seeded fault schedules.

use std::time::Duration;

use fastrand::Rng;

use crate::cast::Revocation;

/// A node number, starting at 1.
pub type Node = usize;

/// A failure that is injected into the deployment and persists until healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The process is killed. Healing restarts it.
    Crash(Node),
    /// The process shuts down gracefully. Healing restarts it.
    Shutdown(Node),
    /// The process is suspended, with its connections open.
    Pause(Node),
    /// The node cannot reach its peers, but still reaches its clients and the database.
    Partition(Node),
    /// The node reaches only its clients.
    Isolation(Node),
    /// Packets from the first node to the second are dropped.
    OneWayLoss(Node, Node),
    /// The node cannot reach the database.
    DatabasePartition(Node),
    /// The primary stops. Healing restarts it.
    DatabaseOutage,
    /// The primary is suspended, with its connections open.
    DatabaseStall,
    /// The primary is killed. Healing promotes the synchronous standby.
    DatabaseFailover,
    /// An administrator disables clustering. Healing enables it again.
    ClusteringDisabled,
}

impl Fault {
    /// Returns one fault of every kind, shuffled and targeting random nodes.
    fn shuffled_deck(nodes: usize, rng: &mut Rng) -> Vec<Self> {
        let mut node = || rng.usize(1..=nodes);
        let sender = node();
        let mut deck = vec![
            Self::Crash(node()),
            Self::Shutdown(node()),
            Self::Pause(node()),
            Self::Partition(node()),
            Self::Isolation(node()),
            Self::OneWayLoss(sender, sender % nodes + 1),
            Self::DatabasePartition(node()),
            Self::DatabaseOutage,
            Self::DatabaseStall,
            Self::DatabaseFailover,
            Self::ClusteringDisabled,
        ];
        rng.shuffle(&mut deck);
        deck
    }

    /// Returns the nodes that this fault may take out of service.
    pub(crate) fn victims(self) -> Vec<Node> {
        match self {
            Self::Crash(node)
            | Self::Shutdown(node)
            | Self::Pause(node)
            | Self::Partition(node)
            | Self::Isolation(node)
            | Self::DatabasePartition(node) => vec![node],
            Self::OneWayLoss(from, to) => vec![from, to],
            Self::DatabaseOutage | Self::DatabaseStall | Self::DatabaseFailover | Self::ClusteringDisabled => {
                Vec::new()
            }
        }
    }

    /// Returns whether this fault can cut a running node off from the database.
    pub(crate) fn cuts_database(self) -> bool {
        match self {
            Self::Isolation(_)
            | Self::DatabasePartition(_)
            | Self::DatabaseOutage
            | Self::DatabaseStall
            | Self::DatabaseFailover => true,
            Self::Crash(_)
            | Self::Shutdown(_)
            | Self::Pause(_)
            | Self::Partition(_)
            | Self::OneWayLoss(..)
            | Self::ClusteringDisabled => false,
        }
    }

    /// Returns whether two faults may be active concurrently. They must hit different processes, and toggling
    /// clustering requires a healthy cluster.
    fn can_overlap(self, other: Self) -> bool {
        let victims = self.victims();
        let both_hit_database = victims.is_empty() && other.victims().is_empty();
        let share_a_node = other.victims().iter().any(|node| victims.contains(node));
        !both_hit_database && !share_a_node && ![self, other].contains(&Self::ClusteringDisabled)
    }
}

/// One round of a run. Faults are injected and users' access is revoked while the clients chat; the cluster then
/// recovers and must have delivered every message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round {
    /// Sorted by their offset from the start of the round.
    pub(crate) steps: Vec<(Duration, Step)>,
}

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
        let steps = Revocation::ALL.map(|revocation| (Duration::from_secs(10), Step::Revoke(revocation)));
        Self { steps: steps.to_vec() }
    }

    /// Generates an infinite schedule for two or more nodes. Each round has one or two faults. The first is drawn from
    /// a shuffled deck, so that every kind occurs before any repeats.
    pub fn random(nodes: usize, seed: u64) -> impl Iterator<Item = Self> {
        let mut rng = Rng::with_seed(seed);
        let mut deck = Vec::new();
        std::iter::from_fn(move || {
            if deck.is_empty() {
                deck = Fault::shuffled_deck(nodes, &mut rng);
            }
            let first = deck.pop()?;
            let mut faults = vec![first];
            if rng.bool() {
                faults.extend(
                    Fault::shuffled_deck(nodes, &mut rng)
                        .into_iter()
                        .find(|other| first.can_overlap(*other)),
                );
            }
            Some(Self::with_faults(&faults, &mut rng))
        })
    }

    fn with_faults(faults: &[Fault], rng: &mut Rng) -> Self {
        let mut steps = Vec::new();
        let mut database_outage = Duration::ZERO..Duration::ZERO;
        for &fault in faults {
            let start = Duration::from_millis(rng.u64(2_000..5_000));
            let end = match fault {
                // Restart after all other faults have healed, because a node cannot start without the database.
                Fault::Crash(_) | Fault::Shutdown(_) if faults.len() > 1 => Duration::from_secs(17),
                // Ranges from a blip too short for the cluster to notice to an outage that gets the node removed.
                _ => start + Duration::from_millis(rng.u64(500..12_000)),
            };
            steps.push((start, Step::Inject(fault)));
            steps.push((end, Step::Heal(fault)));
            if fault.cuts_database() && fault.victims().is_empty() {
                database_outage = start..end;
            }
        }

        for revocation in Revocation::ALL {
            let offset = Duration::from_millis(rng.u64(1_000..12_000));
            // Steps run in sequence, so a revocation that waited for the database would prolong the outage.
            if rng.bool() && !database_outage.contains(&offset) {
                steps.push((offset, Step::Revoke(revocation)));
            }
        }
        steps.sort_by_key(|(offset, _)| *offset);
        Self { steps }
    }

    /// Returns the faults that this round injects.
    #[must_use]
    pub fn faults(&self) -> Vec<Fault> {
        let injected = self.steps.iter().filter_map(|(_, step)| match step {
            Step::Inject(fault) => Some(*fault),
            Step::Heal(_) | Step::Revoke(_) => None,
        });
        injected.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_determines_schedule() {
        let schedule = |seed| Round::random(3, seed).take(20).collect::<Vec<_>>();
        assert_eq!(schedule(1), schedule(1));
        assert_ne!(schedule(1), schedule(2));
    }

    #[test]
    fn overlapping_faults_all_heal_and_restarts_wait_for_database() {
        let mut overlaps = 0;
        for round in Round::random(3, 1).take(1_000) {
            let mut active = Vec::new();
            for (_, step) in &round.steps {
                match *step {
                    Step::Inject(fault) => active.push(fault),
                    Step::Heal(fault) => active.retain(|other| *other != fault),
                    Step::Revoke(_) => {}
                }
                if let Step::Heal(Fault::Crash(_) | Fault::Shutdown(_)) = step {
                    assert!(!active.iter().any(|fault| fault.cuts_database()), "{round:?}");
                }
                overlaps += usize::from(active.len() > 1);
            }
            assert_eq!(active, [], "{round:?}");
        }
        assert!(overlaps > 100);
    }
}
