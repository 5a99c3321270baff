//! Runs visits at a fixed rate, on one thread per *lane*.

use super::visit::{Return, Visit};
use crate::scram::client::KeyCache;
use anyhow::Context as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::time::{Duration, Instant};

/// Maximum number of concurrent visits. Each lane has two accounts, which are few enough to reach the server's caps per
/// account, such as on correspondents, during the warm-up.
pub(super) const LANES: usize = 8;

/// The visits of a run. Once this is dropped, each lane stops after its next visit.
pub(super) struct Visitors {
    schedule: Arc<Schedule>,
    results: Receiver<anyhow::Result<Return>>,
    outcomes: Vec<Return>,
    is_finished: bool,
}

struct Schedule {
    nodes: Vec<SocketAddr>,
    started: Instant,
    per_second: f64,
    /// The number of the next visit.
    next: AtomicUsize,
    /// The visits in the whole run.
    total: usize,
}

impl Visitors {
    /// Starts `per_second` visits for `seconds`. If the server is too slow, the same visits take longer.
    pub(super) fn start(nodes: Vec<SocketAddr>, per_second: u16, seconds: u32) -> Self {
        let schedule = Arc::new(Schedule {
            nodes,
            started: Instant::now(),
            per_second: per_second.into(),
            next: AtomicUsize::new(0),
            total: usize::from(per_second) * seconds as usize,
        });
        let (sender, results) = mpsc::channel();
        for lane in 0..LANES {
            let schedule = Arc::clone(&schedule);
            let sender = sender.clone();
            std::thread::spawn(move || schedule.run_lane(lane, &sender));
        }
        Self {
            schedule,
            results,
            outcomes: Vec::new(),
            is_finished: false,
        }
    }

    /// Collects the results of the visits that have ended.
    ///
    /// # Errors
    ///
    /// Fails if a visit has.
    pub(super) fn poll(&mut self) -> anyhow::Result<()> {
        while !self.is_finished {
            match self.results.try_recv() {
                Ok(result) => self.outcomes.push(result?),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => {
                    anyhow::ensure!(
                        self.outcomes.len() == self.schedule.total,
                        "a visitor's thread panicked"
                    );
                    self.is_finished = true;
                }
            }
        }
        Ok(())
    }

    pub(super) fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// Returns how the guest came back, for each visit that has ended.
    pub(super) fn outcomes(&self) -> &[Return] {
        &self.outcomes
    }
}

impl Schedule {
    fn run_lane(&self, lane: usize, results: &Sender<anyhow::Result<Return>>) {
        let mut keys = KeyCache::default();
        loop {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            if number >= self.total {
                return;
            }
            let due = self.started + Duration::from_secs_f64(number as f64 / self.per_second);
            std::thread::sleep(due.saturating_duration_since(Instant::now()));

            let result = Visit::new(number, lane, &self.nodes).run(&mut keys);
            if results
                .send(result.with_context(|| format!("visit {number} failed")))
                .is_err()
            {
                return;
            }
        }
    }
}
