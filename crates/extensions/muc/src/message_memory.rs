//! Memory for the last messages of the rooms that this node runs. All rooms share it, so that nobody can fill it by
//! writing to many rooms. Messages that a room removes from memory are still in the database.

use std::sync::Arc;

use base::limits::{Bound, Budget, Limit, Permit, UNLIMITED, Unit};

use crate::settings::HISTORY_BYTES;

pub(crate) const HISTORY: Limit = Limit {
    name: "muc_history",
    subject: "Last messages of all rooms, in memory",
    unit: Unit::Bytes,
    bounds: &[("node", Bound::Fixed(HISTORY_BYTES))],
    excess: "Rooms with more than an equal share keep fewer, and read the others from the database.",
};

/// Memory of all rooms. Each of them has a reference to it.
pub(crate) struct MessageMemory(Arc<Budget<()>>);

/// Part of one room. It is free again when this is dropped.
pub(crate) struct RoomMemory {
    all: Arc<Budget<()>>,
    own: Permit<()>,
}

impl Default for MessageMemory {
    fn default() -> Self {
        Self(Arc::new(Budget::new(&HISTORY, UNLIMITED, UNLIMITED)))
    }
}

impl MessageMemory {
    /// Adds a room that this node runs from now on.
    pub(crate) fn add_room(&self) -> RoomMemory {
        RoomMemory {
            all: Arc::clone(&self.0),
            own: self.0.force((), 0),
        }
    }
}

impl RoomMemory {
    /// Reserves memory for messages of this size. Returns the size that they may have: at least an equal share of the
    /// total, and more if the other rooms do not need it.
    pub(crate) fn reserve(&mut self, bytes: usize, total: usize) -> usize {
        let rooms = Arc::strong_count(&self.all) - 1;
        let others = self.all.used() - self.own.amount();
        let max = total.saturating_sub(others).max(total / rooms.max(1));
        self.own.set(bytes.min(max));
        self.own.amount()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_room_with_many_messages_keeps_less_when_others_need_memory() {
        let memory = MessageMemory::default();
        let mut large = memory.add_room();
        assert_eq!(large.reserve(900, 900), 900, "nobody else needs it");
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
