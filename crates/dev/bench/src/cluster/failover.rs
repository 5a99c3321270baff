//! Kills a node and measures how long its peers take to clean up its sessions.

use super::nodes::{Deployment, RunningNodes};
use super::watch::Watchers;
use crate::client::{Fleet, Goal, Target};
use crate::hearth::ControlClient;
use crate::histogram::Histogram;
use crate::report::Report;
use crate::scenario::idle::NoTraffic;
use crate::scenario::{log_in_all, run_for};
use crate::scram::client::KeyCache;
use crate::wire::EventLoop;
use anyhow::{Context as _, anyhow, ensure};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Interval for polling the survivors' session directories.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Delay before the kill, to let in-flight presence arrive.
const SETTLE_DELAY: Duration = Duration::from_millis(500);
/// Time limit for removing the killed node's sessions.
const TIMEOUT: Duration = Duration::from_secs(30);

const AVAILABLE: Goal = Goal::Available {
    stream_management: false,
};

/// Measures session cleanup both as clients see it and by polling the survivors' session directories.
///
/// Each account has one session on the victim and one on a survivor, which waits for the first session's unavailable
/// presence.
pub(super) fn run(
    deployment: &mut Deployment,
    sessions: usize,
    is_leader: bool,
    keys: &mut KeyCache,
) -> anyhow::Result<Report> {
    let mut running = deployment.take_running()?;
    let (victim, survivors) = choose_victim(&running, deployment.count(), is_leader)?;

    let victim_target = running.target_for_nodes(&[victim]);
    let mut victim_loop = EventLoop::new()?;
    let mut victim_fleet = Fleet::new(&victim_target, &mut *keys, sessions, 1, NoTraffic)?;
    log_in_all(&mut victim_loop, &mut victim_fleet, sessions, AVAILABLE)?;
    // Idle clients send nothing, so their connections can stay open without being driven.
    drop(victim_fleet);

    let survivors_target = with_watcher_resource(running.target_for_nodes(&survivors));
    let mut event_loop = EventLoop::new()?;
    let watchers = Watchers::new(sessions, &victim_target.accounts.resource);
    let mut fleet = Fleet::new(&survivors_target, keys, sessions, 1, watchers)?;
    log_in_all(&mut event_loop, &mut fleet, sessions, AVAILABLE)?;
    running.wait_for_sessions(&survivors, 2 * sessions as u64)?;
    run_for(&mut event_loop, &mut fleet, SETTLE_DELAY)?;

    let pollers = poll_all(&running, &survivors, sessions as u64)?;
    let killed_at = Instant::now();
    running.kill(victim)?;
    while fleet.handler.remaining > 0 && killed_at.elapsed() < TIMEOUT {
        event_loop.run_once(&mut fleet, Some(POLL_INTERVAL))?;
    }
    let cleanup_time = latest_completion(pollers)?.duration_since(killed_at);
    let remaining = fleet.handler.remaining;
    ensure!(
        remaining == 0,
        "{remaining} clients did not receive unavailable presence for their lost session"
    );
    Ok(report(&fleet.handler, killed_at, cleanup_time, sessions))
}

/// Returns the index of the node to kill and the indices of the survivors.
fn choose_victim(running: &RunningNodes, count: usize, is_leader: bool) -> anyhow::Result<(usize, Vec<usize>)> {
    let leader = running.leader()?;
    let victim = if is_leader { leader } else { (leader + 1) % count };
    Ok((victim, (0..count).filter(|number| *number != victim).collect()))
}

fn with_watcher_resource(mut target: Target) -> Target {
    target.accounts.resource = "watch".to_owned();
    target
}

/// Spawns a thread per survivor that polls its session directory until `expected` sessions remain.
fn poll_all(
    running: &RunningNodes,
    survivors: &[usize],
    expected: u64,
) -> anyhow::Result<Vec<JoinHandle<anyhow::Result<Instant>>>> {
    let spawn_poller = |index: &usize| {
        let mut control = running.control(*index)?;
        Ok(thread::spawn(move || poll_until(&mut control, expected)))
    };
    survivors.iter().map(spawn_poller).collect()
}

fn poll_until(control: &mut ControlClient, expected: u64) -> anyhow::Result<Instant> {
    let deadline = Instant::now() + TIMEOUT;
    while control.session_count()? != Some(expected) {
        ensure!(
            Instant::now() < deadline,
            "session directory still lists sessions from the killed node"
        );
        thread::sleep(POLL_INTERVAL);
    }
    Ok(Instant::now())
}

fn latest_completion(pollers: Vec<JoinHandle<anyhow::Result<Instant>>>) -> anyhow::Result<Instant> {
    let finished = pollers.into_iter().map(|poller| {
        let finished = poller.join();
        finished.map_err(|_| anyhow!("directory polling thread panicked"))?
    });
    let finished = finished.collect::<anyhow::Result<Vec<_>>>()?;
    finished.into_iter().max().context("no surviving nodes")
}

fn report(watchers: &Watchers, killed_at: Instant, cleanup_time: Duration, sessions: usize) -> Report {
    let mut latency = Histogram::default();
    for seen in watchers.unavailable_times() {
        latency.record_time(seen.duration_since(killed_at));
    }
    Report {
        scenario: "killed".to_owned(),
        elapsed: killed_at.elapsed(),
        latency,
        cleanup_time: Some(cleanup_time),
        sessions: sessions as u64,
        ..Report::default()
    }
}
