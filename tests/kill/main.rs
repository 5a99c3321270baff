//! Checks that `kill -9` under load never loses a message that the server has acked.
//!
//! Pairs of XEP-0198 clients chat through a real `hearth` process over direct TLS. The process is killed at a random
//! moment and restarted with the same database and port, after which every recipient must receive every message ever
//! acked to its sender. To keep messages both in flight and in storage, recipients ack only some messages, stop reading
//! or go offline.
//!
//! `HEARTH_KILL_PAIRS` and `HEARTH_KILL_ROUNDS` scale the test. `HEARTH_KILL_SEED` replays a run's random choices.

mod clients;
mod outage;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clients::{Recipient, Sender, map_concurrently};
use testkit::databases::{self, Kind};
use tests::support::{
    process::{DOMAIN, Home, Server},
    random::Random,
};
use tokio::sync::Notify;

/// Password shared by all test accounts.
const PASSWORD: &str = "these violent delights";
/// Time allowed for reaching the ack count that triggers the kill.
const LOAD_TIMEOUT: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acked_messages_survive_kill_on_sqlite() -> Result<()> {
    expect_no_loss(Kind::Sqlite).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acked_messages_survive_kill_on_postgresql() -> Result<()> {
    expect_no_loss(Kind::Postgres).await
}

/// Test parameters, which can be overridden from the environment.
#[derive(Debug, Clone, Copy)]
struct Scale {
    pairs: usize,
    rounds: usize,
    seed: u64,
}

impl Scale {
    fn from_env() -> Result<Self> {
        Ok(Self {
            pairs: env_value("HEARTH_KILL_PAIRS")?.unwrap_or(40),
            rounds: env_value("HEARTH_KILL_ROUNDS")?.unwrap_or(3),
            seed: env_value("HEARTH_KILL_SEED")?.unwrap_or_else(Random::fresh_seed),
        })
    }
}

fn env_value<T>(name: &str) -> Result<Option<T>>
where
    T: std::str::FromStr,
    T::Err: std::error::Error + Send + Sync + 'static,
{
    let Ok(text) = std::env::var(name) else { return Ok(None) };
    text.parse()
        .map(Some)
        .with_context(|| format!("invalid {name}: {text:?}"))
}

/// Counts acked messages and signals when it is time to kill the server.
pub(crate) struct Progress {
    acknowledged: AtomicUsize,
    goal: usize,
    reached: Notify,
}

impl Progress {
    fn with_goal(goal: usize) -> Arc<Self> {
        Arc::new(Self {
            acknowledged: AtomicUsize::new(0),
            goal,
            reached: Notify::new(),
        })
    }

    pub(crate) fn add(&self, count: usize) {
        if self.acknowledged.fetch_add(count, Ordering::Relaxed) + count >= self.goal {
            self.reached.notify_one();
        }
    }
}

/// Client state that persists across server restarts.
struct Clients {
    senders: Vec<Sender>,
    recipients: Vec<Recipient>,
    /// Number of messages that arrived only after a restart.
    collected: usize,
}

async fn expect_no_loss(kind: Kind) -> Result<()> {
    let scale = Scale::from_env()?;
    println!("{kind}: {scale:?}");
    let start = Instant::now();
    let mut random = Random::new(scale.seed);
    let database = databases::fresh(kind).await?;
    let home = Home::new()?.with("HEARTH_DATABASE__URL", database.url());
    let mut home = home.with_database()?;
    home.hearth(&["account", "import"], &accounts(scale.pairs))?;
    let mut clients = Clients {
        senders: (0..scale.pairs).map(Sender::new).collect(),
        recipients: (0..scale.pairs).map(Recipient::new).collect(),
        collected: 0,
    };
    for round in 1..=scale.rounds {
        let server = home.start()?;
        let port = server.addresses().c2s_tls.to_string();
        let result = clients.run_until_killed(server, &mut random).await;
        home = result.with_context(|| format!("{kind}, round {round} of {scale:?}"))?;
        home = home.with("HEARTH_C2S__TLS_LISTEN", &port);
    }
    let server = home.start()?;
    let collected = clients.collect(&server).await;
    let collected = collected.with_context(|| format!("{kind}, after the last round of {scale:?}"))?;
    clients.recipients = collected.into_iter().map(|(recipient, _)| recipient).collect();
    let sent: u32 = clients.senders.iter().map(|it| it.sent).sum();
    let acknowledged: usize = clients.senders.iter().map(|it| it.acknowledged.len()).sum();
    let received: usize = clients.recipients.iter().map(|it| it.received_numbers.len()).sum();
    let duplicates: usize = clients.recipients.iter().map(|it| it.duplicates).sum();
    println!(
        "{kind}: {} kills in {:.0?}: {sent} sent, {acknowledged} acked, {received} received, 0 lost, {} received \
         only after a restart, {duplicates} duplicates",
        scale.rounds,
        start.elapsed(),
        clients.collected,
    );
    ensure!(
        received >= acknowledged && clients.collected > 0,
        "the test generated no load"
    );
    server.stop()?;
    Ok(())
}

/// Generates the input for `hearth account import`.
fn accounts(pairs: usize) -> String {
    let names = (0..pairs).flat_map(|number| [clients::sender(number), clients::recipient(number)]);
    names
        .map(|name| format!("{{\"jid\":\"{name}@{DOMAIN}\",\"password\":\"{PASSWORD}\"}}\n"))
        .collect()
}

impl Clients {
    /// Runs one round: recipients catch up on missed messages, then the server is put under load and killed.
    async fn run_until_killed(&mut self, server: Server, random: &mut Random) -> Result<Home> {
        let address = server.addresses().c2s_tls;
        let receiving = self.collect(&server).await?;
        let sending = map_concurrently(std::mem::take(&mut self.senders), move |sender: Sender| async move {
            let wire = clients::log_in(address, &clients::sender(sender.number)).await;
            Ok((sender, wire))
        })
        .await?;

        let pairs = sending.len();
        let progress = Progress::with_goal(pairs * 2 + random.below(pairs * 20));
        let receivers: Vec<_> = receiving
            .into_iter()
            .map(|(recipient, wire)| tokio::spawn(recipient.receive_until_killed(wire, random.fork())))
            .collect();
        let sender_tasks: Vec<_> = sending
            .into_iter()
            .map(|(sender, wire)| tokio::spawn(sender.send_until_killed(wire, progress.clone(), random.fork())))
            .collect();
        let is_loaded = tokio::time::timeout(LOAD_TIMEOUT, progress.reached.notified())
            .await
            .is_ok();
        let home = server.kill();
        for sender_task in sender_tasks {
            self.senders.push(sender_task.await?);
        }
        for receiver in receivers {
            self.recipients.push(receiver.await??.0);
        }
        ensure!(
            is_loaded,
            "too few messages were acked within {LOAD_TIMEOUT:?}; server log tail:\n{}",
            home.log()
        );
        Ok(home)
    }

    /// Logs in every recipient, and waits until it has all acknowledged messages.
    async fn collect(&mut self, server: &Server) -> Result<Vec<(Recipient, clients::Stream)>> {
        let address = server.addresses().c2s_tls;
        let expected = self.senders.iter().map(|it| it.acknowledged.clone());
        let waiting: Vec<_> = std::mem::take(&mut self.recipients).into_iter().zip(expected).collect();
        let before: usize = waiting.iter().map(|(it, _)| it.received_numbers.len()).sum();
        let receiving = map_concurrently(
            waiting,
            move |(recipient, expected): (Recipient, BTreeSet<u32>)| async move {
                recipient.collect(address, &expected).await
            },
        )
        .await?;
        let after: usize = receiving.iter().map(|(it, _)| it.received_numbers.len()).sum();
        self.collected += after - before;
        Ok(receiving)
    }
}
