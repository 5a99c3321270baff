//! Benchmark scenarios, and the session setup and teardown they share.

pub mod chat;
pub mod files;
pub mod idle;
pub mod login;
mod login_cycles;
pub(crate) mod meter;
pub mod room;
mod send_timer;

use crate::client::{Failures, Fleet, Goal, SessionHandler, Target};
use crate::process::ServerProcesses;
use crate::report::Report;
use crate::scram::client::KeyCache;
use crate::wire::EventLoop;
use anyhow::{Context as _, bail};
use std::time::{Duration, Instant};

/// Number of concurrent logins during scenario setup.
const SETUP_CONCURRENCY: usize = 32;
/// Maximum time to wait for the server to make progress.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for closing all sessions.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A workload to run against a server.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Scenario {
    /// Repeated logins: TCP, TLS, SCRAM, resource binding and stream close.
    Login(login::Login),
    /// Idle sessions.
    Idle(idle::Idle),
    /// Pairs of clients that send messages to each other.
    Chat(chat::Chat),
    /// Chat rooms (XEP-0045).
    Room(room::Room),
    /// File upload or download (XEP-0363).
    Files(files::Files),
}

impl Scenario {
    /// Returns the number of accounts that the scenario needs.
    #[must_use]
    pub fn accounts(&self) -> usize {
        match self {
            Self::Login(login) => login.accounts,
            Self::Idle(idle) => idle.sessions,
            Self::Chat(chat) => chat.sessions,
            Self::Room(room) => room.accounts(),
            Self::Files(_) => 1,
        }
    }

    /// Returns the maximum number of concurrent sessions.
    #[must_use]
    pub fn sessions(&self) -> usize {
        match self {
            Self::Chat(chat) => chat.devices(),
            _ => self.accounts(),
        }
    }

    /// Runs the scenario to completion and returns its measurements.
    pub fn run(&self, context: &mut RunContext<'_>) -> anyhow::Result<Report> {
        match self {
            Self::Login(login) => login.run(context),
            Self::Idle(idle) => idle.run(context),
            Self::Chat(chat) => chat.run(context),
            Self::Room(room) => room.run(context),
            Self::Files(files) => files.run(context),
        }
    }
}

/// The server under test, plus state that is reused across runs.
#[derive(Debug)]
pub struct RunContext<'a> {
    /// Connection and login parameters.
    pub target: &'a Target,
    /// The processes whose resource usage is measured.
    pub server: &'a ServerProcesses,
    /// Cache of derived SCRAM keys.
    pub keys: &'a mut KeyCache,
}

/// Registers accounts `0..accounts` in-band (XEP-0077), leaving existing ones unchanged.
pub fn register(context: &mut RunContext<'_>, accounts: usize) -> anyhow::Result<()> {
    login_cycles::log_in_each_once(context, accounts, Goal::Register)
}

/// Logs in accounts `0..accounts`, a few at a time, skipping those already logged in.
pub(crate) fn log_in_all<T: SessionHandler>(
    event_loop: &mut EventLoop,
    fleet: &mut Fleet<'_, T>,
    accounts: usize,
    goal: Goal,
) -> anyhow::Result<()> {
    let mut started = fleet.ready_count;
    let mut last_progress = Instant::now();
    while fleet.ready_count < accounts {
        while started < accounts && started - fleet.ready_count < SETUP_CONCURRENCY {
            fleet.connect(event_loop, started, goal)?;
            started += 1;
        }
        let before = fleet.ready_count;
        event_loop.run_once(fleet, Some(Duration::from_millis(100)))?;
        ensure_no_failure(&fleet.failures)?;
        if fleet.ready_count != before {
            last_progress = Instant::now();
        }
        if last_progress.elapsed() > TIMEOUT {
            bail!(
                "timed out with only {} of {accounts} sessions logged in",
                fleet.ready_count
            );
        }
    }
    Ok(())
}

/// Drives the event loop for `duration`.
pub(crate) fn run_for<T: SessionHandler>(
    event_loop: &mut EventLoop,
    fleet: &mut Fleet<'_, T>,
    duration: Duration,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + duration;
    while let Some(remaining) = deadline.checked_duration_since(Instant::now()) {
        event_loop.run_once(fleet, Some(remaining))?;
        if remaining.is_zero() {
            break;
        }
    }
    Ok(())
}

/// Closes all streams gracefully so that the server's cleanup does not spill into the next scenario.
pub(crate) fn close_all<T: SessionHandler>(
    event_loop: &mut EventLoop,
    fleet: &mut Fleet<'_, T>,
    accounts: usize,
) -> anyhow::Result<()> {
    fleet.run_action(event_loop, |_, sessions, out| {
        for account in 0..accounts {
            sessions.close(account, out);
        }
    });
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    while event_loop.connections() > 0 && Instant::now() < deadline {
        event_loop.run_once(fleet, Some(Duration::from_millis(50)))?;
    }
    Ok(())
}

/// Returns an error if a session has failed.
pub(crate) fn ensure_no_failure(failures: &Failures) -> anyhow::Result<()> {
    match &failures.first {
        None => Ok(()),
        Some(first) => Err(anyhow::anyhow!("{first}")).with_context(|| format!("{} sessions failed", failures.count)),
    }
}
