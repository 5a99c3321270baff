//! MariaDB from Debian's package `mariadb-server`.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::server::Instance;
use super::{Durability, mysql};

pub(super) const SERVER: &str = "/usr/sbin/mariadbd";
/// Leaves the time of writing to disk to the kernel. Otherwise each new table waits for the disk several times.
pub(super) const NO_SYNC: &str = "--innodb-flush-method=nosync";

/// Creates the data directory. Returns the command that runs the server.
pub(super) fn prepare(instance: &Instance, durability: Durability) -> Result<Command> {
    ensure!(
        Path::new(SERVER).exists(),
        "MariaDB is not installed: apt-get install mariadb-server"
    );
    let data = format!("--datadir={}", instance.data.display());
    if !instance.has("mysql") {
        let mut install = instance.command(Path::new("mariadb-install-db"));
        install.args([
            "--no-defaults",
            "--auth-root-authentication-method=normal",
            "--skip-test-db",
        ]);
        install
            .args(["--skip-name-resolve", "--innodb-flush-log-at-trx-commit=0", NO_SYNC])
            .arg(&data)
            .arg(private_tmpdir(instance));
        Instance::run(install)?;
    }
    Ok(server_command(Path::new(SERVER), instance, durability))
}

/// The command that runs a server, with the options that MariaDB and MySQL share.
pub(super) fn server_command(program: &Path, instance: &Instance, durability: Durability) -> Command {
    let mut server = instance.command(program);
    server.args(["--no-defaults", "--max-connections=300"]);
    match instance.port {
        Some(port) => server.arg("--bind-address=127.0.0.1").arg(format!("--port={port}")),
        None => server.arg("--skip-networking"),
    };
    server.arg(format!("--datadir={}", instance.data.display()));
    server.arg(private_tmpdir(instance));
    server.arg(format!("--socket={}", socket(instance)));
    server.arg(format!("--pid-file={}", instance.directory.join("pid").display()));
    if durability == Durability::Relaxed {
        // 2: written at every commit, synced to disk once a second.
        server.args(["--innodb-flush-log-at-trx-commit=2", NO_SYNC]);
    }
    server
}

/// A starting server deletes all temporary tables in its `tmpdir`, including those of other servers.
pub(super) fn private_tmpdir(instance: &Instance) -> String {
    format!("--tmpdir={}", instance.directory.display())
}

/// The command that checks whether the server accepts connections.
pub(super) fn ping(instance: &Instance) -> Command {
    let mut ping = Command::new(mysql::program("mysqladmin").unwrap_or_else(|| "mariadb-admin".into()));
    ping.args(["--no-defaults", "--user=root", "ping"])
        .arg(format!("--socket={}", socket(instance)));
    ping
}

/// The command that runs statements.
pub(super) fn client(instance: &Instance, sql: &str) -> Command {
    let mut client = Command::new(mysql::program("mysql").unwrap_or_else(|| "mariadb".into()));
    client.args([
        "--no-defaults",
        "--user=root",
        "--batch",
        "--skip-column-names",
        "--execute",
        sql,
    ]);
    client.arg(format!("--socket={}", socket(instance)));
    client
}

pub(super) fn url(instance: &Instance) -> String {
    format!("mysql://root@localhost/mysql?socket={}", socket(instance))
}

pub(super) fn socket(instance: &Instance) -> String {
    instance.directory.join("socket").display().to_string()
}
