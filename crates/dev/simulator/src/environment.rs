//! The state that all parts of a simulation share.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use fastrand::Rng;
use parking_lot::{Mutex, MutexGuard};
use sim::{Fault, Node};

/// A node's number, or [`OUTSIDE`].
pub(crate) type Machine = Node;
/// The machine that runs the clients, the administrator and the database servers.
pub(crate) const OUTSIDE: Machine = 0;

/// A handle to the [`State`]. The lock is never contended; it only satisfies the server's `Send` bounds.
#[derive(Clone)]
pub(crate) struct Environment(Arc<Mutex<State>>);

pub(crate) struct State {
    /// Virtual time since the start of the run.
    pub(crate) now: Duration,
    /// The machine whose code is running.
    pub(crate) machine: Machine,
    /// The faults in effect. The network, the database and the scheduler each derive their behavior from this list.
    pub(crate) faults: Vec<Fault>,
    pub(crate) rng: Rng,
    /// How often each recovery path was taken.
    pub(crate) coverage: BTreeMap<&'static str, usize>,
    /// A panic, or another problem that ends the run.
    pub(crate) fatal_error: Option<String>,
    trace: DefaultHasher,
}

impl Environment {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            now: Duration::ZERO,
            machine: OUTSIDE,
            faults: Vec::new(),
            rng: Rng::with_seed(seed).fork(),
            coverage: BTreeMap::new(),
            fatal_error: None,
            trace: DefaultHasher::new(),
        })))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Ends the run after the current tick. Does nothing if the simulator itself panicked while holding the lock.
    pub(crate) fn abort(&self, error: String) {
        if let Some(mut state) = self.0.try_lock() {
            state.fatal_error.get_or_insert(error);
        }
    }

    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.lock().faults.contains(&fault)
    }
}

impl auth::Random for Environment {
    fn fill(&self, buffer: &mut [u8]) {
        self.lock().rng.fill(buffer);
    }
}

impl State {
    /// Adds an occurrence and its time to the trace hash.
    pub(crate) fn trace(&mut self, occurrence: impl Hash) {
        (self.now, occurrence).hash(&mut self.trace);
    }

    pub(crate) fn trace_hash(&self) -> u64 {
        self.trace.finish()
    }

    pub(crate) fn count(&mut self, path: &'static str) {
        *self.coverage.entry(path).or_default() += 1;
    }
}
