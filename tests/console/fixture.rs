//! The standard server fixture, with two hosts, an administrator for each role, and ordinary users.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use testkit::databases::{self, Kind, TestDatabase};
use tests::support::process::{DOMAIN, Home, Server};

use crate::browser::Browser;

/// Password of all accounts.
pub(crate) const PASSWORD: &str = "Vom Eise befreit sind Strom";
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A second host besides [`DOMAIN`].
pub(crate) const OTHER: &str = "other.test";

/// A running server with the administrators `owner`, `chief` (host role) and `reader` (read-only), the users `alice`
/// and `bob`, and `carol` and `dave` on the second host.
pub(crate) struct Fixture {
    pub(crate) server: Server,
    _database: Option<TestDatabase>,
}

impl Fixture {
    pub(crate) fn start() -> Result<Self> {
        Self::from_home(home()?, None)
    }

    /// Starts a server with an additional environment variable.
    pub(crate) fn start_with(variable: &str, value: &str) -> Result<Self> {
        Self::from_home(home()?.with(variable, value), None)
    }

    pub(crate) async fn start_on(kind: Kind) -> Result<Self> {
        let database = databases::migrated(kind).await?;
        let home = home()?.with("HEARTH_DATABASE__URL", database.url());
        Self::from_home(home, Some(database))
    }

    pub(crate) fn from_home(home: Home, database: Option<TestDatabase>) -> Result<Self> {
        let server = home.start()?;
        let fixture = Self {
            server,
            _database: database,
        };
        let local = ["owner", "chief", "reader", "alice", "bob"].map(|name| format!("{name}@{DOMAIN}"));
        let other = ["carol", "dave"].map(|name| format!("{name}@{OTHER}"));
        fixture.import(local.iter().chain(&other))?;
        fixture.hearth(&["admin", "grant", &local[0], "--role", "owner"])?;
        fixture.hearth(&["admin", "grant", &local[1], "--role", "host", "--host", DOMAIN])?;
        fixture.hearth(&["admin", "grant", &local[2], "--role", "read-only"])?;
        Ok(fixture)
    }

    /// Creates accounts with the shared test password.
    pub(crate) fn import<'a>(&self, jids: impl Iterator<Item = &'a String>) -> Result<()> {
        let line = |jid: &String| format!("{}\n", serde_json::json!({ "jid": jid, "password": PASSWORD }));
        let lines: String = jids.map(line).collect();
        let home = self.server.home();
        home.hearth(&["account", "import"], &lines)?;
        Ok(())
    }

    pub(crate) fn hearth(&self, arguments: &[&str]) -> Result<String> {
        self.server.home().hearth(arguments, "")
    }

    /// Returns the socket address of the admin console's plain HTTP listener.
    pub(crate) fn console(&self) -> SocketAddr {
        self.server.addresses().admin.unwrap()
    }

    /// Returns an admin console browser that is not logged in.
    pub(crate) fn anonymous(&self) -> Browser {
        Browser::new(self.console())
    }

    /// Returns a browser that is logged in as the administrator `name`.
    #[track_caller]
    pub(crate) fn logged_in(&self, name: &str) -> Browser {
        let mut browser = self.anonymous();
        browser.log_in(&format!("{name}@{DOMAIN}"), PASSWORD).redirects_to("/");
        browser
    }
}

/// Returns the fixture's default configuration.
pub(crate) fn home() -> Result<Home> {
    Ok(Home::new()?
        .without("HEARTH_DOMAIN")
        .with("HEARTH_DOMAINS", &format!("{DOMAIN},{OTHER}")))
}

/// Extracts the setup token from the server's terminal output.
pub(crate) fn setup_token(home: &Home) -> Result<String> {
    let start_time = Instant::now();
    let log = loop {
        // The startup message is printed in a single write, shortly after the server becomes ready.
        let log = std::fs::read_to_string(home.log_file())?;
        if log.contains(" is serving ") {
            break log;
        }
        ensure!(start_time.elapsed() < TIMEOUT, "no startup message: {log}");
        std::thread::sleep(POLL_INTERVAL);
    };
    let token = log.lines().find_map(|line| Some(line.split_once("/setup?token=")?.1));
    Ok(token.context("no setup token in the server output")?.to_owned())
}

/// Waits until a condition holds.
pub(crate) fn eventually(mut condition: impl FnMut() -> bool) -> Result<()> {
    let start_time = Instant::now();
    while !condition() {
        ensure!(
            start_time.elapsed() < TIMEOUT,
            "the condition was not met within {TIMEOUT:?}"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}
