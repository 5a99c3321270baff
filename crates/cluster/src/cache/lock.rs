//! The distributed lock that backs an ownership claim (see `claims`). A node holds the lock until it releases it, the
//! node dies, or the lock's lease expires.

use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::definition::duration_micros;
use super::registry::{ClusteredCache, random_id};
use crate::state::{CacheId, Command, LockRequest, Outcome, Remove};
use crate::{NodeId, ProposeError, clock};

/// A held lock. Dropping it releases the lock in the background.
///
/// The lease expires by the leader's clock, so it should be long compared with the clock skew between nodes. A process
/// can also be paused right after checking [`is_held`](Self::is_held). Actions that must not happen twice therefore
/// have to check the [`token`](Self::token), which increases with each holder.
#[must_use = "a lock is released when it is dropped"]
pub(super) struct Lock {
    caches: ClusteredCache,
    lock_table: CacheId,
    key: Bytes,
    /// Random request ID that makes acquisition idempotent.
    request: u64,
    /// Fencing token, or 0 if the lock has not been acquired or has been released.
    token: u64,
    /// Expiry of the lease, by this node's clock.
    expires_at: Instant,
    runtime: Handle,
}

impl Lock {
    /// Tries to acquire `key` in the lock table `lock_table`. Returns `None` if it is already locked.
    pub(super) async fn try_acquire(
        caches: &ClusteredCache,
        lock_table: CacheId,
        key: Bytes,
        lease: Duration,
    ) -> Result<Option<Self>, ProposeError> {
        let mut lock = Self {
            caches: caches.clone(),
            lock_table,
            key,
            request: random_id(),
            token: 0,
            expires_at: Instant::now(),
            runtime: Handle::current(),
        };
        let is_acquired = lock.request_lock(lease).await?;
        Ok(is_acquired.then_some(lock))
    }

    /// Returns the fencing token, which is higher than that of any earlier holder.
    #[must_use]
    pub(super) fn token(&self) -> u64 {
        self.token
    }

    /// Returns `true` if the lock is still held, to the best of this node's knowledge.
    #[must_use]
    pub(super) fn is_held(&self) -> bool {
        let backend = &self.caches.inner.backend;
        let has_token = || {
            let entry = backend.read(|machine, _| machine.get(self.lock_table, &self.key).map(|entry| entry.stamp));
            entry == Some(self.token)
        };
        Instant::now() < self.expires_at && backend.is_active() && has_token()
    }

    /// Releases the lock and waits for the release to be committed.
    ///
    /// # Errors
    /// Fails if the release is not confirmed in time. The lock is then freed when its lease expires.
    pub(super) async fn release(mut self) -> Result<(), ProposeError> {
        let token = std::mem::take(&mut self.token);
        release(&self.caches, self.lock_table, &self.key, token).await
    }

    async fn request_lock(&mut self, lease: Duration) -> Result<bool, ProposeError> {
        // Start the clock before sending the request, so that this node considers the lease expired before the cluster
        // does.
        let until = Instant::now() + lease;
        let now = clock::unix_micros();
        let claim = |me: NodeId| {
            Command::Lock(LockRequest {
                cache: self.lock_table,
                key: self.key.clone(),
                owner: me,
                request: self.request,
                min_token: now.unsigned_abs(),
                until_micros: now.saturating_add(duration_micros(lease)),
            })
        };
        match self.caches.inner.backend.write(claim).await? {
            Outcome::Locked(token) => {
                self.token = token;
                self.expires_at = until;
                Ok(true)
            }
            Outcome::Taken(_) => Ok(false),
            Outcome::Done | Outcome::Stale | Outcome::Rejected | Outcome::Full => Err(ProposeError::Undecided),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let token = std::mem::take(&mut self.token);
        if token == 0 {
            return;
        }
        let caches = self.caches.clone();
        let cache = self.lock_table;
        let key = std::mem::take(&mut self.key);
        self.runtime.spawn(async move {
            // If this fails, the lock is freed when its lease expires.
            let _ = release(&caches, cache, &key, token).await;
        });
    }
}

/// Releases the lock with this token, if this node holds it.
pub(super) async fn release(
    caches: &ClusteredCache,
    cache: CacheId,
    key: &Bytes,
    token: u64,
) -> Result<(), ProposeError> {
    let remove = |me: NodeId| {
        Command::Remove(Remove {
            cache,
            key: key.clone(),
            owner: Some(me),
            stamp: token,
        })
    };
    caches.inner.backend.write(remove).await.map(|_| ())
}
