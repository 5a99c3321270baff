//! Runs the workload's operations, and waits until each has had its full effect.

use super::clients::Clients;
use super::population::{Population, ROOM_SIZE, ROOMS_PER_ACCOUNT};
use super::tally::{Kind, Tally};
use crate::client::{Fleet, Goal, Sessions, Target};
use crate::scenario::{close_all, ensure_no_failure};
use crate::scram::client::KeyCache;
use crate::wire::{EventLoop, Writers};
use anyhow::{Context as _, bail, ensure};
use std::time::{Duration, Instant};

/// Longest wait for an event before conditions are checked again.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A run fails after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for the last PEP items of a server that is known to omit some.
const PEP_TIMEOUT: Duration = Duration::from_secs(2);
/// Operations per second during the warm-up.
const WARM_UP_RATE: u32 = 100;
/// Distance between the sessions that act in turn. As a prime above any practical population, it visits them all.
pub(super) const STRIDE: usize = 1_000_003;

/// How many operations to run, and how fast.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    pub(crate) count: usize,
    pub(crate) per_second: u32,
    /// Whether a message may be sent before the previous one has been delivered.
    pub(crate) may_overlap: bool,
}

impl Pace {
    /// Returns whether everything up to and including `turn` must be delivered before going on.
    fn waits_after(self, turn: usize) -> bool {
        !self.may_overlap || turn + 1 == self.count
    }
}

/// A population's clients, connected to one server or cluster.
///
/// Every operation fails if a session is disconnected, a client receives an error, or an expected stanza never arrives.
pub(crate) struct Driver<'a> {
    population: Population,
    event_loop: EventLoop,
    fleet: Fleet<'a, Clients>,
}

impl<'a> Driver<'a> {
    /// Creates disconnected clients. `target` must come from [`Population::target`].
    pub(crate) fn new(population: Population, target: &'a Target, keys: &'a mut KeyCache) -> anyhow::Result<Self> {
        let clients = Clients::new(population);
        Ok(Self {
            population,
            event_loop: EventLoop::new()?,
            fleet: Fleet::new(target, keys, population.sessions(), u32::MAX, clients)?,
        })
    }

    /// Returns the stanzas delivered since the last call.
    pub(crate) fn take_tally(&mut self) -> Tally {
        std::mem::take(&mut self.fleet.handler.tally)
    }

    /// Logs in every session, `concurrency` at a time.
    ///
    /// Waits for PEP items only if the server `sends_all_pep`, since some contacts are still offline.
    pub(crate) fn log_in(&mut self, concurrency: usize, sends_all_pep: bool) -> anyhow::Result<()> {
        for session in 0..self.population.sessions() {
            self.wait_for("a login", |clients| clients.logins_in_flight < concurrency)?;
            self.connect(session, sends_all_pep)?;
        }
        self.wait_until_converged()
    }

    /// Puts messages in every archive and brings all clients up to date, so that later catch-ups have an anchor and
    /// find nothing new. With a `concurrency` of 1, no two operations overlap.
    pub(crate) fn warm_up(&mut self, concurrency: usize) -> anyhow::Result<()> {
        let pace = |count| Pace {
            count,
            per_second: WARM_UP_RATE,
            may_overlap: concurrency > 1,
        };
        self.chat(pace(self.population.accounts))?;
        self.post(pace(self.population.rooms()))?;
        for session in 0..self.population.sessions() {
            self.act(|clients, sessions, out| clients.catch_up(session, sessions, out));
            self.wait_for("a catch-up", |clients| clients.queries_in_flight < concurrency)?;
        }
        self.wait_for("a catch-up", |clients| clients.queries_in_flight == 0)
    }

    /// Logs sessions out and in again. Reconnects never overlap, so a slow server falls behind the pace, but every
    /// server has the same stanzas to deliver.
    ///
    /// Gives up on a missing PEP item unless the server `sends_all_pep`.
    pub(crate) fn reconnect(&mut self, pace: Pace, sends_all_pep: bool) -> anyhow::Result<()> {
        let population = self.population;
        let mut witnesses = population.circle_size() * population.devices - 1;
        // An occupant stays in its rooms while another device holds the nickname.
        if population.devices == 1 {
            witnesses += ROOMS_PER_ACCOUNT * (ROOM_SIZE - 1);
        }

        self.repeat(pace, |driver, turn| {
            let session = turn * STRIDE % population.sessions();
            driver.act(|_, sessions, out| sessions.close(session, out));
            driver.wait_for("unavailable presence", |clients| {
                !clients.is_connected(session) && clients.missing_facts >= witnesses
            })?;
            driver.connect(session, true)?;
            if !sends_all_pep {
                driver.wait_for("a login", |clients| clients.logins_in_flight == 0)?;
                let deadline = Instant::now() + PEP_TIMEOUT;
                driver.wait_for("PEP items", |clients| {
                    clients.missing_facts == 0 || Instant::now() >= deadline
                })?;
                driver.fleet.handler.stop_expecting_pep(session);
            }
            driver.wait_until_converged()
        })
    }

    /// Runs one-to-one exchanges: chat state, body, receipt and displayed marker.
    pub(crate) fn chat(&mut self, pace: Pace) -> anyhow::Result<()> {
        let accounts = self.population.accounts;
        // Every device of both accounts gets each stanza, except the one that sent it.
        let copies = 2 * self.population.devices - 1;
        let before = [Kind::ChatState, Kind::Body, Kind::Receipt, Kind::Marker]
            .map(|kind| (kind, self.fleet.handler.tally.get(kind)));

        self.repeat(pace, |driver, turn| {
            driver.act(|clients, sessions, out| clients.chat(turn * STRIDE % accounts, sessions, out));
            if pace.waits_after(turn) {
                for (kind, count) in before {
                    driver.wait_for_deliveries(kind, count + ((turn + 1) * copies) as u64)?;
                }
            }
            Ok(())
        })
    }

    /// Sends one message to each room in turn.
    pub(crate) fn post(&mut self, pace: Pace) -> anyhow::Result<()> {
        let population = self.population;
        let copies = ROOM_SIZE * population.devices;
        let before = self.fleet.handler.tally.get(Kind::RoomMessage);

        self.repeat(pace, |driver, turn| {
            let room = turn % population.rooms();
            let author = population.member(room, turn / population.rooms() % ROOM_SIZE);
            driver.act(|clients, sessions, out| clients.post(author, Population::slot_of(room), sessions, out));
            if pace.waits_after(turn) {
                driver.wait_for_deliveries(Kind::RoomMessage, before + ((turn + 1) * copies) as u64)?;
            }
            Ok(())
        })
    }

    /// Makes `count` sessions, one after another, read the newest page of their own archive and of a room's.
    pub(crate) fn read_history(&mut self, count: usize) -> anyhow::Result<()> {
        for turn in 0..count {
            let session = turn * STRIDE % self.population.sessions();
            self.act(|clients, sessions, out| clients.read_history(session, sessions, out));
            self.wait_for("an archive page", |clients| clients.queries_in_flight == 0)?;
        }
        Ok(())
    }

    /// Keeps the clients responsive for `duration` without starting anything.
    pub(crate) fn idle(&mut self, duration: Duration) -> anyhow::Result<()> {
        self.run_until(Instant::now() + duration)
    }

    /// Keeps the clients responsive until `quiet` has passed without a stanza that tells them something new.
    pub(crate) fn settle(&mut self, quiet: Duration) -> anyhow::Result<()> {
        loop {
            let before = self.fleet.handler.tally.progress();
            self.idle(quiet)?;
            if self.fleet.handler.tally.progress() == before {
                return Ok(());
            }
        }
    }

    pub(crate) fn log_out(&mut self) -> anyhow::Result<()> {
        close_all(&mut self.event_loop, &mut self.fleet, self.population.sessions())
    }

    fn connect(&mut self, session: usize, expects_pep: bool) -> anyhow::Result<()> {
        self.fleet.connect(&mut self.event_loop, session, Goal::Managed)?;
        self.fleet.handler.on_connecting(session, expects_pep);
        Ok(())
    }

    fn act(&mut self, action: impl FnOnce(&mut Clients, &mut Sessions, &mut Writers)) {
        self.fleet.run_action(&mut self.event_loop, action);
    }

    fn repeat(
        &mut self,
        pace: Pace,
        mut operation: impl FnMut(&mut Self, usize) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut due = Instant::now();
        for turn in 0..pace.count {
            self.run_until(due)?;
            operation(self, turn)?;
            due += Duration::from_secs(1) / pace.per_second;
        }
        Ok(())
    }

    fn wait_until_converged(&mut self) -> anyhow::Result<()> {
        self.wait_for("a login", |clients| clients.logins_in_flight == 0)?;
        let result = self.wait_for("presence and PEP items", |clients| clients.missing_facts == 0);
        let clients = &self.fleet.handler;
        result.with_context(|| match clients.first_missing_fact() {
            Some((session, fact)) => {
                let count = clients.missing_facts;
                format!("{count} notifications are missing, such as {fact:?} for session {session}")
            }
            None => "a login failed".to_owned(),
        })
    }

    fn wait_for_deliveries(&mut self, kind: Kind, expected: u64) -> anyhow::Result<()> {
        self.wait_for(kind.name(), |clients| clients.tally.get(kind) >= expected)
            .with_context(|| format!("received {} of {expected}", self.fleet.handler.tally.get(kind)))
    }

    fn wait_for(&mut self, what: &str, is_done: impl Fn(&Clients) -> bool) -> anyhow::Result<()> {
        let mut watchdog = Watchdog::new();
        while !is_done(&self.fleet.handler) {
            self.step(Instant::now() + POLL_INTERVAL)?;
            let progress = self.fleet.handler.tally.progress();
            ensure!(!watchdog.is_stalled(progress), "timed out waiting for {what}");
        }
        Ok(())
    }

    fn run_until(&mut self, deadline: Instant) -> anyhow::Result<()> {
        loop {
            self.step(deadline)?;
            if Instant::now() >= deadline {
                return Ok(());
            }
        }
    }

    /// Handles the events that arrive first, waiting no longer than until `deadline`.
    fn step(&mut self, deadline: Instant) -> anyhow::Result<()> {
        let mut next_due = None;
        self.act(|clients, sessions, out| next_due = clients.send_due(sessions, out));
        let wake_at = next_due.map_or(deadline, |due| due.min(deadline));
        let timeout = wake_at.saturating_duration_since(Instant::now());
        self.event_loop.run_once(&mut self.fleet, Some(timeout))?;

        if let Some(stanza) = &self.fleet.handler.first_unexpected {
            bail!("{stanza}");
        }
        ensure_no_failure(&self.fleet.failures)
    }
}

/// Detects that a counter has stopped changing.
pub(crate) struct Watchdog {
    progress: u64,
    changed_at: Instant,
    timeout: Duration,
}

impl Watchdog {
    pub(crate) fn new() -> Self {
        Self::with_timeout(STALL_TIMEOUT)
    }

    pub(crate) fn with_timeout(timeout: Duration) -> Self {
        Self {
            progress: 0,
            changed_at: Instant::now(),
            timeout,
        }
    }

    /// Returns whether `progress` has had the same value for the whole timeout.
    pub(crate) fn is_stalled(&mut self, progress: u64) -> bool {
        if std::mem::replace(&mut self.progress, progress) != progress {
            self.changed_at = Instant::now();
        }
        self.changed_at.elapsed() > self.timeout
    }
}
