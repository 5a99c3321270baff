//! Reads an Openfire database (3.6 to 5) and converts it to [`records`](crate::records).
//!
//! This module never writes to Openfire's database and does not access Hearth's. Instead, it passes the records to a
//! [`Target`], which stores them. Tables are first spooled to temporary files, so memory use does not grow with the
//! number of messages.
//!
//! - `location`, `jdbc`: finding the data in a directory, dump or database server
//! - `dump`: parsing PostgreSQL, MySQL and HSQLDB dumps
//! - `tables`: the spooled tables
//! - `security`: Openfire's keys and encrypted values
//! - `properties`: Openfire's system properties
//! - `jid_mapper`: rewriting JIDs to a new domain
//! - `convert`: building records, with one module per kind of data
//! - `rest`: XML bodies of the Openfire REST API
//! - `transfer`: sending batches to the target
//! - `report`, `plugins`: counts and warnings for the operator
//! - `differences`: defaults and protocols that behave differently in Hearth

mod convert;
mod differences;
mod dump;
mod jdbc;
mod jid_mapper;
mod location;
mod plugins;
mod properties;
mod report;
mod rest;
mod security;
mod tables;
mod transfer;

use std::{ops::RangeInclusive, path::PathBuf, sync::Arc};

use i18n::{StaticText, Text, text};
use parking_lot::Mutex;

use crate::records::{Batch, BatchOutcome};
use jid_mapper::JidMapper;
use location::SourceLocation;
use properties::Properties;
use security::SecurityConfig;
use tables::Tables;

pub use convert::PropertyMapping;
pub use differences::Difference;
pub use report::{Count, Report, WarningGroup};
pub use rest::{ReplaceVcard, parse_xml};

/// Supported Openfire schema versions, covering releases 3.6 to 5.2.
const SUPPORTED_SCHEMAS: RangeInclusive<i64> = 20..=40;

/// Location of the Openfire data, and options for importing it.
#[derive(Clone, Default, clap::Args)]
#[group(id = "openfire_options")]
pub struct Options {
    /// Openfire's directory, a database dump, or a database URL such as
    /// `postgres://user:password@db.example.org/openfire`.
    #[arg(value_name = "DIRECTORY|DUMP|URL")]
    pub source: String,
    /// Path to security.xml, which holds Openfire's keys. Default: the file in Openfire's directory or next to the
    /// dump.
    #[arg(long, value_name = "FILE")]
    pub security: Option<PathBuf>,
    /// Domain to import into. JIDs are rewritten to use it. Default: Openfire's domain.
    #[arg(long, value_name = "DOMAIN")]
    pub host: Option<String>,
    /// A former domain of the Openfire server, whose JIDs are also rewritten to the new domain.
    #[arg(long = "alias", value_name = "DOMAIN")]
    pub aliases: Vec<String>,
    /// Import even if Openfire is running or has crashed. Repeat the import after stopping it.
    #[arg(long)]
    pub while_running: bool,
    /// Continue even if the keys in security.xml do not match the database. Values that cannot be decrypted are
    /// skipped.
    #[arg(long)]
    pub without_key: bool,
    /// Import the passwords in Openfire's database even if Openfire uses external authentication.
    #[arg(long)]
    pub stored_passwords: bool,
    /// Do not enable the compliance archive, even if the Monitoring plugin recorded all messages.
    #[arg(long)]
    pub no_compliance: bool,
    /// Add the host to compat.openfire_hosts, so that it tolerates the protocol violations that Openfire accepts.
    #[arg(long)]
    pub compat: bool,
}

/// Destination for converted records.
pub trait Target {
    /// Stores a batch.
    ///
    /// # Errors
    /// Fails only on database errors. Rejected records are reported in the outcome.
    fn store(&mut self, batch: &Batch) -> impl Future<Output = Result<BatchOutcome, Text>>;
}

/// Shared handle to an import's progress, stored as `(current step, units done, total units)`.
#[derive(Clone, Default)]
pub struct Progress(Arc<Mutex<Option<(StaticText, u64, u64)>>>);

/// A snapshot of an Openfire server's data.
#[derive(Clone)]
pub struct Openfire(Arc<Snapshot>);

pub(crate) struct Snapshot {
    options: Options,
    progress: Progress,
    location: SourceLocation,
    schema_version: i64,
    tables: Tables,
    security: SecurityConfig,
    properties: Properties,
    jids: JidMapper,
    /// Evidence that Openfire is still running, if any.
    running_evidence: Option<Text>,
}

impl Openfire {
    /// Finds Openfire's database and copies its tables.
    ///
    /// # Errors
    /// Fails if the database is unreadable or corrupt, has an unsupported schema, or cannot be decrypted with the keys
    /// in `security.xml`. The message suggests a fix.
    pub async fn open(options: Options, progress: Progress) -> Result<Self, Text> {
        let location = SourceLocation::find(&options)?;
        let security = SecurityConfig::read(location.security_path.as_deref())?;
        let (tables, running_evidence) = location.read(&security, &progress).await?;
        run_blocking(move || {
            let schema_version = read_schema_version(&tables)?;
            let properties = Properties::read(&tables, &location.xml_properties, &security)?;
            let jids = JidMapper::new(&options, &properties, &tables)?;
            let snapshot = Snapshot {
                options,
                progress,
                location,
                schema_version,
                tables,
                security,
                properties,
                jids,
                running_evidence,
            };
            convert::check_decryption_keys(&snapshot)?;
            Ok(Self(Arc::new(snapshot)))
        })
        .await
    }

    /// Returns the domain of the destination host.
    #[must_use]
    pub fn host(&self) -> &str {
        self.0.jids.host()
    }

    /// Checks that Openfire has stopped, unless `--while-running` was given. If this check fails, only a dry run is
    /// allowed.
    ///
    /// # Errors
    /// Fails if Openfire appears to be running.
    pub fn require_stopped(&self) -> Result<(), Text> {
        if self.0.options.while_running {
            return Ok(());
        }
        match &self.0.running_evidence {
            None => Ok(()),
            Some(evidence) => Err(text!(
                "Openfire seems to be running: {sign}. It writes some data only at shutdown, so stop it and import \
                 again. If it has crashed, or to make an initial copy, add --while-running",
                sign = evidence.clone()
            )),
        }
    }
}

impl Snapshot {
    /// Returns whether any rows were unreadable or may be missing.
    fn is_incomplete(&self) -> bool {
        !self.tables.unreadable_rows.is_empty() || self.tables.may_be_truncated
    }
}

impl Options {
    /// Returns `source` with the password removed, if it is a database URL that contains one.
    #[must_use]
    pub fn redacted_source(&self) -> String {
        jdbc::redact(&self.source)
    }
}

impl Progress {
    /// Returns the current step and its completion percentage, or `None` before the first step.
    #[must_use]
    pub fn get(&self) -> Option<(StaticText, u64)> {
        let current = *self.0.lock();
        current.map(|(step, done, total)| (step, (done * 100).checked_div(total).unwrap_or(0).min(100)))
    }

    /// Starts a step that consists of `total` units of work.
    fn begin(&self, step: StaticText, total: u64) {
        *self.0.lock() = Some((step, 0, total));
    }

    fn advance(&self, amount: u64) {
        if let Some((_, done, _)) = self.0.lock().as_mut() {
            *done += amount;
        }
    }
}

fn read_schema_version(tables: &Tables) -> Result<i64, Text> {
    let mut versions = tables.load_rows("ofversion")?.into_iter();
    match versions
        .find(|row| row.text("name") == "openfire")
        .and_then(|row| row.int("version"))
    {
        Some(schema) if SUPPORTED_SCHEMAS.contains(&schema) => Ok(schema),
        Some(schema) if schema > *SUPPORTED_SCHEMAS.end() => Err(text!(
            "the database has schema {schema}, but the newest supported schema is {known}: update Hearth",
            known = *SUPPORTED_SCHEMAS.end()
        )),
        None if tables.row_count("jiveversion") == 0 => Err(text!(
            "the Openfire database is incomplete (no schema version in table ofVersion): create a new dump that \
             includes all tables and their data"
        )),
        _ => Err(text!(
            "the database schema predates Openfire 3.6: update Openfire first"
        )),
    }
}

/// Runs file I/O on the blocking thread pool. The work starts immediately, before the future is polled.
fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Text> + Send + 'static,
) -> impl Future<Output = Result<T, Text>> {
    let task = tokio::task::spawn_blocking(work);
    async { task.await.map_err(Text::untranslated)? }
}
