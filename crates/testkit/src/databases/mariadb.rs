//! MariaDB from Debian's package `mariadb-server`.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::Durability;
use super::server::Instance;

pub(super) const SERVER: &str = "/usr/sbin/mariadbd";
/// Leaves the time of writing to disk to the kernel. Otherwise each new table waits for the disk several times.
const NO_SYNC: &str = "--innodb-flush-method=nosync";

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
            .arg(&data);
        Instance::run(install)?;
    }
    let mut server = instance.command(Path::new(SERVER));
    server
        .args([
            "--no-defaults",
            "--skip-networking",
            "--skip-log-bin",
            "--max-connections=300",
        ])
        .arg(&data);
    server.arg(format!("--socket={}", socket(instance)));
    server.arg(format!("--pid-file={}", instance.directory.join("pid").display()));
    if durability == Durability::Relaxed {
        // 2: written at every commit, synced to disk once a second.
        server.args(["--innodb-flush-log-at-trx-commit=2", NO_SYNC]);
    }
    Ok(server)
}

/// The command that checks whether the server accepts connections.
pub(super) fn ping(instance: &Instance) -> Command {
    let mut ping = Command::new("mariadb-admin");
    ping.args(["--no-defaults", "--user=root", "ping"])
        .arg(format!("--socket={}", socket(instance)));
    ping
}

/// The command that runs statements.
pub(super) fn client(instance: &Instance, sql: &str) -> Command {
    let mut client = Command::new("mariadb");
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
