//! Runs faults against a fleet on a private network and measures how long recovery takes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use protocol::Jid;

use crate::{
    TIMEOUT,
    faults::{Fault, Members},
    fleet::{Fleet, name},
    user::{TestUser, all_exchange_messages, all_see_available, expect_only_lost, is_unavailable},
};

/// One user per node.
pub(crate) const NAMES: [&str; 5] = ["romeo", "juliet", "mercutio", "nurse", "tybalt"];
/// The user who logs in during a fault.
pub(crate) const LATE: &str = "benvolio";
/// Timeout for all nodes to rejoin.
const HEAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between two rounds of messages during a fault.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// Measurements from one run of a fault.
#[derive(Debug, Clone, Copy)]
struct Timings {
    /// Time from injecting the fault to the first unavailable presence from a lost contact.
    first_unavailable: Option<Duration>,
    /// Time from injecting the fault until a login succeeds on a surviving node.
    login: Duration,
    /// Time from healing the fault until all nodes have rejoined.
    healed: Duration,
}

/// A fleet on a private network with one user per node. All users are mutual contacts.
pub(crate) struct NetworkFleet {
    pub(crate) fleet: Fleet,
    users: Vec<TestUser>,
}

impl NetworkFleet {
    pub(crate) async fn start(node_count: usize) -> Result<Self> {
        let mut names = NAMES[..node_count].to_vec();
        names.push(LATE);
        let fleet = Fleet::prepare_on_network(node_count)?;
        let mut network_fleet = Self {
            fleet,
            users: Vec::new(),
        };
        network_fleet.fleet.bootstrap(&names).await?;
        network_fleet.reconnect_all().await?;
        Ok(network_fleet)
    }

    /// Logs in any disconnected users and checks that all can chat with each other.
    async fn reconnect_all(&mut self) -> Result<()> {
        for (server, name) in NAMES[..self.fleet.size()].iter().enumerate() {
            let is_online = |it: &TestUser| it.jid.local() == Some(*name);
            if !self.users.iter().any(is_online) {
                self.users
                    .push(self.fleet.go_online_with_retries(server + 1, name).await?.0);
            }
        }
        let all = self.jids();
        all_see_available(&mut self.users, &all).await?;
        all_exchange_messages(&mut self.users).await?;
        Ok(())
    }

    /// Injects a fault, heals it and waits for full recovery.
    pub(crate) async fn run_fault(&mut self, fault: Fault) -> Result<()> {
        let times = match fault {
            Fault::Flap(duration) => self.run_without_losses(fault, duration).await,
            _ => self.run_with_losses(fault).await,
        };
        let times = times.with_context(|| format!("{fault:?}, {} nodes", self.fleet.size()))?;
        let first_unavailable = times
            .first_unavailable
            .map(|first_unavailable| format!("first unavailable presence after {first_unavailable:.2?}, "));
        println!(
            "{fault:?}, {} nodes: {}login succeeded after {:.1?}, all nodes rejoined {:.1?} after healing",
            self.fleet.size(),
            first_unavailable.unwrap_or_default(),
            times.login,
            times.healed
        );
        Ok(())
    }

    async fn run_with_losses(&mut self, fault: Fault) -> Result<Timings> {
        let size = self.fleet.size();
        let all_jids = self.jids();
        self.users.iter_mut().for_each(TestUser::mark_all_read);
        let mut marked: Vec<_> = self.users.drain(..).map(|mut it| (it.mark(), it)).collect();
        let members = Members::from_fleet(&self.fleet)?;
        let start_time = Instant::now();
        let victims = fault.inject(&mut self.fleet, members).await?;

        // Keep the lost clients' connections open, since closing them would itself make the users unavailable.
        let lost: Vec<_> = marked
            .extract_if(.., |(_, it)| is_on_nodes(&it.jid, &victims))
            .collect();
        let lost_jids: Vec<_> = lost.iter().map(|(_, it)| it.jid.clone()).collect();
        let (marks, mut survivors): (Vec<_>, Vec<_>) = marked.into_iter().unzip();
        let survivor = self.fleet.active().next().context("no surviving node")?;
        let (late_user, _) = self.fleet.go_online_with_retries(survivor, LATE).await?;
        let login = start_time.elapsed();
        let first_unavailable = time_to_first_unavailable(&mut survivors, &lost_jids, start_time).await?;
        self.fleet.wait_members(size - victims.len(), TIMEOUT).await?;
        all_exchange_messages(&mut survivors).await?;
        expect_only_lost(&mut survivors, &marks, &lost_jids, &all_jids).await?;

        let ended = Instant::now();
        fault.heal(&mut self.fleet, &victims, members)?;
        self.fleet.wait_members(size, HEAL_TIMEOUT).await?;
        let healed = ended.elapsed();
        late_user.log_out().await?;
        self.users = survivors;
        drop(lost);
        self.reconnect_all().await?;
        Ok(Timings {
            first_unavailable: Some(first_unavailable),
            login,
            healed,
        })
    }

    /// Runs a fault that all sessions must survive. A node may still be expelled, and then rejoins with its sessions.
    async fn run_without_losses(&mut self, fault: Fault, duration: Duration) -> Result<Timings> {
        let members = Members::from_fleet(&self.fleet)?;
        let end = Instant::now() + duration;
        fault.inject(&mut self.fleet, members).await?;
        let login_during_fault = self.fleet.go_online_with_retries(members.follower, LATE);
        let fault_running = fault.run_until(&self.fleet, members, end);
        let ((late_user, login), (), ()) =
            tokio::try_join!(login_during_fault, fault_running, talk_until(&mut self.users, end))?;

        fault.heal(&mut self.fleet, &[], members)?;
        let ended = Instant::now();
        self.fleet.wait_members(self.fleet.size(), HEAL_TIMEOUT).await?;
        let healed = ended.elapsed();
        late_user.log_out().await?;
        Ok(Timings {
            first_unavailable: None,
            login,
            healed,
        })
    }

    fn jids(&self) -> Vec<Jid> {
        self.users.iter().map(|it| it.jid.clone()).collect()
    }
}

fn is_on_nodes(user: &Jid, nodes: &[usize]) -> bool {
    nodes.iter().any(|server| user.resource() == Some(&name(*server)))
}

/// Returns the time from `since` to the first unavailable presence from any of `lost`.
async fn time_to_first_unavailable(users: &mut [TestUser], lost: &[Jid], since: Instant) -> Result<Duration> {
    let mut first = Duration::MAX;
    for user in users {
        for jid in lost {
            let what = format!("unavailable presence from {jid}");
            let presence = user.expect(&what, TIMEOUT, is_unavailable(jid)).await?;
            first = first.min(presence.at.saturating_duration_since(since));
        }
    }
    Ok(first)
}

async fn talk_until(users: &mut [TestUser], end: Instant) -> Result<()> {
    while Instant::now() < end {
        all_exchange_messages(users).await?;
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
    Ok(())
}
