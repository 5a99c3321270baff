//! Runs blocking work on tokio's thread pool or, in a simulation, on the calling thread.

use std::cell::Cell;

use tokio::task::JoinHandle;

thread_local! {
    static IS_INLINE: Cell<bool> = const { Cell::new(false) };
}

/// Like [`tokio::task::spawn_blocking`], but completes at a reproducible point in a simulation.
pub fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    if IS_INLINE.get() {
        return tokio::spawn(async move { work() });
    }
    tokio::task::spawn_blocking(work)
}

/// Returns the number of CPU-bound jobs that can run in parallel.
#[must_use]
pub fn parallelism() -> usize {
    if IS_INLINE.get() {
        return 1;
    }
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Sets whether this thread runs blocking work itself. Tests call this through `assembly::Platform`.
pub fn substitute_thread_pool(is_inline: bool) {
    IS_INLINE.set(is_inline);
}
