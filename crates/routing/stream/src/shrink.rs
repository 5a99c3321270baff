//! Memory of queues that were long. Their limits count only the entries.

use std::collections::VecDeque;

/// Number of entries for which a queue always keeps space.
const CAPACITY_MIN: usize = 8;

/// Frees unused memory of a queue that is less than a quarter full.
pub fn shrink_if_sparse<T>(queue: &mut VecDeque<T>) {
    if queue.capacity() > CAPACITY_MIN && queue.len() < queue.capacity() / 4 {
        queue.shrink_to(CAPACITY_MIN.max(2 * queue.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_shrinks_as_it_is_emptied() {
        let mut queue: VecDeque<u32> = (0..1000).collect();
        while queue.pop_front().is_some() {
            shrink_if_sparse(&mut queue);
            assert!(queue.capacity() <= CAPACITY_MIN.max(4 * queue.len() + 3));
        }
    }
}
