//! High-availability database setups: PostgreSQL replication, MariaDB Galera and the PgBouncer connection pooler.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::server::Instance;
use super::{Durability, Kind, Network, Server, mariadb, postgres};

/// A PostgreSQL primary with a synchronous standby.
pub struct PostgresPair {
    servers: [Server; 2],
    ports: [u16; 2],
    primary: usize,
}

impl PostgresPair {
    /// Starts both servers. The second is the primary, so clients cannot simply use the first host in the URL.
    pub fn start(ports: [u16; 2]) -> Result<Self> {
        let servers = [Server::start_on_port(ports[0])?, Server::start_on_port(ports[1])?];
        Self::replicate(servers, ports)
    }

    /// Like [`Self::start`], but listens in a private network instead of on the loopback address.
    pub fn start_in_network(ports: [u16; 2], network: &Network) -> Result<Self> {
        let start = |port| {
            let mut instance = Instance::on_port(Kind::Postgres, port)?;
            instance.network = Some(network.clone());
            Server::launch(Kind::Postgres, instance, Durability::Relaxed)
        };
        Self::replicate([start(ports[0])?, start(ports[1])?], ports)
    }

    fn replicate(servers: [Server; 2], ports: [u16; 2]) -> Result<Self> {
        let mut pair = Self {
            servers,
            ports,
            primary: 1,
        };
        pair.rebuild_standby()?;
        Ok(pair)
    }

    /// Returns a multi-host URL that lists both servers.
    #[must_use]
    pub fn url(&self) -> String {
        let [one, other] = self.ports;
        let host = self.servers[0].instance.host();
        format!("postgres://postgres@{host}:{one},{host}:{other}/postgres")
    }

    /// Returns the current primary's port.
    #[must_use]
    pub fn primary_port(&self) -> u16 {
        self.ports[self.primary]
    }

    /// Returns the current primary.
    pub fn primary(&mut self) -> &mut Server {
        &mut self.servers[self.primary]
    }

    /// Returns the standby, which after [`Self::promote`] is the former primary.
    pub fn standby(&mut self) -> &mut Server {
        &mut self.servers[1 - self.primary]
    }

    /// Disconnects the standby. The primary keeps accepting writes without replicating them.
    pub fn stop_replication(&mut self) -> Result<()> {
        set_parameter(self.primary(), "synchronous_standby_names", "")?;
        set_parameter(self.standby(), "primary_conninfo", "")?;
        self.primary().wait_for("SELECT COUNT(*) FROM pg_stat_replication", "0")
    }

    /// Promotes the standby to primary. The new primary runs without a standby.
    pub fn promote(&mut self) -> Result<()> {
        self.primary = 1 - self.primary;
        set_parameter(self.primary(), "synchronous_standby_names", "")?;
        self.primary().query("SELECT pg_promote()").map(drop)
    }

    /// Recreates the standby from a base backup of the primary and waits until replication is synchronous.
    pub fn rebuild_standby(&mut self) -> Result<()> {
        let port = self.primary_port().to_string();
        let standby = self.standby();
        standby.kill()?;
        let instance = &standby.instance;
        fs::remove_dir_all(&instance.data)?;
        let mut copy = instance.command(&postgres::binary_path("pg_basebackup")?);
        copy.args([
            "-h",
            &instance.host().to_string(),
            "-p",
            &port,
            "-U",
            "postgres",
            "--write-recovery-conf",
        ]);
        copy.args(["--checkpoint=fast", "--no-sync", "-D"]).arg(&instance.data);
        Instance::run(copy)?;
        standby.restart()?;
        set_parameter(self.primary(), "synchronous_standby_names", "*")?;
        self.wait_for_standby()
    }

    /// Waits until the standby is connected and synchronous.
    pub fn wait_for_standby(&mut self) -> Result<()> {
        self.primary()
            .wait_for("SELECT sync_state FROM pg_stat_replication", "sync")
    }
}

fn set_parameter(server: &Server, name: &str, value: &str) -> Result<()> {
    server.query(&format!("ALTER SYSTEM SET {name} = '{value}'"))?;
    server.query("SELECT pg_reload_conf()").map(drop)
}

/// Starts PgBouncer on `port`, proxying to the database on port `target`. `mode` is PgBouncer's pooling mode, such as
/// "session". The pool is kept small to force clients to share connections.
pub fn start_pgbouncer(port: u16, target: u16, mode: &str) -> Result<Server> {
    let pgbouncer = testenv::programs::find("pgbouncer")?;
    let instance = Instance::on_port(Kind::Postgres, port)?;
    let directory = instance.directory.display();
    let file = instance.directory.join("pgbouncer.ini");
    let size = if mode == "session" { 40 } else { 6 };
    let settings = format!(
        "[databases]\npostgres = host=127.0.0.1 port={target} user=postgres\n\
         [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir = {directory}\nauth_type = any\n\
         pool_mode = {mode}\ndefault_pool_size = {size}\nserver_round_robin = 1\n"
    );
    fs::write(&file, settings)?;
    let mut command = instance.command(&pgbouncer);
    command.arg(file);
    let mut server = Server::supervise(Kind::Postgres, instance, &command)?;
    server.restart()?;
    Ok(server)
}

/// A three-member MariaDB Galera cluster with a database named `hearth`.
pub struct Galera {
    servers: Vec<Server>,
    /// Each member's ports: client, replication, incremental state transfer (IST) and state snapshot transfer (SST).
    ports: [[u16; 4]; 3],
}

impl Galera {
    /// Starts the members one after another.
    pub fn start(ports: [[u16; 4]; 3]) -> Result<Self> {
        let mut galera = Self {
            servers: Vec::new(),
            ports,
        };
        for (member, [port, ..]) in ports.into_iter().enumerate() {
            let instance = Instance::on_port(Kind::Mysql, port)?;
            mariadb::prepare(&instance, Durability::Relaxed)?;
            let mut command = instance.command(&mariadb::binary_path("mariadbd")?);
            command.arg(format!(
                "--defaults-file={}",
                instance.directory.join("my.cnf").display()
            ));
            galera.servers.push(Server::supervise(Kind::Mysql, instance, &command)?);
            galera.start_member(member, member == 0)?;
        }
        galera.servers[0].query("CREATE DATABASE hearth")?;
        Ok(galera)
    }

    /// Returns a multi-host URL that lists all members.
    #[must_use]
    pub fn url(&self) -> String {
        let hosts = self.ports.map(|[port, ..]| format!("127.0.0.1:{port}"));
        format!("mysql://root@{}/hearth", hosts.join(","))
    }

    /// Returns the member at the given index (0 to 2).
    pub fn member(&mut self, member: usize) -> &mut Server {
        &mut self.servers[member]
    }

    /// Starts a member that was killed, and waits until it has caught up.
    pub fn restart(&mut self, member: usize) -> Result<()> {
        self.start_member(member, false)
    }

    fn start_member(&mut self, member: usize, bootstrap: bool) -> Result<()> {
        const STATE: &str = "SELECT variable_value FROM information_schema.global_status WHERE variable_name = 'wsrep_local_state_comment'";
        let [port, replication, ist_port, sst_port] = self.ports[member];
        let members = self
            .ports
            .map(|[_, replication, ..]| format!("127.0.0.1:{replication}"));
        let members = if bootstrap { String::new() } else { members.join(",") };
        let provider = galera_provider()?;
        let server = &mut self.servers[member];
        let instance = &server.instance;
        let directory = instance.directory.display();
        let data = instance.data.display();
        let socket = mariadb::socket(instance);
        let settings = format!(
            "[mysqld]\ndatadir = {data}\nsocket = {socket}\npid-file = {directory}/pid\ntmpdir = {directory}\n\
             bind-address = 127.0.0.1\nport = {port}\nskip-name-resolve\nbinlog_format = ROW\n\
             innodb_autoinc_lock_mode = 2\ninnodb_flush_log_at_trx_commit = 2\ninnodb_flush_method = nosync\n\
             innodb_log_file_size = 16M\nwsrep_on = ON\nwsrep_provider = {provider}\n\
             wsrep_cluster_address = gcomm://{members}\nwsrep_node_name = member{member}\n\
             wsrep_node_address = 127.0.0.1:{replication}\nwsrep_sst_receive_address = 127.0.0.1:{sst_port}\n\
             wsrep_provider_options = \"gmcast.listen_addr=tcp://127.0.0.1:{replication};\
             ist.recv_addr=127.0.0.1:{ist_port};gcache.size=16M;pc.recovery=false\"\n"
        );
        fs::write(instance.directory.join("my.cnf"), settings)?;
        server.restart()?;
        server.wait_for(STATE, "Synced")
    }
}

/// Finds the Galera library where Debian, Fedora and MariaDB's own packages put it.
fn galera_provider() -> Result<String> {
    ["lib/galera", "lib64/galera", "lib64/galera-4"]
        .into_iter()
        .map(|directory| format!("/usr/{directory}/libgalera_smm.so"))
        .find(|library| Path::new(library).exists())
        .context("Galera is not installed: run `cargo xtask test --full`")
}
