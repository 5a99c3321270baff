//! External software used by the default test tier, and the mechanism for skipping tests when it is unavailable.

use std::fmt;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::programs;

/// Environment variable that `cargo xtask test` sets while running the plain `cargo test` suite, which must not use any
/// prerequisite.
pub const HERMETIC_ENV: &str = "HEARTH_TEST_HERMETIC";

/// Environment variable that points to a directory with one file per unavailable prerequisite, named by
/// [`Prerequisite::id`]. Skipped tests append their names to that file.
pub const SKIP_DIR_ENV: &str = "HEARTH_TEST_SKIPS";

/// Software that `cargo xtask test` finds on the system or unpacks under `target/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prerequisite {
    /// The PostgreSQL server and its client programs.
    Postgres,
    /// The MariaDB server and its client programs.
    MariaDb,
    /// Chromium, chromedriver and certutil.
    Browser,
    /// curl and openssl.
    Utilities,
    /// Python with third-party client libraries.
    Python,
    /// Node.js with third-party client libraries and axe-core.
    JavaScript,
    /// The Perl program sendxmpp.
    Sendxmpp,
    /// Converse.js.
    WebClient,
    /// The manual, rendered by mdBook.
    Manual,
}

impl Prerequisite {
    /// Every prerequisite, in installation order.
    pub const ALL: [Self; 9] = [
        Self::Postgres,
        Self::MariaDb,
        Self::Browser,
        Self::Utilities,
        Self::Python,
        Self::JavaScript,
        Self::Sendxmpp,
        Self::WebClient,
        Self::Manual,
    ];

    /// Returns a short identifier that is safe to use as a file name.
    #[must_use]
    pub const fn id(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::MariaDb => "mariadb",
            Self::Browser => "browser",
            Self::Utilities => "utilities",
            Self::Python => "python",
            Self::JavaScript => "javascript",
            Self::Sendxmpp => "sendxmpp",
            Self::WebClient => "web-client",
            Self::Manual => "manual",
        }
    }

    /// Declares that the calling test needs this prerequisite.
    ///
    /// If `cargo xtask test` could not provide it, this records the test as skipped and exits the process. Other tests
    /// are unaffected, because nextest runs each in its own process.
    ///
    /// # Errors
    ///
    /// Fails if the test is part of plain `cargo test`.
    pub fn require(self) -> Result<()> {
        ensure!(
            std::env::var_os(HERMETIC_ENV).is_none(),
            "plain `cargo test` must pass without {self}; add an `ignore` attribute to this test so that only \
             `cargo xtask test` runs it"
        );
        let Some(directory) = std::env::var_os(SKIP_DIR_ENV) else {
            return Ok(());
        };
        let skip_file = Path::new(&directory).join(self.id());
        if !skip_file.exists() {
            return Ok(());
        }

        let line = format!(
            "{} {}\n",
            std::env::var("NEXTEST_BINARY_ID")?,
            std::env::var("NEXTEST_TEST_NAME")?
        );
        File::options()
            .append(true)
            .open(skip_file)?
            .write_all(line.as_bytes())?;
        std::process::exit(0)
    }

    /// [Requires](Self::require) this prerequisite and returns the path to one of its executables.
    ///
    /// # Errors
    ///
    /// Fails if `require` does, or if the executable is not installed.
    pub fn program(self, name: &str) -> Result<PathBuf> {
        self.require()?;
        programs::find(name)
    }
}

impl fmt::Display for Prerequisite {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Postgres => "PostgreSQL",
            Self::MariaDb => "MariaDB",
            Self::Browser => "Chromium",
            Self::Utilities => "curl and OpenSSL",
            Self::Python => "Python client libraries",
            Self::JavaScript => "JavaScript client libraries",
            Self::Sendxmpp => "sendxmpp",
            Self::WebClient => "Converse.js web client",
            Self::Manual => "HTML manual",
        })
    }
}
