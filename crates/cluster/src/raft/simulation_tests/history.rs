//! Records the history of one simulation run (a *world*) and checks invariants against it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::NodeId;
use crate::raft::Consensus;
use crate::state::{CacheId, StateMachine};

/// Cache in which every node writes its own keys.
pub(super) const UNCONTESTED_CACHE: CacheId = CacheId(1);
/// Cache in which all nodes compete for the same few keys.
pub(super) const CONTESTED_CACHE: CacheId = CacheId(2);

#[derive(Default)]
pub(super) struct History {
    seed: u64,
    records: Mutex<Records>,
}

#[derive(Default)]
struct Records {
    /// Observed state at each log index.
    states: BTreeMap<u64, StateMachine>,
    /// Acknowledged writes and their owners.
    acknowledged_writes: Vec<(NodeId, Bytes)>,
    /// Current owners of the contested keys.
    holders: BTreeMap<Bytes, NodeId>,
    dead: BTreeSet<NodeId>,
}

impl History {
    pub(super) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self {
            seed,
            ..Self::default()
        })
    }

    /// Checks every state that a node applies.
    pub(super) async fn watch(self: Arc<Self>, node: Arc<Consensus>) {
        let mut applied = node.watch_applied_index();
        while applied.changed().await.is_ok() {
            let (index, machine) = node.snapshot();
            self.check_applied(node.me(), index, &machine);
        }
    }

    fn check_applied(&self, node: NodeId, index: u64, machine: &StateMachine) {
        for cache in [UNCONTESTED_CACHE, CONTESTED_CACHE] {
            for entry in machine.entries(cache) {
                let owner = entry.owner.expect("every entry has an owner");
                let is_member = machine.members().contains_key(&owner);
                assert!(
                    is_member,
                    "world {}: {:?} is owned by non-member {owner}",
                    self.seed, entry.key
                );
            }
        }
        let mut records = self.records.lock();
        let expected = records.states.entry(index).or_insert_with(|| machine.clone());
        assert!(
            *expected == *machine,
            "world {}: node {node} diverged at index {index}",
            self.seed
        );
    }

    pub(super) fn record_acknowledged(&self, node: NodeId, key: Bytes) {
        self.records.lock().acknowledged_writes.push((node, key));
    }

    pub(super) fn record_owner(&self, node: NodeId, key: &Bytes) {
        let mut records = self.records.lock();
        let previous_owner = records.holders.insert(key.clone(), node);
        let is_free = previous_owner.is_none_or(|previous_owner| records.dead.contains(&previous_owner));
        assert!(
            is_free,
            "world {}: node {node} acquired {key:?} while {previous_owner:?} held it",
            self.seed
        );
    }

    pub(super) fn record_release(&self, key: &Bytes) {
        self.records.lock().holders.remove(key);
    }

    pub(super) fn record_death(&self, node: NodeId) {
        self.records.lock().dead.insert(node);
    }

    /// Checks that the final state contains every live node's acknowledged writes and no dead members. Returns the
    /// total number of acknowledged writes.
    pub(super) fn check_final_state(&self, final_state: &StateMachine) -> usize {
        let records = self.records.lock();
        for (node, key) in records
            .acknowledged_writes
            .iter()
            .filter(|(node, _)| !records.dead.contains(node))
        {
            let is_present = final_state
                .get(UNCONTESTED_CACHE, key)
                .is_some_and(|entry| entry.owner == Some(*node));
            assert!(
                is_present,
                "world {}: lost acknowledged write of {key:?} by node {node}",
                self.seed
            );
        }
        for dead in &records.dead {
            assert!(
                !final_state.members().contains_key(dead),
                "world {}: dead node {dead} is still a member",
                self.seed
            );
        }
        records.acknowledged_writes.len()
    }
}
