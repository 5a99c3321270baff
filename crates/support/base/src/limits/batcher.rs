//! Small writes that nobody waits for. They are collected, and one task writes them together.

use std::{mem, sync::Arc};

use parking_lot::Mutex;

use crate::limits::{Limit, limit::Meter};

/// Items that wait for a write. Clones share them. No task runs while nothing waits.
///
/// ```
/// # use tokio::time::{Duration, sleep};
/// # const INTERVAL: Duration = Duration::from_secs(1);
/// # async fn write(_batch: Vec<u32>) {}
/// # fn enqueue(batcher: &base::limits::Batcher<u32>, item: u32) {
/// if let Some(batches) = batcher.add(item, 1) {
///     tokio::spawn(async move {
///         for batch in batches {
///             write(batch).await;
///             sleep(INTERVAL).await;
///         }
///     });
/// }
/// # }
/// ```
pub struct Batcher<T>(Arc<Shared<T>>);

/// The batches for the one task that writes. Each has all items that were added since the one before.
#[must_use = "nothing is written unless a task takes the batches"]
pub struct Batches<T>(Option<Arc<Shared<T>>>);

struct Shared<T> {
    capacity: usize,
    waiting: Mutex<Waiting<T>>,
    meter: Meter,
}

struct Waiting<T> {
    items: Vec<T>,
    size: usize,
    has_writer: bool,
}

impl<T> Batcher<T> {
    /// Creates a batcher that takes items until their sizes add up to `capacity`. The last one may exceed that.
    #[must_use]
    pub fn new(limit: &Limit, capacity: usize) -> Self {
        Self(Arc::new(Shared {
            capacity,
            waiting: Mutex::new(Waiting {
                items: Vec::new(),
                size: 0,
                has_writer: false,
            }),
            meter: Meter::new(limit),
        }))
    }

    /// Adds an item of this size, in the unit of the limit. If too much waits, it is dropped and counted as a refusal.
    /// Returns the batches if no task writes yet: the caller then has to start one.
    #[must_use = "nothing is written unless a task takes the batches"]
    pub fn add(&self, item: T, size: usize) -> Option<Batches<T>> {
        let mut waiting = self.0.waiting.lock();
        if waiting.size < self.0.capacity {
            waiting.items.push(item);
            waiting.size += size;
            self.0.meter.used.add(size);
        } else {
            self.0.meter.refusals.increment();
        }
        let has_writer = mem::replace(&mut waiting.has_writer, true);
        (!has_writer).then(|| Batches(Some(Arc::clone(&self.0))))
    }
}

impl<T> Batches<T> {
    /// Whether nothing waits now.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        (self.0.as_ref()).is_none_or(|shared| shared.waiting.lock().items.is_empty())
    }
}

impl<T> Iterator for Batches<T> {
    type Item = Vec<T>;

    /// Takes all items. If there are none, the batches end, and the next item begins new ones.
    fn next(&mut self) -> Option<Vec<T>> {
        let shared = self.0.as_ref()?;
        let mut waiting = shared.waiting.lock();
        if !waiting.items.is_empty() {
            shared.meter.used.subtract(mem::take(&mut waiting.size));
            return Some(mem::take(&mut waiting.items));
        }
        waiting.has_writer = false;
        drop(waiting);
        self.0 = None;
        None
    }
}

impl<T> Drop for Batches<T> {
    /// Lets the next item start a task, if this one has ended early.
    fn drop(&mut self) {
        if let Some(shared) = &self.0 {
            shared.waiting.lock().has_writer = false;
        }
    }
}

impl<T> Clone for Batcher<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::limits::limit::FOR_TESTS;

    #[test]
    fn items_are_collected_for_one_writer() {
        let batcher = Batcher::new(&FOR_TESTS, 10);
        let mut batches = batcher.add('a', 1).unwrap();
        assert!(batcher.add('b', 1).is_none());
        assert_eq!(batches.next(), Some(vec!['a', 'b']));
        assert!(batcher.add('c', 1).is_none(), "the writer has not ended yet");
        assert_eq!([batches.next(), batches.next()], [Some(vec!['c']), None]);
        let _later = batcher.add('d', 1).unwrap();
        drop(batches);
        assert!(batcher.add('e', 1).is_none(), "the later writer runs");
    }

    #[test]
    fn items_beyond_the_capacity_are_dropped() {
        let batcher = Batcher::new(&FOR_TESTS, 10);
        let mut batches = batcher.add('a', 9).unwrap();
        assert!(batcher.add('b', 9).is_none() && batcher.add('c', 1).is_none());
        assert_eq!(batches.next(), Some(vec!['a', 'b']));
        assert!(batcher.add('d', 1).is_none());
        assert_eq!(batches.next(), Some(vec!['d']));
    }

    #[test]
    fn a_writer_that_fails_is_replaced_and_nothing_is_lost() {
        let batcher = Batcher::new(&FOR_TESTS, 10);
        drop(batcher.add('a', 1));
        assert_eq!(batcher.add('b', 1).unwrap().next(), Some(vec!['a', 'b']));
    }
}
