//! Thundering herd: kills a node so that all of its clients reconnect simultaneously while other users chat.

use super::nodes::Deployment;
use crate::client::{Accounts, Fleet, Goal, SessionHandler, Sessions, Target};
use crate::report::Report;
use crate::scenario::chat::Chat;
use crate::scenario::idle::NoTraffic;
use crate::scenario::{RunContext, Scenario, log_in_all};
use crate::scram::client::KeyCache;
use crate::wire::{EventLoop, Writers};
use anyhow::{anyhow, ensure};
use std::collections::VecDeque;
use std::thread;
use std::time::{Duration, Instant};

/// Number of users in the background chat.
const CHAT_USERS: usize = 100;
/// Background chat messages per second.
const RATE: u32 = 200;
/// Head start that lets the background chat log in and get going.
const HEAD_START: Duration = Duration::from_secs(5);
/// Delay before a disconnected client retries.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Slowest expected reconnect rate in logins per second, which determines how long the background chat runs.
const SLOWEST_RATE: f64 = 300.0;
/// Time limit for all clients to reconnect.
const TIMEOUT: Duration = Duration::from_secs(300);
const AVAILABLE: Goal = Goal::Available {
    stream_management: true,
};

/// Clients that keep retrying until they are logged in.
#[derive(Default)]
struct Herd {
    online: usize,
    /// Disconnect time and account of each client that is waiting to retry.
    retry_queue: VecDeque<(Instant, usize)>,
}

impl SessionHandler for Herd {
    fn on_ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {
        self.online += 1;
    }

    fn on_closed(&mut self, account: usize, was_ready: bool) {
        self.online -= usize::from(was_ready);
        self.retry_queue.push_back((Instant::now(), account));
    }
}

/// Returns the background chat's report, with the total reconnect time added. Fails if any message is lost.
pub(super) fn run(deployment: &mut Deployment, sessions: usize, keys: &mut KeyCache) -> anyhow::Result<Report> {
    let chat_users = Accounts {
        user: "talker{n}".to_owned(),
        ..Accounts::default()
    };
    deployment.ensure_running()?;
    deployment.first().add_accounts(&chat_users, CHAT_USERS)?;
    let count = deployment.count();
    let mut running = deployment.take_running()?;
    let victim = running.leader()?;
    let survivors: Vec<usize> = (0..count).filter(|number| *number != victim).collect();
    let victim_target = running.target_for_nodes(&[victim]);
    let target = running.target_for_nodes(&survivors);
    let mut victim_loop = EventLoop::new()?;
    let mut victim_fleet = Fleet::new(&victim_target, &mut *keys, sessions, 1, NoTraffic)?;
    log_in_all(&mut victim_loop, &mut victim_fleet, sessions, AVAILABLE)?;
    drop(victim_fleet);

    let seconds = 2.0 * HEAD_START.as_secs_f64() + f64::from(u32::try_from(sessions)?) / SLOWEST_RATE;
    let chat_users = Target {
        accounts: chat_users,
        ..target.clone()
    };
    let chat = thread::spawn(move || chat(&chat_users, seconds));
    thread::sleep(HEAD_START);
    running.kill(victim)?;
    let killed_at = Instant::now();
    drop(victim_loop);

    let mut event_loop = EventLoop::new()?;
    let mut fleet = Fleet::new(&target, keys, sessions, 1, Herd::default())?;
    reconnect_all(&mut event_loop, &mut fleet, sessions)?;
    let reconnect_time = killed_at.elapsed();
    eprintln!(
        "all clients reconnected in {reconnect_time:.1?}, with {} failed attempts",
        fleet.failures.count
    );
    let report = chat.join().map_err(|_| anyhow!("chat thread panicked"))??;
    let deliveries = report.deliveries.unwrap_or_default();
    let is_unaffected = deliveries.lost == 0 && deliveries.unacknowledged == 0 && report.failed_sessions == 0;
    ensure!(is_unaffected, "background chat was disrupted: {report}");
    Ok(Report {
        reconnect_time: Some(reconnect_time),
        ..report
    })
}

fn chat(target: &Target, seconds: f64) -> anyhow::Result<Report> {
    let chat = Chat {
        sessions: CHAT_USERS,
        rate: Some(RATE),
        sm: true,
        store: true,
        warm_up: 0.0,
        seconds,
        ..Chat::default()
    };
    Scenario::Chat(chat).run(&mut RunContext {
        target,
        server: &crate::process::ServerProcesses::default(),
        keys: &mut KeyCache::default(),
    })
}

fn reconnect_all(event_loop: &mut EventLoop, fleet: &mut Fleet<'_, Herd>, sessions: usize) -> anyhow::Result<()> {
    let started = Instant::now();
    for account in 0..sessions {
        fleet.connect(event_loop, account, AVAILABLE)?;
    }
    while fleet.handler.online < sessions {
        let online = fleet.handler.online;
        let first = &fleet.failures.first;
        ensure!(
            started.elapsed() < TIMEOUT,
            "only {online} clients reconnected; first failure: {first:?}"
        );
        event_loop.run_once(fleet, Some(Duration::from_millis(10)))?;
        while let Some((_, account)) = fleet
            .handler
            .retry_queue
            .pop_front_if(|(at, _)| at.elapsed() >= RETRY_DELAY)
        {
            fleet.connect(event_loop, account, AVAILABLE)?;
        }
    }
    Ok(())
}
