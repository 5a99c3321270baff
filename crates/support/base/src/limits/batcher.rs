//! Batching of small fire-and-forget writes, with at most one writer task at a time.

use std::{mem, sync::Arc};

use parking_lot::Mutex;

use crate::limits::{Limit, limit::Meter};

/// A bounded buffer of pending writes. Clones share the buffer, and no task runs while it is idle.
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

/// The writer task's iterator over batches. Each batch holds all items added since the previous one.
#[must_use = "nothing is written unless a task consumes the batches"]
pub struct Batches<T>(Option<Arc<Shared<T>>>);

struct Shared<T> {
    capacity: usize,
    pending: Mutex<Pending<T>>,
    meter: Meter,
}

struct Pending<T> {
    items: Vec<T>,
    size: usize,
    has_writer: bool,
}

impl<T> Batcher<T> {
    /// Creates a batcher that accepts items until their total size reaches `capacity`. The last item may overshoot it.
    #[must_use]
    pub fn new(limit: &Limit, capacity: usize) -> Self {
        Self(Arc::new(Shared {
            capacity,
            pending: Mutex::new(Pending {
                items: Vec::new(),
                size: 0,
                has_writer: false,
            }),
            meter: Meter::new(limit),
        }))
    }

    /// Queues an item whose `size` is given in the limit's unit. If the buffer is full, the item is dropped and counted
    /// as a rejection.
    ///
    /// Returns `Some` if no writer is running, in which case the caller must spawn one to consume the batches.
    #[must_use = "nothing is written unless a task consumes the batches"]
    pub fn add(&self, item: T, size: usize) -> Option<Batches<T>> {
        let mut pending = self.0.pending.lock();
        if pending.size < self.0.capacity {
            pending.items.push(item);
            pending.size += size;
            self.0.meter.used.add(size);
        } else {
            self.0.meter.rejections.increment();
        }
        let has_writer = mem::replace(&mut pending.has_writer, true);
        (!has_writer).then(|| Batches(Some(Arc::clone(&self.0))))
    }
}

impl<T> Batches<T> {
    /// Returns whether the buffer is currently empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        (self.0.as_ref()).is_none_or(|shared| shared.pending.lock().items.is_empty())
    }
}

impl<T> Iterator for Batches<T> {
    type Item = Vec<T>;

    /// Takes all pending items. If there are none, the iterator ends and the next item starts a new writer.
    fn next(&mut self) -> Option<Vec<T>> {
        let shared = self.0.as_ref()?;
        let mut pending = shared.pending.lock();
        if !pending.items.is_empty() {
            shared.meter.used.subtract(mem::take(&mut pending.size));
            return Some(mem::take(&mut pending.items));
        }
        pending.has_writer = false;
        drop(pending);
        self.0 = None;
        None
    }
}

impl<T> Drop for Batches<T> {
    /// Lets the next item start a new writer if this one exited early.
    fn drop(&mut self) {
        if let Some(shared) = &self.0 {
            shared.pending.lock().has_writer = false;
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
    use crate::limits::limit::TEST_LIMIT;

    #[test]
    fn items_are_batched_for_single_writer() {
        let batcher = Batcher::new(&TEST_LIMIT, 10);
        let mut batches = batcher.add('a', 1).unwrap();
        assert!(batcher.add('b', 1).is_none());
        assert_eq!(batches.next(), Some(vec!['a', 'b']));
        assert!(batcher.add('c', 1).is_none(), "the first writer is still running");
        assert_eq!([batches.next(), batches.next()], [Some(vec!['c']), None]);
        let _later = batcher.add('d', 1).unwrap();
        drop(batches);
        assert!(batcher.add('e', 1).is_none(), "the second writer is still running");
    }

    #[test]
    fn items_beyond_capacity_are_dropped() {
        let batcher = Batcher::new(&TEST_LIMIT, 10);
        let mut batches = batcher.add('a', 9).unwrap();
        assert!(batcher.add('b', 9).is_none() && batcher.add('c', 1).is_none());
        assert_eq!(batches.next(), Some(vec!['a', 'b']));
        assert!(batcher.add('d', 1).is_none());
        assert_eq!(batches.next(), Some(vec!['d']));
    }

    #[test]
    fn failed_writer_is_replaced_without_losing_items() {
        let batcher = Batcher::new(&TEST_LIMIT, 10);
        drop(batcher.add('a', 1));
        assert_eq!(batcher.add('b', 1).unwrap().next(), Some(vec!['a', 'b']));
    }
}
