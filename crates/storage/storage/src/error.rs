//! The storage error type, and classification of driver errors.

use std::sync::Arc;

use i18n::{StaticText, Text, Translatable, text};
use sqlx::error::DatabaseError;
use sqlx::mysql::MySqlDatabaseError;
use sqlx::postgres::PgDatabaseError;

use crate::SchemaError;

/// An error reading or writing stored data.
///
/// Any method that queries the database can return the following errors, so they are not documented per method:
///
/// | Error | Cause |
/// |---|---|
/// | [`Self::Unavailable`] | A timeout, connection failure or deadlock. A write may still have committed. |
/// | [`Self::Closed`] | The node is shutting down. |
/// | [`Self::Nul`] | An argument contains U+0000. |
/// | [`Self::Conflict`] | A new row references a deleted account, host or room. |
/// | [`Self::Corrupt`], [`Self::Database`] | Data corruption or a bug. |
///
/// Methods list any other errors, such as exceeded limits, under "Errors". A lookup that finds nothing is not an error,
/// and returns `None`, `false` or an empty list.
///
/// Cloning is cheap, so that one failed commit can be reported to many waiting senders.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The database URL is invalid or was rejected by its endpoints. The message gives the reason.
    Url(Text),
    /// TLS could not be established as the URL requires. The message suggests a change to the URL.
    Encryption(Text),
    /// The database server's version or settings are unsupported. The message suggests a fix.
    Unsupported(Text),
    /// The database is unresponsive or reported a transient error. The request can be retried.
    Unavailable(Cause),
    /// A row already exists, or references a row that does not.
    Conflict(Cause),
    /// The database returned data that Hearth could not have written.
    Corrupt(Cause),
    /// The schema is incompatible with this version of Hearth.
    Schema(SchemaError),
    /// The database named in the URL does not exist.
    NoDatabase(Cause),
    /// A value exceeds its limit.
    TooLarge {
        /// Name of the value, with its unit.
        what: StaticText,
        /// Largest allowed value.
        limit: usize,
    },
    /// A string contains U+0000, which is invalid in JIDs and XML and which PostgreSQL cannot store.
    Nul,
    /// The message log's write queue is full. The sender gets `resource-constraint` and can retry later.
    Full,
    /// The row's writer has lost its cluster membership. An earlier attempt may have stored the row, so a retry needs
    /// a duplicate lookup.
    Fenced,
    /// The storage has been closed.
    Closed,
    /// Any other database error, which indicates a bug in Hearth.
    Database(Cause),
}

impl Translatable for StorageError {
    fn text(&self) -> Text {
        match self {
            Self::Url(message) | Self::Encryption(message) | Self::Unsupported(message) => message.clone(),
            Self::Unavailable(cause) => text!("the database is not available: {why}", why = reason(cause)),
            Self::Conflict(cause) => text!("the database rejected the change: {why}", why = reason(cause)),
            Self::Corrupt(cause) => text!("the database is corrupt: {why}", why = reason(cause)),
            Self::NoDatabase(cause) => text!(
                "{why}: create the database on the database server, or use another name",
                why = reason(cause)
            ),
            Self::Schema(error) => error.text(),
            Self::TooLarge { what, limit } => text!("{what} exceeds the limit of {limit}"),
            Self::Nul => text!("a string to be stored or looked up contains U+0000"),
            Self::Full => text!("too many messages are waiting for the database"),
            Self::Fenced => text!("the storage has fenced this node"),
            Self::Closed => text!("the storage is closed"),
            Self::Database(cause) => text!("database error: {why}", why = reason(cause)),
        }
    }
}

i18n::impl_display!(StorageError);

/// A shared handle to the underlying error.
pub type Cause = Arc<dyn std::error::Error + Send + Sync>;

/// Extracts the database's or driver's error message.
fn reason(cause: &Cause) -> String {
    let Some(sqlx::Error::Database(error)) = cause.downcast_ref::<sqlx::Error>() else {
        return cause.to_string();
    };
    match error.try_downcast_ref::<PgDatabaseError>() {
        // Avoid `Display`, which appends a line number from PostgreSQL's source code.
        Some(error) => error.message().to_owned(),
        None => error.to_string(),
    }
}

impl StorageError {
    /// Returns `true` if the same request may succeed later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Full)
    }

    /// Returns the database's or driver's error message without Hearth's added context.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Unavailable(cause) | Self::Database(cause) | Self::NoDatabase(cause) => reason(cause),
            other => other.to_string(),
        }
    }

    /// Returns `true` if the statement is worth retrying on another connection. Returns `false` for timeouts.
    pub(crate) fn is_broken_connection(&self) -> bool {
        matches!(self, Self::Unavailable(cause) if cause.is::<sqlx::Error>())
    }

    /// Returns `true` if the statement failed because of another transaction. The connection itself is healthy.
    pub(crate) fn is_contention(&self) -> bool {
        self.is_transaction_conflict() || self.is_lock_timeout()
    }

    /// Returns `true` if the database server rejected the statement because it is a standby or is disconnected from its
    /// Galera cluster.
    pub(crate) fn is_not_primary(&self) -> bool {
        self.transient_cause()
            .is_some_and(|error| match error.try_downcast_ref::<MySqlDatabaseError>() {
                // 1047: the Galera member is not ready. The other codes mean that the server or transaction is
                // read-only.
                Some(error) => matches!(error.number(), 1047 | 1290 | 1792 | 1836),
                None => error.code().as_deref() == Some("25006"),
            })
    }

    /// Returns `true` if the database rolled back the transaction because of a concurrent one (deadlock or
    /// serialization failure). An immediate retry usually succeeds.
    pub(crate) fn is_transaction_conflict(&self) -> bool {
        // These SQLSTATEs apply to MySQL and MariaDB as well.
        self.transient_cause()
            .is_some_and(|error| matches!(error.code().as_deref(), Some("40001" | "40P01")))
    }

    /// Returns `true` if the database server timed out waiting for another transaction's lock.
    pub(crate) fn is_lock_timeout(&self) -> bool {
        self.transient_cause()
            .is_some_and(|error| match error.try_downcast_ref::<MySqlDatabaseError>() {
                Some(error) => error.number() == 1205,
                None => error.code().as_deref() == Some("55P03"),
            })
    }

    /// Returns `true` for `SQLITE_BUSY`: another connection holds a conflicting lock.
    pub(crate) fn is_sqlite_busy(&self) -> bool {
        self.transient_cause()
            .is_some_and(|error| error.code().as_deref() == Some("5"))
    }

    /// Returns the underlying error if the database itself reported a transient failure.
    fn transient_cause(&self) -> Option<&dyn DatabaseError> {
        let Self::Unavailable(cause) = self else {
            return None;
        };
        cause.downcast_ref::<sqlx::Error>()?.as_database_error()
    }

    /// Creates the error for invalid stored data.
    pub(crate) fn corrupt(message: impl Into<String>) -> Self {
        Self::Corrupt(Arc::from(Box::<dyn std::error::Error + Send + Sync>::from(
            message.into(),
        )))
    }

    /// Creates the error for a write that references a deleted row.
    pub(crate) fn missing_reference(message: &'static str) -> Self {
        Self::Conflict(Arc::from(Box::<dyn std::error::Error + Send + Sync>::from(message)))
    }

    /// Creates the error for a temporarily unusable database.
    pub(crate) fn unavailable(message: String) -> Self {
        Self::Unavailable(Arc::from(Box::<dyn std::error::Error + Send + Sync>::from(message)))
    }

    /// Creates the error for a database that did not respond in time.
    #[must_use]
    pub fn timed_out(message: &'static str) -> Self {
        Self::unavailable(message.to_owned())
    }
}

impl From<SchemaError> for StorageError {
    fn from(error: SchemaError) -> Self {
        Self::Schema(error)
    }
}

impl From<sqlx::Error> for StorageError {
    fn from(error: sqlx::Error) -> Self {
        use sqlx::Error as E;
        match &error {
            E::Database(database) => {
                let code = database.code().unwrap_or_default().into_owned();
                let number = database
                    .try_downcast_ref::<MySqlDatabaseError>()
                    .map(MySqlDatabaseError::number);
                match classify(&code, number) {
                    ErrorClass::Unavailable => Self::Unavailable(Arc::new(error)),
                    ErrorClass::Corrupt => Self::Corrupt(Arc::new(error)),
                    ErrorClass::NoDatabase => Self::NoDatabase(Arc::new(error)),
                    ErrorClass::Other if is_conflict(&database.kind()) => Self::Conflict(Arc::new(error)),
                    ErrorClass::Other => Self::Database(Arc::new(error)),
                }
            }
            E::Io(_) | E::Tls(_) | E::PoolTimedOut | E::WorkerCrashed | E::BeginFailed => {
                Self::Unavailable(Arc::new(error))
            }
            E::PoolClosed => Self::Closed,
            E::ColumnDecode { .. } | E::Decode(_) => Self::Corrupt(Arc::new(error)),
            _ => Self::Database(Arc::new(error)),
        }
    }
}

fn is_conflict(kind: &sqlx::error::ErrorKind) -> bool {
    use sqlx::error::ErrorKind as K;
    matches!(kind, K::UniqueViolation | K::ForeignKeyViolation)
}

#[derive(Debug, PartialEq)]
enum ErrorClass {
    Unavailable,
    Corrupt,
    NoDatabase,
    Other,
}

/// Classifies an error code: by number for MySQL and MariaDB, by the five-character SQLSTATE for PostgreSQL, and by the
/// (extended) result code for SQLite.
fn classify(code: &str, mysql_number: Option<u16>) -> ErrorClass {
    match mysql_number {
        Some(number) => classify_mysql(number),
        None => match code.parse::<u32>() {
            // SQLSTATEs have five characters; SQLite's extended codes are below 10,000.
            Ok(number) if code.len() < 5 => classify_sqlite(number),
            _ => classify_sqlstate(code),
        },
    }
}

fn classify_mysql(number: u16) -> ErrorClass {
    match number {
        // Too many connections, shutdown, disk full, lock timeout, deadlock, read-only, query killed, connection lost.
        // Galera: not in the cluster (1047), commit interrupted (1180). MySQL: `wait_timeout` expired (4031).
        1021
        | 1040
        | 1047
        | 1053
        | 1077
        | 1114
        | 1129
        | 1152
        | 1158..=1161
        | 1180
        | 1203
        | 1205
        | 1213
        | 1226
        | 1290
        | 1317
        | 1792
        | 1836
        | 1927
        | 2006
        | 2013
        | 3169
        | 4031 => ErrorClass::Unavailable,
        1034 | 1035 | 1194 | 1712 => ErrorClass::Corrupt,
        1049 => ErrorClass::NoDatabase,
        _ => ErrorClass::Other,
    }
}

fn classify_sqlstate(code: &str) -> ErrorClass {
    match code {
        // Read-only standby; serialization failure; deadlock; lock not available; I/O error.
        "25006" | "40001" | "40P01" | "55P03" | "58030" => ErrorClass::Unavailable,
        // The server ended the session because its transaction was idle or open for too long.
        "25P03" | "25P04" => ErrorClass::Unavailable,
        "XX001" | "XX002" => ErrorClass::Corrupt,
        "3D000" => ErrorClass::NoDatabase,
        // Connection exceptions, insufficient resources, operator intervention.
        _ if ["08", "53", "57"].iter().any(|class| code.starts_with(class)) => ErrorClass::Unavailable,
        _ => ErrorClass::Other,
    }
}

fn classify_sqlite(code: u32) -> ErrorClass {
    match code & 0xff {
        // BUSY, LOCKED, NOMEM, READONLY, IOERR, FULL, CANTOPEN.
        5 | 6 | 7 | 8 | 10 | 13 | 14 => ErrorClass::Unavailable,
        // CORRUPT, NOTADB.
        11 | 26 => ErrorClass::Corrupt,
        _ => ErrorClass::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::{ErrorClass, classify};

    #[test]
    fn error_codes_are_classified_per_database() {
        for (code, mysql, expected) in [
            ("40001", Some(1213), ErrorClass::Unavailable),
            ("23000", Some(1062), ErrorClass::Other),
            ("57P01", None, ErrorClass::Unavailable),
            ("53300", None, ErrorClass::Unavailable),
            ("25006", None, ErrorClass::Unavailable),
            ("42601", None, ErrorClass::Other),
            ("XX001", None, ErrorClass::Corrupt),
            ("3D000", None, ErrorClass::NoDatabase),
            ("42000", Some(1049), ErrorClass::NoDatabase),
            ("5", None, ErrorClass::Unavailable),
            ("261", None, ErrorClass::Unavailable),
            ("13", None, ErrorClass::Unavailable),
            ("11", None, ErrorClass::Corrupt),
            ("26", None, ErrorClass::Corrupt),
            ("1", None, ErrorClass::Other),
            ("2067", None, ErrorClass::Other),
        ] {
            assert_eq!(classify(code, mysql), expected, "{code} {mysql:?}");
        }
    }
}
