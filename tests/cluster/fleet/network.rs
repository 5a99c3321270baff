//! Fleets on a private network, where each node runs on its own simulated machine.

use anyhow::{Context as _, Result};
use testkit::databases::{PostgresPair, Server};
use tokio::task::block_in_place;

use super::{Fleet, Node, home};
use crate::net::{Net, Peer};

impl Fleet {
    /// Creates stopped nodes on a private network. Each node and the database get their own IP address.
    pub(crate) fn prepare_on_network(count: usize) -> Result<Self> {
        let net = block_in_place(|| Net::start(count))?;
        let url = net.database_url();
        let node = |number| {
            let address = net.address(Peer::Server(number));
            let home = home(number, &url)?
                .with("HEARTH_C2S__LISTEN", &format!("{address}:5222"))
                .with("HEARTH_C2S__TLS_LISTEN", &format!("{address}:5223"))
                .with("HEARTH_ADMIN__LISTEN", &format!("{address}:9090"))
                .with_wrapper(net.enter_command(number));
            Ok(Node::new(number, home))
        };
        Ok(Self {
            nodes: (1..=count).map(node).collect::<Result<_>>()?,
            is_finished: false,
            net: Some(net),
            _database: None,
        })
    }

    /// Starts PostgreSQL with a synchronous standby on the private network, and points the stopped nodes at it.
    pub(crate) fn use_postgres_pair(&mut self) -> Result<PostgresPair> {
        let network = self.net()?.database_network();
        let pair = block_in_place(|| PostgresPair::start_in_network([5433, 5434], &network))?;
        self.set_database_url(&format!("{}?sslmode=disable", pair.url()))?;
        Ok(pair)
    }

    /// Starts MariaDB or MySQL on the private network, and points the stopped nodes at it.
    pub(crate) fn use_mysql(&mut self) -> Result<Server> {
        const PORT: u16 = 3306;
        let network = self.net()?.database_network();
        let host = network.address;
        let server = block_in_place(|| Server::start_mysql_in_network(PORT, network))?;
        server
            .query("CREATE DATABASE chat; CREATE USER hearth IDENTIFIED BY 'secret'; GRANT ALL ON chat.* TO hearth")?;
        self.set_database_url(&format!("mysql://hearth:secret@{host}:{PORT}/chat?ssl-mode=DISABLED"))?;
        Ok(server)
    }

    fn set_database_url(&mut self, url: &str) -> Result<()> {
        for node in 1..=self.size() {
            self.set(node, "HEARTH_DATABASE__URL", url)?;
        }
        Ok(())
    }

    /// Starts a cluster on a private network and creates the given users as mutual contacts.
    pub(crate) async fn start_cluster_on_network(count: usize, users: &[&str]) -> Result<Self> {
        let mut fleet = Self::prepare_on_network(count)?;
        fleet.bootstrap(users).await?;
        Ok(fleet)
    }

    /// Starts all nodes, creates the given users as mutual contacts and forms the cluster.
    pub(crate) async fn bootstrap(&mut self, users: &[&str]) -> Result<()> {
        self.start_all()?;
        self.add_accounts(users)?;
        self.form_cluster(users).await
    }

    /// Simulates a power loss: the node's connections go silent without a TCP reset.
    pub(crate) fn power_off(&mut self, number: usize) -> Result<()> {
        self.net()?.unplug(number)?;
        self.kill(number);
        Ok(())
    }

    /// Reconnects the machine and restarts its node.
    pub(crate) fn power_on(&mut self, number: usize) -> Result<()> {
        block_in_place(|| self.net()?.plug(number))?;
        self.restart(number)
    }

    /// Partitions the nodes in `side` from the rest.
    pub(crate) fn partition(&self, side: &[usize]) -> Result<()> {
        self.for_each_link_across(side, Net::cut)
    }

    /// Undoes `partition`.
    pub(crate) fn heal_partition(&self, side: &[usize]) -> Result<()> {
        self.for_each_link_across(side, Net::heal)
    }

    fn for_each_link_across(&self, side: &[usize], change: impl Fn(&Net, Peer, Peer) -> Result<()>) -> Result<()> {
        for one in side {
            for other in (1..=self.size()).filter(|it| !side.contains(it)) {
                change(self.net()?, Peer::Server(*one), Peer::Server(other))?;
            }
        }
        Ok(())
    }

    pub(crate) fn net(&self) -> Result<&Net> {
        self.net.as_ref().context("fleet has no private network")
    }
}
