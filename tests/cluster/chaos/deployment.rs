//! Implements the workload's faults with signals and dropped packets, and its commands with the CLI.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use nix::sys::signal::Signal;
use serde_json::Value;
use sim::{Command, Connector, DOMAIN, Deployment, Fault, FeedEvent, Node, PASSWORD, User};
use testkit::{databases::PostgresPair, insecure_tls};
use tokio::{net::TcpStream, task::block_in_place};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::NODES;
use crate::{
    failover::free_ports,
    fleet::Fleet,
    net::Peer::{Database, Server},
    room_views::lift_limits,
};

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
const FEED: &str = "checker";

pub(super) struct Processes {
    fleet: Fleet,
    database: PostgresPair,
    has_failed_over: bool,
}

impl Processes {
    /// Needs no root, but supports neither network faults nor restarts.
    pub(super) async fn on_loopback() -> Result<Self> {
        let database = block_in_place(|| PostgresPair::start(free_ports()?))?;
        Self::start(Fleet::prepare_on(&database.url(), NODES)?, database).await
    }

    pub(super) async fn on_private_network() -> Result<Self> {
        let mut fleet = Fleet::prepare_on_network(NODES)?;
        let network = fleet.net()?.database_network();
        let database = block_in_place(|| PostgresPair::start_in_network([5433, 5434], &network))?;
        for node in 1..=NODES {
            fleet.set(
                node,
                "HEARTH_DATABASE__URL",
                &format!("{}?sslmode=disable", database.url()),
            )?;
        }
        Self::start(fleet, database).await
    }

    async fn start(mut fleet: Fleet, database: PostgresPair) -> Result<Self> {
        fleet.start_all()?;
        lift_limits(&fleet)?;
        // Push notifications must not leave the machine.
        fleet.run(1, &["property", "set", "s2s.enabled", "false"])?;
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
            has_failed_over: false,
        })
    }

    pub(super) fn connector(&self) -> Result<DirectTls> {
        Ok(DirectTls {
            addresses: (1..=NODES)
                .map(|node| self.fleet.address(node))
                .collect::<Result<_>>()?,
            tls: Arc::new(insecure_tls::client_config()).into(),
        })
    }

    pub(super) fn finish(self) -> Result<()> {
        self.fleet.finish()
    }

    fn has_account(&self, node: Node, user: User) -> Result<bool> {
        Ok(self
            .fleet
            .run(node, &["account", "list", "--json"])?
            .contains(&user.jid()))
    }
}

impl Deployment for Processes {
    async fn inject(&mut self, fault: Fault) -> Result<()> {
        let fleet = &mut self.fleet;
        match fault {
            Fault::Crash(node) => fleet.kill(node),
            Fault::Shutdown(node) => fleet.server(node)?.signal(Signal::SIGTERM)?,
            Fault::Pause(node) => fleet.pause(node)?,
            Fault::Partition(node) => fleet.partition(&[node])?,
            Fault::Isolation(node) => {
                fleet.partition(&[node])?;
                fleet.net()?.cut(Server(node), Database)?;
            }
            Fault::OneWayLoss(from, to) => fleet.net()?.drop_packets(Server(from), Server(to))?,
            Fault::DatabasePartition(node) => fleet.net()?.cut(Server(node), Database)?,
            Fault::DatabaseOutage => self.database.primary().stop()?,
            Fault::DatabaseStall => self.database.primary().freeze()?,
            Fault::DatabaseFailover => self.database.primary().kill()?,
            Fault::ClusteringDisabled => fleet.disable(1)?,
        }
        Ok(())
    }

    async fn heal(&mut self, fault: Fault) -> Result<()> {
        let fleet = &mut self.fleet;
        match fault {
            Fault::Crash(node) => fleet.restart(node),
            Fault::Shutdown(node) => {
                fleet.wait_for_exit(node)?;
                fleet.restart(node)
            }
            Fault::Pause(node) => fleet.resume(node),
            Fault::Partition(node) => fleet.heal_partition(&[node]),
            Fault::Isolation(node) => {
                fleet.heal_partition(&[node])?;
                fleet.net()?.heal(Server(node), Database)
            }
            Fault::OneWayLoss(from, to) => fleet.net()?.restore_packets(Server(from), Server(to)),
            Fault::DatabasePartition(node) => fleet.net()?.heal(Server(node), Database),
            Fault::DatabaseOutage => self.database.primary().restart(),
            Fault::DatabaseStall => self.database.primary().unfreeze(),
            Fault::DatabaseFailover => {
                self.has_failed_over = true;
                self.database.promote()
            }
            Fault::ClusteringDisabled => fleet.enable(1),
        }
    }

    async fn recover(&mut self) -> Result<()> {
        if std::mem::take(&mut self.has_failed_over) {
            self.database.rebuild_standby()?;
        }
        self.database.wait_for_standby()?;
        self.fleet.wait_members(NODES, RECOVERY_TIMEOUT).await
    }

    async fn administer(&mut self, node: Node, command: Command) -> Result<()> {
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
            Command::CreateRoom(room, owner) => {
                let members_only = "--set=muc#roomconfig_membersonly=1";
                run(&["room", "create", &room.jid(), "--owner", &owner.jid(), members_only])
            }
        }
    }

    async fn read_feed(&mut self) -> Result<Vec<FeedEvent>> {
        let text = |value: &Value| value.as_str().map(str::to_owned).context("the feed omitted a field");
        let mut events = Vec::new();
        let mut cursor = "0".to_owned();
        loop {
            let output = self
                .fleet
                .run(1, &["feed", "read", FEED, "--json", "--wait", "5", "--after", &cursor])?;
            let page: Value = serde_json::from_str(&output)?;
            let entries = page["events"].as_array().context("the feed returned no list")?;
            if entries.is_empty() {
                return Ok(events);
            }
            for entry in entries {
                events.push(FeedEvent {
                    id: text(&entry["id"])?,
                    body: text(&entry["content"]["body"])?,
                });
            }
            cursor = text(&page["cursor"])?;
        }
    }
}

#[derive(Clone)]
pub(super) struct DirectTls {
    addresses: Vec<SocketAddr>,
    tls: TlsConnector,
}

impl Connector for DirectTls {
    type Stream = TlsStream<TcpStream>;

    fn nodes(&self) -> usize {
        self.addresses.len()
    }

    async fn connect(&self, node: Node) -> io::Result<Self::Stream> {
        let socket = TcpStream::connect(self.addresses[node - 1]).await?;
        socket.set_nodelay(true)?;
        self.tls
            .connect(DOMAIN.try_into().map_err(io::Error::other)?, socket)
            .await
    }
}
