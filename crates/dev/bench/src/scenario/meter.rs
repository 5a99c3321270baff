//! Measures the resources that the server and the load generator use over an interval.

use crate::process::{ServerProcesses, own_cpu};
use crate::report::Report;
use std::time::{Duration, Instant};

/// Resource counters captured at the start of a measurement.
#[derive(Debug)]
pub(crate) struct Meter<'a> {
    server: &'a ServerProcesses,
    cpu: Vec<Duration>,
    consensus_cpu: Option<Duration>,
    database_cpu: Option<Duration>,
    wake_ups: Option<u64>,
    own_cpu: Duration,
    started: Instant,
}

impl<'a> Meter<'a> {
    pub(crate) fn start(server: &'a ServerProcesses) -> anyhow::Result<Self> {
        Ok(Self {
            server,
            cpu: server.cpu_per_process()?,
            consensus_cpu: server.consensus_cpu()?,
            database_cpu: server.database_cpu()?,
            wake_ups: server.wake_ups()?,
            own_cpu: own_cpu()?,
            started: Instant::now(),
        })
    }

    /// Returns a report with only the elapsed time and resource usage filled in.
    pub(crate) fn stop(&self) -> anyhow::Result<Report> {
        let elapsed = self.started.elapsed();
        let per_process = self.server.cpu_per_process()?.into_iter().zip(&self.cpu);
        let per_process: Vec<Duration> = per_process.map(|(after, before)| after - *before).collect();
        let consensus_cpu = self.server.consensus_cpu()?.zip(self.consensus_cpu);
        let database_cpu = self.server.database_cpu()?.zip(self.database_cpu);
        let wake_ups = self.server.wake_ups()?.zip(self.wake_ups);
        Ok(Report {
            elapsed,
            cpu: (!per_process.is_empty()).then(|| per_process.iter().sum()),
            busiest_cpu: per_process.iter().max().copied(),
            consensus_cpu: consensus_cpu.map(|(after, before)| after.saturating_sub(before)),
            database_cpu: database_cpu.map(|(after, before)| after.saturating_sub(before)),
            wake_ups: wake_ups.map(|(after, before)| after.saturating_sub(before)),
            own_cpu: own_cpu()? - self.own_cpu,
            ..Report::default()
        })
    }
}
