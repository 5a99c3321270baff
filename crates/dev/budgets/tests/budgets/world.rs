//! Steps the nodes, the clients and the database proxy in one thread.
//!
//! **Invariant:** virtual time advances only when no task can run and no request awaits the database. Computation and
//! statements therefore take no time, and the order of events does not depend on the speed of the machine.
//!
//! Each step runs the nodes until they are idle, and then does the first of these that is possible:
//!
//! 1. The clients read, and reply to the server's requests.
//! 2. The database answers all pending requests. This is one *round*.
//! 3. The clocks advance.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::BuildHasher as _,
    mem,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use anyhow::{Result, ensure};
use assembly::{Platform, PlatformGuard};
use parking_lot::Mutex;
use tokio::{
    runtime::{self, Runtime},
    sync::Notify,
};

use crate::{
    client::Client,
    interpose::{self, Clocks},
    network::Network,
    postgres::{Proxy, Transaction},
};

const SEED: u64 = 1;
/// The clocks at the start. The date is 2027-01-15, 08:00 UTC.
const START: Clocks = Clocks {
    since_boot: Duration::from_hours(1_000),
    since_unix_epoch: Duration::from_secs(1_800_000_000),
};
/// The resolution of tokio's timers.
const TICK: Duration = Duration::from_millis(1);
/// Saves CPU time in waits of more than a second.
const COARSE_TICK: Duration = Duration::from_millis(10);
/// Virtual time after which a wait fails.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct World {
    pub(crate) clients: Vec<Client>,
    pub(crate) network: Arc<Network>,
    pub(crate) platform: Platform,
    /// Runs all nodes.
    runtime: Runtime,
    /// Notified when the runtime has no task to run.
    idle: Arc<Notify>,
    pub(crate) database: Proxy,
    now: Duration,
    recording: Recording,
    _platform_guard: PlatformGuard,
}

/// What happened during a period. Times are virtual, and relative to the start of the world.
#[derive(Default)]
pub(crate) struct Recording {
    pub(crate) started_at: Duration,
    pub(crate) transactions: Vec<Transaction>,
    /// The nodes' heap allocations at each instant.
    pub(crate) allocations: BTreeMap<Duration, u64>,
    /// The instants at which a client sent or received data.
    pub(crate) client_traffic: BTreeSet<Duration>,
}

impl World {
    /// Creates a database, and takes over this thread's clocks, entropy and network.
    pub(crate) fn new() -> Result<Self> {
        interpose::set_seed(SEED);
        interpose::set_clocks(START);
        // The hasher and the runtime use process-wide seeds, so they must precede the unseeded database setup.
        let _ = base::hash::RandomState::default().build_hasher();
        let idle = Arc::new(Notify::new());
        let on_idle = Arc::clone(&idle);
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .on_thread_park(move || on_idle.notify_waiters())
            .build()?;

        let network = Arc::new(Network::default());
        let platform = Platform {
            random: Arc::new(SeededRandom(Mutex::new(fastrand::Rng::with_seed(SEED)))),
            network: Some(network.clone()),
            ..Platform::system()
        };
        Ok(Self {
            clients: Vec::new(),
            network,
            runtime,
            idle,
            database: Proxy::with_new_database()?,
            now: Duration::ZERO,
            recording: Recording::default(),
            _platform_guard: platform.install_on_this_thread(),
            platform,
        })
    }

    /// Steps the world until `future`, which may use the nodes' runtime, completes.
    pub(crate) fn complete<T>(&mut self, future: impl Future<Output = Result<T>>) -> Result<T> {
        let mut future = pin!(future);
        self.wait_for(|world| {
            let _context = world.runtime.enter();
            match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(output) => Some(output),
                Poll::Pending => None,
            }
        })?
    }

    /// Steps the world until `probe` returns a value.
    pub(crate) fn wait_for<T>(&mut self, mut probe: impl FnMut(&mut Self) -> Option<T>) -> Result<T> {
        let deadline = self.now + TIMEOUT;
        loop {
            self.exchange_stanzas()?;
            if let Some(value) = probe(self) {
                return Ok(value);
            }
            if !self.serve_database()? {
                ensure!(self.now < deadline, "timed out after {TIMEOUT:?} of virtual time");
                self.advance(TICK);
            }
        }
    }

    /// Steps the world for `duration`, and leaves it idle.
    pub(crate) fn pass_time(&mut self, duration: Duration) -> Result<()> {
        let end = self.now + duration;
        let tick = if duration > Duration::from_secs(1) {
            COARSE_TICK
        } else {
            TICK
        };
        loop {
            self.exchange_stanzas()?;
            if self.serve_database()? {
                continue;
            }
            if self.now >= end {
                return Ok(());
            }
            self.advance(tick);
        }
    }

    /// Makes the clients acknowledge what they have received, which the server would otherwise ask for much later.
    pub(crate) fn acknowledge_stanzas(&mut self) -> Result<()> {
        self.clients.iter_mut().for_each(Client::acknowledge);
        self.pass_time(Duration::ZERO)
    }

    /// Completes the work that is due, and discards the recording and the clients' unread stanzas.
    pub(crate) fn start_recording(&mut self) -> Result<()> {
        self.acknowledge_stanzas()?;
        self.clients.iter_mut().for_each(Client::discard_unread);
        self.recording = Recording {
            started_at: self.now,
            ..Recording::default()
        };
        Ok(())
    }

    pub(crate) fn take_recording(&mut self) -> Recording {
        mem::take(&mut self.recording)
    }

    pub(crate) fn database_round(&self) -> u64 {
        self.database.round()
    }

    /// Alternates between the nodes and the clients until neither has anything left to say.
    fn exchange_stanzas(&mut self) -> Result<()> {
        loop {
            self.run_nodes();
            let mut has_traffic = false;
            for client in &mut self.clients {
                has_traffic |= client.transfer()?;
            }
            if !has_traffic {
                return Ok(());
            }
            self.recording.client_traffic.insert(self.now);
        }
    }

    /// Runs the nodes' tasks until all of them are waiting. Only these allocations are counted.
    fn run_nodes(&mut self) {
        let allocations = allocation_counter::measure(|| {
            self.runtime.block_on(async {
                // Yielding makes the runtime check its sockets and timers.
                tokio::task::yield_now().await;
                self.idle.notified().await;
            });
        });
        if allocations.count_total > 0 {
            *self.recording.allocations.entry(self.now).or_default() += allocations.count_total;
        }
    }

    /// Returns whether the database had anything to do.
    fn serve_database(&mut self) -> Result<bool> {
        let unix_time = START.since_unix_epoch + self.now;
        self.database
            .serve(self.now, unix_time, &mut self.recording.transactions)
    }

    fn advance(&mut self, tick: Duration) {
        self.now += tick;
        interpose::set_clocks(Clocks {
            since_boot: START.since_boot + self.now,
            since_unix_epoch: START.since_unix_epoch + self.now,
        });

        // The first poll moves the clock. Awaiting the future would also run tasks, outside of `run_nodes`.
        let _context = self.runtime.enter();
        let _ = pin!(tokio::time::advance(tick)).poll(&mut Context::from_waker(Waker::noop()));
    }
}

struct SeededRandom(Mutex<fastrand::Rng>);

impl auth::Random for SeededRandom {
    fn fill(&self, buffer: &mut [u8]) {
        self.0.lock().fill(buffer);
    }
}
