//! MariaDB server and client commands.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use testenv::Prerequisite;

use super::server::Instance;
use super::{Durability, mysql};

/// Lets the kernel decide when to flush. Otherwise, creating a table takes several disk syncs.
pub(super) const NO_SYNC: &str = "--innodb-flush-method=nosync";
/// Disables syncing for table definitions and the DDL log, which are written outside InnoDB.
const NO_DDL_SYNC: &str = "--debug-no-sync";
/// Keeps the full-text indexes of tests in memory. When InnoDB flushes this cache in the background, `MATCH` briefly
/// misses the entries that were in it, which would fail a test that searches right after indexing.
const NO_FULL_TEXT_FLUSH: &str = "--innodb-ft-cache-size=80000000";

/// Initializes the data directory if necessary and returns the command that runs the server.
pub(super) fn prepare(instance: &Instance, durability: Durability) -> Result<Command> {
    let data = format!("--datadir={}", instance.data.display());
    if !instance.has_data_file("mysql") {
        let mut install = instance.command(&binary_path("mariadb-install-db")?);
        install.args([
            "--no-defaults",
            "--auth-root-authentication-method=normal",
            "--skip-test-db",
        ]);
        install
            .args([
                "--skip-name-resolve",
                "--innodb-flush-log-at-trx-commit=0",
                NO_SYNC,
                NO_DDL_SYNC,
            ])
            .arg(&data)
            .arg(private_tmpdir(instance));
        Instance::run(install)?;
    }

    let mut server = server_command(&binary_path("mariadbd")?, instance, durability);
    if durability == Durability::Relaxed {
        server.arg(NO_DDL_SYNC);
    }
    Ok(server)
}

pub(super) fn binary_path(name: &str) -> Result<PathBuf> {
    Prerequisite::MariaDb.program(name)
}

/// Builds the server command with the options common to MariaDB and MySQL.
pub(super) fn server_command(program: &Path, instance: &Instance, durability: Durability) -> Command {
    let mut server = instance.command(program);
    server.args([
        "--no-defaults",
        "--max-connections=1000",
        "--table-definition-cache=4000",
        NO_FULL_TEXT_FLUSH,
    ]);
    match instance.port {
        Some(port) => server
            .arg(format!("--bind-address={}", instance.host()))
            .arg(format!("--port={port}")),
        None => server.arg("--skip-networking"),
    };
    if instance.network.is_some() {
        // A private network has no DNS server, so reverse lookups would stall logins.
        server.arg("--skip-name-resolve");
    }
    server.arg(format!("--datadir={}", instance.data.display()));
    server.arg(private_tmpdir(instance));
    server.arg(format!("--socket={}", socket(instance)));
    server.arg(format!("--pid-file={}", instance.directory.join("pid").display()));
    if durability == Durability::Relaxed {
        // Mode 2 writes the log on every commit but syncs it only once a second.
        server.args(["--innodb-flush-log-at-trx-commit=2", NO_SYNC]);
    }
    server
}

/// Returns the option that gives the server its own `tmpdir`. On startup, a server deletes all temporary tables in that
/// directory, even those of other instances.
pub(super) fn private_tmpdir(instance: &Instance) -> String {
    format!("--tmpdir={}", instance.directory.display())
}

/// Builds a command that succeeds if the server is accepting connections.
pub(super) fn ping(instance: &Instance) -> Result<Command> {
    let mut ping = Command::new(mysql::binary_path("mysqladmin").map_or_else(|| binary_path("mariadb-admin"), Ok)?);
    ping.args(["--no-defaults", "--user=root", "ping"])
        .arg(format!("--socket={}", socket(instance)));
    Ok(ping)
}

/// Builds a command that runs `sql` with the command-line client.
pub(super) fn client(instance: &Instance, sql: &str) -> Result<Command> {
    let mut client = Command::new(mysql::binary_path("mysql").map_or_else(|| binary_path("mariadb"), Ok)?);
    client.args([
        "--no-defaults",
        "--user=root",
        "--batch",
        "--skip-column-names",
        "--execute",
        sql,
    ]);
    client.arg(format!("--socket={}", socket(instance)));
    Ok(client)
}

pub(super) fn url(instance: &Instance) -> String {
    format!("mysql://root@localhost/mysql?socket={}", socket(instance))
}

pub(super) fn socket(instance: &Instance) -> String {
    instance.directory.join("socket").display().to_string()
}
