//! Backing store for the clustered cache, which switches between local and replicated state.
//!
//! A standalone node keeps its entries in a private copy of the state machine (`StateMachine`). When it joins a Raft group,
//! it switches to the replicated one and *publishes* its existing entries, which means proposing them to the group.
//! When it leaves or is *cut off* (loses its membership involuntarily), it goes back to a private copy. That copy holds
//! the entries that this node owns and the *shared* entries, which have no owner.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::Definition;
use crate::lease::ServerId;
use crate::state::{CacheId, Command, Entry, Expect, Member, Outcome, Put, StateMachine};
use crate::{Group, Membership, NodeId, ProposeError};

/// Placeholder owner of a standalone node's entries. This ID is never assigned to a member.
pub(super) const STANDALONE: NodeId = NodeId(0);
/// Maximum time a write waits for this node to finish joining. Matches the proposal timeout.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

/// Holds the entries of all tables.
pub(super) struct CacheBackend {
    state: RwLock<BackendState>,
    /// `false` while writes must wait because the node is cut off or still publishing its entries.
    is_ready: watch::Sender<bool>,
}

pub(super) enum BackendState {
    /// The entries exist only on this node.
    Standalone(StateMachine),
    /// This node was cut off from the given group and is looking for a group to join.
    CutOff(StateMachine, Group),
    /// The entries are replicated, except for those that this node has yet to publish.
    Member(Arc<Membership>, Option<Arc<UnpublishedEntries>>),
}

/// Entries that this node had before it became a member.
pub(super) struct UnpublishedEntries {
    pub(super) machine: StateMachine,
    /// The group that the node was cut off from, or `None` if it was standalone.
    pub(super) previous_group: Option<Group>,
}

/// Result of routing a command.
enum WriteRoute {
    /// The command was applied locally.
    Done(Outcome),
    /// The command must be proposed to the cluster.
    Cluster(Arc<Membership>),
    /// The command must wait until the backend is ready.
    NotReady,
}

impl CacheBackend {
    pub(super) fn new() -> Self {
        Self {
            state: RwLock::new(BackendState::Standalone(empty_standalone())),
            is_ready: watch::Sender::new(true),
        }
    }

    /// Runs `read` on the current state, falling back to the unpublished entries if it returns `None`. The closure also
    /// receives the ID under which this node owns entries in that state.
    pub(super) fn read<T>(&self, read: impl Fn(&StateMachine, NodeId) -> Option<T>) -> Option<T> {
        // Release our lock before taking the replicated state's, because joining takes them in the opposite order.
        let (membership, unpublished) = match &*self.state.read() {
            BackendState::Standalone(machine) | BackendState::CutOff(machine, _) => return read(machine, STANDALONE),
            BackendState::Member(membership, unpublished) => (Arc::clone(membership), unpublished.clone()),
        };
        let found = membership.with_state(|machine| read(machine, membership.me()));
        found.or_else(|| read(&unpublished?.machine, STANDALONE))
    }

    /// Returns the membership, if this node is a member.
    pub(super) fn membership(&self) -> Option<Arc<Membership>> {
        match &*self.state.read() {
            BackendState::Member(membership, _) => Some(Arc::clone(membership)),
            BackendState::Standalone(_) | BackendState::CutOff(..) => None,
        }
    }

    /// Returns `true` if this node may rely on the entries that it sees.
    pub(super) fn is_active(&self) -> bool {
        match &*self.state.read() {
            BackendState::Standalone(_) => true,
            BackendState::CutOff(..) => false,
            BackendState::Member(membership, _) => membership.fence().is_open(),
        }
    }

    /// Builds a command and executes it, locally or through Raft. `build` receives the ID under which this node
    /// currently owns entries, which is `STANDALONE` outside a cluster.
    pub(super) async fn write(&self, build: impl Fn(NodeId) -> Command) -> Result<Outcome, ProposeError> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            let mut ready = self.is_ready.subscribe();
            match self.route(&build) {
                WriteRoute::Done(outcome) => return Ok(outcome),
                WriteRoute::Cluster(membership) => {
                    let outcome = membership.propose(build(membership.me())).await?;
                    // When a membership ends, this node copies the replicated entries into local state. That copy may
                    // predate this write, so success cannot be reported.
                    return if membership.has_ended() {
                        Err(ProposeError::Undecided)
                    } else {
                        Ok(outcome)
                    };
                }
                WriteRoute::NotReady => {
                    let waiting = ready.wait_for(|is_ready| *is_ready);
                    if timeout_at(deadline, waiting).await.is_err() {
                        return Err(ProposeError::Undecided);
                    }
                }
            }
        }
    }

    fn route(&self, build: impl Fn(NodeId) -> Command) -> WriteRoute {
        match &mut *self.state.write() {
            BackendState::Standalone(machine) => WriteRoute::Done(machine.apply(build(STANDALONE), &mut Vec::new())),
            BackendState::Member(membership, None) => WriteRoute::Cluster(Arc::clone(membership)),
            BackendState::Member(_, Some(_)) | BackendState::CutOff(..) => WriteRoute::NotReady,
        }
    }

    /// Applies a command to the local state. Does nothing while this node is a member.
    pub(super) fn apply_local(&self, command: Command) {
        if let BackendState::Standalone(machine) | BackendState::CutOff(machine, _) = &mut *self.state.write() {
            machine.apply(command, &mut Vec::new());
        }
    }

    /// Switches to the replicated state. Called while that state is locked.
    pub(super) fn join(&self, membership: &Arc<Membership>, definitions: &[Definition]) {
        let mut state = self.state.write();
        let (machine, previous_group) =
            match std::mem::replace(&mut *state, BackendState::Standalone(StateMachine::default())) {
                BackendState::Standalone(machine) => (machine, None),
                BackendState::CutOff(machine, previous_group) => (machine, Some(previous_group)),
                BackendState::Member(previous, unpublished) => (
                    retained_state(&previous, unpublished.as_deref(), definitions, LockRetention::Discard),
                    Some(previous.group()),
                ),
            };
        let unpublished = UnpublishedEntries {
            machine,
            previous_group,
        };
        *state = BackendState::Member(Arc::clone(membership), Some(Arc::new(unpublished)));
        self.is_ready.send_replace(false);
    }

    /// Returns the entries that this membership still has to publish.
    pub(super) fn unpublished(&self, expected: &Arc<Membership>) -> Option<Arc<UnpublishedEntries>> {
        match &*self.state.read() {
            BackendState::Member(membership, unpublished) if Arc::ptr_eq(membership, expected) => unpublished.clone(),
            _ => None,
        }
    }

    /// Marks all entries as published and unblocks writes, unless the membership has changed.
    pub(super) fn mark_published(&self, publisher: &Arc<Membership>) {
        if let BackendState::Member(membership, unpublished) = &mut *self.state.write()
            && Arc::ptr_eq(membership, publisher)
        {
            *unpublished = None;
            self.is_ready.send_replace(true);
        }
    }

    /// Leaves the cluster. This node keeps its own entries and locks, and the shared entries.
    pub(super) fn leave(&self, definitions: &[Definition]) {
        self.end_membership(definitions, LockRetention::Keep, |machine, _| {
            BackendState::Standalone(machine)
        });
    }

    /// Marks this node as cut off and discards its locks, which another node may soon acquire.
    pub(super) fn cut_off(&self, definitions: &[Definition]) {
        self.end_membership(definitions, LockRetention::Discard, BackendState::CutOff);
    }

    fn end_membership(
        &self,
        definitions: &[Definition],
        locks: LockRetention,
        next_state: impl FnOnce(StateMachine, Group) -> BackendState,
    ) {
        let mut state = self.state.write();
        *state = match std::mem::replace(&mut *state, BackendState::Standalone(StateMachine::default())) {
            BackendState::Standalone(machine) => BackendState::Standalone(machine),
            BackendState::CutOff(machine, group) => next_state(machine, group),
            BackendState::Member(membership, unpublished) => {
                let retained = retained_state(&membership, unpublished.as_deref(), definitions, locks);
                next_state(retained, membership.group())
            }
        };
        self.is_ready
            .send_replace(matches!(*state, BackendState::Standalone(_)));
    }
}

/// Whether this node keeps its locks when a membership ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LockRetention {
    Keep,
    Discard,
}

/// Returns an empty state whose only member is `STANDALONE`.
fn empty_standalone() -> StateMachine {
    let mut machine = StateMachine::default();
    let add_self = Command::AddMember(Member {
        node: STANDALONE,
        server: ServerId(0),
        joined_at_micros: 0,
    });
    machine.apply(add_self, &mut Vec::new());
    machine
}

/// Builds the local state that outlives a membership: this node's own entries plus the shared ones.
fn retained_state(
    membership: &Membership,
    unpublished: Option<&UnpublishedEntries>,
    definitions: &[Definition],
    locks: LockRetention,
) -> StateMachine {
    let mut retained = empty_standalone();
    if let Some(unpublished) = unpublished {
        copy_retained_entries(&unpublished.machine, STANDALONE, definitions, locks, &mut retained);
    }
    // Work on a clone to avoid blocking the Raft state machine.
    let machine = membership.with_state(StateMachine::clone);
    copy_retained_entries(&machine, membership.me(), definitions, locks, &mut retained);
    retained
}

/// Copies each table's size limits, shared entries and entries owned by `me`, which become owned by `STANDALONE`.
fn copy_retained_entries(
    from: &StateMachine,
    me: NodeId,
    definitions: &[Definition],
    locks: LockRetention,
    to: &mut StateMachine,
) {
    for definition in definitions {
        to.apply(
            Command::SetLimits(definition.table.id, definition.limits),
            &mut Vec::new(),
        );
        for put in owned_puts(from, me, definition.table.id, STANDALONE).chain(shared_puts(from, definition.table.id)) {
            to.apply(Command::Put(put), &mut Vec::new());
        }
        if locks == LockRetention::Keep {
            for put in owned_puts(from, me, Definition::lock_table_id(definition.table.id), STANDALONE) {
                to.apply(Command::Put(put), &mut Vec::new());
            }
        }
    }
}

/// Returns writes that recreate the entries owned by `me`, with `new_owner` as their owner.
pub(super) fn owned_puts(
    machine: &StateMachine,
    me: NodeId,
    cache: CacheId,
    new_owner: NodeId,
) -> impl Iterator<Item = Put> {
    let entries = machine.entries(cache).filter(move |entry| entry.owner == Some(me));
    entries.map(move |entry| Put {
        cache,
        key: entry.to_key(),
        entry: Entry {
            owner: Some(new_owner),
            ..entry.to_entry()
        },
        expect: Expect::Any,
    })
}

/// Returns writes that recreate the shared entries, oldest first.
pub(super) fn shared_puts(machine: &StateMachine, cache: CacheId) -> impl Iterator<Item = Put> {
    machine.shared_entries(cache).map(move |entry| Put {
        cache,
        key: entry.to_key(),
        entry: entry.to_entry(),
        expect: Expect::Any,
    })
}
