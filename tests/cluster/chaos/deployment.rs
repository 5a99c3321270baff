//! Implements the workload's faults with signals and dropped packets, and its commands with the CLI.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use nix::sys::signal::Signal;
use sim::{Command, Deployment, Fault, FeedEvent, Node, PASSWORD, Room, User};
use testkit::databases::{self, PostgresPair};
use tokio::task::block_in_place;

use super::{NODES, connector::MixedTransports};
use crate::{
    failover::free_ports,
    fleet::Fleet,
    net::Peer::{self, Database, Server},
    room_views::lift_limits,
};

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
const FEED: &str = "checker";

pub(super) struct Processes {
    fleet: Fleet,
    database: DatabaseServers,
    active_faults: Vec<Fault>,
    /// Nodes whose crash or shutdown has been healed. A node may fail to start without the database or its peers, so
    /// they stay down until no fault is active.
    pending_restarts: Vec<Node>,
    needs_new_standby: bool,
}

impl Processes {
    /// Needs no root, but supports neither network faults nor restarts.
    pub(super) async fn on_loopback() -> Result<Self> {
        let database = block_in_place(|| PostgresPair::start(free_ports()?))?;
        Self::start(
            Fleet::prepare_on(&database.url(), NODES)?,
            DatabaseServers::Replicated(Box::new(database)),
        )
        .await
    }

    pub(super) async fn on_postgres() -> Result<Self> {
        let mut fleet = Self::prepare_network()?;
        let pair = fleet.use_postgres_pair()?;
        Self::start(fleet, DatabaseServers::Replicated(Box::new(pair))).await
    }

    pub(super) async fn on_mysql() -> Result<Self> {
        let mut fleet = Self::prepare_network()?;
        let server = fleet.use_mysql()?;
        println!("database version {}", server.query("SELECT VERSION()")?);
        Self::start(fleet, DatabaseServers::Single(Box::new(server))).await
    }

    fn prepare_network() -> Result<Fleet> {
        let mut fleet = Fleet::prepare_on_network(NODES)?;
        for node in 1..=NODES {
            let address = fleet.net()?.address(Server(node));
            fleet.set(node, "HEARTH_HTTP__LISTEN", &format!("{address}:7070"))?;
        }
        Ok(fleet)
    }

    async fn start(mut fleet: Fleet, database: DatabaseServers) -> Result<Self> {
        fleet.start_all()?;
        lift_limits(&fleet)?;
        // Push notifications must not leave the machine.
        fleet.run(1, &["property", "set", "s2s.enabled", "false"])?;
        // The web clients speak plain HTTP, which counts as encrypted only from loopback or a trusted proxy.
        fleet.run(1, &["property", "set", "http.proxies", "10.201.0.0/16"])?;
        // All devices share one IP address, and those of revoked accounts keep trying to log in.
        fleet.run(
            1,
            &["property", "set", "connections.trusted", "127.0.0.1,10.201.0.0/16"],
        )?;
        fleet.run(
            1,
            &[
                "feed",
                "set",
                FEED,
                "--types",
                "message.sent,room.message",
                "--include-bodies",
            ],
        )?;
        fleet.form_cluster(&[]).await?;
        Ok(Self {
            fleet,
            database,
            active_faults: Vec::new(),
            pending_restarts: Vec::new(),
            needs_new_standby: false,
        })
    }

    /// Returns whether `fault` can be injected on a private network. The others occur only in simulation.
    pub(super) fn supports(fault: &Fault) -> bool {
        !matches!(
            fault,
            Fault::Delay(_)
                | Fault::FullLinks(_)
                | Fault::ClockJump { .. }
                | Fault::DatabaseSlow
                | Fault::DatabaseFull
                | Fault::UnknownCommits
        )
    }

    /// Like [`Self::supports`], for a database that cannot fail over.
    pub(super) fn supports_without_standby(fault: &Fault) -> bool {
        Self::supports(fault) && !matches!(fault, Fault::DatabaseFailover | Fault::ReplicationLag)
    }

    pub(super) fn connector(&self) -> Result<MixedTransports> {
        MixedTransports::new(&self.fleet)
    }

    pub(super) fn finish(self) -> Result<()> {
        self.fleet.finish()
    }

    fn restart_pending_nodes(&mut self) -> Result<()> {
        for node in self.pending_restarts.drain(..) {
            self.fleet.wait_for_exit(node)?;
        }
        // After an outage, commits hang until the standby has reconnected.
        if !self.needs_new_standby {
            self.database.wait_for_standby()?;
        }
        self.fleet.start_all()
    }

    fn has_account(&self, node: Node, user: User) -> Result<bool> {
        Ok(self
            .fleet
            .run(node, &["account", "list", "--json"])?
            .contains(&user.jid()))
    }

    fn has_room(&self, node: Node, room: Room) -> Result<bool> {
        Ok(self.fleet.run(node, &["room", "list", "--json"])?.contains(&room.jid()))
    }
}

impl Deployment for Processes {
    async fn inject(&mut self, fault: Fault) -> Result<()> {
        self.active_faults.push(fault);
        match fault {
            Fault::Crash(node) => self.fleet.kill(node),
            Fault::Shutdown(node) => self.fleet.server(node)?.signal(Signal::SIGTERM)?,
            Fault::Pause(node) => self.fleet.pause(node)?,
            Fault::Partition(_)
            | Fault::Isolation(_)
            | Fault::OneWayLoss(..)
            | Fault::Split(_)
            | Fault::DatabasePartition(_) => {
                for (from, to) in links_cut_by(fault) {
                    self.fleet.net()?.drop_packets(from, to)?;
                }
            }
            Fault::DatabaseOutage => self.database.primary().stop()?,
            Fault::DatabaseStall => self.database.primary().freeze()?,
            Fault::DatabaseFailover => self.database.primary().kill()?,
            Fault::ReplicationLag => self.database.pair()?.stop_replication()?,
            Fault::ClusteringDisabled => self.fleet.disable(1)?,
            _ => bail!("{fault:?} occurs only in simulation"),
        }
        Ok(())
    }

    async fn heal(&mut self, fault: Fault) -> Result<()> {
        self.active_faults.retain(|active| *active != fault);
        match fault {
            Fault::Crash(node) | Fault::Shutdown(node) => self.pending_restarts.push(node),
            Fault::Pause(node) => self.fleet.resume(node)?,
            Fault::Partition(_)
            | Fault::Isolation(_)
            | Fault::OneWayLoss(..)
            | Fault::Split(_)
            | Fault::DatabasePartition(_) => {
                let still_cut: Vec<_> = self.active_faults.iter().copied().flat_map(links_cut_by).collect();
                for (from, to) in links_cut_by(fault) {
                    if !still_cut.contains(&(from, to)) {
                        self.fleet.net()?.restore_packets(from, to)?;
                    }
                }
            }
            Fault::DatabaseOutage => self.database.primary().restart()?,
            Fault::DatabaseStall => self.database.primary().unfreeze()?,
            Fault::DatabaseFailover => {
                self.needs_new_standby = true;
                self.database.pair()?.promote()?;
            }
            Fault::ReplicationLag => self.needs_new_standby = true,
            Fault::ClusteringDisabled => self.fleet.enable(1)?,
            _ => bail!("{fault:?} occurs only in simulation"),
        }

        // A restart takes seconds, during which the history would still show any other fault as active.
        if matches!(fault, Fault::Crash(_) | Fault::Shutdown(_)) && self.active_faults.is_empty() {
            self.restart_pending_nodes()?;
        }
        Ok(())
    }

    async fn recover(&mut self) -> Result<()> {
        if !self.pending_restarts.is_empty() {
            self.restart_pending_nodes()?;
        }
        if std::mem::take(&mut self.needs_new_standby) {
            self.database.pair()?.rebuild_standby()?;
        }
        self.database.wait_for_standby()?;
        self.fleet.wait_members(NODES, RECOVERY_TIMEOUT).await
    }

    async fn administer(&mut self, node: Node, command: Command) -> Result<()> {
        // The CLI would hang, and delay the step that resumes the node.
        ensure!(!self.active_faults.contains(&Fault::Pause(node)), "n{node} is paused");

        let run = |arguments: &[&str]| self.fleet.run(node, arguments).map(drop);
        match command {
            Command::CreateAccount(user) if self.has_account(node, user)? => Ok(()),
            Command::CreateAccount(user) => {
                let arguments = ["account", "add", "--password-stdin", &user.jid()];
                self.fleet.run_with_input(node, &arguments, PASSWORD).map(drop)
            }
            Command::DeleteAccount(user) if !self.has_account(node, user)? => Ok(()),
            Command::DeleteAccount(user) => run(&["account", "delete", "--yes", &user.jid()]),
            Command::Lock(user) => run(&["account", "lock", &user.jid()]),
            Command::Unlock(user) => run(&["account", "unlock", &user.jid()]),
            Command::CreateRoom(room, _) if self.has_room(node, room)? => Ok(()),
            Command::CreateRoom(room, owner) => {
                let members_only = "--set=muc#roomconfig_membersonly=1";
                run(&["room", "create", &room.jid(), "--owner", &owner.jid(), members_only])
            }
        }
    }

    async fn read_feed(&mut self) -> Result<Vec<FeedEvent>> {
        FeedEvent::read_all(async |cursor: &str| {
            let arguments = ["feed", "read", FEED, "--json", "--wait", "5", "--after", cursor];
            let page = self.fleet.run(1, &arguments)?;
            Ok(serde_json::from_str(&page)?)
        })
        .await
    }
}

/// Returns the source and destination of each link on which `fault` drops packets.
fn links_cut_by(fault: Fault) -> Vec<(Peer, Peer)> {
    match fault {
        Fault::Partition(node) => links_across(|other| other == node),
        Fault::Split(last) => links_across(|node| node <= last),
        Fault::OneWayLoss(from, to) => vec![(Server(from), Server(to))],
        Fault::DatabasePartition(node) => vec![(Server(node), Database), (Database, Server(node))],
        Fault::Isolation(node) => [Fault::Partition(node), Fault::DatabasePartition(node)]
            .map(links_cut_by)
            .concat(),
        _ => Vec::new(),
    }
}

fn links_across(is_inside: impl Fn(Node) -> bool) -> Vec<(Peer, Peer)> {
    (1..=NODES)
        .flat_map(|from| (1..=NODES).map(move |to| (from, to)))
        .filter(|&(from, to)| is_inside(from) != is_inside(to))
        .map(|(from, to)| (Server(from), Server(to)))
        .collect()
}

enum DatabaseServers {
    Replicated(Box<PostgresPair>),
    Single(Box<databases::Server>),
}

impl DatabaseServers {
    fn primary(&mut self) -> &mut databases::Server {
        match self {
            Self::Replicated(pair) => pair.primary(),
            Self::Single(server) => server.as_mut(),
        }
    }

    fn pair(&mut self) -> Result<&mut PostgresPair> {
        match self {
            Self::Replicated(pair) => Ok(pair.as_mut()),
            Self::Single(_) => bail!("the database has no standby"),
        }
    }

    fn wait_for_standby(&mut self) -> Result<()> {
        match self {
            Self::Replicated(pair) => pair.wait_for_standby(),
            Self::Single(_) => Ok(()),
        }
    }
}
