//! Interface from the set-up to the running process: configuration, checks and restart.

use std::{path::PathBuf, pin::Pin};

use i18n::Text;
use ops::server::Finding;

/// Functions of the process that the set-up uses.
pub trait Install: Send + Sync {
    /// Present configuration, and which parts of it are fixed.
    fn configured(&self) -> Configured;

    /// Checks names, ports and certificate of a domain.
    fn check_domain<'a>(&'a self, domain: &'a str) -> CheckResults<'a>;

    /// Connects to a database as a test, with a timeout.
    fn try_database<'a>(&'a self, url: &'a str) -> CheckResults<'a>;

    /// Writes the database settings into the configuration file, unless that would overwrite something.
    fn write(&self, database: &str, domain: &str) -> Written;

    /// Restarts the server with the same set-up token.
    fn restart(&self, token: &str);
}

/// Future for the results of a check.
pub type CheckResults<'a> = Pin<Box<dyn Future<Output = Vec<Finding>> + Send + 'a>>;

/// Present configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Configured {
    /// Database URL without its password.
    pub database: String,
    /// Place that fixes the database: file and line, variable or flag.
    pub database_by: Option<String>,
    /// Place that fixes the domains.
    pub domains_by: Option<String>,
}

/// Result of writing the configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Written {
    /// The file was written.
    Done(PathBuf),
    /// The file was not changed.
    Not {
        /// Path of the file.
        path: PathBuf,
        /// Reason.
        why: Text,
        /// Lines to add at the beginning of the file.
        lines: String,
    },
}
