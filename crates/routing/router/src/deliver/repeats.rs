//! Messages that arrive once for each device of an account. A room sends a private message to all clients that share a
//! nickname, and gateways do the same. The first copy is stored. The others share its row and its stanza ID (XEP-0313
//! §6.1.1).
//!
//! The copies follow each other on one node: those of a local room are sent by one, and those of another server come in
//! one stream.

use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash, Hasher, RandomState},
    mem,
    time::Duration,
};

use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::{Jid, Stanza, ns};
use smallvec::SmallVec;
use storage::LogId;

use crate::{Flow, should_store};

/// Messages in each of the two tables. So at least this many are remembered, and at most twice as many.
const TABLE_MAX: usize = 2000;
/// Copies of one message. A further one counts as a new message.
const COPIES_MAX: usize = 32;
/// Time between the first copy and the last.
const AGE_MAX: Duration = Duration::from_secs(60);

/// Recent messages of which further copies may come.
#[derive(Default)]
pub(crate) struct Repeats {
    hasher: RandomState,
    /// By their fingerprints. When the first table is full, it becomes the second.
    tables: Mutex<[HashMap<u64, First>; 2]>,
}

/// The first copy of a message. Addresses are hashes.
struct First {
    row: LogId,
    /// Recipients of all copies so far. A second message for one of them is no copy, even if it is the same.
    addressed: SmallVec<[u64; 2]>,
    /// Sessions that got the first copy. They differ from its recipient if that has gone.
    reached: SmallVec<[u64; 2]>,
}

/// A further copy of a stored message.
#[derive(Clone, Copy)]
pub(super) struct Repeat {
    pub(super) row: LogId,
    /// Whether its recipient has got the first copy.
    pub(super) is_delivered: bool,
}

impl Repeats {
    /// Hash that all copies of a message have; `None` if there can be no copies. A local client sends each message
    /// once, and other senders must show by an ID that two messages are the same.
    pub(super) fn fingerprint(&self, flow: &Flow<'_>, to: &Jid) -> Option<u64> {
        let message = &flow.stanza;
        let is_passed_on = (flow.sender.is_none() || flow.is_copy) && flow.hops == 0 && !to.is_bare();
        if !is_passed_on || !(message.id.is_some() || is_of_room(message)) || !should_store(message) {
            return None;
        }
        let mut hasher = self.hasher.build_hasher();
        let from = message.from.as_ref().map(Jid::as_str);
        (to.bare_str(), from, message.id.as_deref()).hash(&mut hasher);
        message
            .children
            .iter()
            .for_each(|child| child.bytes().hash(&mut hasher));
        Some(hasher.finish())
    }

    /// Counts a message as a further copy, if it is one.
    pub(super) fn add_copy(&self, fingerprint: u64, to: &Jid, now: Timestamp) -> Option<Repeat> {
        let to = self.hasher.hash_one(to.as_str());
        let mut tables = self.tables.lock();
        let first = tables.iter_mut().find_map(|table| table.get_mut(&fingerprint))?;
        let is_old = now > first.row.timestamp() + AGE_MAX;
        if is_old || first.addressed.contains(&to) || first.addressed.len() >= COPIES_MAX {
            return None;
        }
        first.addressed.push(to);
        Some(Repeat {
            row: first.row,
            is_delivered: first.reached.contains(&to),
        })
    }

    /// Remembers a message that is stored as this row, and that these sessions get.
    pub(super) fn add_first<'a>(&self, flow: &Flow<'_>, row: LogId, reached: impl Iterator<Item = &'a Jid>) {
        let (Some(fingerprint), Some(to)) = (flow.fingerprint, &flow.stanza.to) else {
            return;
        };
        let first = First {
            row,
            addressed: SmallVec::from_elem(self.hasher.hash_one(to.as_str()), 1),
            reached: reached.map(|jid| self.hasher.hash_one(jid.as_str())).collect(),
        };
        let [recent, older] = &mut *self.tables.lock();
        if recent.len() >= TABLE_MAX {
            *older = mem::take(recent);
        }
        recent.insert(fingerprint, first);
    }
}

/// Whether a room has marked the message as one that it passes on (XEP-0045 §7.5).
pub(super) fn is_of_room(message: &Stanza) -> bool {
    message.has("x", ns::MUC_USER)
}
