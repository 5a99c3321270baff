//! Connection usage and statements per login, measured against PostgreSQL with its default limits.

use anyhow::{Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use testkit::databases::{Server, start_pgbouncer};
use tests::support::ports;
use tokio::task::block_in_place;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    tokens,
    user::{TestUser, all_exchange_messages, make_contacts},
};

const CONCURRENT_LOGINS: usize = 24;
/// Time to wait for batched writes to be flushed.
const FLUSH_DELAY: std::time::Duration = std::time::Duration::from_secs(2);

/// Starts PostgreSQL and returns it with the URL for an unprivileged role, as the manual recommends. `limit` is that
/// role's connection limit.
fn start_postgres(limit: i32) -> Result<(Server, String)> {
    block_in_place(|| {
        let server = Server::start_on_port(ports::reserve()?)?;
        server.query(&format!("CREATE ROLE hearth LOGIN CONNECTION LIMIT {limit}"))?;
        server.query("CREATE DATABASE hearth OWNER hearth")?;
        let url = server.url().replace("postgres@", "hearth@");
        Ok((server, format!("{}hearth", url.trim_end_matches("postgres"))))
    })
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("user{number}")).collect()
}

/// Logs each user in (including roster fetch and initial presence) and out again. `shift` rotates the assignment of
/// users to nodes.
async fn log_in_and_out(fleet: &Fleet, names: &[&str], shift: usize) -> Result<()> {
    let cycle = async |(index, name): (usize, &&str)| {
        fleet
            .go_online((index + shift) % fleet.size() + 1, name)
            .await?
            .log_out()
            .await
    };
    stream::iter(names.iter().enumerate())
        .map(cycle)
        .buffer_unordered(CONCURRENT_LOGINS)
        .try_collect()
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twelve_nodes_fit_default_postgresql_limits() -> Result<()> {
    let (database, url) = start_postgres(-1)?;
    let mut fleet = Fleet::prepare_on(&url, 12)?;
    fleet.start_all()?;
    let names = names(96);
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    fleet.add_accounts(&names)?;
    // `cluster enable` stops waiting after ten seconds, which twelve nodes on one busy machine can exceed.
    fleet.set_enabled(1, true)?;
    fleet.wait_members(12, 2 * TIMEOUT).await?;
    log_in_and_out(&fleet, &names, 0).await?;
    all_exchange_messages(&mut fleet.log_in_all(&names[..12]).await?).await?;
    let log = database.log();
    ensure!(!log.contains("FATAL:  remaining") && !log.contains("too many"), "{log}");
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_respects_max_connections() -> Result<()> {
    let (database, url) = start_postgres(6)?;
    let mut fleet = Fleet::prepare_on(&url, 1)?;
    fleet.set(1, "HEARTH_DATABASE__MAX_CONNECTIONS", "6")?;
    fleet.start_all()?;
    let names = names(48);
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    fleet.add_accounts(&names)?;
    fleet.enable(1)?;
    log_in_and_out(&fleet, &names, 0).await?;
    all_exchange_messages(&mut fleet.log_in_all(&names[..2]).await?).await?;
    let directory = tempfile::tempdir()?;
    fleet.run(1, &["backup", &directory.path().join("copy").to_string_lossy()])?;
    ensure!(!database.log().contains("too many"), "{}", database.log());
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn startup_failure_reports_database_error() -> Result<()> {
    let (_database, url) = start_postgres(0)?;
    let mut fleet = Fleet::prepare_on(&url, 1)?;
    fleet.set(1, "HEARTH_DATABASE__WAIT_SECS", "0")?;
    let error = format!(
        "{:#}",
        fleet.start_all().expect_err("the role's connection limit is zero")
    );
    ensure!(error.contains("too many connections for role"), "{error}");
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pgbouncer_session_pooling_keeps_prepared_statements() -> Result<()> {
    let port = ports::reserve()?;
    let database = block_in_place(|| Server::start_on_port(port))?;
    log_statements(&database)?;
    let pooler = block_in_place(|| start_pgbouncer(ports::reserve()?, port, "session"))?;
    let mut fleet = Fleet::prepare_on(&format!("{}?pooling=session", pooler.url()), 2)?;
    fleet.start_all()?;
    let names = ["romeo", "juliet"];
    fleet.add_accounts(&names)?;
    fleet.form_cluster(&names).await?;
    let mut users: Vec<TestUser> = fleet.log_in_all(&names).await?;
    all_exchange_messages(&mut users).await?;
    ensure!(database.log().contains("execute sqlx_s_"), "no statement was prepared");
    fleet.finish()
}

fn log_statements(database: &Server) -> Result<()> {
    database.query("ALTER SYSTEM SET log_statement = 'all'")?;
    database.query("SELECT pg_reload_conf()").map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_login_runs_at_most_four_statements() -> Result<()> {
    let (database, url) = start_postgres(-1)?;
    let mut fleet = Fleet::prepare_on(&url, 2)?;
    fleet.start_all()?;
    let names = names(200);
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    fleet.add_accounts(&names)?;
    make_contacts(fleet.address(1)?, &names[..5]).await?;
    fleet.run(1, &["property", "set", "greetings.message_of_the_day", "Good morrow"])?;
    fleet.form_cluster(&[]).await?;
    for shift in [0, 1] {
        log_in_and_out(&fleet, &names, shift).await?;
    }

    log_statements(&database)?;
    expect_four_statements(&database, names.len(), log_in_and_out(&fleet, &names, 0)).await?;

    let address = fleet.address(1)?;
    let issued = stream::iter(&names).map(|name| tokens::request(address, name));
    let issued: Vec<_> = issued.buffered(CONCURRENT_LOGINS).try_collect().await?;
    let by_token = || {
        let cycle = async |index: usize| {
            tokens::go_online(address, names[index], &issued[index])
                .await?
                .log_out()
                .await
        };
        stream::iter(0..names.len())
            .map(cycle)
            .buffer_unordered(CONCURRENT_LOGINS)
            .try_collect::<()>()
    };
    by_token().await?;
    tokio::time::sleep(FLUSH_DELAY).await;
    expect_four_statements(&database, names.len(), by_token()).await?;
    fleet.finish()
}

/// Asserts that `logins` averages one to four statements per login, counted from PostgreSQL's own log so that none are
/// missed. Background queries are excluded because their number depends on machine speed.
async fn expect_four_statements(
    database: &Server,
    count: usize,
    logins: impl Future<Output = Result<()>>,
) -> Result<()> {
    let before = database.log().len();
    logins.await?;
    tokio::time::sleep(FLUSH_DELAY).await;
    let log = database.log().split_off(before);
    let statements = foreground_statements(&log);
    let per_login = statements.len() as f64 / count as f64;
    println!("{per_login:.2} statements per login");

    let mut kinds = std::collections::BTreeMap::new();
    for statement in statements {
        let text: String = statement
            .splitn(3, ": ")
            .last()
            .unwrap_or_default()
            .chars()
            .take(100)
            .collect();
        *kinds.entry(text).or_insert(0) += 1;
    }
    ensure!(
        (1.0..=4.0).contains(&per_login),
        "{per_login:.2} statements per login: {kinds:#?}"
    );
    Ok(())
}

fn foreground_statements(log: &str) -> Vec<&str> {
    let is_background =
        |line: &str| line.ends_with(": SELECT 1") || line.contains(" cluster") || line.contains(" node_history");
    let statements = log
        .lines()
        .filter(|line| line.contains("LOG:  execute ") || line.contains("LOG:  statement: "));
    statements.filter(|line| !is_background(line)).collect()
}
