//! Kills a node and measures how long its peers take to clean up its sessions.

use super::servers::{Running, Servers};
use super::watch::Watchers;
use crate::client::{Fleet, Goal, Target};
use crate::hearth::Control;
use crate::histogram::Histogram;
use crate::report::Report;
use crate::scenario::idle::NoTraffic;
use crate::scenario::{log_in_all, run_for};
use crate::scram::client::KeyCache;
use crate::wire::Hub;
use anyhow::{Context as _, anyhow, ensure};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Interval for polling the survivors' session directories.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Delay before the kill, to let in-flight presence arrive.
const SETTLE: Duration = Duration::from_millis(500);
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
    servers: &mut Servers,
    sessions: usize,
    is_senior: bool,
    keys: &mut KeyCache,
) -> anyhow::Result<Report> {
    let mut running = servers.take()?;
    let (victim, survivors) = choose(&running, servers.count(), is_senior)?;

    let victim_target = running.target_at(&[victim]);
    let mut victim_hub = Hub::new()?;
    let mut victim_fleet = Fleet::new(&victim_target, &mut *keys, sessions, 1, NoTraffic)?;
    log_in_all(&mut victim_hub, &mut victim_fleet, sessions, AVAILABLE)?;
    // Idle clients send nothing, so their connections can stay open without being driven.
    drop(victim_fleet);

    let survivors_target = watching(running.target_at(&survivors));
    let mut hub = Hub::new()?;
    let watchers = Watchers::new(sessions, &victim_target.accounts.resource);
    let mut fleet = Fleet::new(&survivors_target, keys, sessions, 1, watchers)?;
    log_in_all(&mut hub, &mut fleet, sessions, AVAILABLE)?;
    running.wait_for_sessions(&survivors, 2 * sessions as u64)?;
    run_for(&mut hub, &mut fleet, SETTLE)?;

    let directories = poll_all(&running, &survivors, sessions as u64)?;
    let killed = Instant::now();
    running.kill(victim)?;
    while fleet.traffic.left > 0 && killed.elapsed() < TIMEOUT {
        hub.round(&mut fleet, Some(POLL_INTERVAL))?;
    }
    let directories_clean = last(directories)?.duration_since(killed);
    let left = fleet.traffic.left;
    ensure!(
        left == 0,
        "{left} clients did not receive unavailable presence for their lost session"
    );
    Ok(report(&fleet.traffic, killed, directories_clean, sessions))
}

/// Returns the index of the node to kill and the indices of the survivors.
fn choose(running: &Running, count: usize, is_senior: bool) -> anyhow::Result<(usize, Vec<usize>)> {
    let senior = running.senior()?;
    let victim = if is_senior { senior } else { (senior + 1) % count };
    Ok((victim, (0..count).filter(|number| *number != victim).collect()))
}

fn watching(mut target: Target) -> Target {
    target.accounts.resource = "watch".to_owned();
    target
}

/// Spawns a thread per survivor that polls its session directory until `expected` sessions remain.
fn poll_all(
    running: &Running,
    survivors: &[usize],
    expected: u64,
) -> anyhow::Result<Vec<JoinHandle<anyhow::Result<Instant>>>> {
    let look = |number: &usize| {
        let mut control = running.control(*number)?;
        Ok(thread::spawn(move || poll_until(&mut control, expected)))
    };
    survivors.iter().map(look).collect()
}

fn poll_until(control: &mut Control, expected: u64) -> anyhow::Result<Instant> {
    let end = Instant::now() + TIMEOUT;
    while control.sessions()? != Some(expected) {
        ensure!(
            Instant::now() < end,
            "session directory still lists sessions from the killed node"
        );
        thread::sleep(POLL_INTERVAL);
    }
    Ok(Instant::now())
}

fn last(directories: Vec<JoinHandle<anyhow::Result<Instant>>>) -> anyhow::Result<Instant> {
    let ended = directories.into_iter().map(|directory| {
        let ended = directory.join();
        ended.map_err(|_| anyhow!("directory polling thread panicked"))?
    });
    let ended = ended.collect::<anyhow::Result<Vec<_>>>()?;
    ended.into_iter().max().context("no surviving nodes")
}

fn report(watchers: &Watchers, killed: Instant, directories_clean: Duration, sessions: usize) -> Report {
    let mut latency = Histogram::default();
    for seen in watchers.gone() {
        latency.record_time(seen.duration_since(killed));
    }
    Report {
        scenario: "killed".to_owned(),
        elapsed: killed.elapsed(),
        latency,
        gone: Some(directories_clean),
        sessions: sessions as u64,
        ..Report::default()
    }
}
