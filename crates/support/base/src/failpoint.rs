//! Switches with which the simulator injects faults and reintroduces fixed bugs.
//!
//! Without the `failpoints` feature, which only the simulator enables, every check compiles to `false`.

use std::cell::Cell;

thread_local! {
    static ACTIVE: Cell<u32> = const { Cell::new(0) };
}

/// A place where the server can be made to misbehave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failpoint {
    /// Fault: the send windows to peers are almost full, as they are under heavy load.
    FullLinks,
    /// Planted bug: caches rely on notifications alone and are never compared with the database.
    SkipResync,
    /// Planted bug: a promoted standby reissues the IDs of rows that it never received.
    ReuseIds,
    /// Planted bug: a node that leaves the cluster keeps its port open while it waits for the database.
    LingerAfterLeaving,
}

impl Failpoint {
    /// Returns whether the simulator has activated this failpoint on this thread.
    #[inline]
    #[must_use]
    pub fn is_active(self) -> bool {
        cfg!(feature = "failpoints") && ACTIVE.get() & self.mask() != 0
    }

    fn mask(self) -> u32 {
        1 << self as u32
    }
}

/// Replaces this thread's set of active failpoints.
#[cfg(feature = "failpoints")]
pub fn set_failpoints(failpoints: impl IntoIterator<Item = Failpoint>) {
    ACTIVE.set(failpoints.into_iter().fold(0, |set, failpoint| set | failpoint.mask()));
}
