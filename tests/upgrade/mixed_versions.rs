//! This version and 0.1.0 never serve the same database, whichever starts first.
//!
//! The default tier replays 0.1.0's writes to the node registry. To test against the real binary, run:
//!
//! `cargo xtask soak --from a5b0e247 mixed_versions`

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use testkit::databases::{self, Kind, TestDatabase};
use tests::support::process::Home;
use tests::support::tools;

use super::{SECRET_KEY, home, load};

/// Values of `cluster_node.status`.
const STANDALONE: u8 = 0;
const MEMBER: u8 = 2;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn startup_fails_until_0_1_0_has_stopped() -> Result<()> {
    for kind in Kind::ALL {
        let database = load(kind, &tools::source("upgrade/databases/0.1.0")).await?;
        register_0_1_0(&database, kind).await?;

        for status in [STANDALONE, MEMBER] {
            let message = startup_error_during_heartbeats(&database, kind, status).await?;
            ensure!(message.contains("old-node is running Hearth 0.1.0"), "{message}");
            // systemd restarts the service after this exit status.
            ensure!(message.contains("exit status: 1"), "{message}");
        }

        // A suspended node is indistinguishable from a crashed one, so the administrator must confirm that it has
        // exited.
        let silence = "UPDATE cluster_node SET heartbeat_at = heartbeat_at - 60000";
        database.execute(silence).await?;
        if !matches!(kind, Kind::Sqlite) {
            let confirmation = "DELETE FROM cluster_node WHERE id = 1";
            let message = startup_error(&home(&database)?)?;
            ensure!(message.contains(confirmation), "{message}");
            database.execute(confirmation).await?;
        }
        let migrated = database.execute("DELETE FROM clock_corrections").await;
        ensure!(migrated.is_err(), "{kind}: a rejected start changed the schema");

        home(&database)?.start().context(kind)?.stop()?;
        if matches!(kind, Kind::Sqlite) {
            // If the old node wakes up in another data directory, it blocks further starts.
            startup_error_during_heartbeats(&database, kind, STANDALONE).await?;
        }
    }
    Ok(())
}

/// 0.1.0 checks the schema, then registers, and only then accepts clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_0_1_0_cannot_register_after_concurrent_upgrade() -> Result<()> {
    for kind in Kind::ALL {
        let database = load(kind, &tools::source("upgrade/databases/0.1.0")).await?;
        home(&database)?.start()?.stop()?;

        let error = register_0_1_0(&database, kind).await.err().context(kind)?;
        let message = format!("{error:#}");
        ensure!(message.contains("stop_0_1_0_for_offline_upgrade"), "{message}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a build of 0.1.0"]
async fn real_0_1_0_and_this_version_exclude_each_other() -> Result<()> {
    let binary = PathBuf::from(std::env::var_os("HEARTH_EARLIER_BIN").context("HEARTH_EARLIER_BIN is not set")?);
    for (kind, is_clustered) in [
        (Kind::Sqlite, false),
        (Kind::Postgres, false),
        (Kind::Postgres, true),
        (Kind::Mysql, false),
        (Kind::Mysql, true),
    ] {
        println!("{kind}, clustered: {is_clustered}");
        let database = databases::fresh(kind).await?;
        let old = Home::in_cluster(1, database.url())?.with("HEARTH_SECRET_KEY", SECRET_KEY);
        let new = Home::in_cluster(2, database.url())?.with("HEARTH_SECRET_KEY", SECRET_KEY);

        let old = old.with_binary(Some(binary.clone())).start()?;
        if is_clustered {
            old.home().hearth(&["cluster", "enable"], "")?;
        }
        startup_error(&new)?;
        old.home().add_account("juliet", "wherefore art thou")?;

        let (old, _) = old.stop()?;
        let new = new.start()?;
        startup_error(&old)?;
        ensure!(new.home().hearth(&["account", "list"], "")?.contains("juliet"));
    }
    Ok(())
}

async fn register_0_1_0(database: &TestDatabase, kind: Kind) -> Result<()> {
    let link_key = match kind {
        Kind::Sqlite => "zeroblob(32)",
        Kind::Postgres => "decode(repeat('00', 32), 'hex')",
        Kind::Mysql => "REPEAT('0', 32)",
    };
    let now = now(kind);
    let insert = format!(
        "INSERT INTO cluster_node (id, server_key, name, addresses, version, protocol_min, protocol_max, link_key, \
         status, registered_at, heartbeat_at) \
         VALUES (1, 'old', 'old-node', '', '0.1.0', 1, 1, {link_key}, {STANDALONE}, {now}, {now})"
    );
    database.execute(&insert).await?;
    Ok(())
}

async fn startup_error_during_heartbeats(database: &TestDatabase, kind: Kind, status: u8) -> Result<String> {
    let now = now(kind);
    let heartbeat = format!("UPDATE cluster_node SET heartbeat_at = {now}, status = {status} WHERE id = 1");
    database.execute(&heartbeat).await?;

    let home = home(database)?;
    let mut starting = tokio::task::spawn_blocking(move || startup_error(&home));
    loop {
        if let Ok(message) = tokio::time::timeout(Duration::from_secs(2), &mut starting).await {
            return message?.context(kind);
        }
        database.execute(&heartbeat).await?;
    }
}

/// Runs a server that must fail with offline upgrade instructions, and returns its error message.
fn startup_error(home: &Home) -> Result<String> {
    let error = home
        .hearth(&["run"], "")
        .err()
        .context("the server started unexpectedly")?;
    let message = format!("{error:#}");
    // This version continues with "nodes", and 0.1.0 with "servers".
    ensure!(message.contains("offline upgrade: stop all 0.1.0 "), "{message}");
    Ok(message)
}

/// Returns a SQL expression for the database's current time in Unix milliseconds.
fn now(kind: Kind) -> &'static str {
    match kind {
        Kind::Sqlite => "unixepoch() * 1000",
        Kind::Postgres => "CAST(EXTRACT(EPOCH FROM clock_timestamp()) * 1000 AS bigint)",
        Kind::Mysql => "UNIX_TIMESTAMP() * 1000",
    }
}
