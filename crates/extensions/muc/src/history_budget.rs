//! Memory budget for the history caches of all rooms on this node. Each room caches its recent messages for users who
//! join.
//!
//! The budget is shared so that sending messages to many rooms cannot exhaust memory. Evicted messages remain in the
//! database.

use std::sync::Arc;

use base::limits::{Bound, Budget, Limit, Permit, UNLIMITED, Unit};

use crate::settings::HISTORY_BYTES;

pub(crate) const HISTORY_CACHE: Limit = Limit {
    name: "muc_history",
    subject: "Cached message history for all rooms",
    unit: Unit::Bytes,
    bounds: &[("node", Bound::Fixed(HISTORY_BYTES))],
    when_exceeded: "Rooms that use more than an equal share evict their oldest messages and read them from the database when \
         needed.",
};

/// The node-wide budget. Each room holds one reference, so the reference count yields the number of rooms.
pub(crate) struct HistoryBudget(Arc<Budget<()>>);

/// One room's reservation, released on drop.
pub(crate) struct HistoryReservation {
    budget: Arc<Budget<()>>,
    permit: Permit<()>,
}

impl Default for HistoryBudget {
    fn default() -> Self {
        // The budget only tracks usage. `reserve` enforces the limit.
        Self(Arc::new(Budget::new(&HISTORY_CACHE, UNLIMITED, UNLIMITED)))
    }
}

impl HistoryBudget {
    /// Registers a room that is starting on this node.
    pub(crate) fn add_room(&self) -> HistoryReservation {
        HistoryReservation {
            budget: Arc::clone(&self.0),
            permit: self.0.force_acquire((), 0),
        }
    }
}

impl HistoryReservation {
    /// Resizes the reservation to at most `bytes` and returns the amount granted. A room is entitled to an equal share
    /// of `total`, plus whatever the other rooms leave unused.
    pub(crate) fn reserve(&mut self, bytes: usize, total: usize) -> usize {
        let rooms = Arc::strong_count(&self.budget) - 1;
        let used_by_others = self.budget.used() - self.permit.amount();
        let max = total.saturating_sub(used_by_others).max(total / rooms.max(1));
        self.permit.set(bytes.min(max));
        self.permit.amount()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_room_yields_memory_to_other_rooms() {
        let memory = HistoryBudget::default();
        let mut large = memory.add_room();
        assert_eq!(large.reserve(900, 900), 900, "no other room needs memory");
        let mut small = memory.add_room();
        assert_eq!(small.reserve(100, 900), 100);
        assert_eq!(large.reserve(900, 900), 800);
        let mut other = memory.add_room();
        assert_eq!(other.reserve(900, 900), 300, "an equal share");
        assert_eq!(large.reserve(800, 900), 500);
        assert_eq!(small.reserve(100, 900), 100);
        drop(other);
        assert_eq!(large.reserve(900, 900), 800);
    }
}
