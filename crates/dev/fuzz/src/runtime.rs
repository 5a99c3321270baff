//! A runtime for one input. Its time is simulated, and passes only while neither a task nor the database has work. So
//! timeouts cost nothing, and a busy machine does not change what happens.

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
/// Longest wait of a script's step, in simulated seconds. Most timeouts of the server are shorter.
const WAIT_SECS_MAX: u64 = 900;
/// Steps in which [`Patience`] lets simulated seconds pass.
const SIMULATED_STEPS: u32 = 400;
/// Steps after these, each with [`REAL_STEP`] of real time. Only a failure needs them all.
const REAL_STEPS: u32 = 1000;
const REAL_STEP: Duration = Duration::from_millis(10);

thread_local! {
    /// Panics of this thread. The router and tokio catch those of tasks, but they must fail the input.
    static PANICS: Cell<usize> = const { Cell::new(0) };
}

/// The simulated time of an input.
#[derive(Default)]
pub(crate) struct Time(Mutex<State>);

#[derive(Default)]
struct State {
    is_stopped: bool,
    storage: Option<Storage>,
    /// Keeps a blocking task alive. Tokio does not advance a paused clock while there is one.
    hold: Option<mpsc::Sender<()>>,
}

/// Runs the work for one input.
///
/// # Panics
/// If the work does not end, or one of its tasks panics.
pub(crate) fn run<T>(work: impl AsyncFnOnce(&Time) -> T) -> T {
    count_panics();
    let time = Arc::new(Time::default());
    let parking = Arc::downgrade(&time);
    let runtime = Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .on_thread_park(move || parking.upgrade().iter().for_each(|time| time.hold_if_busy()))
        .build();
    let runtime = runtime.expect("a runtime starts");
    // `time` is dropped before the runtime, which waits for the blocking task.
    let result = runtime.block_on(async move {
        let result = timeout(INPUT_TIMEOUT, work(&time)).await;
        time.close_database().await;
        result.expect("the server hangs")
    });
    drop(runtime);
    assert_eq!(PANICS.take(), 0, "a task has panicked");
    result
}

fn count_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let former = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            PANICS.set(PANICS.get() + 1);
            former(panic);
        }));
    });
    PANICS.set(0);
}

impl Time {
    /// Opens an empty database in memory. Time waits for it.
    pub(crate) async fn open_database(&self) -> Storage {
        self.stop();
        let storage = Storage::open(&Options::new("sqlite::memory:")).await;
        let storage = storage.expect("the database opens");
        let mut state = self.0.lock();
        (state.storage, state.is_stopped) = (Some(storage.clone()), false);
        storage
    }

    /// Stops the time, for work with other databases.
    pub(crate) fn stop(&self) {
        self.0.lock().is_stopped = true;
    }

    async fn close_database(&self) {
        self.stop();
        let storage = self.0.lock().storage.take();
        if let Some(storage) = storage {
            storage.close().await.expect("the database takes all messages");
        }
    }

    fn hold_if_busy(&self) {
        let mut state = self.0.lock();
        let mut pools = state.storage.iter().flat_map(|storage| storage.diagnostics().pools());
        let is_busy = state.is_stopped || pools.any(|pool| pool.idle < pool.open);
        if !is_busy {
            state.hold = None;
        } else if state.hold.is_none() {
            let (hold, released) = mpsc::channel();
            spawn_blocking(move || released.recv());
            state.hold = Some(hold);
        }
    }
}

/// Lets the server do all that it can do at once.
pub(crate) async fn settle() {
    // Time passes once for each event of a socket, too.
    for _ in 0..3 {
        sleep(Duration::from_millis(1)).await;
    }
}

/// Lets the seconds pass that a step of a script names.
pub(crate) async fn wait(secs: &[u8]) {
    let secs = String::from_utf8_lossy(secs).parse().unwrap_or(1);
    sleep(Duration::from_secs(WAIT_SECS_MAX.min(secs))).await;
    settle().await;
}

/// Waits for something that must happen.
#[derive(Default)]
pub(crate) struct Patience {
    steps: u32,
}

impl Patience {
    /// Waits a little longer.
    ///
    /// # Panics
    /// With this message, if all timeouts of the server have passed.
    pub(crate) async fn wait(&mut self, failure: &str) {
        self.steps += 1;
        assert!(self.steps < SIMULATED_STEPS + REAL_STEPS, "{failure}");
        if self.steps > SIMULATED_STEPS {
            // The kernel may be late with the bytes of a socket.
            thread::sleep(REAL_STEP);
        }
        sleep(Duration::from_secs(self.steps.min(10).into())).await;
        settle().await;
    }
}
