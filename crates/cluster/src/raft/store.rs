//! Applies the Raft log to the replicated state.

use std::sync::Arc;

use openraft::storage::{RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, SnapshotMeta};
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::{Notify, watch};

use super::log::Log;
use super::{Entry, LogId, Membership, StorageError, Types};
use crate::state::{Change, Outcome, StateMachine, StateSnapshot};

/// Callback that receives state changes in log order. Blocks Raft, so it must return promptly.
pub(crate) type ChangeListener = Arc<dyn Fn(&StateMachine, &[Change]) + Send + Sync>;

/// The replicated state as of the last applied log entry.
pub(super) struct Store {
    state: RwLock<State>,
    applied_index: watch::Sender<u64>,
    listener: ChangeListener,
    log: Log,
    /// Notified when the log should be purged.
    pub(super) purge_needed: Notify,
}

#[derive(Default)]
struct State {
    machine: StateMachine,
    last_applied: Option<LogId>,
    membership: Membership,
}

impl Store {
    pub(super) fn new(log: Log, listener: ChangeListener) -> Arc<Self> {
        Arc::new(Self {
            state: RwLock::default(),
            applied_index: watch::Sender::new(0),
            listener,
            log,
            purge_needed: Notify::new(),
        })
    }

    /// Locks the replicated state. Release the guard promptly, since it blocks Raft from applying entries.
    pub(super) fn machine(&self) -> impl std::ops::Deref<Target = StateMachine> {
        RwLockReadGuard::map(self.state.read(), |state| &state.machine)
    }

    /// Returns the last applied log index and a copy of the state at that index.
    pub(super) fn clone_state(&self) -> (u64, StateMachine) {
        let state = self.state.read();
        let index = state.last_applied.map_or(0, |applied| applied.index);
        (index, state.machine.clone())
    }

    /// Returns the last applied index, which a snapshot must cover, and the index up to which the log can then be
    /// purged.
    pub(super) fn purge_indexes(&self) -> Option<(u64, u64)> {
        let state = self.state.read();
        let applied = state.last_applied?.index;
        let state_size = state.machine.memory_size();
        drop(state);
        Some((applied, self.log.purge_index(state_size)?.min(applied)))
    }

    /// Builds a snapshot of the current state on demand. Returns `None` if no entry has been applied yet.
    fn snapshot(&self) -> Option<Snapshot<Types>> {
        let state = self.state.read();
        let applied = state.last_applied?;
        Some(Snapshot {
            meta: SnapshotMeta {
                last_log_id: Some(applied),
                last_membership: state.membership.clone(),
                snapshot_id: applied.to_string(),
            },
            snapshot: Box::new(StateSnapshot(state.machine.clone())),
        })
    }

    /// Returns the term of the last applied entry.
    pub(super) fn applied_term(&self) -> Option<u64> {
        self.state.read().last_applied.map(|applied| applied.leader_id.term)
    }

    /// Subscribes to the last applied log index.
    pub(super) fn watch_applied_index(&self) -> watch::Receiver<u64> {
        self.applied_index.subscribe()
    }

    fn apply_one(&self, entry: Entry) -> Vec<Outcome> {
        let mut changes = Vec::new();
        let mut state = self.state.write();
        let outcomes = match entry.payload {
            EntryPayload::Blank => Vec::new(),
            EntryPayload::Membership(membership) => {
                state.membership = Membership::new(Some(entry.log_id), membership);
                Vec::new()
            }
            EntryPayload::Normal(batch) => {
                let commands = batch.commands.into_iter();
                commands
                    .map(|command| state.machine.apply(command, &mut changes))
                    .collect()
            }
        };
        state.last_applied = Some(entry.log_id);
        // Notify under the lock, so that a listener cannot miss a change between reading the state and subscribing.
        if !changes.is_empty() {
            (self.listener)(&state.machine, &changes);
        }
        outcomes
    }
}

/// openraft's handle to the store.
#[derive(Clone)]
pub(super) struct StoreHandle(pub(super) Arc<Store>);

impl RaftStateMachine<Types> for StoreHandle {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        let state = self.0.state.read();
        Ok((state.last_applied, state.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Vec<Outcome>>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut last = None;
        let outcomes = entries
            .into_iter()
            .map(|entry| {
                last = Some(entry.log_id.index);
                self.0.apply_one(entry)
            })
            .collect();
        if let Some(last) = last {
            self.0.applied_index.send_replace(last);
        }
        let state_size = self.0.state.read().machine.memory_size();
        if self.0.log.needs_purge(state_size) {
            self.0.purge_needed.notify_one();
        }
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<StateSnapshot>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<u64, openraft::EmptyNode>,
        snapshot: Box<StateSnapshot>,
    ) -> Result<(), StorageError> {
        let mut state = self.0.state.write();
        state.machine = snapshot.0;
        state.last_applied = meta.last_log_id;
        state.membership = meta.last_membership.clone();
        (self.0.listener)(&state.machine, &[Change::Reset]);
        drop(state);
        if let Some(last) = meta.last_log_id {
            self.0.applied_index.send_replace(last.index);
        }
        Ok(())
    }

    /// Returns the current state. Storing a snapshot would double memory usage, and it would soon be stale.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError> {
        Ok(self.0.snapshot())
    }
}

impl RaftSnapshotBuilder<Types> for StoreHandle {
    /// Builds a snapshot, which is not stored and serves only to let openraft purge the log.
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError> {
        let empty = Snapshot {
            meta: SnapshotMeta::default(),
            snapshot: Box::default(),
        };
        Ok(self.0.snapshot().unwrap_or(empty))
    }
}
