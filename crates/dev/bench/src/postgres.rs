//! A temporary PostgreSQL server with default durability settings.

use crate::child::{self, Child};
use crate::ports::free_address;
use anyhow::{Context as _, ensure};
use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// System user created by the PostgreSQL package. The server will not run as root.
const USER: &str = "postgres";

/// Selects the fields of [`Statement`].
const STATISTICS: &str = r"
SELECT calls, rows, (total_exec_time * 1000)::bigint, regexp_replace(query, '\s+', ' ', 'g')
FROM pg_stat_statements JOIN pg_database ON pg_database.oid = dbid
WHERE datname <> current_database()
ORDER BY calls DESC, query";

/// Selects each table's name and the fields of [`TableSize`]. `query_to_xml` runs a query that is built per row.
const TABLE_SIZES: &str = "
SELECT relname,
       (xpath('//count/text()', query_to_xml('SELECT count(*) FROM ' || relid::regclass, false, false, '')))[1],
       pg_total_relation_size(relid)
FROM pg_stat_user_tables";

/// The size of one table.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TableSize {
    /// The exact number of live rows.
    pub(crate) rows: u64,
    /// Disk space, including indexes and dead rows.
    pub(crate) bytes: u64,
}

/// Totals for one SQL statement, as counted by PostgreSQL.
#[derive(Debug)]
pub(crate) struct Statement {
    pub(crate) calls: u64,
    /// Rows returned or changed.
    pub(crate) rows: u64,
    /// Wall time spent executing, which excludes planning.
    pub(crate) execution_time: Duration,
    /// The statement on one line, with placeholders for its constants.
    pub(crate) text: String,
}

/// A PostgreSQL instance in a temporary directory.
pub(crate) struct Postgres {
    address: SocketAddr,
    bin_dir: PathBuf,
    // Drop order matters: the server must exit before its files are deleted.
    child: Child,
    directory: TempDir,
}

impl Postgres {
    /// Initializes a data directory, starts the server and waits until it accepts connections.
    pub(crate) fn start() -> anyhow::Result<Self> {
        Self::start_with(&[])
    }

    /// Like [`Self::start`], but counts every statement with `pg_stat_statements`.
    pub(crate) fn start_with_statistics() -> anyhow::Result<Self> {
        let postgres = Self::start_with(&[
            "shared_preload_libraries=pg_stat_statements",
            "pg_stat_statements.track_utility=on",
        ])?;
        postgres.execute(USER, "CREATE EXTENSION pg_stat_statements")?;
        Ok(postgres)
    }

    fn start_with(settings: &[&str]) -> anyhow::Result<Self> {
        let bin_dir = find_bin_dir()?;
        let directory = tempfile::tempdir()?;
        change_owner(directory.path())?;
        let data = directory.path().join("data");
        let mut initdb = command(&bin_dir, "initdb", directory.path())?;
        initdb
            .arg("-D")
            .arg(&data)
            .args(["-U", USER, "-A", "trust", "-E", "UTF8", "--locale=C"])
            .stdout(Stdio::null());
        let status = initdb.status()?;
        ensure!(status.success(), "initdb failed: {status}");

        let address = free_address()?;
        let mut server = command(&bin_dir, "postgres", directory.path())?;
        server
            .arg("-D")
            .arg(&data)
            .args(["-c", "listen_addresses=127.0.0.1"])
            .args(settings.iter().flat_map(|setting| ["-c", setting]))
            .arg("-p")
            .arg(address.port().to_string())
            .arg("-k")
            .arg(directory.path())
            .stderr(Stdio::null());
        let mut child = Child::start(&mut server)?;
        child
            .wait_until(|| is_ready(&bin_dir, address))
            .context("PostgreSQL did not start")?;
        Ok(Self {
            address,
            bin_dir,
            child,
            directory,
        })
    }

    /// Returns the postmaster's PID.
    pub(crate) fn pid(&self) -> i32 {
        self.child.pid()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the URL of the default database.
    pub(crate) fn url(&self) -> String {
        self.database_url(USER)
    }

    /// Creates an empty database and returns its URL.
    pub(crate) fn create_database(&self, name: &str) -> anyhow::Result<String> {
        self.run_client("createdb", &[name])?;
        Ok(self.database_url(name))
    }

    /// Updates planner statistics for the default database without waiting for autovacuum.
    pub(crate) fn analyze(&self) -> anyhow::Result<()> {
        self.run_client("vacuumdb", &["--quiet", "--analyze", USER]).map(drop)
    }

    /// Discards the statement counts. Requires [`Self::start_with_statistics`].
    pub(crate) fn reset_statistics(&self) -> anyhow::Result<()> {
        self.execute(USER, "SELECT pg_stat_statements_reset()").map(drop)
    }

    /// Returns the statements that succeeded since the last reset, most frequent first.
    ///
    /// This covers every database except the default one, which these queries themselves use.
    pub(crate) fn statistics(&self) -> anyhow::Result<Vec<Statement>> {
        let parse = |line: &str| {
            let mut fields = line.splitn(4, '|');
            Some(Statement {
                calls: fields.next()?.parse().ok()?,
                rows: fields.next()?.parse().ok()?,
                execution_time: Duration::from_micros(fields.next()?.parse().ok()?),
                text: fields.next()?.to_owned(),
            })
        };
        let output = self.execute(USER, STATISTICS)?;
        let statements = output
            .lines()
            .map(|line| parse(line).with_context(|| format!("unexpected row from pg_stat_statements: {line}")));
        statements.collect()
    }

    /// Returns the size of every table in `database`, by name.
    pub(crate) fn table_sizes(&self, database: &str) -> anyhow::Result<BTreeMap<String, TableSize>> {
        let parse = |line: &str| {
            let mut fields = line.split('|');
            let name = fields.next()?.to_owned();
            let size = TableSize {
                rows: fields.next()?.parse().ok()?,
                bytes: fields.next()?.parse().ok()?,
            };
            Some((name, size))
        };
        let output = self.execute(database, TABLE_SIZES)?;
        let sizes = output
            .lines()
            .map(|line| parse(line).with_context(|| format!("unexpected table size: {line}")));
        sizes.collect()
    }

    /// Runs SQL in `database`, and returns one line per row with `|` between the columns.
    pub(crate) fn execute(&self, database: &str, sql: &str) -> anyhow::Result<String> {
        let arguments = ["--no-psqlrc", "--no-align", "--tuples-only", "--command", sql, database];
        self.run_client("psql", &arguments)
    }

    /// Writes `database` to `file`, which appears only once it is complete.
    pub(crate) fn dump(&self, database: &str, file: &Path) -> anyhow::Result<()> {
        let partial = file.with_added_extension("partial");
        let output = File::create(&partial).with_context(|| format!("failed to create {}", partial.display()))?;
        let mut client = self.client("pg_dump", &["--format=custom", "--compress=1", database])?;
        let status = client.stdout(output).status()?;
        ensure!(status.success(), "pg_dump failed: {status}");
        Ok(std::fs::rename(partial, file)?)
    }

    /// Loads a [dump](Self::dump) into the empty `database`.
    pub(crate) fn restore(&self, database: &str, file: &Path) -> anyhow::Result<()> {
        let mut client = self.client("pg_restore", &["--exit-on-error", "--dbname", database])?;
        let status = client.stdin(File::open(file)?).status()?;
        ensure!(status.success(), "pg_restore failed: {status}");
        Ok(())
    }

    fn run_client(&self, program: &str, arguments: &[&str]) -> anyhow::Result<String> {
        child::output(&mut self.client(program, arguments)?)
    }

    fn client(&self, program: &str, arguments: &[&str]) -> anyhow::Result<Command> {
        let mut client = command(&self.bin_dir, program, self.directory.path())?;
        client
            .args(["-h", "127.0.0.1", "-U", USER, "-p"])
            .arg(self.address.port().to_string())
            .args(arguments);
        Ok(client)
    }

    fn database_url(&self, name: &str) -> String {
        format!("postgres://{USER}@{}/{name}", self.address)
    }
}

/// Locates the directory that contains the PostgreSQL binaries.
fn find_bin_dir() -> anyhow::Result<PathBuf> {
    let mut directories = testenv::programs::host_directories().into_iter();
    directories
        .find(|directory| ["initdb", "vacuumdb"].iter().all(|name| directory.join(name).is_file()))
        .context(
            "PostgreSQL is not installed; install it, use an existing server with --postgres, or skip its trials \
             with --without-postgres",
        )
}

fn command(bin_dir: &Path, name: &str, directory: &Path) -> anyhow::Result<Command> {
    let mut command = child::command(&bin_dir.join(name), Some(USER))?;
    command.current_dir(directory).stdin(Stdio::null());
    Ok(command)
}

fn is_ready(bin_dir: &Path, address: SocketAddr) -> bool {
    let port = address.port().to_string();
    Command::new(bin_dir.join("pg_isready"))
        .args(["-q", "-h", "127.0.0.1", "-U", USER, "-p", &port])
        .status()
        .is_ok_and(|status| status.success())
}

/// Transfers ownership of `directory` to the PostgreSQL user if we are root.
fn change_owner(directory: &Path) -> anyhow::Result<()> {
    if nix::unistd::Uid::effective().is_root() {
        let user = nix::unistd::User::from_name(USER)?.with_context(|| format!("user {USER} not found"))?;
        chown(directory, Some(user.uid.as_raw()), Some(user.gid.as_raw()))?;
    }
    Ok(())
}
