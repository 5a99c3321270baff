//! The interface through which first-run setup configures, checks and restarts the server process.

use std::{path::PathBuf, pin::Pin};

use i18n::Text;
use ops::server::Finding;

/// Process-level hooks for first-run setup.
pub trait Installer: Send + Sync {
    /// Returns the current configuration, and which parts of it are pinned, meaning that setup cannot change them.
    fn current_config(&self) -> CurrentConfig;

    /// Checks a domain's DNS records, ports and certificate.
    fn check_domain<'a>(&'a self, domain: &'a str) -> CheckResults<'a>;

    /// Tests a database connection, with a timeout.
    fn test_database<'a>(&'a self, url: &'a str) -> CheckResults<'a>;

    /// Writes the database settings to the configuration file, unless that would overwrite existing content.
    fn write_config(&self, database: &str, domain: &str) -> WriteOutcome;

    /// Restarts the server, preserving the setup token.
    fn restart(&self, token: &str);
}

/// A future that resolves to a check's findings.
pub type CheckResults<'a> = Pin<Box<dyn Future<Output = Vec<Finding>> + Send + 'a>>;

/// The parts of the current configuration that setup can change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentConfig {
    /// Database URL without its password.
    pub database: String,
    /// The file and line, environment variable or flag that pins the database, if any.
    pub database_pinned_by: Option<String>,
    /// The file and line, environment variable or flag that pins the domains, if any.
    pub domains_pinned_by: Option<String>,
}

/// Result of writing the configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The file was written.
    Written(PathBuf),
    /// The file was left unchanged and must be edited manually.
    Skipped {
        /// Path to the configuration file.
        path: PathBuf,
        /// The reason that the file could not be written.
        reason: Text,
        /// Lines for the operator to add at the top of the file.
        lines: String,
    },
}
