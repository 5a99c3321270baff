//! Reads all data of an Openfire server (3.6 to 5) from its database, and turns it into [`records`](crate::records). It
//! never writes to that database, and knows nothing of Hearth's: a [`Target`] stores the records.
//!
//! The tables are first copied to temporary files. So the memory does not grow with the number of messages.
//!
//! | topic | file |
//! |---|---|
//! | where the data is: a directory, a dump or a database server | `location`, `jdbc` |
//! | SQL of PostgreSQL, MySQL and HSQLDB | `dump/` |
//! | the copies of the tables | `tables` |
//! | keys and encrypted values | `security` |
//! | system properties | `properties` |
//! | addresses, and a new domain | `addresses` |
//! | records, one file for each subject | `convert/` |
//! | XML bodies of the Openfire REST API | `rest` |
//! | batches for the target | `transfer` |
//! | counts and notes for the operator | `report`, `plugins` |

mod addresses;
mod convert;
mod dump;
mod jdbc;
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

use crate::records::{Batch, Outcome};
use addresses::Addresses;
use location::Location;
use properties::Properties;
use security::Security;
use tables::Tables;

pub use convert::Counterpart;
pub use report::{Count, NoteGroup, Report};
pub use rest::{ReplaceVcard, parse_xml};

/// Versions of Openfire's schema that can be read: those of 3.6 to 5.2.
const SCHEMAS: RangeInclusive<i64> = 20..=40;

/// The place of Openfire's data, and how to take it over.
#[derive(Clone, Default, clap::Args)]
#[group(id = "openfire_options")]
pub struct Options {
    /// Openfire's directory, a dump of its database, or the address of that, such as
    /// `postgres://user:password@db.example.org/openfire`.
    #[arg(value_name = "DIRECTORY|DUMP|URL")]
    pub source: String,
    /// Openfire's file security.xml, which has its keys. Default: the one in its directory, or beside the dump.
    #[arg(long, value_name = "FILE")]
    pub security: Option<PathBuf>,
    /// The domain here. All addresses get it. Default: the domain of Openfire.
    #[arg(long, value_name = "DOMAIN")]
    pub host: Option<String>,
    /// Another domain that Openfire has had. Addresses there get the new domain, too.
    #[arg(long = "alias", value_name = "DOMAIN")]
    pub aliases: Vec<String>,
    /// Import although Openfire runs, or has crashed. Import again after it has stopped.
    #[arg(long)]
    pub while_running: bool,
    /// Go on although the keys do not fit. Values that are encrypted with them are left out.
    #[arg(long)]
    pub without_key: bool,
    /// Take the passwords in Openfire's database, although Openfire checks passwords elsewhere.
    #[arg(long)]
    pub stored_passwords: bool,
    /// Do not turn on the compliance archive, although the Monitoring plugin has recorded all messages.
    #[arg(long)]
    pub no_compliance: bool,
}

/// Stores records.
pub trait Target {
    /// Stores a batch.
    ///
    /// # Errors
    /// If the database fails. Parts that are refused are in the outcome.
    fn store(&mut self, batch: &Batch) -> impl Future<Output = Result<Outcome, Text>>;
}

/// The present step of an import. Clones share it.
#[derive(Clone, Default)]
pub struct Progress(Arc<Mutex<Option<(StaticText, u64, u64)>>>);

/// A copy of Openfire's data.
#[derive(Clone)]
pub struct Openfire(Arc<Data>);

pub(crate) struct Data {
    options: Options,
    progress: Progress,
    location: Location,
    schema: i64,
    tables: Tables,
    security: Security,
    properties: Properties,
    addresses: Addresses,
    /// The reason to think that Openfire runs.
    running: Option<Text>,
}

impl Openfire {
    /// Finds Openfire's database and copies its tables.
    ///
    /// # Errors
    /// If it cannot be read, is damaged, has an unknown schema, or does not fit the keys. The text says what to do.
    pub async fn open(options: Options, progress: Progress) -> Result<Self, Text> {
        let location = Location::find(&options)?;
        let security = Security::read(location.security.as_deref())?;
        let (tables, running) = location.read(&security, &progress).await?;
        blocking(move || {
            let schema = schema_of(&tables)?;
            let properties = Properties::read(&tables, &location.xml_properties, &security)?;
            let addresses = Addresses::new(&options, &properties, &tables)?;
            let data = Data {
                options,
                progress,
                location,
                schema,
                tables,
                security,
                properties,
                addresses,
                running,
            };
            convert::check_keys(&data)?;
            Ok(Self(Arc::new(data)))
        })
        .await
    }

    /// The domain of the host that gets the data.
    #[must_use]
    pub fn host(&self) -> &str {
        self.0.addresses.host()
    }

    /// Checks that Openfire does not run, unless the options allow that. Only a rehearsal is possible otherwise.
    ///
    /// # Errors
    /// If it seems to run.
    pub fn require_stopped(&self) -> Result<(), Text> {
        match self.0.running.as_ref().filter(|_| !self.0.options.while_running) {
            None => Ok(()),
            Some(sign) => Err(text!(
                "Openfire seems to be running: {sign}. It writes some data only when it stops. Stop it and import again; \
                 if it has crashed, or for a first copy, add --while-running",
                sign = sign.clone()
            )),
        }
    }
}

impl Data {
    /// Whether some rows could not be read, or may be missing.
    fn is_incomplete(&self) -> bool {
        !self.tables.unreadable.is_empty() || self.tables.may_be_cut
    }
}

impl Options {
    /// The source without a password.
    #[must_use]
    pub fn shown_source(&self) -> String {
        jdbc::without_secrets(&self.source)
    }
}

impl Progress {
    /// The step, and the part of it that is done, in percent. `None` before the first one.
    #[must_use]
    pub fn get(&self) -> Option<(StaticText, u64)> {
        let now = *self.0.lock();
        now.map(|(step, done, total)| (step, (done * 100).checked_div(total).unwrap_or(0).min(100)))
    }

    /// Begins a step with this amount of work.
    fn begin(&self, step: StaticText, total: u64) {
        *self.0.lock() = Some((step, 0, total));
    }

    fn advance(&self, amount: u64) {
        if let Some((_, done, _)) = self.0.lock().as_mut() {
            *done += amount;
        }
    }
}

fn schema_of(tables: &Tables) -> Result<i64, Text> {
    let mut versions = tables.all("ofversion")?.into_iter();
    match versions
        .find(|row| row.text("name") == "openfire")
        .and_then(|row| row.int("version"))
    {
        Some(schema) if SCHEMAS.contains(&schema) => Ok(schema),
        Some(schema) if schema > *SCHEMAS.end() => Err(text!(
            "the database has schema {schema}, but the newest supported schema is {known}: update Hearth",
            known = *SCHEMAS.end()
        )),
        None if tables.len("jiveversion") == 0 => Err(text!(
            "this Openfire database is incomplete, because the table ofVersion has no schema version: make a new \
             dump of all tables, with their data"
        )),
        _ => Err(text!(
            "the schema of the database is older than that of Openfire 3.6: update Openfire first"
        )),
    }
}

/// Starts work with files on a thread of its own.
fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Text> + Send + 'static,
) -> impl Future<Output = Result<T, Text>> {
    let task = tokio::task::spawn_blocking(work);
    async { task.await.map_err(Text::untranslated)? }
}
