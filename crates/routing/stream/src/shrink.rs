//! Releases the memory that a queue keeps allocated after a burst. Queue limits count only the items, not this spare
//! capacity.

use std::collections::VecDeque;

/// Capacity below which a queue is never shrunk.
const MIN_CAPACITY: usize = 8;

/// Shrinks a queue that is using less than a quarter of its capacity.
pub fn shrink_if_sparse<T>(queue: &mut VecDeque<T>) {
    if queue.capacity() > MIN_CAPACITY && queue.len() < queue.capacity() / 4 {
        queue.shrink_to(MIN_CAPACITY.max(2 * queue.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_shrinks_while_draining() {
        let mut queue: VecDeque<u32> = (0..1000).collect();
        while queue.pop_front().is_some() {
            shrink_if_sparse(&mut queue);
            assert!(queue.capacity() <= MIN_CAPACITY.max(4 * queue.len() + 3));
        }
    }
}
