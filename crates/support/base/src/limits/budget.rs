//! A fair, weighted semaphore with per-key quotas.

use std::{collections::HashMap, fmt, hash::Hash, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::limits::{Limit, limit::Meter};

/// Disables the bound when passed as a total or quota.
pub const UNLIMITED: usize = usize::MAX;

/// A total capacity with a quota for each key. Clones share the capacity. With `()` as the key, this is a plain
/// semaphore.
///
/// Waiters are served FIFO within a key and round-robin across keys, so a key with a long backlog delays other keys by
/// only one request. A key uses memory only while it holds a permit or is waiting.
pub struct Budget<K: Eq + Hash>(Arc<Shared<K>>);

/// Capacity acquired from a [`Budget`], released on drop.
#[must_use = "the capacity is released when the permit is dropped"]
pub struct Permit<K: Eq + Hash> {
    budget: Arc<Shared<K>>,
    key: K,
    amount: usize,
}

/// The bound that a request would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BudgetExceeded {
    /// The per-key quota.
    Quota,
    /// The capacity shared by all keys.
    Total,
}

struct Shared<K> {
    state: Mutex<State<K>>,
    /// Requests waiting for total capacity, at most one per key.
    queue: Queue,
    meter: Meter,
}

struct State<K> {
    total: usize,
    quota: usize,
    used: usize,
    /// Number of requests in [`Shared::queue`].
    waiting: usize,
    keys: HashMap<K, Usage>,
}

/// Per-key accounting.
#[derive(Default)]
struct Usage {
    used: usize,
    /// Number of requests in `queue`.
    waiting: usize,
    queue: Option<Arc<Queue>>,
}

/// A FIFO wait queue, built on Tokio's fair mutex. Only the request holding the mutex waits for a release.
#[derive(Default)]
struct Queue {
    head: tokio::sync::Mutex<()>,
    released: Notify,
}

/// Guard that counts a request as waiting until it completes or is canceled.
struct Waiter<'a, K: Eq + Hash> {
    budget: &'a Shared<K>,
    key: &'a K,
    waits_for_total: bool,
}

impl<K: Eq + Hash + Clone> Budget<K> {
    /// Creates a budget with capacity `total`, of which each key may hold up to `quota`. Either may be [`UNLIMITED`].
    #[must_use]
    pub fn new(limit: &Limit, total: usize, quota: usize) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::new(State {
                total,
                quota,
                used: 0,
                waiting: 0,
                keys: HashMap::new(),
            }),
            queue: Queue::default(),
            meter: Meter::new(limit),
        }))
    }

    /// Changes the total and the quota. Existing permits stay valid even if they exceed the new bounds.
    pub fn resize(&self, total: usize, quota: usize) {
        let mut state = self.0.state.lock();
        if (state.total, state.quota) == (total, quota) {
            return;
        }
        (state.total, state.quota) = (total, quota);
        let queues = state.keys.values().filter_map(|usage| usage.queue.as_deref());
        for queue in queues.chain([&self.0.queue]) {
            queue.released.notify_one();
        }
    }

    /// Acquires `amount` if it is available immediately and no request is queued ahead.
    ///
    /// # Errors
    /// Returns the exhausted bound and counts a rejection.
    pub fn try_acquire(&self, key: K, amount: usize) -> Result<Permit<K>, BudgetExceeded> {
        let mut permit = self.empty_permit(key);
        permit.try_grow(amount)?;
        Ok(permit)
    }

    /// Acquires `amount`, waiting until it is available. A request that has to wait is counted in the limit's rejection
    /// metric.
    ///
    /// An amount that exceeds the quota or the total is clamped to it. This method is cancel safe.
    pub async fn acquire(&self, key: K, amount: usize) -> Permit<K> {
        let mut permit = self.empty_permit(key);
        if permit.try_grow(amount).is_err() {
            // Boxed so that the rare slow path does not enlarge every caller's future.
            permit.amount = Box::pin(self.0.wait(&permit.key, amount)).await;
        }
        permit
    }

    /// Acquires `amount` even if that exceeds the bounds, for work that must not be rejected but should still be
    /// accounted for.
    pub fn force_acquire(&self, key: K, amount: usize) -> Permit<K> {
        let mut permit = self.empty_permit(key);
        permit.set(amount);
        permit
    }

    /// Returns the amount held by all permits.
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.state.lock().used
    }

    /// Returns the amount held by the permits for `key`.
    #[must_use]
    pub fn used_by(&self, key: &K) -> usize {
        self.0.state.lock().used_by(key)
    }

    fn empty_permit(&self, key: K) -> Permit<K> {
        Permit {
            budget: Arc::clone(&self.0),
            key,
            amount: 0,
        }
    }
}

impl<K: Eq + Hash + Clone> Permit<K> {
    /// Returns the amount held, in the limit's unit.
    #[must_use]
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Returns the key that this permit is charged to.
    pub fn key(&self) -> &K {
        &self.key
    }

    /// Acquires additional capacity without waiting.
    ///
    /// # Errors
    /// Fails like [`Budget::try_acquire`], leaving the permit unchanged.
    pub fn try_grow(&mut self, additional: usize) -> Result<(), BudgetExceeded> {
        let mut state = self.budget.state.lock();
        if let Err(exceeded) = state.check(&self.key, additional) {
            self.budget.meter.rejections.increment();
            return Err(exceeded);
        }
        self.budget.add(&mut state, &self.key, additional);
        self.amount += additional;
        Ok(())
    }

    /// Resizes the permit, even if that exceeds the bounds.
    pub fn set(&mut self, amount: usize) {
        match amount.checked_sub(self.amount) {
            Some(additional) => self.budget.add(&mut self.budget.state.lock(), &self.key, additional),
            None => self.budget.release(&self.key, self.amount - amount),
        }
        self.amount = amount;
    }
}

impl<K: Eq + Hash + Clone> Shared<K> {
    /// Waits for the key's quota and then for total capacity. Returns the amount acquired.
    async fn wait(&self, key: &K, wanted: usize) -> usize {
        let (mut waiter, queue) = Waiter::join(self, key);
        let _key_queue_head = queue.head.lock().await;
        while !self.state.lock().has_quota(key, wanted) {
            queue.released.notified().await;
        }

        waiter.wait_for_total();
        let _shared_queue_head = self.queue.head.lock().await;
        loop {
            if let Some(amount) = self.add_if_free(key, wanted) {
                return amount;
            }
            self.queue.released.notified().await;
        }
    }

    fn add_if_free(&self, key: &K, wanted: usize) -> Option<usize> {
        let mut state = self.state.lock();
        let amount = state.clamp_amount(wanted);
        fits(state.used, amount, state.total).then(|| {
            self.add(&mut state, key, amount);
            amount
        })
    }

    fn add(&self, state: &mut State<K>, key: &K, amount: usize) {
        if amount == 0 {
            return;
        }
        match state.keys.get_mut(key) {
            Some(usage) => usage.used += amount,
            None => state.keys.entry(key.clone()).or_default().used = amount,
        }
        state.used += amount;
        self.meter.used.add(amount);
    }
}

impl<K: Eq + Hash> Shared<K> {
    fn release(&self, key: &K, amount: usize) {
        if amount == 0 {
            return;
        }
        let mut state = self.state.lock();
        state.used -= amount;
        state.update_usage(key, |usage| {
            usage.used -= amount;
            if let Some(queue) = &usage.queue {
                queue.released.notify_one();
            }
        });
        if state.waiting > 0 {
            self.queue.released.notify_one();
        }
        self.meter.used.subtract(amount);
    }
}

impl<K: Eq + Hash> State<K> {
    fn check(&self, key: &K, amount: usize) -> Result<(), BudgetExceeded> {
        let (used, waiting) = self.keys.get(key).map_or((0, 0), |usage| (usage.used, usage.waiting));
        if waiting > 0 || !fits(used, amount, self.quota) {
            return Err(BudgetExceeded::Quota);
        }
        if self.waiting > 0 || !fits(self.used, amount, self.total) {
            return Err(BudgetExceeded::Total);
        }
        Ok(())
    }

    fn has_quota(&self, key: &K, wanted: usize) -> bool {
        fits(self.used_by(key), self.clamp_amount(wanted), self.quota)
    }

    /// Clamps `amount` to the most that can ever be available. The cap is at least 1, so that a quota of 0 still
    /// blocks.
    fn clamp_amount(&self, amount: usize) -> usize {
        amount.min(self.quota.min(self.total).max(1))
    }

    fn used_by(&self, key: &K) -> usize {
        self.keys.get(key).map_or(0, |usage| usage.used)
    }

    /// Updates a key's usage, and removes the key once it has no permits or waiters.
    fn update_usage(&mut self, key: &K, change: impl FnOnce(&mut Usage)) {
        let Some(usage) = self.keys.get_mut(key) else { return };
        change(usage);
        if usage.used == 0 && usage.waiting == 0 {
            self.keys.remove(key);
            // Release the memory left over from a flood of keys.
            if self.keys.capacity() > 8 * self.keys.len().max(8) {
                self.keys.shrink_to_fit();
            }
        }
    }
}

fn fits(used: usize, amount: usize, max: usize) -> bool {
    used.saturating_add(amount) <= max
}

impl<'a, K: Eq + Hash + Clone> Waiter<'a, K> {
    /// Registers a waiter for `key` and returns it together with the key's queue.
    fn join(budget: &'a Shared<K>, key: &'a K) -> (Self, Arc<Queue>) {
        let mut state = budget.state.lock();
        let usage = state.keys.entry(key.clone()).or_default();
        usage.waiting += 1;
        let waiter = Self {
            budget,
            key,
            waits_for_total: false,
        };
        (waiter, Arc::clone(usage.queue.get_or_insert_default()))
    }

    fn wait_for_total(&mut self) {
        self.budget.state.lock().waiting += 1;
        self.waits_for_total = true;
    }
}

impl<K: Eq + Hash> Drop for Waiter<'_, K> {
    fn drop(&mut self) {
        let mut state = self.budget.state.lock();
        state.waiting -= usize::from(self.waits_for_total);
        state.update_usage(self.key, |usage| usage.waiting -= 1);
    }
}

impl<K: Eq + Hash> Drop for Permit<K> {
    fn drop(&mut self) {
        self.budget.release(&self.key, self.amount);
    }
}

impl<K: Eq + Hash> Clone for Budget<K> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K: Eq + Hash> fmt::Debug for Budget<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Budget").finish_non_exhaustive()
    }
}

impl<K: Eq + Hash> fmt::Debug for Permit<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Permit").field(&self.amount).finish()
    }
}

#[cfg(test)]
mod tests;
