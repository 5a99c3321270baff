//! A running server that has the population's accounts, and how to start Hearth as one.

use crate::client::{Accounts, Security};
use crate::cluster::nodes::{Deployment, RunningNodes};
use crate::hearth::ServerSetup;
use crate::postgres::Postgres;
use crate::process::ServerProcesses;
use crate::workload::{Contacts, Population};
use anyhow::Context as _;
use std::any::Any;
use std::fmt;
use std::fs::File;
use std::io::BufWriter;
use std::net::SocketAddr;
use std::path::Path;

/// Name of the database that a server uses on PostgreSQL.
pub(crate) const DATABASE: &str = "xmpp";
/// Name of the office's shared group.
pub(crate) const GROUP: &str = "office";
/// Accounts per `hearth group member add`.
const MEMBERS_PER_COMMAND: usize = 500;

/// Hearth's properties for the workload, in addition to the rate limits that every benchmark lifts.
const PROPERTIES: [&str; 2] = ["c2s.tls_required = false", "connections.accepts_per_second = 0"];

/// A server under test, which is stopped on drop.
pub(crate) struct Server {
    pub(crate) identity: Identity,
    /// Client listeners that allow plaintext.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) processes: ServerProcesses,
    /// Owns the server's processes and files. Drop order matters: the server must exit before its database.
    pub(crate) _guard: Box<dyn Any>,
    pub(crate) postgres: Option<Postgres>,
}

/// Describes a server in the results.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) product: String,
    pub(crate) version: String,
    /// Where the server keeps its data, such as "SQLite".
    pub(crate) storage: String,
    /// Whether a client that logs in is sent all of its contacts' last PEP items (XEP-0163 §4.3.4). Otherwise the
    /// server omits those of offline contacts, and occasionally another.
    pub(crate) sends_all_pep: bool,
}

impl fmt::Display for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({})", self.product, self.storage)
    }
}

/// Changes to Hearth's configuration.
#[derive(Debug, clap::Args)]
pub(crate) struct HearthOptions {
    /// Set one of Hearth's properties, in TOML syntax, such as 'archive.default="never"'. May be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    property: Vec<String>,
}

impl Server {
    pub(crate) fn hearth_on_sqlite(
        binary: &Path,
        options: &HearthOptions,
        population: Population,
    ) -> anyhow::Result<Self> {
        let nodes = options.start(binary, population, None, 1)?;
        Self::hearth(nodes, "SQLite".to_owned(), None)
    }

    pub(crate) fn hearth_on_postgres(
        binary: &Path,
        options: &HearthOptions,
        population: Population,
        postgres: Postgres,
        node_count: usize,
    ) -> anyhow::Result<Self> {
        let url = postgres.create_database(DATABASE)?;
        let nodes = options.start(binary, population, Some(&url), node_count)?;
        let storage = match node_count {
            1 => "PostgreSQL".to_owned(),
            _ => format!("PostgreSQL ×{node_count}"),
        };
        Self::hearth(nodes, storage, Some(postgres))
    }

    fn hearth(nodes: RunningNodes, storage: String, postgres: Option<Postgres>) -> anyhow::Result<Self> {
        Ok(Self {
            identity: Identity {
                product: "Hearth".to_owned(),
                version: nodes.setups()[0].version()?,
                storage,
                sends_all_pep: true,
            },
            addresses: nodes.addresses(Security::Plain),
            processes: ServerProcesses {
                database: postgres.as_ref().map(Postgres::pid),
                ..nodes.processes()
            },
            _guard: Box::new(nodes),
            postgres,
        })
    }
}

impl HearthOptions {
    /// Starts `count` nodes on an empty database, or one node on SQLite, and provisions the population.
    pub(crate) fn start(
        &self,
        binary: &Path,
        population: Population,
        database: Option<&str>,
        count: usize,
    ) -> anyhow::Result<RunningNodes> {
        self.start_with(binary, population, database, count, |_| Ok(()))
    }

    /// Like [`Self::start`], but lets the caller `configure` each node first.
    pub(crate) fn start_with(
        &self,
        binary: &Path,
        population: Population,
        database: Option<&str>,
        count: usize,
        configure: impl Fn(&mut ServerSetup) -> anyhow::Result<()>,
    ) -> anyhow::Result<RunningNodes> {
        let setups = self.configure(binary, database, count, configure)?;
        let first = setups.first().context("there must be at least one node")?;
        let process = first.start()?;
        provision(first, population)?;
        drop(process);

        let url = database.map_or_else(|| first.sqlite_url(), str::to_owned);
        Deployment::new(setups, url).take_running()
    }

    /// Writes the configuration of `count` nodes, which the caller can `customize`.
    pub(crate) fn configure(
        &self,
        binary: &Path,
        database: Option<&str>,
        count: usize,
        customize: impl Fn(&mut ServerSetup) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<ServerSetup>> {
        let mut setups = Vec::new();
        for number in 1..=count {
            let mut setup = ServerSetup::build(binary, &format!("n{number}"), database)?;
            customize(&mut setup)?;
            for property in PROPERTIES.into_iter().chain(self.property.iter().map(String::as_str)) {
                setup.add_property(property)?;
            }
            setups.push(setup);
        }
        Ok(setups)
    }
}

/// Imports the population's accounts, rosters and shared group through a running node.
pub(crate) fn provision(node: &ServerSetup, population: Population) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("accounts.xml");
    population.export(&mut BufWriter::new(File::create(&file)?))?;
    node.import_accounts(&file)?;

    if population.contacts == Contacts::SharedGroup {
        let names = Accounts::default();
        let members: Vec<String> = (0..population.accounts).map(|account| names.user(account)).collect();
        node.run_command(&["group", "add", GROUP])?;
        for batch in members.chunks(MEMBERS_PER_COMMAND) {
            node.run_command(&["group", "member", "add", GROUP, &batch.join(" ")])?;
        }
        node.run_command(&["group", "share", "--with", "members", GROUP])?;
    }
    Ok(())
}
