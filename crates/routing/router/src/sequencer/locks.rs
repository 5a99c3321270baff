//! Chooses each account's sequencer with Lamport's mutual exclusion algorithm. Sans I/O.
//!
//! Every node keeps a queue of the requests for each account's lock, ordered by *ticket* (a Lamport timestamp). The node
//! at the head of the queue polls all peers, and holds the lock once each has granted it.
//!
//! **Invariant:** a node acquires a lock only after every peer has seen the release or death of all earlier holders.
//! Links are FIFO, so by then each peer has also handled every frame that those holders sent while they had the lock.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use base::{hash::RandomState, rpc::Batching};
use protocol::Jid;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// One node's view of all account locks, for the duration of one incarnation.
#[derive(Default)]
pub(super) struct Locks {
    me: u64,
    peers: BTreeSet<u64>,
    /// Peers that have yet to report their requests to this newly joined node.
    unsynced: BTreeSet<u64>,
    /// Lamport clock for tickets and round numbers.
    clock: u64,
    /// Never contains an empty queue.
    queues: HashMap<Jid, SmallVec<Request, 1>, RandomState>,
    /// This node's requests that have not been granted yet.
    attempts: BTreeMap<Jid, Attempt>,
    effects: Vec<(Jid, Effect)>,
}

/// A message about one account's lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LockMessage {
    /// Joins the queue. Also serves as a poll whose round is the ticket.
    Request { ticket: u64 },
    /// Asks for a grant, once the sender is at the head of the receiver's queue.
    Poll { round: u64 },
    /// `has_backlog` means that the sender has left offline messages in the log.
    Grant { round: u64, has_backlog: bool },
    /// The sender holds the lock. `has_backlog` combines the flags of its grants.
    Acquired { has_backlog: bool },
    /// Leaves the queue. The sender has ignored the receiver's submissions with numbers above `accepted`.
    Release { accepted: u64 },
}

impl LockMessage {
    /// Returns what the link may postpone. A session exchanges four of these messages with every peer, so their packets
    /// are a large part of what a login costs in a large cluster.
    pub(super) fn batching(self, is_contended: bool) -> Batching {
        match self {
            Self::Request { .. } | Self::Poll { .. } | Self::Grant { .. } => Batching::Ack,
            // The next holder is waiting for this.
            Self::Release { .. } if is_contended => Batching::Ack,
            // These hold up only the messages that the peer sends to the account right after its sequencer has changed.
            Self::Acquired { .. } | Self::Release { .. } => Batching::WriteAndAck,
        }
    }
}

/// An action for the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Send(u64, LockMessage),
    /// Send [`LockMessage::Grant`]. Unlike the other messages, it may be delayed.
    Grant {
        node: u64,
        round: u64,
    },
    /// Send [`LockMessage::Release`].
    Release {
        node: u64,
    },
    /// Some node has acquired the lock.
    Acquired {
        has_backlog: bool,
    },
}

/// One period during which a node requests or holds a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Term {
    pub(super) ticket: u64,
    pub(super) node: u64,
}

struct Request {
    term: Term,
    /// The round of a poll that this node has not granted yet.
    poll: Option<u64>,
    is_held: bool,
}

#[derive(Default)]
struct Attempt {
    /// `None` while another request is ahead of this one.
    round: Option<u64>,
    awaited: BTreeSet<u64>,
    has_backlog: bool,
}

impl Locks {
    /// Creates the view of a node that has just joined `peers`. It requests nothing until each of them is synced.
    pub(super) fn new(me: u64, peers: &[u64]) -> Self {
        Self {
            me,
            peers: peers.iter().copied().collect(),
            unsynced: peers.iter().copied().collect(),
            ..Self::default()
        }
    }

    /// Requests, acquires, releases or grants a lock as the current state requires. Call this after any input.
    ///
    /// `is_writing` withholds grants while this node is storing a message without the lock.
    pub(super) fn update(&mut self, account: &Jid, is_wanted: bool, is_writing: bool) {
        match (is_wanted, self.is_requested(account)) {
            (true, false) if self.is_synced() => self.request(account),
            (false, true) => self.release(account),
            _ => {}
        }

        let Some(head) = self.queues.get_mut(account).and_then(|queue| queue.first_mut()) else {
            return;
        };
        let node = head.term.node;
        if node == self.me {
            return self.try_acquire(account);
        }
        if !is_writing && let Some(round) = head.poll.take() {
            self.effects.push((account.clone(), Effect::Grant { node, round }));
        }
        // The grants collected so far say nothing about the request that is now ahead.
        if let Some(attempt) = self.attempts.get_mut(account) {
            attempt.round = None;
        }
    }

    fn request(&mut self, account: &Jid) {
        self.clock += 1;
        let ticket = self.clock;
        self.insert(account, Term { ticket, node: self.me });
        let attempt = Attempt {
            round: Some(ticket),
            awaited: self.peers.clone(),
            has_backlog: false,
        };
        self.attempts.insert(account.clone(), attempt);
        self.broadcast(account, |node| Effect::Send(node, LockMessage::Request { ticket }));
    }

    fn release(&mut self, account: &Jid) {
        self.remove(account, self.me);
        self.attempts.remove(account);
        self.broadcast(account, |node| Effect::Release { node });
    }

    fn try_acquire(&mut self, account: &Jid) {
        let Some(attempt) = self.attempts.get_mut(account) else {
            return;
        };
        let is_new_round = attempt.round.is_none();
        if is_new_round {
            self.clock += 1;
            attempt.round = Some(self.clock);
            attempt.awaited.clone_from(&self.peers);
        }

        if attempt.awaited.is_empty() {
            let has_backlog = attempt.has_backlog;
            self.attempts.remove(account);
            self.broadcast(account, |node| {
                Effect::Send(node, LockMessage::Acquired { has_backlog })
            });
            self.set_held(account, self.me, has_backlog);
        } else if is_new_round {
            let round = self.clock;
            self.broadcast(account, |node| Effect::Send(node, LockMessage::Poll { round }));
        }
    }

    pub(super) fn on_message(&mut self, node: u64, account: &Jid, message: LockMessage) {
        match message {
            LockMessage::Request { ticket } => {
                self.clock = self.clock.max(ticket);
                self.insert(account, Term { ticket, node });
            }
            LockMessage::Poll { round } => {
                if let Some(request) = self.find_mut(account, node) {
                    request.poll = Some(round);
                }
            }
            LockMessage::Grant { round, has_backlog } => {
                if let Some(attempt) = self.attempts.get_mut(account) {
                    attempt.has_backlog |= has_backlog;
                    if attempt.round == Some(round) {
                        attempt.awaited.remove(&node);
                    }
                }
            }
            LockMessage::Acquired { has_backlog } => self.set_held(account, node, has_backlog),
            LockMessage::Release { .. } => self.remove(account, node),
        }
    }

    /// Reports this node's requests to a node that has joined. Rounds in progress need no grant from it, because it does
    /// nothing before it knows of them.
    pub(super) fn add_peer(&mut self, node: u64) {
        self.peers.insert(node);
        for (account, queue) in &self.queues {
            let Some(own) = queue.iter().find(|request| request.term.node == self.me) else {
                continue;
            };
            let mut send = |message| self.effects.push((account.clone(), Effect::Send(node, message)));
            send(LockMessage::Request {
                ticket: own.term.ticket,
            });
            if own.is_held {
                send(LockMessage::Acquired { has_backlog: false });
            }
        }
    }

    /// Records that a peer has reported all its requests.
    pub(super) fn set_synced(&mut self, node: u64) {
        self.unsynced.remove(&node);
    }

    /// Returns whether all peers have reported their requests, and therefore know of this node.
    pub(super) fn is_synced(&self) -> bool {
        self.unsynced.is_empty()
    }

    /// Forgets a dead peer, and returns the accounts that it had requested and that still have other requests.
    pub(super) fn remove_peer(&mut self, node: u64) -> Vec<Jid> {
        self.peers.remove(&node);
        self.unsynced.remove(&node);
        for attempt in self.attempts.values_mut() {
            attempt.awaited.remove(&node);
        }

        let mut affected = Vec::new();
        self.queues.retain(|account, queue| {
            let length = queue.len();
            queue.retain(|request| request.term.node != node);
            if (1..length).contains(&queue.len()) {
                affected.push(account.clone());
            }
            !queue.is_empty()
        });
        affected
    }

    pub(super) fn take_effects(&mut self) -> Vec<(Jid, Effect)> {
        std::mem::take(&mut self.effects)
    }

    pub(super) fn me(&self) -> u64 {
        self.me
    }

    pub(super) fn is_member(&self, node: u64) -> bool {
        node == self.me || self.peers.contains(&node)
    }

    pub(super) fn into_peers(self) -> BTreeSet<u64> {
        self.peers
    }

    /// Returns the lock's holder. A peer may have released it in the meantime.
    pub(super) fn holder(&self, account: &Jid) -> Option<Term> {
        let holder = self.queues.get(account)?.iter().find(|request| request.is_held)?;
        Some(holder.term)
    }

    pub(super) fn is_held(&self, account: &Jid) -> bool {
        self.holder(account).is_some_and(|holder| holder.node == self.me)
    }

    /// Returns whether no node holds the lock, and none can acquire it without a new grant from this one.
    pub(super) fn is_free(&self, account: &Jid) -> bool {
        self.is_synced() && !self.queues.contains_key(account)
    }

    /// Returns whether a peer has requested the account's lock.
    pub(super) fn is_contended(&self, account: &Jid) -> bool {
        let mut queue = self.queues.get(account).into_iter().flatten();
        queue.any(|request| request.term.node != self.me)
    }

    pub(super) fn is_requested(&self, account: &Jid) -> bool {
        let mut queue = self.queues.get(account).into_iter().flatten();
        queue.any(|request| request.term.node == self.me)
    }

    fn set_held(&mut self, account: &Jid, node: u64, has_backlog: bool) {
        if let Some(request) = self.find_mut(account, node) {
            request.is_held = true;
            self.effects.push((account.clone(), Effect::Acquired { has_backlog }));
        }
    }

    fn find_mut(&mut self, account: &Jid, node: u64) -> Option<&mut Request> {
        let queue = self.queues.get_mut(account)?;
        queue.iter_mut().find(|request| request.term.node == node)
    }

    fn insert(&mut self, account: &Jid, term: Term) {
        let queue = self.queues.entry(account.clone()).or_default();
        if let Err(index) = queue.binary_search_by_key(&term, |request| request.term) {
            let request = Request {
                term,
                poll: Some(term.ticket),
                is_held: false,
            };
            queue.insert(index, request);
        }
    }

    fn remove(&mut self, account: &Jid, node: u64) {
        if let Some(queue) = self.queues.get_mut(account) {
            queue.retain(|request| request.term.node != node);
            if queue.is_empty() {
                self.queues.remove(account);
            }
        }
    }

    fn broadcast(&mut self, account: &Jid, effect: impl Fn(u64) -> Effect) {
        let effects = self.peers.iter().map(|node| (account.clone(), effect(*node)));
        self.effects.extend(effects);
    }
}

#[cfg(test)]
mod tests;
