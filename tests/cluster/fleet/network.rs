//! Servers on a private network, each on a machine of its own.

use anyhow::{Context as _, Result};
use testkit::databases;
use tokio::task::block_in_place;

use super::{Fleet, Node, home};
use crate::net::{Net, Peer};

impl Fleet {
    /// Creates servers on a private network, each of them and the database with its own address. Does not start them.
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

    /// Starts servers on a private network that form one cluster, and makes these users contacts of each other.
    pub(crate) async fn start_cluster_on_network(count: usize, people: &[&str]) -> Result<Self> {
        let mut fleet = Self::prepare_on_network(count)?;
        fleet.begin(people).await?;
        Ok(fleet)
    }

    /// Starts all servers, forms a cluster and creates accounts that are contacts of each other.
    pub(crate) async fn begin(&mut self, people: &[&str]) -> Result<()> {
        self.start_all()?;
        self.add_accounts(people)?;
        self.form_cluster(people).await
    }

    /// Cuts the power of a machine: its connections get neither data nor a reset.
    pub(crate) fn power_off(&mut self, number: usize) -> Result<()> {
        self.net()?.unplug(number)?;
        self.kill(number);
        Ok(())
    }

    /// Restores the power of a machine and starts its server.
    pub(crate) fn power_on(&mut self, number: usize) -> Result<()> {
        block_in_place(|| self.net()?.plug(number))?;
        self.restart(number)
    }

    /// Cuts all connections between these servers and the others.
    pub(crate) fn partition(&self, side: &[usize]) -> Result<()> {
        self.each_across(side, Net::cut)
    }

    /// Restores these connections.
    pub(crate) fn heal_partition(&self, side: &[usize]) -> Result<()> {
        self.each_across(side, Net::heal)
    }

    fn each_across(&self, side: &[usize], change: impl Fn(&Net, Peer, Peer) -> Result<()>) -> Result<()> {
        for one in side {
            for other in (1..=self.size()).filter(|it| !side.contains(it)) {
                change(self.net()?, Peer::Server(*one), Peer::Server(other))?;
            }
        }
        Ok(())
    }

    /// The private network.
    pub(crate) fn net(&self) -> Result<&Net> {
        self.net.as_ref().context("the servers have no private network")
    }

    /// The database on that network.
    pub(crate) fn database(&mut self) -> Result<&mut databases::Server> {
        let net = self.net.as_mut();
        Ok(net.context("the database is another's")?.database())
    }
}
