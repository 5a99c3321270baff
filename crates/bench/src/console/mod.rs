//! `bench console`: response times of the console with many accounts and sessions.

mod browser;

use crate::client::{Accounts, Security};
use crate::descriptors;
use crate::hearth::{ServerSetup, program, target};
use crate::histogram::Histogram;
use crate::postgres::Postgres;
use crate::process::Server;
use crate::scenario::{RunContext, idle::Idle};
use crate::scram::client::KeyCache;
use anyhow::{Context as _, ensure};
use browser::Browser;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Options of `bench console`.
#[derive(Debug, clap::Args)]
pub struct Console {
    /// Number of accounts.
    #[arg(long, default_value_t = 100_000)]
    accounts: usize,
    /// Number of open sessions.
    #[arg(long, default_value_t = 10_000)]
    sessions: usize,
    /// Number of requests for each page.
    #[arg(long, default_value_t = 50)]
    times: u32,
    /// Measure only SQLite.
    #[arg(long)]
    without_postgres: bool,
    /// The server's program. Default: `hearth` in the directory of this program.
    #[arg(long)]
    hearth: Option<PathBuf>,
}

/// Pages with lists, searches and sorting, from the first page and from the middle.
const PAGES: [(&str, &str); 16] = [
    ("overview", "/"),
    ("accounts by name", "/accounts"),
    ("accounts by name, downwards", "/accounts?direction=down"),
    ("accounts, from the middle", "/accounts?after=user50000@1"),
    ("accounts that begin so", "/accounts?text=user77"),
    ("accounts by age", "/accounts?order=made"),
    ("accounts by age, downwards", "/accounts?order=made&direction=down"),
    ("accounts by last login", "/accounts?order=login"),
    (
        "accounts by last login, downwards",
        "/accounts?order=login&direction=down",
    ),
    (
        "accounts that begin so, by last login",
        "/accounts?text=user&order=login&direction=down",
    ),
    (
        "few that begin so, by last login",
        "/accounts?text=user777&order=login&direction=down",
    ),
    ("one account", "/accounts/user777@localhost"),
    ("sessions", "/sessions"),
    ("sessions, from the middle", "/sessions?after=0:user5000"),
    ("sessions that are searched", "/sessions?text=user77"),
    ("record", "/audit"),
];
/// Requests for each page before the measurement.
const WARM_UP: u32 = 5;
/// Target for the response time of a page: 100 ms.
const TARGET_MICROS: f64 = 100_000.0;
/// Timeout for the login of all sessions.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);

/// Median and 99th percentile of the response times, in microseconds.
type Figures = Vec<(f64, f64)>;

impl Console {
    /// Measures on each database and prints one table.
    pub fn execute(self) -> anyhow::Result<()> {
        descriptors::require_room(self.sessions)?;
        ensure!(self.sessions <= self.accounts, "each session needs its own account");
        let mut columns = vec![("sqlite", self.measure("sqlite", None)?)];
        if !self.without_postgres {
            let postgres = Postgres::start()?;
            // Only reads are measured, so the import of the accounts need not wait for the disk.
            let url = format!("{}?options=-c%20synchronous_commit%3Doff", postgres.url());
            columns.push(("postgres", self.measure("postgres", Some(&url))?));
        }
        print!("{}", self.table(&columns));
        Ok(())
    }

    fn measure(&self, name: &str, database: Option<&str>) -> anyhow::Result<Figures> {
        let mut setup = ServerSetup::build(&program(self.hearth.as_deref())?, "hearth", database)?;
        let console = setup.open_console()?;
        setup.import(self.accounts)?;
        let names = Accounts::default();
        let owner = format!("{}@localhost", names.user(0));
        setup.run_command(&["admin", "grant", &owner, "--role", "owner"])?;
        let child = setup.start()?;
        let server = Server {
            pids: vec![child.pid()],
            database: None,
        };
        let target = target(vec![setup.address(Security::Starttls)], Security::Starttls);
        std::thread::scope(|scope| {
            let idle_sessions = scope.spawn(|| {
                let idle = Idle {
                    sessions: self.sessions,
                    seconds: self.session_secs(),
                    ..Idle::default()
                };
                let mut context = RunContext {
                    target: &target,
                    server: &server,
                    keys: &mut KeyCache::default(),
                };
                idle.run(&mut context)
            });
            let mut browser = Browser::log_in(console, &owner, &names.password)?;
            let began = Instant::now();
            while browser.sessions()? < self.sessions {
                ensure!(!idle_sessions.is_finished(), "the sessions ended too early");
                ensure!(began.elapsed() < LOGIN_TIMEOUT, "timeout while the sessions log in");
                std::thread::sleep(Duration::from_millis(500));
            }
            let figures: anyhow::Result<Figures> =
                PAGES.iter().map(|(_, path)| self.time(&mut browser, path)).collect();
            // Printed now, because the idle sessions stay open for some time.
            if let Ok(figures) = &figures {
                eprint!("{}", self.table(&[(name, Figures::clone(figures))]));
            }
            idle_sessions
                .join()
                .ok()
                .context("the thread of the sessions panicked")??;
            figures
        })
    }

    /// Seconds that the sessions stay open: enough for all pages at the target time.
    fn session_secs(&self) -> f64 {
        let pages = f64::from(self.times + WARM_UP) * 16.0;
        20.0 + pages * TARGET_MICROS / 1e6
    }

    fn time(&self, browser: &mut Browser, path: &str) -> anyhow::Result<(f64, f64)> {
        let mut histogram = Histogram::default();
        for turn in 0..self.times + WARM_UP {
            let began = Instant::now();
            browser.get(path)?;
            if turn >= WARM_UP {
                histogram.record_time(began.elapsed());
            }
        }
        let at = |share| histogram.micros_at(share).context("no response times were measured");
        Ok((at(500)?, at(990)?))
    }

    fn table(&self, columns: &[(&str, Figures)]) -> String {
        let mut text = format!(
            "{} accounts, {} sessions; response times in milliseconds, median / 99th percentile\n\n{:40}",
            self.accounts, self.sessions, "page"
        );
        for (name, _) in columns {
            text.push_str(&format!("{name:>20}"));
        }
        text.push('\n');
        for (row, (page, _)) in PAGES.iter().enumerate() {
            text.push_str(&format!("{page:40}"));
            for (_, figures) in columns {
                let (median, p99) = figures[row];
                let mark = if p99 > TARGET_MICROS { "!" } else { " " };
                text.push_str(&format!("{:>11.1} /{:>6.1}{mark}", median / 1000.0, p99 / 1000.0));
            }
            text.push('\n');
        }
        text
    }
}
