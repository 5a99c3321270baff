//! Idle scenario: measures the memory and CPU cost of sessions that send nothing.

use super::login_cycles::log_in_each_once;
use super::{RunContext, close_all, log_in_all, run_for};
use crate::client::{Fleet, Goal, Sessions, Traffic};
use crate::process::own_cpu;
use crate::report::Report;
use crate::wire::{Hub, Writers};
use std::time::{Duration, Instant};

/// Identifies this scenario in its reports.
pub(crate) const NAME: &str = "idle";
/// Number of warm-up logins, which keep the server's one-time allocations out of the measurement.
const WARM_UP: usize = 100;
/// Delay between the last login and the second memory measurement.
const SETTLE: Duration = Duration::from_secs(2);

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
        log_in_each_once(context, self.sessions.min(WARM_UP), Goal::Bind)?;
        let server = context.server;
        let mut hub = Hub::new()?;
        let mut fleet = Fleet::new(context.target, context.keys, self.sessions, 1, NoTraffic)?;
        let goal = Goal::Available {
            stream_management: self.sm,
        };
        let before = server.resident()?;
        log_in_all(&mut hub, &mut fleet, self.sessions, goal)?;
        run_for(&mut hub, &mut fleet, SETTLE)?;

        let cpu = server.cpu()?;
        let own = own_cpu()?;
        let started = Instant::now();
        run_for(&mut hub, &mut fleet, Duration::from_secs_f64(self.seconds))?;
        let cpu_after = server.cpu()?;
        let report = Report {
            scenario: NAME.to_owned(),
            elapsed: started.elapsed(),
            cpu: cpu_after.zip(cpu).map(|(after, before)| after - before),
            own_cpu: own_cpu()? - own,
            sessions: hub.connections() as u64,
            resident: before.zip(server.resident()?),
            failed: fleet.failures.count as u64,
            failure: fleet.failures.first.clone(),
            ..Report::default()
        };
        close_all(&mut hub, &mut fleet, self.sessions)?;
        Ok(report)
    }
}

/// A [`Traffic`] that sends nothing.
pub(crate) struct NoTraffic;

impl Traffic for NoTraffic {
    fn on_ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {}

    fn on_closed(&mut self, _account: usize, _reached: bool) {}
}
