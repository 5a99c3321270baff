//! Measures how much memory a session takes on the other nodes, each of which holds a replica of the cluster's session
//! directory.

use super::nodes::Deployment;
use crate::client::{Fleet, Goal};
use crate::report::Report;
use crate::scenario::idle::NoTraffic;
use crate::scenario::{close_all, log_in_all, run_for};
use crate::scram::client::KeyCache;
use crate::wire::EventLoop;
use anyhow::Context as _;
use std::time::Duration;

/// Number of memory samples while sessions log in.
const SAMPLES: usize = 20;
/// Time allowed for new sessions to replicate to all nodes.
const SETTLE_DELAY: Duration = Duration::from_millis(500);

/// Logs sessions in to the first node while sampling the last node's memory usage.
///
/// Previously allocated memory would hide the growth, so the nodes are restarted and the first half of the sessions is
/// not measured. Intervals in which memory shrinks are skipped, because Raft log compaction occasionally frees as much
/// as thousands of entries use.
pub(super) fn run(deployment: &mut Deployment, sessions: usize, keys: &mut KeyCache) -> anyhow::Result<Report> {
    let last = deployment.count() - 1;
    let running = deployment.restart()?;
    let target = running.target_for_nodes(&[0]);
    let server = running.process(last);
    let mut event_loop = EventLoop::new()?;
    let mut fleet = Fleet::new(&target, keys, sessions, 1, NoTraffic)?;
    let goal = Goal::Available {
        stream_management: false,
    };
    let step = (sessions / 2 / SAMPLES).max(1);
    let mut samples = Vec::new();
    for count in (sessions / 2..=sessions).step_by(step) {
        log_in_all(&mut event_loop, &mut fleet, count, goal)?;
        run_for(&mut event_loop, &mut fleet, SETTLE_DELAY)?;
        samples.push(
            server
                .resident_bytes()?
                .context("failed to read the node's memory usage")?,
        );
    }
    close_all(&mut event_loop, &mut fleet, sessions)?;
    let (steps, bytes) = total_growth(&samples);
    Ok(Report {
        scenario: "directory".to_owned(),
        resident_bytes: Some((0, bytes)),
        sessions: (steps * step) as u64,
        ..Report::default()
    })
}

/// Returns the number of sample intervals in which memory did not shrink, and their total growth.
fn total_growth(samples: &[u64]) -> (usize, u64) {
    let steps = samples.windows(2).filter_map(|pair| pair[1].checked_sub(pair[0]));
    steps.fold((0, 0), |(count, sum), step| (count + 1, sum + step))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_ignores_intervals_that_free_memory() {
        assert_eq!(total_growth(&[100, 110, 121, 20, 30, 30]), (4, 31));
        assert_eq!(total_growth(&[100]), (0, 0));
    }
}
