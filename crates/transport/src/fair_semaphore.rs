//! A semaphore of which no client can take all permits.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A semaphore with a share for each client. A client that has used its share waits, and delays no other one.
#[derive(Debug)]
pub struct FairSemaphore<K> {
    permits: Arc<Semaphore>,
    /// Most permits of one client.
    share: usize,
    /// Shares of the clients that have a permit or wait for one.
    shares: Mutex<HashMap<K, Weak<Semaphore>>>,
}

/// A permit of a [`FairSemaphore`]. Dropping it releases it.
#[derive(Debug)]
pub struct FairPermit {
    _permit: OwnedSemaphorePermit,
    _own: OwnedSemaphorePermit,
}

impl<K: Eq + Hash> FairSemaphore<K> {
    /// Creates a semaphore with so many permits, of which one client may have `share`.
    #[must_use]
    pub fn new(permits: usize, share: usize) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(permits)),
            share,
            shares: Mutex::default(),
        }
    }

    /// Waits for a permit.
    pub async fn acquire(&self, client: K) -> FairPermit {
        let own = self.share_of(client).acquire_owned().await;
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        FairPermit {
            _permit: permit.expect("the semaphore is never closed"),
            _own: own.expect("the semaphore is never closed"),
        }
    }

    fn share_of(&self, client: K) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        if let Some(share) = shares.get(&client).and_then(Weak::upgrade) {
            return share;
        }
        shares.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Semaphore::new(self.share));
        shares.insert(client, Arc::downgrade(&share));
        share
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    async fn must_wait(semaphore: &FairSemaphore<&str>, client: &'static str) -> bool {
        timeout(Duration::ZERO, semaphore.acquire(client)).await.is_err()
    }

    #[tokio::test]
    async fn a_client_with_its_share_waits_and_others_do_not() {
        let semaphore = FairSemaphore::new(3, 2);
        let own = [semaphore.acquire("a").await, semaphore.acquire("a").await];
        assert!(must_wait(&semaphore, "a").await);
        let other = semaphore.acquire("b").await;
        assert!(must_wait(&semaphore, "c").await, "no permit is left");
        drop(own);
        assert!(!must_wait(&semaphore, "a").await);
        drop(other);
        let _last = semaphore.acquire("c").await;
        assert_eq!(
            semaphore.shares.lock().len(),
            1,
            "clients without a permit are forgotten"
        );
    }
}
