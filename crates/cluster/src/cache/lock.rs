//! The lock behind a claim: one node holds it until it releases it, dies, or the lease of the lock ends.

use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::definition::micros;
use super::registry::{ClusteredCache, random_id};
use crate::state::{CacheId, Command, LockRequest, Outcome, Remove};
use crate::{NodeId, ProposeError, clock};

/// A lock that is held. Dropping it releases it, as soon as the cluster has processed that.
///
/// The lease ends by the clock of the leader, so it should be long compared with the differences between the servers'
/// clocks. A process may also be paused right after it has checked [`is_held`](Self::is_held). So an action that must
/// not happen twice has to check the [`token`](Self::token): each holder's token is higher than all earlier ones.
#[must_use = "a lock is released when it is dropped"]
pub(super) struct Lock {
    caches: ClusteredCache,
    cache: CacheId,
    key: Bytes,
    request: u64,
    token: u64,
    until: Instant,
    runtime: Handle,
}

impl Lock {
    /// Takes a lock in a cache that holds locks; `None` if another holder has it.
    pub(super) async fn take(
        caches: &ClusteredCache,
        cache: CacheId,
        key: Bytes,
        lease: Duration,
    ) -> Result<Option<Self>, ProposeError> {
        let mut lock = Self {
            caches: caches.clone(),
            cache,
            key,
            request: random_id(),
            token: 0,
            until: Instant::now(),
            runtime: Handle::current(),
        };
        let is_taken = lock.claim(lease).await?;
        Ok(is_taken.then_some(lock))
    }

    /// Fencing token: higher than that of every earlier holder.
    #[must_use]
    pub(super) fn token(&self) -> u64 {
        self.token
    }

    /// Returns `true` if the lock is still held, as far as this node can know.
    #[must_use]
    pub(super) fn is_held(&self) -> bool {
        let backend = &self.caches.inner.backend;
        let has_token = || {
            let entry = backend.read(|machine, _| machine.get(self.cache, &self.key).map(|entry| entry.stamp));
            entry == Some(self.token)
        };
        Instant::now() < self.until && backend.is_active() && has_token()
    }

    /// Releases the lock, and waits until the cluster has processed that.
    ///
    /// # Errors
    /// If the cluster did not decide in time. The lock is free when its lease ends.
    pub(super) async fn release(mut self) -> Result<(), ProposeError> {
        let token = std::mem::take(&mut self.token);
        release(&self.caches, self.cache, &self.key, token).await
    }

    async fn claim(&mut self, lease: Duration) -> Result<bool, ProposeError> {
        // Counted from before the request, so that the lease ends here before it ends elsewhere.
        let (until, now) = (Instant::now() + lease, clock::since_1970());
        let claim = |me: NodeId| {
            Command::Lock(LockRequest {
                cache: self.cache,
                key: self.key.clone(),
                owner: me,
                request: self.request,
                token: now.unsigned_abs(),
                until_micros: now.saturating_add(micros(lease)),
            })
        };
        match self.caches.inner.backend.write(claim).await? {
            Outcome::Locked(token) => {
                self.token = token;
                self.until = until;
                Ok(true)
            }
            Outcome::Taken(_) => Ok(false),
            Outcome::Done | Outcome::Stale | Outcome::Refused | Outcome::Full => Err(ProposeError::Undecided),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let token = std::mem::take(&mut self.token);
        if token == 0 {
            return;
        }
        let (caches, cache, key) = (self.caches.clone(), self.cache, std::mem::take(&mut self.key));
        self.runtime.spawn(async move {
            // If this fails, the lock is free when its lease ends.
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
