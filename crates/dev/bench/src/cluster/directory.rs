//! Memory that one session costs on the other nodes of a cluster.

use super::servers::Servers;
use crate::client::{Fleet, Goal};
use crate::report::Report;
use crate::scenario::idle::NoTraffic;
use crate::scenario::{close_all, log_in_all, run_for};
use crate::scram::client::KeyCache;
use crate::wire::Hub;
use anyhow::Context as _;
use std::time::Duration;

/// Number of memory samples while sessions log in.
const SAMPLES: usize = 20;
/// Delay until all nodes know the last sessions.
const SETTLE: Duration = Duration::from_millis(500);

/// Sessions log in at the first server. Meanwhile the memory of the last server is sampled.
///
/// The first half of the sessions is not measured, because it uses memory that the server has allocated before. From
/// time to time a server trims its log of changes, which frees as much memory as thousands of entries use, so only the
/// steps with growth count. The servers are freshly started, because memory that a process has once allocated says
/// nothing later.
pub(super) fn run(servers: &mut Servers, sessions: usize, keys: &mut KeyCache) -> anyhow::Result<Report> {
    let last = servers.count() - 1;
    let running = servers.restarted()?;
    let (target, server) = (running.target_at(&[0]), running.process(last));
    let mut hub = Hub::new()?;
    let mut fleet = Fleet::new(&target, keys, sessions, 1, NoTraffic)?;
    let goal = Goal::Available {
        stream_management: false,
    };
    let step = (sessions / 2 / SAMPLES).max(1);
    let mut samples = Vec::new();
    for count in (sessions / 2..=sessions).step_by(step) {
        log_in_all(&mut hub, &mut fleet, count, goal)?;
        run_for(&mut hub, &mut fleet, SETTLE)?;
        samples.push(server.resident()?.context("cannot read the server's memory")?);
    }
    close_all(&mut hub, &mut fleet, sessions)?;
    let (steps, bytes) = grown(&samples);
    Ok(Report {
        scenario: "directory".to_owned(),
        resident: Some((0, bytes)),
        sessions: (steps * step) as u64,
        ..Report::default()
    })
}

/// Number of steps between samples in which the memory has grown, and the sum of that growth.
fn grown(samples: &[u64]) -> (usize, u64) {
    let steps = samples.windows(2).filter_map(|two| two[1].checked_sub(two[0]));
    steps.fold((0, 0), |(count, sum), step| (count + 1, sum + step))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_with_freed_memory_do_not_count() {
        assert_eq!(grown(&[100, 110, 121, 20, 30, 30]), (4, 31));
        assert_eq!(grown(&[100]), (0, 0));
    }
}
