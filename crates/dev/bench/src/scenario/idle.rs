//! Idle scenario: measures the memory and CPU cost of sessions that send nothing.

use super::login_cycles::log_in_each_once;
use super::{RunContext, close_all, log_in_all, run_for};
use crate::client::{Fleet, Goal, SessionHandler, Sessions};
use crate::process::own_cpu;
use crate::report::Report;
use crate::wire::{EventLoop, Writers};
use std::time::{Duration, Instant};

/// Identifies this scenario in its reports.
pub(crate) const NAME: &str = "idle";
/// Number of warm-up logins, which keep the server's one-time allocations out of the measurement.
const WARM_UP_LOGINS: usize = 100;
/// Delay between the last login and the second memory measurement.
const SETTLE_DELAY: Duration = Duration::from_secs(2);

/// Parameters for the idle scenario.
#[derive(Clone, Debug, clap::Args)]
pub struct Idle {
    /// Number of open sessions.
    #[arg(long, default_value_t = Self::default().sessions)]
    pub sessions: usize,
    /// Enable stream management (XEP-0198).
    #[arg(long)]
    pub sm: bool,
    /// Duration of the CPU measurement in seconds.
    #[arg(long, default_value_t = Self::default().seconds)]
    pub seconds: f64,
}

impl Default for Idle {
    fn default() -> Self {
        Self {
            sessions: 10_000,
            sm: false,
            seconds: 3.0,
        }
    }
}

impl Idle {
    /// Measures the server's memory before and after opening the sessions, and its CPU usage while they sit idle.
    pub fn run(&self, context: &mut RunContext<'_>) -> anyhow::Result<Report> {
        log_in_each_once(context, self.sessions.min(WARM_UP_LOGINS), Goal::Bind)?;
        let server = context.server;
        let mut event_loop = EventLoop::new()?;
        let mut fleet = Fleet::new(context.target, context.keys, self.sessions, 1, NoTraffic)?;
        let goal = Goal::Available {
            stream_management: self.sm,
        };
        let before = server.resident_bytes()?;
        log_in_all(&mut event_loop, &mut fleet, self.sessions, goal)?;
        run_for(&mut event_loop, &mut fleet, SETTLE_DELAY)?;

        let cpu_before = server.cpu()?;
        let own_cpu_before = own_cpu()?;
        let started = Instant::now();
        run_for(&mut event_loop, &mut fleet, Duration::from_secs_f64(self.seconds))?;
        let cpu_after = server.cpu()?;
        let report = Report {
            scenario: NAME.to_owned(),
            elapsed: started.elapsed(),
            cpu: cpu_after.zip(cpu_before).map(|(after, before)| after - before),
            own_cpu: own_cpu()? - own_cpu_before,
            sessions: event_loop.connections() as u64,
            resident_bytes: before.zip(server.resident_bytes()?),
            failed_sessions: fleet.failures.count as u64,
            first_failure: fleet.failures.first.clone(),
            ..Report::default()
        };
        close_all(&mut event_loop, &mut fleet, self.sessions)?;
        Ok(report)
    }
}

/// A [`SessionHandler`] that sends nothing.
pub(crate) struct NoTraffic;

impl SessionHandler for NoTraffic {
    fn on_ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {}

    fn on_closed(&mut self, _account: usize, _was_ready: bool) {}
}
