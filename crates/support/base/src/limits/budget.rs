//! A total of which nobody can take more than a share.

use std::{collections::HashMap, fmt, hash::Hash, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::limits::{Limit, limit::Meter};

/// Size of a total or a share that is not limited.
pub const UNLIMITED: usize = usize::MAX;

/// A total, and a share of it for each key. Clones share it. With the key `()` it is a plain semaphore.
///
/// Those who wait are served in their order, and their keys take turns. So a key with many waiting requests delays
/// another key by one request. A key takes memory only while it has a permit or waits.
pub struct Budget<K: Eq + Hash>(Arc<Shared<K>>);

/// Part of a [`Budget`]. Dropping it gives it back.
#[must_use = "the amount is given back when this is dropped"]
pub struct Permit<K: Eq + Hash> {
    budget: Arc<Shared<K>>,
    key: K,
    amount: usize,
}

/// The bound that an amount would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Full {
    /// The share of the key.
    Share,
    /// The total.
    Total,
}

struct Shared<K> {
    state: Mutex<State<K>>,
    /// Requests that wait for the total: at most one of each key.
    queue: Queue,
    meter: Meter,
}

struct State<K> {
    total: usize,
    share: usize,
    used: usize,
    /// Number of requests in [`Shared::queue`].
    waiting: usize,
    keys: HashMap<K, Usage>,
}

/// Usage of one key.
#[derive(Default)]
struct Usage {
    used: usize,
    /// Number of its requests that wait, and their queue.
    waiting: usize,
    queue: Option<Arc<Queue>>,
}

/// Requests in their order. Only the first one waits for a release.
#[derive(Default)]
struct Queue {
    first: tokio::sync::Mutex<()>,
    released: Notify,
}

/// A request that waits. Dropping it takes it out of the counts.
struct Waiter<'a, K: Eq + Hash> {
    budget: &'a Shared<K>,
    key: &'a K,
    waits_for_total: bool,
}

impl<K: Eq + Hash + Clone> Budget<K> {
    /// Creates a budget with this total, of which one key may have `share`. Either may be [`UNLIMITED`].
    #[must_use]
    pub fn new(limit: &Limit, total: usize, share: usize) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::new(State {
                total,
                share,
                used: 0,
                waiting: 0,
                keys: HashMap::new(),
            }),
            queue: Queue::default(),
            meter: Meter::new(limit),
        }))
    }

    /// Changes the total and the share. Permits stay valid, even if they exceed the new ones.
    pub fn resize(&self, total: usize, share: usize) {
        let mut state = self.0.state.lock();
        if (state.total, state.share) == (total, share) {
            return;
        }
        (state.total, state.share) = (total, share);
        let queues = state.keys.values().filter_map(|usage| usage.queue.as_deref());
        for queue in queues.chain([&self.0.queue]) {
            queue.released.notify_one();
        }
    }

    /// Takes an amount if it is free now, and nobody waits for it.
    ///
    /// # Errors
    /// The bound that has no room. The refusal is counted.
    pub fn try_take(&self, key: K, amount: usize) -> Result<Permit<K>, Full> {
        let mut permit = self.permit(key);
        permit.try_grow(amount)?;
        Ok(permit)
    }

    /// Waits until an amount is free, and takes it. A wait is counted as a refusal. An amount that is larger than the
    /// share or the total gets all of it. The future can be dropped at any time.
    pub async fn take(&self, key: K, amount: usize) -> Permit<K> {
        let mut permit = self.permit(key);
        if permit.try_grow(amount).is_err() {
            // In a box, because few requests wait, and all futures would be larger.
            permit.amount = Box::pin(self.0.wait(&permit.key, amount)).await;
        }
        permit
    }

    /// Takes an amount even if it is not free: for something that must not be refused, but leaves less for others.
    pub fn force(&self, key: K, amount: usize) -> Permit<K> {
        let mut permit = self.permit(key);
        permit.set(amount);
        permit
    }

    /// Amount of all permits.
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.state.lock().used
    }

    /// Amount of the permits of one key.
    #[must_use]
    pub fn used_by(&self, key: &K) -> usize {
        self.0.state.lock().used_by(key)
    }

    fn permit(&self, key: K) -> Permit<K> {
        Permit {
            budget: Arc::clone(&self.0),
            key,
            amount: 0,
        }
    }
}

impl<K: Eq + Hash + Clone> Permit<K> {
    /// The amount that it holds.
    #[must_use]
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// The key that it counts for.
    pub fn key(&self) -> &K {
        &self.key
    }

    /// Takes more.
    ///
    /// # Errors
    /// As [`Budget::try_take`]. The permit keeps what it had.
    pub fn try_grow(&mut self, more: usize) -> Result<(), Full> {
        let mut state = self.budget.state.lock();
        if let Err(full) = state.check(&self.key, more) {
            self.budget.meter.refusals.increment();
            return Err(full);
        }
        self.budget.add(&mut state, &self.key, more);
        self.amount += more;
        Ok(())
    }

    /// Changes the amount, even if a larger one is not free.
    pub fn set(&mut self, amount: usize) {
        match amount.checked_sub(self.amount) {
            Some(more) => self.budget.add(&mut self.budget.state.lock(), &self.key, more),
            None => self.budget.release(&self.key, self.amount - amount),
        }
        self.amount = amount;
    }
}

impl<K: Eq + Hash + Clone> Shared<K> {
    /// Waits for the share of the key, then for the total. Returns the amount that it has added.
    async fn wait(&self, key: &K, wanted: usize) -> usize {
        let (mut waiter, queue) = Waiter::join(self, key);
        let _first_of_key = queue.first.lock().await;
        while !self.state.lock().has_share(key, wanted) {
            queue.released.notified().await;
        }
        waiter.wait_for_total();
        let _first = self.queue.first.lock().await;
        loop {
            if let Some(amount) = self.add_if_free(key, wanted) {
                return amount;
            }
            self.queue.released.notified().await;
        }
    }

    fn add_if_free(&self, key: &K, wanted: usize) -> Option<usize> {
        let mut state = self.state.lock();
        let amount = state.at_most_all(wanted);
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
        state.change(key, |usage| {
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
    fn check(&self, key: &K, amount: usize) -> Result<(), Full> {
        let (used, waiting) = self.keys.get(key).map_or((0, 0), |usage| (usage.used, usage.waiting));
        if waiting > 0 || !fits(used, amount, self.share) {
            return Err(Full::Share);
        }
        if self.waiting > 0 || !fits(self.used, amount, self.total) {
            return Err(Full::Total);
        }
        Ok(())
    }

    fn has_share(&self, key: &K, wanted: usize) -> bool {
        fits(self.used_by(key), self.at_most_all(wanted), self.share)
    }

    /// The amount, or the whole share if it could never be free. Nothing fits into a share of 0.
    fn at_most_all(&self, amount: usize) -> usize {
        amount.min(self.share.min(self.total).max(1))
    }

    fn used_by(&self, key: &K) -> usize {
        self.keys.get(key).map_or(0, |usage| usage.used)
    }

    /// Changes the usage of a key, and forgets the key if nothing is left.
    fn change(&mut self, key: &K, change: impl FnOnce(&mut Usage)) {
        let Some(usage) = self.keys.get_mut(key) else { return };
        change(usage);
        if usage.used == 0 && usage.waiting == 0 {
            self.keys.remove(key);
            // The table of a flood is not kept for ever.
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
    /// Counts a request of the key, and returns the queue of the key.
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
        state.change(self.key, |usage| usage.waiting -= 1);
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
