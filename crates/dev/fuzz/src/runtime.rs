//! A per-input Tokio runtime with simulated time.
//!
//! The clock advances only while all tasks and the database are idle, so timeouts take no real time and machine load
//! does not affect the outcome.

use std::{
    cell::Cell,
    panic,
    sync::{Arc, Once, mpsc},
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use storage::{Options, Storage};
use tokio::{
    runtime::Builder,
    task::spawn_blocking,
    time::{sleep, timeout},
};

/// Simulated time after which an input counts as hanging.
const INPUT_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum simulated duration of a script's wait step. Long enough to trigger most server timeouts.
const MAX_WAIT_SECS: u64 = 900;
/// Number of [`Backoff`] retries that use only simulated time.
const SIMULATED_STEPS: u32 = 400;
/// Number of further retries that also sleep for [`REAL_STEP`] of real time. Only failing inputs exhaust them.
const REAL_STEPS: u32 = 1000;
const REAL_STEP: Duration = Duration::from_millis(10);

thread_local! {
    /// Number of panics on this thread. The router and Tokio catch task panics, but those must still fail the input.
    static PANICS: Cell<usize> = const { Cell::new(0) };
}

/// Controls when simulated time may advance.
#[derive(Default)]
pub(crate) struct SimulatedClock(Mutex<State>);

#[derive(Default)]
struct State {
    is_frozen: bool,
    storage: Option<Storage>,
    /// Keeps a blocking task alive, which stops Tokio from auto-advancing the paused clock.
    clock_blocker: Option<mpsc::Sender<()>>,
}

/// Runs `work` on a fresh runtime.
///
/// # Panics
///
/// Panics if `work` hangs or any task panics.
pub(crate) fn run<T>(work: impl AsyncFnOnce(&SimulatedClock) -> T) -> T {
    count_panics();
    let time = Arc::new(SimulatedClock::default());
    let weak_time = Arc::downgrade(&time);
    let runtime = Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .on_thread_park(move || weak_time.upgrade().iter().for_each(|time| time.stop_clock_if_busy()))
        .build();
    let runtime = runtime.expect("failed to build the runtime");
    // Move `time` into the future so that it is dropped first: runtime shutdown waits for the blocking task.
    let result = runtime.block_on(async move {
        let result = timeout(INPUT_TIMEOUT, work(&time)).await;
        time.close_database().await;
        result.expect("server hung")
    });
    drop(runtime);
    assert_eq!(PANICS.take(), 0, "a task panicked");
    result
}

fn count_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            PANICS.set(PANICS.get() + 1);
            previous_hook(panic);
        }));
    });
    PANICS.set(0);
}

impl SimulatedClock {
    /// Opens an empty in-memory database. The clock does not advance while any of its connections is in use.
    pub(crate) async fn open_database(&self) -> Storage {
        self.freeze();
        let storage = Storage::open(&Options::new("sqlite::memory:")).await;
        let storage = storage.expect("failed to open the database");
        let mut state = self.0.lock();
        (state.storage, state.is_frozen) = (Some(storage.clone()), false);
        storage
    }

    /// Freezes the clock, for work on databases that this type does not track.
    pub(crate) fn freeze(&self) {
        self.0.lock().is_frozen = true;
    }

    async fn close_database(&self) {
        self.freeze();
        let storage = self.0.lock().storage.take();
        if let Some(storage) = storage {
            storage.close().await.expect("failed to flush and close the database");
        }
    }

    /// Runs whenever the runtime is about to go idle. Stops the clock if it is frozen or a database query is running,
    /// and releases it otherwise.
    fn stop_clock_if_busy(&self) {
        let mut state = self.0.lock();
        let mut pools = state.storage.iter().flat_map(|storage| storage.diagnostics().pools());
        let is_busy = state.is_frozen || pools.any(|pool| pool.idle < pool.open);
        if !is_busy {
            state.clock_blocker = None;
        } else if state.clock_blocker.is_none() {
            let (hold, released) = mpsc::channel();
            spawn_blocking(move || released.recv());
            state.clock_blocker = Some(hold);
        }
    }
}

/// Yields until the server has finished all immediately runnable work.
pub(crate) async fn settle() {
    // Each socket event also advances the clock, so one sleep is not enough.
    for _ in 0..3 {
        sleep(Duration::from_millis(1)).await;
    }
}

/// Executes a script's wait step, advancing simulated time by the decimal number in `secs`.
pub(crate) async fn wait(secs: &[u8]) {
    let secs = String::from_utf8_lossy(secs).parse().unwrap_or(1);
    sleep(Duration::from_secs(MAX_WAIT_SECS.min(secs))).await;
    settle().await;
}

/// A bounded backoff for polling a condition that must eventually hold.
#[derive(Default)]
pub(crate) struct Backoff {
    steps: u32,
}

impl Backoff {
    /// Sleeps before the next attempt.
    ///
    /// # Panics
    ///
    /// Panics with `failure` once the retries are exhausted, by which time every server timeout has expired.
    pub(crate) async fn wait(&mut self, failure: &str) {
        self.steps += 1;
        assert!(self.steps < SIMULATED_STEPS + REAL_STEPS, "{failure}");
        if self.steps > SIMULATED_STEPS {
            // Socket data may still be in transit in the kernel.
            thread::sleep(REAL_STEP);
        }
        sleep(Duration::from_secs(self.steps.min(10).into())).await;
        settle().await;
    }
}
