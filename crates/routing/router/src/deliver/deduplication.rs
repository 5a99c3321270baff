//! Deduplicates the storage of messages that arrive once per device.
//!
//! A room sends a private message to every client that shares a nickname, and gateways do the same. Only the first copy
//! is stored as a row in the recipient's message log. The later copies, or duplicates, reuse that row and its stanza ID
//! (XEP-0313 §6.1.1).
//!
//! Node-local state suffices, because the copies arrive consecutively on the account's sequencer.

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

use crate::{RoutingState, should_store};

/// Capacity of each table. At least this many messages are tracked, and at most twice as many.
const TABLE_CAPACITY: usize = 2000;
/// Maximum number of copies per message. Any further copy is treated as a new message.
const MAX_COPIES: usize = 32;
/// Maximum time between the first and last copy.
const MAX_AGE: Duration = Duration::from_secs(60);

/// Recent messages for which more copies may arrive.
#[derive(Default)]
pub(crate) struct DuplicateTracker {
    hasher: RandomState,
    /// Recent and older messages, keyed by fingerprint. When the first table fills up, it replaces the second.
    tables: Mutex<[HashMap<u64, FirstCopy>; 2]>,
}

/// The first copy of a message. JIDs are stored as hashes.
struct FirstCopy {
    row: LogId,
    /// Addressees of the copies seen so far. A second message to the same JID is a new message, even if identical.
    addressees: SmallVec<u64, 2>,
    /// Sessions that received the first copy. They differ from its addressee if that session had ended.
    delivered_to: SmallVec<u64, 2>,
}

/// An additional copy of a stored message.
#[derive(Clone, Copy)]
pub(super) struct Duplicate {
    pub(super) row: LogId,
    /// Whether the addressee already received the first copy.
    pub(super) is_delivered: bool,
}

impl DuplicateTracker {
    /// Returns a hash shared by all copies of a message, or `None` if the message cannot be one of several copies.
    ///
    /// Unless a room relayed it, a message needs an `id` attribute for its copies to be recognized.
    pub(super) fn fingerprint(&self, flow: &RoutingState<'_>, to: &Jid) -> Option<u64> {
        let message = &flow.stanza;
        if flow.hops > 0
            || to.is_bare()
            || !(message.id.is_some() || is_relayed_by_room(message))
            || !should_store(message)
        {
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

    /// Records an additional copy of a known message. Returns `None` if the message is not such a copy.
    pub(super) fn add_copy(&self, fingerprint: u64, to: &Jid, now: Timestamp) -> Option<Duplicate> {
        let to = self.hasher.hash_one(to.as_str());
        let mut tables = self.tables.lock();
        let first = tables.iter_mut().find_map(|table| table.get_mut(&fingerprint))?;
        let is_old = now > first.row.timestamp() + MAX_AGE;
        if is_old || first.addressees.contains(&to) || first.addressees.len() >= MAX_COPIES {
            return None;
        }
        first.addressees.push(to);
        Some(Duplicate {
            row: first.row,
            is_delivered: first.delivered_to.contains(&to),
        })
    }

    /// Records the first copy of a message, along with its row and the sessions that it reached.
    pub(super) fn add_first<'a>(&self, flow: &RoutingState<'_>, row: LogId, reached: impl Iterator<Item = &'a Jid>) {
        let (Some(fingerprint), Some(to)) = (flow.fingerprint, &flow.stanza.to) else {
            return;
        };
        let first = FirstCopy {
            row,
            addressees: SmallVec::from([self.hasher.hash_one(to.as_str())]),
            delivered_to: reached.map(|jid| self.hasher.hash_one(jid.as_str())).collect(),
        };
        let [recent, older] = &mut *self.tables.lock();
        if recent.len() >= TABLE_CAPACITY {
            *older = mem::take(recent);
        }
        recent.insert(fingerprint, first);
    }
}

/// Returns whether the message is marked as relayed by a room (XEP-0045 §7.5).
pub(super) fn is_relayed_by_room(message: &Stanza) -> bool {
    message.has("x", ns::MUC_USER)
}
