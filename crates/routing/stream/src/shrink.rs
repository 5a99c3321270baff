//! Releases the memory that a queue keeps allocated after a burst. Queue limits count only the items, not this spare
//! capacity.

use std::collections::VecDeque;

/// Capacity below which a queue is never shrunk.
const CAPACITY_MIN: usize = 8;

/// Shrinks a queue that is using less than a quarter of its capacity.
pub fn shrink_if_sparse<T>(queue: &mut VecDeque<T>) {
    if queue.capacity() > CAPACITY_MIN && queue.len() < queue.capacity() / 4 {
        queue.shrink_to(CAPACITY_MIN.max(2 * queue.len()));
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
            assert!(queue.capacity() <= CAPACITY_MIN.max(4 * queue.len() + 3));
        }
    }
}
