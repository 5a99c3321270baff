//! Rolling restart: each node in turn is drained and restarted while users chat. Every acknowledged message must be
//! delivered, and logins on nodes that are not draining must succeed.
//!
//! If `HEARTH_EARLIER_BIN` points to an older binary, the cluster starts on that binary and the restart becomes a
//! rolling upgrade. `cargo xtask soak --from COMMIT` builds one.

use std::{
    collections::{BTreeSet, VecDeque},
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use protocol::{Element, ns};
use testkit::{
    client::Connect,
    databases::Kind,
    wire::{Wire, WireEvent},
};
use tests::support::process::DOMAIN;
use tokio::sync::watch;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    from_env, room_views,
    user::{self, PASSWORD},
};

/// Maximum number of unacknowledged messages per sender.
const WINDOW: usize = 16;
/// Interval between batches. Slow enough for the receivers to keep up, since the test covers restarts rather than load.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// Minimum number of messages per sender between two restarts.
const MESSAGES_BETWEEN_RESTARTS: usize = 200;
/// Idle time after which a client assumes that no more messages will arrive.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// Contacts who smoke-test the cluster after each step, one per node.
const SMOKE_TEST_USERS: [&str; 3] = ["juliet", "romeo", "nurse"];

/// Socket addresses of the nodes that accept logins, like a load balancer's backend pool. `None` ends the test.
type NodePool = watch::Receiver<Option<Vec<SocketAddr>>>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_or_upgrade_loses_no_message_and_rejects_no_login() -> Result<()> {
    let pairs: usize = from_env("HEARTH_CLUSTER_PAIRS", 4)?;
    let names: Vec<_> = (0..pairs).flat_map(|pair| [sender(pair), receiver(pair)]).collect();
    let names: Vec<_> = names.iter().map(String::as_str).chain(SMOKE_TEST_USERS).collect();
    let mut fleet = Fleet::prepare(Kind::Postgres, 3).await?;
    let old_binary = std::env::var_os("HEARTH_EARLIER_BIN").map(PathBuf::from);
    println!("old binary: {old_binary:?}");
    for number in 1..=3 {
        fleet.set_binary(number, old_binary.clone())?;
    }
    fleet.start_all()?;
    fleet.add_accounts(&names)?;
    // Raise the offline quota so that a slow receiver causes no bounces.
    fleet.run(1, &["property", "set", "offline.quota_messages", "1000000"])?;
    fleet.form_cluster(&SMOKE_TEST_USERS).await?;

    let (pool_tx, pool) = watch::channel(Some(addresses(&fleet, None)?));
    let tasks: Vec<_> = (0..pairs)
        .map(|pair| {
            let sent = Arc::new(Progress::default());
            let receiver_pool = pool.clone();
            let sending = tokio::spawn(send_numbers(pair, pool.clone(), Arc::clone(&sent)));
            (sent, sending, tokio::spawn(receive_numbers(pair, receiver_pool)))
        })
        .collect();
    let progress: Vec<_> = tasks.iter().map(|(sent, ..)| Arc::clone(sent)).collect();

    let mut steps = vec![(1, None), (2, None), (3, None)];
    if old_binary.is_some() {
        // A node must be able to restart on the old binary after the new one has migrated the database.
        steps.insert(1, (3, old_binary));
    }
    for (step, (number, binary)) in steps.into_iter().enumerate() {
        Progress::wait_for_all(&progress, MESSAGES_BETWEEN_RESTARTS).await?;
        pool_tx.send_replace(Some(addresses(&fleet, Some(number))?));
        let start_time = Instant::now();
        let peer = number % 3 + 1;
        fleet.drain(peer, number)?;
        let drained = start_time.elapsed();
        fleet.wait_members(2, TIMEOUT).await?;
        let converged = start_time.elapsed();
        fleet.set_binary(number, binary)?;
        fleet.restart(number)?;
        fleet.wait_members(3, TIMEOUT).await?;
        println!(
            "n{number} drained via n{peer}: exited after {drained:.1?}, membership converged after {converged:.1?}, \
             rejoined after {:.1?}",
            start_time.elapsed()
        );
        pool_tx.send_replace(Some(addresses(&fleet, None)?));
        smoke_test(&fleet, step).await?;
    }
    Progress::wait_for_all(&progress, MESSAGES_BETWEEN_RESTARTS).await?;
    pool_tx.send_replace(None);

    let mut acknowledged = 0;
    let mut delivered = 0;
    let mut duplicates = 0;
    let address = fleet.address(1)?;
    for (pair, (_, sending, receiving)) in tasks.into_iter().enumerate() {
        let expected = sending.await?.with_context(|| sender(pair))?;
        let mut receiver_pool = receiving.await?.with_context(|| receiver(pair))?;
        receiver_pool.collect(pair, address, &expected).await?;
        acknowledged += expected.len();
        delivered += receiver_pool.numbers.len();
        duplicates += receiver_pool.duplicates;
    }
    println!("{acknowledged} acknowledged, {delivered} delivered, {duplicates} duplicates, 0 lost");
    fleet.finish()
}

/// Exercises each kind of inter-node traffic: presence, chat, a room on every node, and administrative queries.
async fn smoke_test(fleet: &Fleet, step: usize) -> Result<()> {
    let (mut users, _) = fleet.log_in_contacts(&SMOKE_TEST_USERS).await?;
    user::all_exchange_messages(&mut users).await?;
    for creator in 0..users.len() {
        let room = format!("step{step}-{creator}@conference.{DOMAIN}").parse()?;
        users.rotate_left(1);
        let (creator, guests) = users.split_first_mut().context("no users are logged in")?;
        room_views::create(creator, &room).await?;
        for guest in guests {
            room_views::join_room(guest, &room).await?;
        }
        let text = user::unique();
        users[1].send(user::groupchat(&room, &text)).await;
        for user in &mut users {
            let is_text = |stanza: &Element| user::body(stanza).is_some_and(|body| body == text);
            user.expect("the room message", TIMEOUT, is_text).await?;
        }
        room_views::expect_agreement(fleet, &room, &mut users)?;
    }
    for number in fleet.active() {
        fleet.run(number, &["warning", "list"])?;
    }
    for user in users {
        user.log_out().await?;
    }
    Ok(())
}

fn addresses(fleet: &Fleet, except: Option<usize>) -> Result<Vec<SocketAddr>> {
    let open = fleet.active().filter(|number| Some(*number) != except);
    open.map(|number| fleet.address(number)).collect()
}

fn sender(pair: usize) -> String {
    format!("speaker{pair}")
}

fn receiver(pair: usize) -> String {
    format!("listener{pair}")
}

/// Counts one sender's acknowledged messages.
#[derive(Default)]
struct Progress(watch::Sender<usize>);

impl Progress {
    fn add(&self, count: usize) {
        self.0.send_modify(|acknowledged| *acknowledged += count);
    }

    /// Waits until every sender has had `more` additional messages acknowledged.
    async fn wait_for_all(all: &[Arc<Self>], more: usize) -> Result<()> {
        for one in all {
            let mut acknowledged = one.0.subscribe();
            let goal = *acknowledged.borrow() + more;
            let reached = acknowledged.wait_for(|acknowledged| *acknowledged >= goal);
            tokio::time::timeout(TIMEOUT, reached)
                .await
                .context("a sender has stalled")??;
        }
        Ok(())
    }
}

/// Logs in to a node from the pool, which must accept the login. Returns `None` once the test has ended.
async fn log_in(name: &str, turn: usize, pool: &NodePool) -> Result<Option<Wire>> {
    let Some(addresses) = pool.borrow().clone() else {
        return Ok(None);
    };
    let address = addresses[turn % addresses.len()];
    let account = format!("{name}@{DOMAIN}").parse()?;
    let login = async {
        let bound = Connect::DirectTls(address).log_in(&account, PASSWORD).await;
        let bound = bound.map_err(|rejection| anyhow::anyhow!("login as {name} was rejected: {rejection:?}"))?;
        let client = bound.bind("rolling").await;
        let mut client = client.map_err(|rejection| anyhow::anyhow!("bind as {name} was rejected: {rejection:?}"))?;
        client.send("<enable xmlns='urn:xmpp:sm:3'/>").await;
        client.receive(|it| it.is("enabled", ns::STREAM_MANAGEMENT)).await;
        Ok(Some(client.wire))
    };
    tokio::time::timeout(TIMEOUT, login).await.context("login timed out")?
}

/// Sends numbered messages in batches, waiting for each batch to be acked and reconnecting through the pool as needed.
/// Returns the acknowledged numbers.
async fn send_numbers(pair: usize, pool: NodePool, progress: Arc<Progress>) -> Result<BTreeSet<u32>> {
    let mut sent = 0u32;
    let mut acknowledged = BTreeSet::new();
    let mut turn = pair;
    let mut pace = tokio::time::interval(BATCH_INTERVAL);
    while let Some(mut wire) = log_in(&sender(pair), turn, &pool).await? {
        turn += 1;
        let mut unacked = VecDeque::new();
        let mut last = 0u32;
        loop {
            if unacked.is_empty() {
                if pool.borrow().is_none() {
                    return Ok(acknowledged);
                }
                pace.tick().await;
                let mut batch = String::new();
                for _ in 0..WINDOW {
                    let to = receiver(pair);
                    batch += &format!("<message to='{to}@{DOMAIN}' type='chat'><body>{sent}</body></message>");
                    unacked.push_back(sent);
                    sent += 1;
                }
                wire.send(batch + "<r xmlns='urn:xmpp:sm:3'/>").await;
            }
            let Ok(next) = tokio::time::timeout(TIMEOUT, wire.next()).await else {
                bail!("timed out waiting for an ack")
            };
            let WireEvent::Element(element) = next else { break };
            ensure!(element.name != "message", "message bounced: {}", element.to_xml());
            if element.is("a", ns::STREAM_MANAGEMENT) {
                let h: u32 = element
                    .get("h")
                    .and_then(|h| h.parse().ok())
                    .context("invalid ack counter")?;
                let new = usize::try_from(h.checked_sub(last).context("ack counter went backwards")?)?;
                last = h;
                acknowledged.extend(unacked.drain(..new));
                progress.add(new);
            }
        }
    }
    Ok(acknowledged)
}

/// The messages that one receiver has seen across all its connections.
#[derive(Default)]
struct Received {
    numbers: BTreeSet<u32>,
    duplicates: usize,
    /// Stream management counter for the current connection.
    stanzas: u32,
}

/// Receives and acks messages, reconnecting through the pool as needed.
async fn receive_numbers(pair: usize, mut pool: NodePool) -> Result<Received> {
    let mut received = Received::default();
    let mut turn = pair + 1;
    while let Some(mut wire) = log_in(&receiver(pair), turn, &pool).await? {
        turn += 1;
        received.stanzas = 0;
        wire.send("<presence/>").await;
        loop {
            tokio::select! {
                next = wire.next() => {
                    let WireEvent::Element(element) = next else { break };
                    received.handle(&element, &mut wire).await;
                }
                end = async { pool.wait_for(Option::is_none).await.map(|_| ()) } => {
                    end?;
                    return Ok(received);
                }
            }
        }
    }
    Ok(received)
}

impl Received {
    async fn handle(&mut self, element: &Element, wire: &mut Wire) {
        self.stanzas += u32::from(matches!(element.name.as_str(), "message" | "presence" | "iq"));
        if element.is("r", ns::STREAM_MANAGEMENT) {
            let h = self.stanzas;
            wire.send(format!("<a xmlns='urn:xmpp:sm:3' h='{h}'/>")).await;
        }
        let body = element.find("body", ns::CLIENT).map(Element::own_text);
        if let Some(number) = body.and_then(|body| body.parse().ok()) {
            let is_new = self.numbers.insert(number);
            self.duplicates += usize::from(!is_new);
        }
    }

    /// Logs in once more and receives the acknowledged messages that are still missing.
    async fn collect(&mut self, pair: usize, address: SocketAddr, expected: &BTreeSet<u32>) -> Result<()> {
        let (_pool_tx, pool) = watch::channel(Some(vec![address]));
        let mut wire = log_in(&receiver(pair), 0, &pool)
            .await?
            .context("node pool is closed")?;
        self.stanzas = 0;
        wire.send("<presence/>").await;
        while !expected.is_subset(&self.numbers) {
            let next = tokio::time::timeout(SILENCE_TIMEOUT, wire.next()).await;
            let Ok(WireEvent::Element(element)) = next else {
                let missing: Vec<_> = expected.difference(&self.numbers).collect();
                bail!(
                    "{} of {} acknowledged messages are missing: {missing:?}",
                    missing.len(),
                    expected.len()
                );
            };
            self.handle(&element, &mut wire).await;
        }
        ensure!(!expected.is_empty(), "no message was sent");
        Ok(())
    }
}
