//! Database failover under one-to-one and room traffic. No session, node or acknowledged message may be lost.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU16, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use protocol::Jid;
use testkit::databases::{Galera, PostgresPair, Server, start_pgbouncer};
use tests::support::{ports, process::DOMAIN};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::block_in_place,
};

use crate::{
    TIMEOUT,
    acked_messages::{AckClient, Deliveries},
    crowd::{Crowd, wait_for_messages},
    fleet::{Fleet, name},
    from_env,
    room_views::lift_limits,
};

pub(crate) const NODES: usize = 3;
const OCCUPANTS: [&str; 4] = ["witch0", "witch1", "witch2", "witch3"];
/// One sender per node, plus a last user who stays offline so that their messages exist only in the database.
pub(crate) const WRITERS: [&str; 4] = ["romeo", "juliet", "nurse", "tybalt"];
/// Interval between two messages from the same writer.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
/// Number of room messages to wait for between steps.
const MESSAGES: usize = 50;
pub(crate) const LOSS_WARNING: &str = "the database lost committed transactions";

/// A database deployment that tolerates faults.
pub(crate) trait Database {
    fn url(&self) -> String;
    /// Injects the fault for `round` and fails over as an operator's tooling would.
    fn fail(&mut self, round: usize) -> Result<()>;
    /// Restores full redundancy.
    fn repair(&mut self, round: usize) -> Result<()>;
}

impl Database for PostgresPair {
    fn url(&self) -> String {
        self.url()
    }

    /// Kills the primary in even rounds. In odd rounds it is frozen, which leaves connections open as a power loss
    /// would.
    fn fail(&mut self, round: usize) -> Result<()> {
        match round % 2 {
            0 => self.primary().kill()?,
            _ => self.primary().freeze()?,
        }
        self.promote()
    }

    fn repair(&mut self, _round: usize) -> Result<()> {
        self.rebuild_standby()
    }
}

impl Database for Galera {
    fn url(&self) -> String {
        self.url()
    }

    /// Alternates between the first two members. Hearth prefers the first and fails back to it, so the second is either
    /// in use or was until recently.
    fn fail(&mut self, round: usize) -> Result<()> {
        self.member(round % 2).kill()
    }

    fn repair(&mut self, round: usize) -> Result<()> {
        self.restart(round % 2)
    }
}

/// A TCP proxy that emulates a virtual IP address by forwarding to the current primary.
pub(crate) struct VirtualIp {
    pub(crate) pair: PostgresPair,
    pub(crate) port: u16,
    /// The port that new connections are forwarded to.
    pub(crate) target: Arc<AtomicU16>,
}

impl VirtualIp {
    pub(crate) async fn start(pair: PostgresPair) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let target = Arc::new(AtomicU16::new(pair.primary_port()));
        let address = Self {
            pair,
            port: listener.local_addr()?.port(),
            target: Arc::clone(&target),
        };
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let port = target.load(Ordering::Relaxed);
                tokio::spawn(async move {
                    copy_bidirectional(&mut client, &mut TcpStream::connect(("127.0.0.1", port)).await?).await
                });
            }
        });
        Ok(address)
    }
}

impl Database for VirtualIp {
    fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres", self.port)
    }

    fn fail(&mut self, round: usize) -> Result<()> {
        self.pair.fail(round)?;
        self.target.store(self.pair.primary_port(), Ordering::Relaxed);
        Ok(())
    }

    fn repair(&mut self, round: usize) -> Result<()> {
        self.pair.repair(round)
    }
}

/// A database behind PgBouncer. Faults restart the two in turn.
struct Pooled {
    pooler: Server,
    database: Server,
}

impl Database for Pooled {
    fn url(&self) -> String {
        self.pooler.url()
    }

    fn fail(&mut self, round: usize) -> Result<()> {
        let server = if round.is_multiple_of(2) {
            &mut self.pooler
        } else {
            &mut self.database
        };
        server.stop()?;
        server.restart()
    }

    fn repair(&mut self, _round: usize) -> Result<()> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgresql_standby_promotion_is_transparent() -> Result<()> {
    chat_through_failovers(block_in_place(|| PostgresPair::start(free_ports()?))?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn virtual_ip_failover_is_transparent() -> Result<()> {
    chat_through_failovers(VirtualIp::start(block_in_place(|| PostgresPair::start(free_ports()?))?).await?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn galera_member_crash_is_transparent() -> Result<()> {
    let ports = [free_ports()?, free_ports()?, free_ports()?];
    chat_through_failovers(block_in_place(|| Galera::start(ports))?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_are_transparent_with_pgbouncer_transaction_pooling() -> Result<()> {
    let port = ports::reserve()?;
    let database = block_in_place(|| Server::start_on_port(port))?;
    let pooler = block_in_place(|| start_pgbouncer(ports::reserve()?, port, "transaction"))?;
    chat_through_failovers(Pooled { pooler, database }).await
}

pub(crate) fn free_ports<const COUNT: usize>() -> Result<[u16; COUNT]> {
    let mut free = [0; COUNT];
    for port in &mut free {
        *port = ports::reserve()?;
    }
    Ok(free)
}

async fn chat_through_failovers(mut database: impl Database) -> Result<()> {
    let mut fleet = Fleet::prepare_on(&database.url(), NODES)?;
    fleet.start_all()?;
    fleet.add_accounts(&[OCCUPANTS, WRITERS].concat())?;
    lift_limits(&fleet)?;
    fleet.run(1, &["property", "set", "offline.quota_messages", "1000000"])?;
    fleet.form_cluster(&WRITERS).await?;
    let nodes = node_ids(&fleet)?;

    let mut crowd = Crowd::set_up(&fleet, 3, &OCCUPANTS).await?;
    let marks: Vec<_> = crowd.users.iter_mut().map(|client| client.user.mark()).collect();
    let mut talkers = std::mem::take(&mut crowd.users);
    let mut listener = talkers.remove(0);
    let stop = Arc::new(AtomicBool::new(false));
    let talkers = crowd.start_talking(talkers, &stop);
    let mut writers = Vec::new();
    for (index, username) in WRITERS[..NODES].iter().enumerate() {
        let client = AckClient::go_online(fleet.address(index + 1)?, username, &name(index + 1)).await?;
        let to = [jid(WRITERS[(index + 1) % NODES])?, jid(WRITERS[NODES])?];
        writers.push(tokio::spawn(write(client, to, Arc::clone(&stop))));
    }

    for round in 0..from_env("HEARTH_CLUSTER_FAILOVERS", 2)? {
        wait_for_messages(&mut listener.user, MESSAGES).await?;
        let start_time = Instant::now();
        block_in_place(|| database.fail(round))?;
        wait_for_messages(&mut listener.user, MESSAGES)
            .await
            .with_context(|| format!("after fault {round}"))?;
        println!("fault {round}: room traffic resumed after {:.1?}", start_time.elapsed());
        block_in_place(|| database.repair(round))?;
    }
    wait_for_messages(&mut listener.user, MESSAGES).await?;
    stop.store(true, Ordering::Relaxed);

    crowd.users.push(listener);
    crowd.collect(Vec::new(), talkers).await?;
    crowd.expect_same_order(&marks).await?;
    crowd.expect_all_archived(&fleet)?;
    let mut deliveries = Deliveries::default();
    let mut clients = Vec::new();
    for writer in writers {
        let mut client = writer.await?;
        client.expect_acknowledged(TIMEOUT).await?;
        clients.push(client);
    }
    for mut client in clients {
        client.user.expect_connected().await?;
        deliveries.add_acknowledged(&mut client);
        deliveries.add_received(&mut client.user);
        client.user.log_out().await?;
    }
    let (acknowledged, duplicates) = deliveries.verify(&fleet, 1).await?;
    println!("{acknowledged} acknowledged chat messages delivered, {duplicates} duplicates");

    fleet.wait_members(NODES, TIMEOUT).await?;
    // A node gets a new ID when it restarts, is declared dead, or bootstraps or joins another Raft group.
    ensure!(node_ids(&fleet)? == nodes, "node IDs changed from {nodes:?}");
    ensure!(
        !(1..=NODES).any(|number| has_logged(&fleet, number, LOSS_WARNING)),
        "spurious data loss warning"
    );
    ensure!(
        !(1..=NODES).any(|number| has_logged(&fleet, number, "stopped sending heartbeats")),
        "spurious node failure warning"
    );
    fleet.finish()
}

async fn write(mut client: AckClient, recipients: [Jid; 2], stop: Arc<AtomicBool>) -> AckClient {
    while !stop.load(Ordering::Relaxed) {
        for to in &recipients {
            client.send_tracked(to).await;
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
    client
}

pub(crate) fn jid(name: &str) -> Result<Jid> {
    Ok(format!("{name}@{DOMAIN}").parse()?)
}

/// Returns the members' node IDs, after checking that all nodes agree on them.
pub(crate) fn node_ids(fleet: &Fleet) -> Result<Vec<Option<String>>> {
    let ids = |at| -> Result<Vec<_>> {
        let view = fleet.view(at)?;
        ensure!(view.members().len() == NODES, "n{at} sees {view:?}");
        Ok((1..=NODES).map(|number| view.id(&name(number))).collect())
    };
    let first = ids(1)?;
    for at in 2..=NODES {
        ensure!(ids(at)? == first, "n1 and n{at} see different members");
    }
    Ok(first)
}

pub(crate) fn has_logged(fleet: &Fleet, number: usize, text: &str) -> bool {
    let log = fleet
        .server(number)
        .and_then(|server| Ok(std::fs::read_to_string(server.home().log_file())?));
    log.is_ok_and(|log| log.contains(text))
}
