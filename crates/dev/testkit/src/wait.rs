//! Polling with a timeout, for state that offers no change notification.

use std::{panic::Location, time::Instant};

use crate::wire::DEADLINE;

/// Yields to other tasks until `condition` holds. The deadline is in real time, so it also expires on a paused clock.
///
/// The condition must stay true once it is reached: a transient state can begin and end between two checks.
///
/// # Panics
/// If the condition is not met within [`DEADLINE`]. The message includes the caller's location.
#[track_caller]
pub fn until(mut condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    let caller = Location::caller();
    async move {
        let started = Instant::now();
        while !condition() {
            assert!(started.elapsed() < DEADLINE, "timed out waiting at {caller}");
            tokio::task::yield_now().await;
        }
    }
}
