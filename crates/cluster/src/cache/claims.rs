//! One owner for each key, for example the node that runs a chat room. Other nodes forward to the owner.
//!
//! A node gets a key by claiming it. The claim ends when its holder drops it, or with the membership of its node. The
//! next node that needs the key claims it anew, and reads what it needs from the database and from the other nodes.
//!
//! **Two nodes never act for a key at the same time.** Rules 1, 3, 6 and 7 in this crate's README guarantee this:
//!
//! - The replicated log decides who gets a key, so simultaneous claims have one winner.
//! - The cluster removes a node's claims only when it declares the node dead, which it does only after the node's lease
//!   has ended (rule 1). A node takes over from a lost group only when no node of that group may act (rule 3).
//! - A node whose lease has ended is fenced (rule 6), and [`Claim::is_valid`] is then `false`. So a claim is invalid
//!   before another node can get its key.
//! - A node that was declared dead comes back with a new node id (rule 7), and without its claims.
//!
//! A process may be paused between the check and the action. So a write to the database that must not come late has to
//! carry the [token](Claim::token). Standalone servers know nothing of each other, and each has owners of its own. If
//! they join with the same key, the first one to publish its claim keeps it.

use std::collections::{HashMap, HashSet};
use std::marker::PhantomData;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use i18n::StaticText;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::{sleep, timeout};

use super::backend::STANDALONE;
use super::definition::{CacheDescription, Counters, Definition};
use super::lock::{Lock, release};
use super::registry::ClusteredCache;
use super::tables::Table;
use super::value::bytes;
use crate::state::{Bound, CacheId};
use crate::{NodeId, ProposeError};

/// Timeout for a claim: as long as the cluster may take to decide.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Lease of the lock behind a claim. It ends with its node, not by time, so this is only long.
const LEASE: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);
/// Interval between searches for claims without a holder.
pub(super) const CLEANUP_INTERVAL: Duration = Duration::from_secs(30);

/// Handle to a table of ownership claims, which decides which node owns a key.
pub struct Claims<K> {
    claims: Arc<Inner>,
    /// Claims of [`Self::owner_or_claim`].
    kept: Mutex<HashMap<Bytes, Claim>>,
    key: PhantomData<fn(K)>,
}

/// Result of [`Claims::claim`].
pub enum Placed {
    /// This node has the key now, with this claim.
    Here(Claim),
    /// This node had the key before, or is just getting it: the earlier [`Claim`] still exists.
    AlreadyHere,
    /// This other node has the key.
    There(NodeId),
}

/// A claimed key. Dropping it releases the key, as soon as the cluster has processed that.
#[must_use = "a claim is released when it is dropped"]
pub struct Claim {
    lock: Lock,
    period: u64,
    reservation: Reservation,
}

impl<K: Serialize> Claims<K> {
    pub(super) fn new(
        caches: &ClusteredCache,
        table: Table,
        describe: fn(key: &[u8], value: &[u8]) -> (String, String),
    ) -> Self {
        let definition = Definition {
            table,
            // One entry for each `Claim`, so the holders set the limit.
            bound: Bound::default(),
            description: CacheDescription {
                lifetime: StaticText("until it is released, or its node leaves"),
                kept: Some(StaticText("its entries say which node is responsible for what")),
                describe,
            },
        };
        let claims = Arc::new(Inner {
            caches: caches.clone(),
            cache: Definition::locks(table.id),
            reserved: Mutex::default(),
            lookups: Counters::default(),
        });
        let counted = Arc::downgrade(&claims);
        caches.register(table, definition.description, Some(definition), move || {
            counted.upgrade().map_or((0, 0), |claims| claims.lookups.read())
        });
        tokio::spawn(clean_up(Arc::downgrade(&claims)));
        Self {
            claims,
            kept: Mutex::default(),
            key: PhantomData,
        }
    }

    /// Claims a key for this node, unless a node has it. Waits while this node is fenced, at most 5 s in all.
    ///
    /// # Errors
    /// If the cluster did not decide in time. If it still gives the key to this node later, the key is released within
    /// a minute, or by the next claim of this node.
    pub async fn claim(&self, key: &K) -> Result<Placed, ProposeError> {
        claim(Arc::clone(&self.claims), bytes(key)).await
    }

    /// Returns the other node that has a key; `None` if this one has it. If none has it, this node claims it, and keeps it as long as it can. For few
    /// keys that are always needed.
    ///
    /// # Errors
    /// As [`Self::claim`].
    pub async fn owner_or_claim(&self, key: &K) -> Result<Option<NodeId>, ProposeError> {
        let name = bytes(key);
        self.kept.lock().retain(|_, claim| claim.is_valid());
        if let Some((Some(other), _)) = self.claims.owner(&name) {
            return Ok(Some(other));
        }
        match claim(Arc::clone(&self.claims), name.clone()).await? {
            Placed::There(other) => return Ok(Some(other)),
            Placed::Here(claim) => drop(self.kept.lock().insert(name, claim)),
            Placed::AlreadyHere => {}
        }
        Ok(None)
    }

    /// Returns the node that has a key, as known to this node; it may be this one. A standalone server has the id 0.
    /// Never waits.
    #[must_use]
    pub fn owner(&self, key: &K) -> Option<NodeId> {
        let owner = self.claims.owner(&bytes(key));
        self.claims.lookups.count(owner.is_some());
        let me = || {
            self.claims
                .caches
                .membership()
                .map_or(STANDALONE, |membership| membership.me())
        };
        owner.map(|(other, _)| other.unwrap_or_else(me))
    }
}

impl Claim {
    /// Returns `true` if this node may act for the key now. Check it before every action: the claim may become invalid
    /// at any time.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.reservation.claims.caches.inner.period.is_current(self.period) && self.lock.is_held()
    }

    /// Waits until the claim is not valid any more. The holder must then stop acting for the key, and drop the claim
    /// soon, because this node cannot claim the key again before.
    ///
    /// If the node was only fenced for a short time, the claim is valid again when the [fence](crate::Fence) has opened.
    /// Then no other node had the key, and the holder may continue.
    #[crate::boxed]
    pub async fn lost(&self) {
        let period = &self.reservation.claims.caches.inner.period;
        let mut changes = period.changes();
        while self.is_valid() {
            tokio::select! {
                // The sender exists as long as the caches.
                _ = changes.changed() => {}
                () = period.lease_passed() => {}
            }
        }
    }

    /// Fencing token: higher than that of every earlier claim of the key.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.lock.token()
    }

    /// Releases the key, and waits until the cluster has processed that.
    ///
    /// # Errors
    /// If the cluster did not decide in time. The key is then released within a minute.
    #[crate::boxed]
    pub async fn release(self) -> Result<(), ProposeError> {
        let Self { lock, reservation, .. } = self;
        let released = lock.release().await;
        drop(reservation);
        released
    }
}

/// Claims of this node. Each is a lock.
struct Inner {
    caches: ClusteredCache,
    /// Cache with the locks.
    cache: CacheId,
    /// Keys for which this node has a [`Claim`], or waits for one.
    reserved: Mutex<HashSet<Bytes>>,
    lookups: Counters,
}

/// Keeps other tasks of this node from claiming a key.
struct Reservation {
    claims: Arc<Inner>,
    key: Bytes,
}

#[crate::boxed]
async fn claim(claims: Arc<Inner>, key: Bytes) -> Result<Placed, ProposeError> {
    let placed = timeout(TIMEOUT, claims.place(key)).await;
    placed.unwrap_or(Err(ProposeError::Undecided))
}

impl Inner {
    async fn place(self: &Arc<Self>, key: Bytes) -> Result<Placed, ProposeError> {
        self.caches.inner.period.opened().await;
        let Some(reservation) = self.reserve(&key) else {
            let other = self.owner(&key).and_then(|(other, _)| other);
            return Ok(other.map_or(Placed::AlreadyHere, Placed::There));
        };
        let period = self.caches.inner.period.number();
        loop {
            if let Some(lock) = Lock::take(&self.caches, self.cache, key.clone(), LEASE).await? {
                let claim = Claim {
                    lock,
                    period,
                    reservation,
                };
                // This node may have been cut off in the meantime.
                let is_valid = claim.is_valid();
                return is_valid.then_some(Placed::Here(claim)).ok_or(ProposeError::Undecided);
            }
            match self.owner(&key) {
                Some((Some(other), _)) => return Ok(Placed::There(other)),
                // An earlier claim of this node, which nobody holds any more.
                Some((None, token)) => release(&self.caches, self.cache, &key, token).await?,
                // Released in the meantime.
                None => {}
            }
        }
    }

    /// Returns the node that has a key, `None` for this one, and the token of the claim.
    fn owner(&self, key: &[u8]) -> Option<(Option<NodeId>, u64)> {
        self.caches.inner.backend.read(|machine, me| {
            let entry = machine.get(self.cache, key)?;
            Some((entry.owner.filter(|owner| *owner != me), entry.stamp))
        })
    }

    fn reserve(self: &Arc<Self>, key: &Bytes) -> Option<Reservation> {
        let is_new = self.reserved.lock().insert(key.clone());
        is_new.then(|| Reservation {
            claims: Arc::clone(self),
            key: key.clone(),
        })
    }

    /// Returns the keys and tokens of this node's claims that nobody holds. They remain when the cluster decides too
    /// late on a claim or on its release.
    fn without_holder(&self) -> Vec<(Bytes, u64)> {
        // A copy, which is cheap, so that the Raft log does not wait.
        let copy = self
            .caches
            .inner
            .backend
            .read(|machine, me| Some((machine.clone(), me)));
        let Some((machine, me)) = copy else { return Vec::new() };
        // Read after the copy, because a key is reserved before it is claimed.
        let reserved = self.reserved.lock();
        let own = machine.entries(self.cache).filter(|entry| entry.owner == Some(me));
        let own = own.filter(|entry| !reserved.contains(entry.key));
        own.map(|entry| (entry.to_key(), entry.stamp)).collect()
    }
}

/// Releases claims without a holder, until the table and all its claims are dropped.
async fn clean_up(table: Weak<Inner>) {
    loop {
        sleep(CLEANUP_INTERVAL).await;
        let Some(claims) = table.upgrade() else { return };
        for (key, token) in claims.without_holder() {
            // After an error the next round tries again.
            if release(&claims.caches, claims.cache, &key, token).await.is_err() {
                break;
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.claims.reserved.lock().remove(&self.key);
    }
}
