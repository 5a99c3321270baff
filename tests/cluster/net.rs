//! A private network for fault injection, in which each node and the database attach to a switch (a Linux bridge)
//! through their own veth pair.
//!
//! The nodes, the database and the switch each live in an anonymous network namespace. Such a namespace disappears with
//! its last process, so nothing leaks however the test ends. Clients stay in the test's own namespace and attach
//! through one more veth pair. Packets are dropped silently by directing them to an unused MAC address.

use std::{
    io::{BufRead as _, BufReader},
    net::{IpAddr, Ipv4Addr, TcpListener},
    path::Path,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use anyhow::{Context as _, Result, bail, ensure};
use testkit::databases::{Durability, Network, Server};
use tests::support::child;

/// Available network numbers, used as the third octet of IP addresses.
const NETWORKS: std::ops::Range<u8> = 1..255;
/// Base of the ports that reserve network numbers, below the range of [`testenv::ports`].
const FIRST_LOCK_PORT: u16 = 17_700;
/// Timeout for the kernel to bring up a link, which gets slower as the number of links grows.
const PLUG_TIMEOUT_SECS: usize = 20;
/// Added to a node's number to form the last octet of its IP address.
const NODE_OCTET_BASE: u8 = 10;

/// An endpoint on the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Peer {
    /// The test process, which runs all clients.
    Clients,
    Database,
    /// A Hearth node, by 1-based number.
    Server(usize),
}

use Peer::{Clients, Database};

/// A private network with a running database and one namespace per node.
pub(crate) struct Net {
    number: u8,
    database: Server,
    switch: Namespace,
    database_namespace: Namespace,
    nodes: Vec<Namespace>,
    _reservation: TcpListener,
}

/// A network namespace, and the idle process that keeps it alive.
struct Namespace {
    process: Child,
}

impl Net {
    pub(crate) fn start(nodes: usize) -> Result<Self> {
        let (number, reservation) = reserve_number()?;
        let switch = Namespace::create()?;
        let database_namespace = Namespace::create()?;
        let nodes: Vec<_> = (0..nodes).map(|_| Namespace::create()).collect::<Result<_>>()?;
        switch
            .ip("link set lo up\nlink add switch type bridge forward_delay 0 mcast_snooping 0\nlink set switch up")?;
        plug_in_clients(number, &switch)?;
        plug_in(number, &switch, Database, &database_namespace)?;
        for (index, namespace) in nodes.iter().enumerate() {
            plug_in(number, &switch, Peer::Server(index + 1), namespace)?;
        }
        let network = database_network(number, &database_namespace);
        Ok(Self {
            number,
            database: Server::start_in_network(Durability::Relaxed, network)?,
            switch,
            database_namespace,
            nodes,
            _reservation: reservation,
        })
    }

    pub(crate) fn address(&self, peer: Peer) -> Ipv4Addr {
        address(self.number, peer)
    }

    /// Returns the network settings for additional database servers. Port 5432 is already in use.
    pub(crate) fn database_network(&self) -> Network {
        database_network(self.number, &self.database_namespace)
    }

    pub(crate) fn database_url(&self) -> String {
        self.database.url()
    }

    /// Returns the command prefix that runs a program in a node's namespace.
    pub(crate) fn enter_command(&self, node: usize) -> Vec<String> {
        self.nodes[node - 1].enter_command()
    }

    /// Drops all packets in one direction.
    pub(crate) fn drop_packets(&self, from: Peer, to: Peer) -> Result<()> {
        self.set_neighbor_entry(from, to, BLACKHOLE_MAC, "permanent")
    }

    /// Undoes `drop_packets`.
    pub(crate) fn restore_packets(&self, from: Peer, to: Peer) -> Result<()> {
        self.set_neighbor_entry(from, to, &mac_address(self.number, to), "reachable")
    }

    fn set_neighbor_entry(&self, from: Peer, to: Peer, mac: &str, state: &str) -> Result<()> {
        let namespace = match from {
            Database => &self.database_namespace,
            Peer::Server(number) => &self.nodes[number - 1],
            Clients => unreachable!("the clients are outside of the private network"),
        };
        namespace.ip(&format!(
            "neigh replace {} lladdr {mac} dev eth0 nud {state}",
            self.address(to)
        ))
    }

    /// Drops all packets between two endpoints, in both directions.
    pub(crate) fn cut(&self, one: Peer, other: Peer) -> Result<()> {
        self.drop_packets(one, other)?;
        self.drop_packets(other, one)
    }

    /// Undoes `cut`.
    pub(crate) fn heal(&self, one: Peer, other: Peer) -> Result<()> {
        self.restore_packets(one, other)?;
        self.restore_packets(other, one)
    }

    /// Takes a node's link down.
    pub(crate) fn unplug(&self, node: usize) -> Result<()> {
        self.switch.ip(&format!("link set {} down", port(Peer::Server(node))))
    }

    /// Brings a node's link back up and waits until it can reach the database.
    pub(crate) fn plug(&self, node: usize) -> Result<()> {
        self.switch.ip(&format!("link set {} up", port(Peer::Server(node))))?;
        let probe = format!("exec 3<>/dev/tcp/{}/5432", self.address(Database));
        for _ in 0..PLUG_TIMEOUT_SECS {
            let mut probing = self.nodes[node - 1].command();
            probing.args(["timeout", "1", "bash", "-c", &probe]);
            if probing.stderr(Stdio::null()).status()?.success() {
                return Ok(());
            }
        }
        bail!("database is unreachable after bringing the link up")
    }

    /// Returns the network number, which is unique on this machine.
    pub(crate) fn number(&self) -> u8 {
        self.number
    }

    /// Bind-mounts `configuration` over a node's `/etc/resolv.conf`.
    pub(crate) fn set_resolv_conf(&self, node: usize, configuration: &Path) -> Result<()> {
        let mut mount = self.nodes[node - 1].command();
        mount.args(["mount", "--bind"]).arg(configuration);
        child::run(mount.arg("/etc/resolv.conf"), "")?;
        Ok(())
    }
}

fn database_network(net: u8, namespace: &Namespace) -> Network {
    Network {
        enter_command: namespace.enter_command(),
        address: IpAddr::V4(address(net, Database)),
    }
}

/// An unassigned MAC address. The switch floods frames for it to all ports, where they are ignored.
const BLACKHOLE_MAC: &str = "02:ff:ff:ff:ff:ff";

/// Returns the last octet of an endpoint's IP and MAC addresses.
fn last_octet(peer: Peer) -> u8 {
    match peer {
        Clients => 1,
        Database => 2,
        Peer::Server(number) => NODE_OCTET_BASE + u8::try_from(number).expect("node number fits in an octet"),
    }
}

fn address(net: u8, peer: Peer) -> Ipv4Addr {
    Ipv4Addr::new(10, 201, net, last_octet(peer))
}

fn mac_address(net: u8, peer: Peer) -> String {
    format!("02:00:00:00:{net:02x}:{:02x}", last_octet(peer))
}

/// Returns the interface name for the switch side of an endpoint's veth pair.
fn port(peer: Peer) -> String {
    format!("port{}", last_octet(peer))
}

fn plug_in(net: u8, switch: &Namespace, peer: Peer, namespace: &Namespace) -> Result<()> {
    let port = port(peer);
    let mac = mac_address(net, peer);
    let address = address(net, peer);
    switch.ip(&format!(
        "link add {port} type veth peer name eth0 netns {}\nlink set {port} master switch up",
        namespace.process.id()
    ))?;
    namespace.ip(&format!(
        "link set lo up\nlink set eth0 address {mac}\naddress add {address}/24 dev eth0\n\
         link set eth0 up\nroute add default dev eth0"
    ))
}

/// Returns the interface name for the outer side of the clients' veth pair.
fn client_interface(net: u8) -> String {
    format!("hearth{net}")
}

/// Attaches the clients. The kernel deletes both ends of the veth pair when the switch's namespace is destroyed.
fn plug_in_clients(net: u8, switch: &Namespace) -> Result<()> {
    let port = port(Clients);
    let mac = mac_address(net, Clients);
    let address = address(net, Clients);
    let name = client_interface(net);
    run_ip(
        Command::new("ip"),
        &format!(
            "link add {name} address {mac} type veth peer name {port} netns {}\n\
             address add {address}/24 dev {name}\nlink set {name} up",
            switch.process.id()
        ),
    )?;
    switch.ip(&format!("link set {port} master switch up"))
}

/// Reserves a network number among parallel test processes. The lock is a listener on a port derived from the number,
/// which the kernel releases when the process exits.
fn reserve_number() -> Result<(u8, TcpListener)> {
    static STARTED: AtomicU32 = AtomicU32::new(0);
    // Start each search in this process at a different number.
    let begin = std::process::id().wrapping_add(STARTED.fetch_add(1, Ordering::Relaxed)) % u32::from(NETWORKS.end);
    let mut numbers = NETWORKS.cycle().skip(begin.try_into()?).take(NETWORKS.len());
    let reservation = numbers.find_map(|number| {
        // The client interface can briefly outlive its network.
        if Path::new(&format!("/sys/class/net/{}", client_interface(number))).exists() {
            return None;
        }
        let lock = TcpListener::bind((Ipv4Addr::LOCALHOST, FIRST_LOCK_PORT + u16::from(number)));
        Some((number, lock.ok()?))
    });
    reservation.context("no free network number")
}

impl Namespace {
    fn create() -> Result<Self> {
        let mut process = Command::new("unshare")
            .args(["--net", "--mount", "sh", "-c", "echo made; read -r line"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("failed to start unshare (util-linux)")?;
        let mut line = String::new();
        let output = process.stdout.take().context("stdout is not piped")?;
        BufReader::new(output).read_line(&mut line)?;
        let namespace = Self { process };
        ensure!(line.trim() == "made", "creating a network namespace requires root");
        Ok(namespace)
    }

    fn enter_command(&self) -> Vec<String> {
        let target = self.process.id().to_string();
        ["nsenter", "--target", &target, "--net", "--mount", "--"]
            .map(str::to_owned)
            .to_vec()
    }

    fn command(&self) -> Command {
        let words = self.enter_command();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command
    }

    /// Runs `ip` commands in the namespace.
    fn ip(&self, commands: &str) -> Result<()> {
        let mut command = self.command();
        command.arg("ip");
        run_ip(command, commands)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn run_ip(mut ip: Command, commands: &str) -> Result<()> {
    child::run(ip.args(["-batch", "-"]), &format!("{commands}\n")).with_context(|| commands.to_owned())?;
    Ok(())
}
