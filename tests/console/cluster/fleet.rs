//! A fixture that runs several nodes on a shared database, with an owner account.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use testkit::databases::{self, Kind, TestDatabase};
use tests::support::process::{DOMAIN, Home, Server};

use crate::{browser::Browser, fixture::PASSWORD};

/// Nodes n1, n2, …, stored at indices 0, 1, ….
pub(crate) struct Fleet {
    pub(crate) servers: Vec<Server>,
    database: TestDatabase,
}

impl Fleet {
    pub(crate) async fn start() -> Result<Self> {
        Self::with_count(3).await
    }

    pub(crate) async fn with_count(count: usize) -> Result<Self> {
        Self::with(count, |_, home| home).await
    }

    /// Starts `count` nodes, passing each one's 1-based number and configuration through `configure`.
    pub(crate) async fn with(count: usize, configure: impl Fn(usize, Home) -> Home) -> Result<Self> {
        let database = databases::fresh(Kind::Postgres).await?;
        let mut servers = Vec::new();
        for number in 1..=count {
            servers.push(configure(number, Home::in_cluster(number, database.url())?).start()?);
        }
        let home = servers[0].home();
        home.add_account("owner", PASSWORD)?;
        home.hearth(&["admin", "grant", &format!("owner@{DOMAIN}"), "--role", "owner"], "")?;
        Ok(Self { servers, database })
    }

    /// Starts an additional node on the same database.
    pub(crate) fn start_another(&self, number: usize, configure: impl FnOnce(Home) -> Home) -> Result<Server> {
        configure(Home::in_cluster(number, self.database.url())?).start()
    }

    pub(super) fn database_url(&self) -> &str {
        self.database.url()
    }

    /// Returns a browser that is logged in as the owner on the node at the given index.
    pub(crate) fn logged_in(&self, server: usize) -> Browser {
        let mut browser = Browser::new(self.servers[server].addresses().admin.unwrap());
        browser.log_in("owner", PASSWORD).redirects_to("/");
        browser
    }

    pub(crate) fn console(&self, server: usize) -> String {
        format!("http://{}", self.servers[server].addresses().admin.unwrap())
    }

    pub(super) fn signal(&self, server: usize, signal: Signal) -> Result<()> {
        self.servers[server].signal(signal)
    }
}

/// Reloads a page until it contains `words`, and returns the elapsed time.
pub(crate) fn until(browser: &mut Browser, path: &str, words: &str, within: Duration) -> Result<Duration> {
    let began = Instant::now();
    loop {
        let page = browser.get(path);
        if page.body.contains(words) {
            return Ok(began.elapsed());
        }
        ensure!(began.elapsed() < within, "{words:?} did not appear: {}", page.body);
        std::thread::sleep(Duration::from_millis(50));
    }
}
