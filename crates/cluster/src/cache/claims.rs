//! Ownership claims, which give each key (such as a room) a single owning node. Other nodes forward to the owner.
//!
//! A claim lasts until its holder drops it or the node's membership ends. The next node that needs the key then claims
//! it and rebuilds the associated state from the database and its peers.
//!
//! **Invariant:** no two nodes act on a key at the same time. This follows from rules 1, 3, 6 and 7 in the crate's
//! README:
//!
//! - Claims go through the replicated log, so concurrent claims have exactly one winner.
//! - The cluster removes a node's claims only when it declares the node dead, which happens only after the node's lease
//!   has expired (rule 1). Likewise, a new Raft group, which starts without claims, replaces a failed one only when no
//!   node of the old group can still be active (rule 3).
//! - A node whose lease has expired is fenced, meaning that it must stop acting (rule 6), and [`Claim::is_valid`]
//!   returns `false`. A claim is therefore invalid before another node can acquire its key.
//! - A node that was declared dead rejoins with a new node ID (rule 7) and without its claims.
//!
//! A process can be paused between checking a claim and acting on it, so database writes that must not arrive late have
//! to carry the [fencing token](Claim::token). Standalone nodes do not coordinate. If several join while holding the
//! same key, the first to publish its claim keeps it.

use std::collections::{HashMap, HashSet};
use std::marker::PhantomData;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use i18n::StaticText;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::backend::STANDALONE;
use super::definition::{CacheDescription, Counters, Definition};
use super::lock::{Lock, release};
use super::registry::ClusteredCache;
use super::tables::Table;
use super::value::encode;
use crate::state::{CacheId, SizeLimits};
use crate::{NodeId, ProposeError};

/// Timeout for acquiring a claim. Matches the proposal timeout.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Lease of the underlying lock. Effectively infinite, because a claim ends with its node's membership.
const LEASE: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);
/// Interval between scans for orphaned claims: keys that are recorded as owned by this node although no `Claim` exists
/// for them.
pub(super) const CLEANUP_INTERVAL: Duration = Duration::from_secs(30);
/// Interval between scans after a claim or an attempt to acquire one has ended, which is when orphans arise. An orphan
/// blocks its key on every other node.
const FAST_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Number of such scans. They must outlast a proposal that is still queued or being retried.
const FAST_SCANS: u32 = 15;

/// Handle to a table of ownership claims, which decides which node owns a key.
pub struct Claims<K> {
    claims: Arc<Inner>,
    /// Claims acquired by [`Self::owner_or_claim`].
    retained: Mutex<HashMap<Bytes, Claim>>,
    key: PhantomData<fn(K)>,
}

/// Result of [`Claims::claim`].
pub enum ClaimOutcome {
    /// This node has acquired the key.
    Acquired(Claim),
    /// This node already holds a [`Claim`] on the key, or is in the process of acquiring one.
    AlreadyHeld,
    /// Another node owns the key.
    OwnedBy(NodeId),
}

/// Ownership of a key. Dropping the claim releases the key in the background.
#[must_use = "a claim is released when it is dropped"]
pub struct Claim {
    lock: Lock,
    /// The validity period in which the claim was acquired. The claim is invalid once a new period starts; see the
    /// `period` module.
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
            // No limit is needed: there is one entry per `Claim`, so the holders bound the size.
            limits: SizeLimits::default(),
            description: CacheDescription {
                lifetime: StaticText("until released or the owning node leaves"),
                protected_reason: Some(StaticText("its entries record which node owns each key")),
                describe,
            },
        };
        let (reservation_ended, ended_reservations) = watch::channel(());
        let claims = Arc::new(Inner {
            caches: caches.clone(),
            lock_table: Definition::lock_table_id(table.id),
            reserved: Mutex::default(),
            reservation_ended,
            lookups: Counters::default(),
        });
        let weak = Arc::downgrade(&claims);
        caches.register(table, definition.description, Some(definition), move || {
            weak.upgrade().map_or((0, 0), |claims| claims.lookups.read())
        });
        tokio::spawn(release_orphans_periodically(
            Arc::downgrade(&claims),
            ended_reservations,
        ));
        Self {
            claims,
            retained: Mutex::default(),
            key: PhantomData,
        }
    }

    /// Claims a key for this node, unless it already has an owner. Waits while this node is fenced, with an overall
    /// timeout of 5 s.
    ///
    /// # Errors
    /// Fails if the claim is not confirmed in time. If it commits later, the key is released in the background.
    pub async fn claim(&self, key: &K) -> Result<ClaimOutcome, ProposeError> {
        claim(Arc::clone(&self.claims), encode(key)).await
    }

    /// Returns the peer that owns a key, or `None` if this node does. An unowned key is claimed and held for as long as
    /// possible, so use this only for a few keys that are always needed.
    ///
    /// # Errors
    /// See [`Self::claim`].
    pub async fn owner_or_claim(&self, key: &K) -> Result<Option<NodeId>, ProposeError> {
        let encoded_key = encode(key);
        self.retained.lock().retain(|_, claim| claim.is_valid());
        if let Some((Some(other), _)) = self.claims.owner(&encoded_key) {
            return Ok(Some(other));
        }
        match claim(Arc::clone(&self.claims), encoded_key.clone()).await? {
            ClaimOutcome::OwnedBy(other) => return Ok(Some(other)),
            ClaimOutcome::Acquired(claim) => drop(self.retained.lock().insert(encoded_key, claim)),
            ClaimOutcome::AlreadyHeld => {}
        }
        Ok(None)
    }

    /// Looks up a key's owner in the local state, without waiting. The owner may be this node, whose ID is 0 when
    /// standalone.
    #[must_use]
    pub fn owner(&self, key: &K) -> Option<NodeId> {
        let owner = self.claims.owner(&encode(key));
        self.claims.lookups.record(owner.is_some());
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
    /// Returns `true` if this node may currently act on the key. Check this before every action, because a claim can
    /// become invalid at any time.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.reservation.claims.caches.inner.period.is_current(self.period) && self.lock.is_held()
    }

    /// Waits until the claim becomes invalid. The holder must then stop acting on the key and drop the claim promptly,
    /// since this node cannot reclaim the key until it does.
    ///
    /// If the node was fenced only briefly, the claim becomes valid again when the [fence](crate::Fence) is lifted. No
    /// other node has owned the key in that case, so the holder may continue.
    #[crate::boxed]
    pub async fn lost(&self) {
        let period = &self.reservation.claims.caches.inner.period;
        let mut changes = period.changes();
        while self.is_valid() {
            period.wait_for_change(&mut changes).await;
        }
    }

    /// Returns the fencing token, which is higher than that of any earlier claim on the key.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.lock.token()
    }

    /// Releases the key and waits for the release to be committed.
    ///
    /// # Errors
    /// Fails if the release is not confirmed in time. The key is then released in the background.
    #[crate::boxed]
    pub async fn release(self) -> Result<(), ProposeError> {
        let Self { lock, reservation, .. } = self;
        let released = lock.release().await;
        drop(reservation);
        released
    }
}

/// State shared between a table handle and its claims, each of which is backed by a lock.
struct Inner {
    caches: ClusteredCache,
    /// The table that stores the locks.
    lock_table: CacheId,
    /// Keys for which this node holds or is acquiring a [`Claim`].
    reserved: Mutex<HashSet<Bytes>>,
    /// Wakes the task that releases orphaned claims.
    reservation_ended: watch::Sender<()>,
    lookups: Counters,
}

/// Guard that prevents other tasks on this node from claiming the same key.
struct Reservation {
    claims: Arc<Inner>,
    key: Bytes,
}

#[crate::boxed]
async fn claim(claims: Arc<Inner>, key: Bytes) -> Result<ClaimOutcome, ProposeError> {
    let result = timeout(TIMEOUT, claims.acquire(key)).await;
    result.unwrap_or(Err(ProposeError::Undecided))
}

impl Inner {
    async fn acquire(self: &Arc<Self>, key: Bytes) -> Result<ClaimOutcome, ProposeError> {
        self.caches.inner.period.wait_until_active().await;
        let Some(reservation) = self.reserve(&key) else {
            let other = self.owner(&key).and_then(|(other, _)| other);
            return Ok(other.map_or(ClaimOutcome::AlreadyHeld, ClaimOutcome::OwnedBy));
        };
        let period = self.caches.inner.period.number();
        loop {
            if let Some(lock) = Lock::try_acquire(&self.caches, self.lock_table, key.clone(), LEASE).await? {
                let claim = Claim {
                    lock,
                    period,
                    reservation,
                };
                // This node may have been fenced in the meantime.
                let is_valid = claim.is_valid();
                return is_valid
                    .then_some(ClaimOutcome::Acquired(claim))
                    .ok_or(ProposeError::Undecided);
            }
            match self.owner(&key) {
                Some((Some(other), _)) => return Ok(ClaimOutcome::OwnedBy(other)),
                // This node owns the key through an orphaned claim.
                Some((None, token)) => release(&self.caches, self.lock_table, &key, token).await?,
                // Released in the meantime.
                None => {}
            }
        }
    }

    /// Returns a key's owner (`None` for this node) and fencing token, if the key is claimed.
    fn owner(&self, key: &[u8]) -> Option<(Option<NodeId>, u64)> {
        self.caches.inner.backend.read(|machine, me| {
            let entry = machine.get(self.lock_table, key)?;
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

    /// Returns the keys and tokens that this node owns without holding a `Claim`. These are left behind when acquiring
    /// or releasing a claim times out.
    fn orphans(&self) -> Vec<(Bytes, u64)> {
        // Cloning is cheap, and keeps the scan from blocking the Raft state machine.
        let copy = self
            .caches
            .inner
            .backend
            .read(|machine, me| Some((machine.clone(), me)));
        let Some((machine, me)) = copy else { return Vec::new() };
        // Read the reservations after cloning the state. A key is reserved before it is claimed, so this order ensures
        // that a claim in progress is never mistaken for an orphan.
        let reserved = self.reserved.lock();
        let own = machine.entries(self.lock_table).filter(|entry| entry.owner == Some(me));
        let own = own.filter(|entry| !reserved.contains(entry.key));
        own.map(|entry| (entry.to_key(), entry.stamp)).collect()
    }
}

/// Periodically releases orphaned claims, until the table and all its claims are dropped.
async fn release_orphans_periodically(table: Weak<Inner>, mut ended_reservations: watch::Receiver<()>) {
    let mut fast_scans_left: u32 = 0;
    loop {
        let idle_time = if fast_scans_left == 0 {
            CLEANUP_INTERVAL
        } else {
            Duration::ZERO
        };
        if timeout(idle_time, ended_reservations.changed()).await.is_ok() {
            fast_scans_left = FAST_SCANS;
        }
        sleep(FAST_SCAN_INTERVAL).await;

        let Some(claims) = table.upgrade() else { return };
        // A fenced node may not learn the outcome of its proposals until it recovers.
        if claims.caches.inner.period.is_active() {
            fast_scans_left = fast_scans_left.saturating_sub(1);
        }
        for (key, token) in claims.orphans() {
            // Failures are retried on the next scan.
            if release(&claims.caches, claims.lock_table, &key, token).await.is_err() {
                fast_scans_left = FAST_SCANS;
                break;
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.claims.reserved.lock().remove(&self.key);
        self.claims.reservation_ended.send_replace(());
    }
}
