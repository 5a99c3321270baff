//! PostgreSQL server and client commands.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use testenv::Prerequisite;

use super::Durability;
use super::server::Instance;

/// Initializes the data directory if necessary and returns the command that runs the server.
pub(super) fn prepare(instance: &Instance, durability: Durability) -> Result<Command> {
    if !instance.has_data_file("PG_VERSION") {
        let mut initdb = instance.command(&binary_path("initdb")?);
        initdb
            .arg("-D")
            .arg(&instance.data)
            .args(["-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C.UTF-8"]);
        initdb.args(["--no-sync", "--no-instructions"]);
        Instance::run(initdb)?;
        if instance.network.is_some() {
            let rules = File::options().append(true).open(instance.data.join("pg_hba.conf"));
            writeln!(rules?, "host all,replication all samenet trust")?;
        }
    }

    let mut server = instance.command(&binary_path("postgres")?);
    server.arg("-D").arg(&instance.data).arg("-k").arg(&instance.directory);
    let address = instance.network.as_ref().map(|network| network.address.to_string());
    let address = address.or(instance.port.map(|_| "127.0.0.1".to_owned()));
    let addresses = format!("listen_addresses={}", address.unwrap_or_default());
    let mut settings = vec![addresses.as_str(), "shared_buffers=64MB"];
    match instance.port {
        // With the default type, a killed server would leak files in /dev/shm.
        Some(_) => settings.push("dynamic_shared_memory_type=mmap"),
        None => settings.push("max_connections=600"),
    }
    server.args(["-p", &port(instance)]);
    if durability == Durability::Relaxed {
        settings.extend(["fsync=off", "full_page_writes=off"]);
    }
    for setting in settings {
        server.args(["-c", setting]);
    }
    Ok(server)
}

/// Builds a command that succeeds if the server is accepting connections.
pub(super) fn ping(instance: &Instance) -> Result<Command> {
    let mut ping = Command::new(binary_path("pg_isready")?);
    ping.arg("-h")
        .arg(&instance.directory)
        .args(["-p", &port(instance), "-U", "postgres", "-d", "postgres"]);
    Ok(ping)
}

/// Builds a command that runs `sql` with `psql`.
pub(super) fn client(instance: &Instance, sql: &str) -> Result<Command> {
    let mut psql = Command::new(binary_path("psql")?);
    psql.arg("-h").arg(&instance.directory);
    psql.args([
        "-p",
        &port(instance),
        "-U",
        "postgres",
        "--no-psqlrc",
        "--no-align",
        "--tuples-only",
        "-c",
        sql,
    ]);
    Ok(psql)
}

fn port(instance: &Instance) -> String {
    instance.port.unwrap_or(5432).to_string()
}

pub(super) fn url(instance: &Instance) -> String {
    if let Some(port) = instance.port {
        return format!("postgres://postgres@{}:{port}/postgres", instance.host());
    }
    if let Some(network) = &instance.network {
        return format!("postgres://postgres@{}/postgres?sslmode=disable", network.address);
    }
    format!(
        "postgres://postgres@localhost/postgres?host={}",
        instance.directory.display()
    )
}

/// Copies the contents of a PostgreSQL database into an empty one. The source may remain in use during the copy.
pub fn copy_postgres(from: &str, to: &str) -> Result<()> {
    let mut dump = Command::new(binary_path("pg_dump")?)
        .arg(format!("--dbname={from}"))
        .stdout(Stdio::piped())
        .spawn()
        .context("failed to start pg_dump")?;
    let contents = dump.stdout.take().context("failed to capture pg_dump's stdout")?;
    let restore_status = Command::new(binary_path("psql")?)
        .args(["--quiet", "--no-psqlrc", "--set=ON_ERROR_STOP=1"])
        .arg(format!("--dbname={to}"))
        .stdin(contents)
        .stdout(Stdio::null())
        .status()
        .context("failed to start psql")?;
    let dump_status = dump.wait()?;
    ensure!(
        dump_status.success() && restore_status.success(),
        "pg_dump: {dump_status}, psql: {restore_status}"
    );
    Ok(())
}

/// Locates a binary in `HEARTH_TEST_POSTGRES_BIN` if that is set, otherwise on the search path.
pub(super) fn binary_path(name: &str) -> Result<PathBuf> {
    if let Some(directory) = std::env::var_os("HEARTH_TEST_POSTGRES_BIN") {
        return Ok(Path::new(&directory).join(name));
    }
    Prerequisite::Postgres.program(name)
}
