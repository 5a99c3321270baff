//! Login scenario: repeats TCP connect, a full TLS handshake, SCRAM, resource binding and stream close.

use super::RunContext;
use super::login_cycles::{Continue, LoginCycles};
use super::meter::Meter;
use crate::client::Goal;
use crate::process::ServerProcesses;
use crate::report::Report;
use std::time::{Duration, Instant};

/// Parameters for the login scenario.
#[derive(Clone, Debug, clap::Args)]
pub struct Login {
    /// Number of accounts to cycle through.
    #[arg(long, default_value_t = Self::default().accounts)]
    pub accounts: usize,
    /// Number of concurrent logins.
    #[arg(long, default_value_t = Self::default().in_flight)]
    pub in_flight: usize,
    /// Maximum logins per second. Unlimited by default.
    #[arg(long)]
    pub rate: Option<u32>,
    /// Also send initial presence and fetch the roster.
    #[arg(long)]
    pub available: bool,
    /// Measurement duration in seconds.
    #[arg(long, default_value_t = Self::default().seconds)]
    pub seconds: f64,
}

impl Default for Login {
    fn default() -> Self {
        Self {
            accounts: 100,
            in_flight: 8,
            rate: None,
            available: false,
            seconds: 5.0,
        }
    }
}

impl Login {
    /// Logs in every account once to warm up, then runs the measurement.
    pub fn run(&self, context: &mut RunContext<'_>) -> anyhow::Result<Report> {
        let server = context.server;
        let mut cycles = LoginCycles::new(context, self.accounts, self.goal())?;
        cycles.run(self.in_flight, |started| Continue::until(started, self.accounts))?;
        cycles.fleet.handler.latency.clear();
        cycles.fleet.bind_latencies.clear();
        self.measure(cycles, server)
    }

    fn goal(&self) -> Goal {
        if self.available {
            Goal::Available {
                stream_management: false,
            }
        } else {
            Goal::Bind
        }
    }

    fn measure(&self, mut cycles: LoginCycles<'_>, server: &ServerProcesses) -> anyhow::Result<Report> {
        let ready_before = cycles.fleet.ready_count;
        let meter = Meter::start(server)?;
        let start = Instant::now();
        cycles.run(self.in_flight, |started| {
            if start.elapsed().as_secs_f64() >= self.seconds {
                Continue::No
            } else if self.is_due(started, start.elapsed()) {
                Continue::Yes
            } else {
                Continue::NotYet
            }
        })?;

        Ok(Report {
            scenario: "login".to_owned(),
            unit: Some("login"),
            count: (cycles.fleet.ready_count - ready_before) as u64,

            latency: cycles.fleet.handler.latency.clone(),
            bind_latencies: cycles.fleet.bind_latencies.clone(),
            ..meter.stop()?
        })
    }

    /// Returns whether the rate limit allows another login after `started` logins in `elapsed`.
    fn is_due(&self, started: usize, elapsed: Duration) -> bool {
        self.rate.is_none_or(|rate| {
            let due = elapsed.as_micros() * u128::from(rate) / 1_000_000;
            due >= started as u128
        })
    }
}
