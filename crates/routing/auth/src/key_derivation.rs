//! Runs PBKDF2 on blocking threads, since it takes milliseconds of CPU time by design and would stall the async
//! runtime.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::limits::{Bound, Budget, Limit, UNLIMITED, Unit};
use protocol::sasl::scram::{DerivedKeys, Hash};
use tokio::sync::Semaphore;

/// One IP address may use at most `1 / QUOTA_DIVISOR` of the queue.
const QUOTA_DIVISOR: usize = 16;

pub(crate) const QUEUE: Limit = Limit {
    name: "auth_password_queue",
    subject: "Passwords queued for hashing",
    unit: Unit::Count,
    bounds: &[("node", Bound::Property("sasl.password_queue"))],
    when_exceeded: "The client is told to try again later.",
};

pub(crate) const QUEUE_QUOTA: Limit = Limit {
    name: "auth_password_share",
    subject: "Passwords in the hashing queue from one IP address",
    unit: Unit::Count,
    bounds: &[("IP address", Bound::FractionOf("sasl.password_queue", QUOTA_DIVISOR))],
    when_exceeded: "Further passwords wait outside the queue.",
};

/// Runs at most one key derivation per core, with a bounded queue, so that a flood of PLAIN logins only slows down
/// other PLAIN logins.
pub(crate) struct KeyDerivationPool {
    cores: Arc<Semaphore>,
    /// Number of callers waiting for a core.
    waiting: AtomicUsize,
    /// Per-IP quotas for queue slots.
    quotas: Budget<Option<IpAddr>>,
}

/// The queue is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct QueueFull;

/// PBKDF2 parameters for one derivation.
pub(crate) struct KeyDerivationParams {
    pub(crate) hash: Hash,
    pub(crate) salt: Vec<u8>,
    pub(crate) iterations: u32,
}

impl KeyDerivationPool {
    pub(crate) fn new() -> Self {
        let cores = base::blocking::parallelism();
        Self {
            cores: Arc::new(Semaphore::new(cores)),
            waiting: AtomicUsize::new(0),
            quotas: Budget::new(&QUEUE_QUOTA, UNLIMITED, 1),
        }
    }

    /// Derives keys from a normalized password for each entry in `params`. At most `queue_capacity` callers can wait.
    ///
    /// If the future is canceled, the remaining derivations are skipped, but the core stays occupied until the current
    /// one finishes.
    pub(crate) async fn derive(
        &self,
        password: &str,
        params: Vec<KeyDerivationParams>,
        queue_capacity: usize,
    ) -> Result<Vec<DerivedKeys>, QueueFull> {
        self.quotas.resize(UNLIMITED, queue_capacity.div_ceil(QUOTA_DIVISOR));
        let _quota = self.quotas.acquire(base::limits::current_client(), 1).await;
        let slot = QueueSlot::take(&self.waiting, queue_capacity + self.cores.available_permits());
        let slot = slot.ok_or(QueueFull).inspect_err(|_| QUEUE.count_rejection())?;
        let core = Arc::clone(&self.cores).acquire_owned().await;
        let core = core.expect("the semaphore is never closed");
        drop(slot);

        let password: Arc<str> = password.into();
        // Dropped with this future, which signals cancellation to the blocking task.
        let caller = Arc::new(());
        let caller_alive = Arc::downgrade(&caller);
        let work = move || {
            let uncanceled = params.iter().take_while(|_| caller_alive.strong_count() > 0);
            let keys = uncanceled.map(|params| params.derive(&password)).collect();
            drop(core);
            keys
        };
        let keys = base::blocking::spawn(work)
            .await
            .expect("key derivation does not panic");
        drop(caller);
        Ok(keys)
    }
}

impl KeyDerivationParams {
    fn derive(&self, password: &str) -> DerivedKeys {
        DerivedKeys::from_password(self.hash, password, &self.salt, self.iterations)
    }
}

/// A queue slot that is released on drop, including when the caller is canceled.
struct QueueSlot<'a>(&'a AtomicUsize);

impl<'a> QueueSlot<'a> {
    fn take(waiting: &'a AtomicUsize, limit: usize) -> Option<Self> {
        let slot = Self(waiting);
        (waiting.fetch_add(1, Ordering::Relaxed) < limit).then_some(slot)
    }
}

impl Drop for QueueSlot<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    fn params(iterations: u32) -> Vec<KeyDerivationParams> {
        vec![KeyDerivationParams {
            hash: Hash::Sha256,
            salt: b"salt".to_vec(),
            iterations,
        }]
    }

    #[tokio::test]
    async fn full_queue_rejects_new_requests_and_serves_queued_ones() {
        const QUEUE: usize = 2;
        let pool = Arc::new(KeyDerivationPool::new());
        let cores = u32::try_from(pool.cores.available_permits()).expect("the core count fits in a u32");
        let busy = pool.cores.acquire_many(cores).await;
        let mut tasks = tokio::task::JoinSet::new();
        for client in 0..5_u8 {
            let pool = Arc::clone(&pool);
            let work = async move { pool.derive("pencil", params(1), QUEUE).await.is_ok() };
            tasks.spawn(crate::admission::charge_to_ip([192, 0, 2, client].into(), work));
        }
        tokio::task::yield_now().await;
        drop(busy);
        let served = tasks
            .join_all()
            .await
            .into_iter()
            .filter(|is_served| *is_served)
            .count();
        assert_eq!(served, QUEUE);
        assert!(
            pool.derive("pencil", params(1), QUEUE).await.is_ok(),
            "the queue should have drained"
        );
    }

    #[tokio::test]
    async fn core_stays_occupied_until_canceled_work_finishes() {
        let pool = KeyDerivationPool::new();
        let cores = pool.cores.available_permits();
        let mut abandoned = Box::pin(pool.derive("pencil", params(300_000), 1));
        let poll = abandoned.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(poll.is_pending());
        drop(abandoned);
        assert_eq!(pool.cores.available_permits(), cores - 1);
        let all = u32::try_from(cores).expect("the core count fits in a u32");
        assert!(pool.cores.acquire_many(all).await.is_ok());
    }
}
