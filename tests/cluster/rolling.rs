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
    from_env,
    person::{self, PASSWORD},
    room_views,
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
const VISITORS: [&str; 3] = ["juliet", "romeo", "nurse"];

/// Socket addresses of the nodes that accept logins, like a load balancer's backend pool. `None` ends the test.
type OpenServers = watch::Receiver<Option<Vec<SocketAddr>>>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_or_upgrade_loses_no_message_and_refuses_no_login() -> Result<()> {
    let pairs: usize = from_env("HEARTH_CLUSTER_PAIRS", 4)?;
    let names: Vec<_> = (0..pairs).flat_map(|pair| [sender(pair), receiver(pair)]).collect();
    let names: Vec<_> = names.iter().map(String::as_str).chain(VISITORS).collect();
    let mut fleet = Fleet::prepare(Kind::Postgres, 3).await?;
    let earlier = std::env::var_os("HEARTH_EARLIER_BIN").map(PathBuf::from);
    println!("old binary: {earlier:?}");
    for number in 1..=3 {
        fleet.set_program(number, earlier.clone())?;
    }
    fleet.start_all()?;
    fleet.add_accounts(&names)?;
    // Raise the offline quota so that a slow receiver causes no bounces.
    fleet.run(1, &["property", "set", "offline.quota_messages", "1000000"])?;
    fleet.form_cluster(&VISITORS).await?;

    let (open, is_open) = watch::channel(Some(addresses(&fleet, None)?));
    let talking: Vec<_> = (0..pairs)
        .map(|pair| {
            let (sent, received) = (Arc::new(Progress::default()), is_open.clone());
            let sending = tokio::spawn(send_numbers(pair, is_open.clone(), Arc::clone(&sent)));
            (sent, sending, tokio::spawn(receive_numbers(pair, received)))
        })
        .collect();
    let progress: Vec<_> = talking.iter().map(|(sent, ..)| Arc::clone(sent)).collect();

    let mut steps = vec![(1, None), (2, None), (3, None)];
    if earlier.is_some() {
        // A node must be able to restart on the old binary after the new one has migrated the database.
        steps.insert(1, (3, earlier));
    }
    for (step, (number, program)) in steps.into_iter().enumerate() {
        Progress::all(&progress, MESSAGES_BETWEEN_RESTARTS).await?;
        open.send_replace(Some(addresses(&fleet, Some(number))?));
        let began = Instant::now();
        let beside = number % 3 + 1;
        fleet.drain(beside, number)?;
        let drained = began.elapsed();
        fleet.wait_members(2, TIMEOUT).await?;
        let parted = began.elapsed();
        fleet.set_program(number, program)?;
        fleet.restart(number)?;
        fleet.wait_members(3, TIMEOUT).await?;
        println!(
            "n{number} drained via n{beside}: exited after {drained:.1?}, membership converged after {parted:.1?}, \
             rejoined after {:.1?}",
            began.elapsed()
        );
        open.send_replace(Some(addresses(&fleet, None)?));
        visit(&fleet, step).await?;
    }
    Progress::all(&progress, MESSAGES_BETWEEN_RESTARTS).await?;
    open.send_replace(None);

    let (mut acknowledged, mut obtained, mut duplicates) = (0, 0, 0);
    let address = fleet.address(1)?;
    for (pair, (_, sending, receiving)) in talking.into_iter().enumerate() {
        let expected = sending.await?.with_context(|| sender(pair))?;
        let mut received = receiving.await?.with_context(|| receiver(pair))?;
        received.collect(pair, address, &expected).await?;
        acknowledged += expected.len();
        obtained += received.numbers.len();
        duplicates += received.duplicates;
    }
    println!("{acknowledged} acknowledged, {obtained} delivered, {duplicates} duplicates, 0 lost");
    fleet.finish()
}

/// Exercises each kind of inter-node traffic: presence, chat, a room on every node, and administrative queries.
async fn visit(fleet: &Fleet, step: usize) -> Result<()> {
    let (mut visitors, _) = fleet.log_in_contacts(&VISITORS).await?;
    person::all_exchange_messages(&mut visitors).await?;
    for creator in 0..visitors.len() {
        let room = format!("step{step}-{creator}@conference.{DOMAIN}").parse()?;
        visitors.rotate_left(1);
        let (creator, guests) = visitors.split_first_mut().context("no users are logged in")?;
        room_views::create(creator, &room).await?;
        for guest in guests {
            room_views::enter(guest, &room).await?;
        }
        let text = person::unique();
        visitors[1].send(person::groupchat(&room, &text)).await;
        for visitor in &mut visitors {
            let is_text = |stanza: &Element| person::body(stanza).is_some_and(|body| body == text);
            visitor.expect("the room message", TIMEOUT, is_text).await?;
        }
        room_views::expect_agreement(fleet, &room, &mut visitors)?;
    }
    for number in fleet.active() {
        fleet.run(number, &["warning", "list"])?;
    }
    for visitor in visitors {
        visitor.leave().await?;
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
    async fn all(all: &[Arc<Self>], more: usize) -> Result<()> {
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
async fn log_in(name: &str, turn: usize, open: &OpenServers) -> Result<Option<Wire>> {
    let Some(addresses) = open.borrow().clone() else {
        return Ok(None);
    };
    let address = addresses[turn % addresses.len()];
    let account = format!("{name}@{DOMAIN}").parse()?;
    let login = async {
        let bound = Connect::DirectTls(address).log_in(&account, PASSWORD).await;
        let bound = bound.map_err(|refusal| anyhow::anyhow!("login as {name} was rejected: {refusal:?}"))?;
        let client = bound.bind("rolling").await;
        let mut client = client.map_err(|refusal| anyhow::anyhow!("bind as {name} was rejected: {refusal:?}"))?;
        client.send("<enable xmlns='urn:xmpp:sm:3'/>").await;
        client.receive(|it| it.is("enabled", ns::STREAM_MANAGEMENT)).await;
        Ok(Some(client.wire))
    };
    tokio::time::timeout(TIMEOUT, login)
        .await
        .context("login timed out")?
}

/// Sends numbered messages in batches, waiting for each batch to be acked and reconnecting through the pool as needed.
/// Returns the acknowledged numbers.
async fn send_numbers(pair: usize, open: OpenServers, progress: Arc<Progress>) -> Result<BTreeSet<u32>> {
    let (mut sent, mut acknowledged, mut turn) = (0u32, BTreeSet::new(), pair);
    let mut pace = tokio::time::interval(BATCH_INTERVAL);
    while let Some(mut wire) = log_in(&sender(pair), turn, &open).await? {
        turn += 1;
        let (mut waiting, mut last) = (VecDeque::new(), 0u32);
        loop {
            if waiting.is_empty() {
                if open.borrow().is_none() {
                    return Ok(acknowledged);
                }
                pace.tick().await;
                let mut batch = String::new();
                for _ in 0..WINDOW {
                    let to = receiver(pair);
                    batch += &format!("<message to='{to}@{DOMAIN}' type='chat'><body>{sent}</body></message>");
                    waiting.push_back(sent);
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
                let h: u32 = element.get("h").and_then(|h| h.parse().ok()).context("invalid ack counter")?;
                let new = usize::try_from(h.checked_sub(last).context("ack counter went backwards")?)?;
                last = h;
                acknowledged.extend(waiting.drain(..new));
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
async fn receive_numbers(pair: usize, mut open: OpenServers) -> Result<Received> {
    let (mut received, mut turn) = (Received::default(), pair + 1);
    while let Some(mut wire) = log_in(&receiver(pair), turn, &open).await? {
        turn += 1;
        received.stanzas = 0;
        wire.send("<presence/>").await;
        loop {
            tokio::select! {
                next = wire.next() => {
                    let WireEvent::Element(element) = next else { break };
                    received.handle(&element, &mut wire).await;
                }
                end = async { open.wait_for(Option::is_none).await.map(|_| ()) } => {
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
        let (_open, is_open) = watch::channel(Some(vec![address]));
        let mut wire = log_in(&receiver(pair), 0, &is_open).await?.context("node pool is closed")?;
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
