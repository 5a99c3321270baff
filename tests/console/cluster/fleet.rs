//! A fixture that runs several nodes on a shared database, with an owner account.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use testkit::databases::{self, Kind, TestDatabase};
use tests::support::process::{DOMAIN, Home, Server};

use crate::{browser::Browser, fixture::PASSWORD};

/// Nodes n1, n2, …, stored at indices 0, 1, ….
pub(crate) struct Fleet {
    pub(crate) nodes: Vec<Server>,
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
        let mut nodes = Vec::new();
        for number in 1..=count {
            nodes.push(configure(number, Home::in_cluster(number, database.url())?).start()?);
        }
        let home = nodes[0].home();
        home.add_account("owner", PASSWORD)?;
        home.hearth(&["admin", "grant", &format!("owner@{DOMAIN}"), "--role", "owner"], "")?;
        Ok(Self { nodes, database })
    }

    /// Starts an additional node on the same database.
    pub(crate) fn start_another(&self, number: usize, configure: impl FnOnce(Home) -> Home) -> Result<Server> {
        configure(Home::in_cluster(number, self.database.url())?).start()
    }

    pub(super) fn database_url(&self) -> &str {
        self.database.url()
    }

    /// Returns a browser that is logged in as the owner on the node at the given index.
    pub(crate) fn logged_in(&self, index: usize) -> Browser {
        let mut browser = Browser::new(self.nodes[index].addresses().admin.unwrap());
        browser.log_in("owner", PASSWORD).redirects_to("/");
        browser
    }

    pub(crate) fn console(&self, index: usize) -> String {
        format!("http://{}", self.nodes[index].addresses().admin.unwrap())
    }

    pub(super) fn signal(&self, index: usize, signal: Signal) -> Result<()> {
        self.nodes[index].signal(signal)
    }
}

/// Reloads a page until it contains `needle`, and returns the elapsed time.
pub(crate) fn until(browser: &mut Browser, path: &str, needle: &str, time_limit: Duration) -> Result<Duration> {
    let start_time = Instant::now();
    loop {
        let page = browser.get(path);
        if page.body.contains(needle) {
            return Ok(start_time.elapsed());
        }
        ensure!(
            start_time.elapsed() < time_limit,
            "{needle:?} did not appear: {}",
            page.body
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}
