//! Database URL and limits.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use sqlx::mysql::MySqlConnectOptions;
use sqlx::postgres::PgConnectOptions;
use text::{Text, quoted, text};

use crate::db::encryption;
use crate::{Clock, StorageError, SystemClock};

/// Options for [`crate::Storage::open`].
#[derive(Clone)]
pub struct Options {
    /// Database URL: `sqlite:data/hearth.db`, `sqlite::memory:`, `postgres://…` or `mysql://…`. A database server
    /// on another machine must have a trusted certificate, unless `sslmode` or `ssl-mode` in the URL says otherwise.
    pub url: String,
    /// Maximum number of connections to PostgreSQL or MySQL. The message log has one more, and the cluster up to four.
    /// SQLite always has one writer and [`Options::SQLITE_READERS`] readers.
    pub max_connections: u32,
    /// Maximum number of messages that wait to be written. Above it, new messages are refused for a while.
    pub log_queue_rows: usize,
    /// Maximum size of all messages that wait to be written, in bytes.
    pub log_queue_bytes: usize,
    /// This node's number in message ids (12 bits).
    pub node: u16,
    /// Caches credentials in memory. Has an effect only with SQLite. Set it only if no other process, and no other
    /// [`Storage`](crate::Storage), writes to the database: their changes to accounts would not be noticed.
    pub cache_logins: bool,
    /// Source of the current time.
    pub clock: Arc<dyn Clock>,
}

impl Options {
    /// Number of SQLite connections that only read.
    pub const SQLITE_READERS: usize = 4;

    /// Default options for the database at `url`.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            max_connections: 10,
            log_queue_rows: 50_000,
            log_queue_bytes: crate::log::QUEUE_BYTES,
            node: 0,
            cache_logins: false,
            clock: Arc::new(SystemClock),
        }
    }

    /// SQLite's file; `None` for other databases and for an in-memory one.
    pub(crate) fn file(&self) -> Option<PathBuf> {
        match self.url.parse() {
            Ok(Target::SqliteFile(path)) => Some(path),
            _ => None,
        }
    }
}

impl fmt::Debug for Options {
    /// Leaves out the URL: it may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.url.split(':').next().unwrap_or_default();
        f.debug_struct("Options")
            .field("scheme", &scheme)
            .field("max_connections", &self.max_connections)
            .finish_non_exhaustive()
    }
}

/// Supported databases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DatabaseKind {
    /// SQLite, in a file or in memory. Only one server can use it.
    Sqlite,
    /// PostgreSQL, or a database with a compatible protocol.
    Postgres,
    /// MySQL or MariaDB.
    Mysql,
}

impl DatabaseKind {
    /// The kind of database in a URL; `None` if its scheme is unknown.
    #[must_use]
    pub fn of(url: &str) -> Option<Self> {
        match url.split_once(':')?.0 {
            "sqlite" => Some(Self::Sqlite),
            "postgres" | "postgresql" => Some(Self::Postgres),
            "mysql" | "mariadb" => Some(Self::Mysql),
            _ => None,
        }
    }

    /// The scheme in URLs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Sqlite => "sqlite",
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
        }
    }

    /// Returns `true` if servers on several machines can share the database.
    #[must_use]
    pub fn is_shared(self) -> bool {
        self != Self::Sqlite
    }
}

/// A parsed database URL.
#[derive(Debug)]
pub(crate) enum Target {
    SqliteFile(PathBuf),
    SqliteMemory,
    Postgres(Box<PgConnectOptions>),
    Mysql(Box<MySqlConnectOptions>),
}

impl FromStr for Target {
    type Err = StorageError;

    fn from_str(url: &str) -> Result<Self, StorageError> {
        let (scheme, rest) = url.split_once(':').ok_or_else(|| bad(&text!("it has no scheme")))?;
        match DatabaseKind::of(url) {
            Some(DatabaseKind::Sqlite) => sqlite(rest),
            Some(DatabaseKind::Postgres) => {
                named_database(rest)?;
                let options = url.parse().map_err(|error| bad(&Text::untranslated(error)))?;
                Ok(Self::Postgres(Box::new(encryption::postgres(url, options))))
            }
            Some(DatabaseKind::Mysql) => {
                named_database(rest)?;
                let options = url.parse().map_err(|error| bad(&Text::untranslated(error)))?;
                Ok(Self::Mysql(Box::new(encryption::mysql(url, options))))
            }
            None => Err(bad(&text!(
                "{scheme} is not a supported database",
                scheme = quoted(scheme)
            ))),
        }
    }
}

fn sqlite(rest: &str) -> Result<Target, StorageError> {
    let path = rest.strip_prefix("//").unwrap_or(rest);
    match path {
        ":memory:" => Ok(Target::SqliteMemory),
        "" => Err(bad(&text!("the file name is missing"))),
        _ if path.contains('?') => Err(bad(&text!("a SQLite file takes no parameters"))),
        _ => Ok(Target::SqliteFile(PathBuf::from(path))),
    }
}

/// Refuses a URL without a database name: the drivers would silently use the user's name, or no database.
fn named_database(rest: &str) -> Result<(), StorageError> {
    let address = rest
        .strip_prefix("//")
        .ok_or_else(|| bad(&text!("\"//\" is missing after the scheme")))?;
    let path = address.split('?').next().and_then(|address| address.split_once('/'));
    match path {
        Some((_, name)) if !name.is_empty() => Ok(()),
        _ => Err(bad(&text!("the name of the database is missing"))),
    }
}

/// Error for a URL. The text does not contain the URL, which may contain a password.
fn bad(why: &Text) -> StorageError {
    StorageError::Url(text!(
        "the database URL cannot be used: {why}; allowed are sqlite:<file>, sqlite::memory:, \
         postgres://<user>:<password>@<host>:<port>/<database> and mysql://<user>:<password>@<host>:<port>/<database>"
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn urls_of_all_databases_are_parsed() {
        for (url, expected) in [
            ("sqlite:data/hearth.db", "SqliteFile(\"data/hearth.db\")"),
            ("sqlite:/var/lib/hearth.db", "SqliteFile(\"/var/lib/hearth.db\")"),
            ("sqlite:///var/lib/hearth.db", "SqliteFile(\"/var/lib/hearth.db\")"),
            ("sqlite::memory:", "SqliteMemory"),
            ("postgres://hearth:secret@db/hearth", "Postgres("),
            ("postgresql://db/hearth?sslmode=require", "Postgres("),
            ("mysql://hearth:secret@db:3306/hearth", "Mysql("),
            ("mariadb://db/hearth", "Mysql("),
        ] {
            let target = format!("{:?}", url.parse::<Target>().unwrap());
            assert!(target.starts_with(expected), "{url}: {target}");
        }
    }

    #[test]
    fn errors_list_the_allowed_urls_and_hide_the_password() {
        for url in [
            "",
            "data/hearth.db",
            "sqlite:",
            "sqlite:a.db?mode=ro",
            "oracle://hearth:secret@db/x",
            "postgres:hearth",
            "postgres://hearth:secret@db",
            "postgres://hearth:secret@db/",
            "mysql://hearth:secret@db:port/x",
        ] {
            let text = url.parse::<Target>().unwrap_err().to_string();
            assert!(
                text.contains("sqlite:<file>") && !text.contains("secret@"),
                "{url}: {text}"
            );
        }
    }
}
