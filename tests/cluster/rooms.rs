//! Room failover: occupants on all nodes keep chatting while each node in turn goes down and returns. Occupants on
//! surviving nodes must stay in their rooms and receive the same messages, all of which must be archived.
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
    crowd::{Crowd, hear},
    fleet::{Fleet, name},
    from_env,
    person::wait_until_all_unavailable,
    room_views::lift_limits,
};

const SERVERS: usize = 3;
/// Number of messages to wait for before a node goes down, and again afterwards.
const MESSAGES: usize = 100;

/// The ways a node can go down.
#[derive(Debug, Clone, Copy)]
enum Loss {
    Kill,
    Drain,
    /// Killed and immediately restarted.
    Crash,
}

const LOSSES: [Loss; 3] = [Loss::Kill, Loss::Drain, Loss::Crash];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rooms_outlive_their_servers_while_everybody_talks() -> Result<()> {
    let losses: usize = from_env("HEARTH_CLUSTER_LOSSES", 3)?;
    let leave_max = Duration::from_millis(from_env("HEARTH_CLUSTER_LEAVE_MILLIS", 30_000)?);
    let names: Vec<_> = (0..from_env::<usize>("HEARTH_CLUSTER_OCCUPANTS", 6)?)
        .map(|number| format!("witch{number}"))
        .collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let mut fleet = Fleet::start(Kind::Postgres, SERVERS, &names).await?;
    lift_limits(&fleet)?;
    fleet.form_cluster(&[]).await?;
    let mut crowd = Crowd::gather(&fleet, from_env("HEARTH_CLUSTER_ROOMS", 5)?, &names).await?;
    for number in 0..losses {
        // Rotate so that each node goes down in a different way on the next pass.
        let loss = LOSSES[(number + number / SERVERS) % LOSSES.len()];
        let victim = number % SERVERS + 1;
        let survived = crowd.survive(&mut fleet, loss, victim).await;
        let missed = survived.with_context(|| format!("round {number}: {loss:?} of n{victim}"))?;
        println!("{loss:?} of n{victim}: all occupants saw its users leave after {missed:.1?}");
        ensure!(missed <= leave_max, "departures took longer than HEARTH_CLUSTER_LEAVE_MILLIS");
    }
    crowd.expect_all_archived(&fleet)?;
    fleet.finish()
}

impl Crowd {
    /// Takes a node down under traffic, then restarts it and reconnects its users. Returns the time until all other
    /// occupants had seen them leave.
    async fn survive(&mut self, fleet: &mut Fleet, loss: Loss, victim: usize) -> Result<Duration> {
        let resource = name(victim);
        let is_there = |client: &AckClient| client.person.jid.resource() == Some(&resource);
        let (lost, mut living): (Vec<_>, Vec<_>) = self.people.drain(..).partition(is_there);
        let marks: Vec<_> = living.iter_mut().map(|client| client.person.mark()).collect();
        let (gone, staying) = (self.occupants(&lost)?, self.occupants(&living)?);
        let returning: Vec<Jid> = lost.iter().map(|client| client.person.jid.clone()).collect();

        let mut listener = living.remove(0);
        let is_over = Arc::new(AtomicBool::new(false));
        let (lost, living) = (self.start_talking(lost, &is_over), self.start_talking(living, &is_over));
        hear(&mut listener.person, MESSAGES).await?;
        let began = Instant::now();
        lose(fleet, loss, victim)?;
        let mut missed = wait_until_all_unavailable(slice::from_mut(&mut listener.person), &gone, began).await?;
        fleet.restart(victim)?;
        fleet.wait_members(SERVERS, TIMEOUT).await?;
        let returned = self.bring_back(fleet, victim, &returning).await?;
        hear(&mut listener.person, MESSAGES).await?;
        is_over.store(true, Ordering::Relaxed);

        self.people.push(listener);
        self.collect(lost, living).await?;
        for client in &mut self.people[1..] {
            let seen = wait_until_all_unavailable(slice::from_mut(&mut client.person), &gone, began).await?;
            missed = missed.max(seen);
        }
        self.people.extend(returned);
        self.expect_one_order(&marks).await?;
        let everybody = [gone.as_slice(), &staying].concat();
        for (client, mark) in self.people.iter_mut().zip(marks) {
            client.person.expect_lost_once(mark, &gone, &everybody)?;
        }
        Ok(missed)
    }
}

fn lose(fleet: &mut Fleet, loss: Loss, victim: usize) -> Result<()> {
    match loss {
        Loss::Kill => fleet.kill(victim),
        Loss::Drain => fleet.drain(victim % SERVERS + 1, victim)?,
        Loss::Crash => {
            fleet.kill(victim);
            fleet.restart(victim)?;
        }
    }
    Ok(())
}
