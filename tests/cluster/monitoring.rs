//! Checks that every node reports cluster-wide warnings and that metrics track the server's state.

use anyhow::{Context as _, Result, ensure};
use testkit::databases::Kind;
use tests::support::monitoring::{FAILING_BACKUP, certificate_settings, scrape, until, until_metric, until_warning};
use tokio::task::block_in_place;

use crate::{TIMEOUT, fleet::Fleet};

/// Waits until the metric `series` equals `expected` on every active node.
fn expect_metric_on_all(fleet: &Fleet, series: &str, expected: u32) -> Result<()> {
    block_in_place(|| {
        fleet
            .active()
            .try_for_each(|at| until_metric(fleet.server(at)?, series, expected))
    })
}

/// Waits until every active node lists a warning about `subject` that contains `words`.
fn expect_warning_on_all(fleet: &Fleet, subject: &str, words: &str) -> Result<()> {
    block_in_place(|| {
        fleet
            .active()
            .try_for_each(|at| until_warning(fleet.server(at)?, subject, words))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_certificate_and_node_warnings_appear_on_every_member() -> Result<()> {
    let mut fleet = Fleet::prepare(Kind::Postgres, 3).await?;
    let directory = tempfile::tempdir()?;
    for (variable, value) in FAILING_BACKUP {
        fleet.set(1, variable, value)?;
    }
    for (variable, value) in certificate_settings(directory.path(), 19)? {
        fleet.set(2, variable, &value)?;
    }
    // The first member becomes the leader, so it remains responsible for backups.
    fleet.restart(1)?;
    expect_warning_on_all(&fleet, "backup", "the last backup failed")?;
    expect_metric_on_all(&fleet, "hearth_cluster_enabled ", 0)?;
    fleet.enable(1)?;
    fleet.start_all()?;
    fleet.wait_members(3, TIMEOUT).await?;

    expect_warning_on_all(&fleet, "backup on n1", "the last backup failed")?;
    expect_warning_on_all(&fleet, "certificate on n2", "expires on")?;
    expect_metric_on_all(
        &fleet,
        r#"hearth_warnings{server="n1",subject="backup",severity="error"}"#,
        1,
    )?;
    expect_metric_on_all(&fleet, "hearth_cluster_members ", 3)?;
    expect_metric_on_all(&fleet, "hearth_cluster_link_up{", 2)?;
    for at in 1..=3 {
        until_metric(fleet.server(at)?, "hearth_cluster_senior ", u32::from(at == 1))?;
        until_metric(fleet.server(at)?, "hearth_backup_failed ", u32::from(at == 1))?;
    }

    // The self-test on n3 accepts a certificate that only n2 has, and the result is visible on n1.
    let n2 = format!(
        "https://localhost:{}",
        fleet
            .server(2)?
            .addresses()
            .http_tls
            .context("n2 has no HTTPS listener")?
            .port()
    );
    fleet.run(3, &["property", "set", "http.public_url", &n2])?;
    block_in_place(|| {
        until(|| {
            fleet.run(3, &["self-test"])?;
            let shown = fleet.run(1, &["self-test", "show"])?;
            ensure!(shown.contains(&format!("bytes to {n2}")), "{shown}");
            Ok(())
        })
    })?;

    fleet.kill(2);
    expect_warning_on_all(&fleet, "node n2", "no heartbeat since")?;
    expect_metric_on_all(
        &fleet,
        r#"hearth_warnings{server="n2",subject="server",severity="error"}"#,
        1,
    )?;
    expect_metric_on_all(&fleet, "hearth_cluster_members ", 2)?;
    expect_metric_on_all(&fleet, "hearth_cluster_failed_servers ", 1)?;
    // The failure warning must be the only remaining series that mentions the killed node.
    block_in_place(|| {
        until(|| {
            let page = scrape(fleet.server(3)?)?;
            ensure!(page.matches("\"n2\"").count() == 1, "{page}");
            Ok(())
        })
    })?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_track_activity_and_per_ip_limit_raises_warning() -> Result<()> {
    let mut fleet = Fleet::prepare(Kind::Sqlite, 1).await?;
    fleet.set(1, "HEARTH_PROPERTIES__CONNECTIONS__MAX_PER_IP", "2")?;
    fleet.set(1, "HEARTH_PROPERTIES__CONNECTIONS__UNLIMITED", "192.0.2.1")?;
    fleet.start_all()?;
    fleet.add_accounts(&["juliet", "romeo"])?;
    let mut juliet = fleet.go_online(1, "juliet").await?;
    juliet
        .send("<message to='romeo@localhost' type='chat'><body>offline</body></message>")
        .await;
    expect_metric_on_all(&fleet, "hearth_offline_messages_stored_total ", 1)?;
    let mut romeo = fleet.go_online(1, "romeo").await?;
    juliet.send_message_to(&mut romeo).await?;
    expect_metric_on_all(&fleet, "hearth_sessions ", 2)?;
    expect_metric_on_all(&fleet, "hearth_auth_successes_total{", 2)?;
    expect_metric_on_all(&fleet, "hearth_messages_total ", 2)?;
    // The offline message does not count toward delivery latency, because it was waiting for its recipient.
    expect_metric_on_all(&fleet, "hearth_message_delivery_seconds_count ", 1)?;

    romeo
        .send("<presence to='garden@conference.localhost/romeo'><x xmlns='http://jabber.org/protocol/muc'/></presence>")
        .await;
    expect_metric_on_all(&fleet, "hearth_muc_rooms ", 1)?;
    expect_metric_on_all(&fleet, "hearth_muc_occupants ", 1)?;

    // Each of the two sessions raises the limit by three, so the ninth connection exceeds it.
    let mut idle = Vec::new();
    for _ in 3..=9 {
        idle.push(tokio::net::TcpStream::connect(fleet.address(1)?).await?);
    }
    expect_warning_on_all(&fleet, "connections", "connections from 127.0.0.1 were rejected")?;
    romeo.log_out().await?;
    expect_metric_on_all(&fleet, "hearth_sessions ", 1)?;
    expect_metric_on_all(&fleet, "hearth_muc_rooms ", 0)?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_and_warnings_name_affected_node() -> Result<()> {
    let fleet = Fleet::start_cluster(Kind::Postgres, 2, &["juliet"]).await?;
    let juliet = fleet.go_online(2, "juliet").await?;
    ensure!(!fleet.run(1, &["session", "list"])?.contains("juliet"));
    let sessions = fleet.run(1, &["session", "list", "--all"])?;
    ensure!(sessions.trim_end().ends_with(" n2"), "{sessions}");
    juliet.log_out().await?;

    let jobs = fleet.run(1, &["job", "list"])?;
    ensure!(jobs.contains(" n1 ") || jobs.contains(" n2 "), "{jobs}");

    // The admin listener accepts no uploads.
    let admin = fleet.server(2)?.addresses().admin.context("n2 has no admin listener")?;
    fleet.run(2, &["property", "set", "http.public_url", &format!("http://{admin}")])?;
    block_in_place(|| {
        until(|| {
            fleet
                .run(2, &["self-test"])
                .err()
                .map(drop)
                .context("the self-test still passes")
        })
    })?;
    expect_warning_on_all(&fleet, "self-test on n2", "PUT")?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_manual_backup_warns_about_its_node_without_schedule() -> Result<()> {
    let mut fleet = Fleet::prepare(Kind::Postgres, 2).await?;
    for node in 1..=2 {
        fleet.set(node, "HEARTH_PROPERTIES__BACKUP__INTERVAL_DAYS", "0")?;
        fleet.set(node, "HEARTH_PROPERTIES__BACKUP__DIRECTORY", "/proc/none")?;
    }
    fleet.start_all()?;
    fleet.enable(1)?;
    fleet.wait_members(2, TIMEOUT).await?;

    let follower = if fleet.leader()? == 1 { 2 } else { 1 };
    ensure!(fleet.run(follower, &["backup", "now"]).is_err());
    expect_warning_on_all(&fleet, &format!("backup on n{follower}"), "/proc/none")?;
    fleet.finish()
}
