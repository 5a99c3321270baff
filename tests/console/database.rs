//! Tests for the admin console's database page on each supported database.

use anyhow::{Result, ensure};
use testkit::databases::Kind;

use crate::fixture::Fixture;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn database_page_describes_sqlite() -> Result<()> {
    expect_page(
        Kind::Sqlite,
        &["SQLite supports only a single node", "Write-ahead log", "hearth.db"],
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn database_page_describes_postgresql() -> Result<()> {
    expect_page(
        Kind::Postgres,
        &["PostgreSQL 1", "Writable", "so there is room for", "about "],
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn database_page_describes_mariadb() -> Result<()> {
    expect_page(Kind::Mysql, &["MariaDB", "Writable", "so there is room for", "about "]).await
}

async fn expect_page(kind: Kind, words: &[&str]) -> Result<()> {
    let fixture = Fixture::start_on(kind).await?;
    tokio::task::block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        let page = owner.get("/database");
        for words in words.iter().chain(&["message_log", "first tables", "0 (limit 50000)"]) {
            page.says(200, words);
        }
        ensure!(!page.body.contains("unknown"), "{}", page.body);
        // The database URL is shown without its password.
        let url = page.body.split("<dt>URL</dt>").nth(1).unwrap_or_default();
        let url = url.split("</dd>").next().unwrap_or_default();
        ensure!(url.contains("hearth"), "{url}");
        ensure!(!url.contains('@') || !url.contains(":hearth@"), "{url}");
        // At this threshold nearly every statement counts as slow. The slow statement list must not reveal bound
        // values.
        owner.post("/", "/properties/database.slow_statement_ms", &[("value", "1")]);
        let start_time = std::time::Instant::now();
        let slow = loop {
            owner.get("/accounts?text=sesame");
            owner.post(
                "/",
                "/hosts/add",
                &[("domain", &format!("h{}.sesame.test", start_time.elapsed().as_millis()))],
            );
            let page = owner.get("/database");
            if page.body.contains("id=\"slow\"") {
                break page;
            }
            ensure!(
                start_time.elapsed() < crate::fixture::TIMEOUT,
                "no slow statement was recorded: {}",
                page.body
            );
        };
        ensure!(!slow.body.contains("sesame"), "{}", slow.body);
        fixture
            .logged_in("reader")
            .get("/database")
            .says(200, "Slow statements");
        fixture
            .logged_in("chief")
            .get("/database")
            .says(403, "does not have permission to do this");
        Ok(())
    })
}
