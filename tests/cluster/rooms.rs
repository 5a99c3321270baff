//! Room failover: occupants on all nodes keep chatting while each node in turn goes down and returns. Occupants on
//! surviving nodes must stay in their rooms and receive the same messages, all of which must be archived.
//! The same holds while a node is partitioned from the database.
//!
//! The full-size run requires a release build:
//! `HEARTH_CLUSTER_ROOMS=50 HEARTH_CLUSTER_OCCUPANTS=40 HEARTH_CLUSTER_LOSSES=6`. Add
//! `HEARTH_CLUSTER_LEAVE_MILLIS=2000` to bound the time until all occupants have seen the lost node's users leave.

use std::{
    slice,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use protocol::Jid;
use testkit::databases::Kind;

use crate::{
    TIMEOUT,
    acked_messages::AckClient,
    crowd::{Crowd, wait_for_messages},
    faults::Role,
    fleet::{Fleet, name},
    from_env,
    net::Peer::{Database, Server},
    network_fleet::NAMES,
    room_views::lift_limits,
    user::wait_until_all_unavailable,
};

const NODES: usize = 3;
/// Number of messages to wait for before a node goes down, and again afterwards.
const MESSAGES: usize = 100;

/// The ways a node can go down.
#[derive(Debug, Clone, Copy)]
enum Loss {
    Kill,
    Drain,
    /// Killed and immediately restarted.
    Crash,
    /// Partitioned from the database, but not from its peers or clients. Requires a private network.
    DatabasePartition,
}

const LOSSES: [Loss; 3] = [Loss::Kill, Loss::Drain, Loss::Crash];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rooms_survive_node_loss_under_traffic() -> Result<()> {
    let losses: usize = from_env("HEARTH_CLUSTER_LOSSES", 3)?;
    let leave_max = Duration::from_millis(from_env("HEARTH_CLUSTER_LEAVE_MILLIS", 30_000)?);
    let names: Vec<_> = (0..from_env::<usize>("HEARTH_CLUSTER_OCCUPANTS", 6)?)
        .map(|number| format!("witch{number}"))
        .collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let mut fleet = Fleet::start(Kind::Postgres, NODES, &names).await?;
    lift_limits(&fleet)?;
    fleet.form_cluster(&[]).await?;
    let mut crowd = Crowd::set_up(&fleet, from_env("HEARTH_CLUSTER_ROOMS", 5)?, &names).await?;
    for number in 0..losses {
        // Rotate so that each node goes down in a different way on the next pass.
        let loss = LOSSES[(number + number / NODES) % LOSSES.len()];
        let victim = number % NODES + 1;
        let survived = crowd.survive(&mut fleet, loss, victim).await;
        let detection_time = survived.with_context(|| format!("round {number}: {loss:?} of n{victim}"))?;
        println!("{loss:?} of n{victim}: all occupants saw its users leave after {detection_time:.1?}");
        ensure!(
            detection_time <= leave_max,
            "departures took longer than HEARTH_CLUSTER_LEAVE_MILLIS"
        );
    }
    crowd.expect_all_archived(&fleet)?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_partitioned_from_database_hands_over_its_rooms() -> Result<()> {
    partition_room_owner_from_database(Role::Leader).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_partitioned_from_database_hands_over_its_rooms() -> Result<()> {
    partition_room_owner_from_database(Role::Follower).await
}

async fn partition_room_owner_from_database(role: Role) -> Result<()> {
    let names = &NAMES[..NODES];
    let mut fleet = Fleet::prepare_on_network(NODES)?;
    fleet.start_all()?;
    fleet.add_accounts(names)?;
    lift_limits(&fleet)?;
    fleet.form_cluster(&[]).await?;
    // Each node owns one room.
    let mut crowd = Crowd::set_up(&fleet, NODES, names).await?;

    let victim = match role {
        Role::Leader => fleet.leader()?,
        Role::Follower => fleet.follower()?,
    };
    crowd.survive(&mut fleet, Loss::DatabasePartition, victim).await?;
    crowd.expect_all_archived(&fleet)?;
    fleet.finish()
}

impl Crowd {
    /// Takes a node down under traffic, then brings it back and reconnects its users. Returns the time until all other
    /// occupants had seen them leave.
    async fn survive(&mut self, fleet: &mut Fleet, loss: Loss, victim: usize) -> Result<Duration> {
        let resource = name(victim);
        let is_on_victim = |client: &AckClient| client.user.jid.resource() == Some(&resource);
        let (lost, mut survivors): (Vec<_>, Vec<_>) = self.users.drain(..).partition(is_on_victim);
        let marks: Vec<_> = survivors.iter_mut().map(|client| client.user.mark()).collect();
        let gone = self.occupants(&lost)?;
        let staying = self.occupants(&survivors)?;
        let returning: Vec<Jid> = lost.iter().map(|client| client.user.jid.clone()).collect();

        let mut listener = survivors.remove(0);
        let stop = Arc::new(AtomicBool::new(false));
        let lost = self.start_talking(lost, &stop);
        let survivors = self.start_talking(survivors, &stop);
        wait_for_messages(&mut listener.user, MESSAGES).await?;
        let start_time = Instant::now();
        take_down(fleet, loss, victim)?;
        let mut detection_time =
            wait_until_all_unavailable(slice::from_mut(&mut listener.user), &gone, start_time).await?;
        match loss {
            Loss::Kill | Loss::Drain | Loss::Crash => fleet.restart(victim)?,
            Loss::DatabasePartition => {
                // Talkers cycle through the rooms and wait for each echo, so a single silent room would stop them all.
                wait_for_messages(&mut listener.user, MESSAGES).await?;
                let reader = listener.user.jid.local().context("JID has no localpart")?;
                self.expect_readable_archives(fleet, reader).await?;

                fleet.net()?.heal(Server(victim), Database)?;
                fleet.include(victim);
            }
        }
        fleet.wait_members(NODES, TIMEOUT).await?;
        let reconnected = self.reconnect(fleet, victim, &returning).await?;
        wait_for_messages(&mut listener.user, MESSAGES).await?;
        stop.store(true, Ordering::Relaxed);

        self.users.push(listener);
        self.collect(lost, survivors).await?;
        for client in &mut self.users[1..] {
            let seen = wait_until_all_unavailable(slice::from_mut(&mut client.user), &gone, start_time).await?;
            detection_time = detection_time.max(seen);
        }
        self.users.extend(reconnected);
        self.expect_same_order(&marks).await?;
        let all_jids = [gone.as_slice(), &staying].concat();
        for (client, mark) in self.users.iter_mut().zip(marks) {
            client.user.expect_lost_once(mark, &gone, &all_jids)?;
        }
        Ok(detection_time)
    }
}

fn take_down(fleet: &mut Fleet, loss: Loss, victim: usize) -> Result<()> {
    match loss {
        Loss::Kill => fleet.kill(victim),
        Loss::Drain => fleet.drain(victim % NODES + 1, victim)?,
        Loss::Crash => {
            fleet.kill(victim);
            fleet.restart(victim)?;
        }
        Loss::DatabasePartition => {
            fleet.net()?.cut(Server(victim), Database)?;
            fleet.exclude(victim);
        }
    }
    Ok(())
}
