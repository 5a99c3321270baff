//! The interface through which a simulation replaces the connections to a database server.
//!
//! Everything above the connection runs unchanged, including the pools, the search for the primary, epochs and the log
//! writer. A virtual server speaks SQLite's dialect, plus the function `instance_id()`, whose text result changes with
//! every restart or failover.

use std::borrow::Cow;
use std::cell::RefCell;
use std::error::Error;
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use sqlx::error::{DatabaseError, ErrorKind};

use super::connection::QueryOutput;
use super::{Row, Value};

/// A replacement for the database servers in a `postgres://` or `mysql://` URL.
pub trait VirtualDatabase: Send + Sync {
    /// Connects to the server at position `index` in the URL's host list.
    fn connect(&self, index: usize) -> BoxFuture<'_, io::Result<Box<dyn VirtualConnection>>>;
}

/// A session on a [`VirtualDatabase`]. Dropping it rolls back the open transaction.
pub trait VirtualConnection: Send + Sync {
    /// Returns a positive number that increases with each promotion, or `None` if the server is a standby.
    fn timeline(&self) -> Option<u32>;

    /// Runs a statement. As on a real server, it may still take effect if the future is dropped.
    fn execute(&mut self, statement: Statement) -> BoxFuture<'_, Result<Output, VirtualError>>;
}

/// A request to a [`VirtualDatabase`].
#[derive(Debug, Clone)]
pub struct Statement {
    /// SQL with `?` placeholders. It may consist of several statements if there are no parameters.
    pub sql: String,
    /// One value per placeholder.
    pub parameters: Vec<Datum>,
}

/// The result of a [`Statement`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Output {
    /// The selected or returned rows.
    pub rows: Vec<Vec<Datum>>,
    /// The number of inserted, updated or deleted rows.
    pub affected: u64,
}

/// A parameter or column value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Datum {
    /// SQL `NULL`.
    Null,
    /// A `bigint`.
    Int(i64),
    /// A string.
    Text(String),
    /// A blob.
    Bytes(Vec<u8>),
}

/// The reason a [`Statement`] failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VirtualError {
    /// The connection broke, so the outcome is unknown.
    #[error("connection reset")]
    Disconnected,
    /// The server rejected the statement.
    #[error("{message}")]
    Rejected {
        /// The code that PostgreSQL reports for this condition.
        sqlstate: &'static str,
        /// The server's explanation.
        message: String,
    },
}

thread_local! {
    static SUBSTITUTE: RefCell<Option<Arc<dyn VirtualDatabase>>> = const { RefCell::new(None) };
}

/// Replaces the database servers for this thread; `None` restores them. Tests call this through `assembly::Platform`.
pub fn substitute_database(database: Option<Arc<dyn VirtualDatabase>>) {
    SUBSTITUTE.set(database);
}

/// Returns this thread's virtual database, which is always `None` in production.
pub(super) fn installed() -> Option<Arc<dyn VirtualDatabase>> {
    SUBSTITUTE.with_borrow(Clone::clone)
}

impl dyn VirtualConnection {
    /// Runs a statement, using the same types as the real drivers.
    pub(super) async fn query(&mut self, sql: &str, args: &[Value<'_>]) -> Result<QueryOutput, sqlx::Error> {
        let statement = Statement {
            sql: sql.to_owned(),
            parameters: args.iter().map(|value| value.to_datum()).collect(),
        };
        match self.execute(statement).await {
            Ok(output) => Ok(QueryOutput {
                rows: output.rows.into_iter().map(Row::Virtual).collect(),
                count: output.affected,
            }),
            Err(VirtualError::Disconnected) => Err(sqlx::Error::Io(io::ErrorKind::ConnectionReset.into())),
            Err(VirtualError::Rejected { sqlstate, message }) => Err(Rejection { sqlstate, message }.into()),
        }
    }
}

impl Value<'_> {
    fn to_datum(self) -> Datum {
        match self {
            Self::Int(Some(number)) => Datum::Int(number),
            Self::Text(Some(text)) => Datum::Text(text.to_owned()),
            Self::Bytes(Some(bytes)) => Datum::Bytes(bytes.to_owned()),
            Self::Int(None) | Self::Text(None) | Self::Bytes(None) => Datum::Null,
        }
    }
}

/// Decodes a column of a virtual row.
pub(super) trait FromDatum: Sized {
    /// Returns `None` if the value has a different type.
    fn from_datum(datum: &Datum) -> Option<Self>;
}

impl FromDatum for i64 {
    fn from_datum(datum: &Datum) -> Option<Self> {
        match datum {
            Datum::Int(number) => Some(*number),
            Datum::Null | Datum::Text(_) | Datum::Bytes(_) => None,
        }
    }
}

impl FromDatum for Vec<u8> {
    fn from_datum(datum: &Datum) -> Option<Self> {
        match datum {
            Datum::Text(text) => Some(text.clone().into_bytes()),
            Datum::Bytes(bytes) => Some(bytes.clone()),
            Datum::Null | Datum::Int(_) => None,
        }
    }
}

impl FromDatum for String {
    fn from_datum(datum: &Datum) -> Option<Self> {
        Self::from_utf8(Vec::from_datum(datum)?).ok()
    }
}

impl<T: FromDatum> FromDatum for Option<T> {
    fn from_datum(datum: &Datum) -> Option<Self> {
        match datum {
            Datum::Null => Some(None),
            _ => T::from_datum(datum).map(Some),
        }
    }
}

/// Presents a [`VirtualError::Rejected`] as a driver error, so that it is classified like a real one.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct Rejection {
    sqlstate: &'static str,
    message: String,
}

impl DatabaseError for Rejection {
    fn message(&self) -> &str {
        &self.message
    }

    fn code(&self) -> Option<Cow<'_, str>> {
        Some(self.sqlstate.into())
    }

    fn kind(&self) -> ErrorKind {
        match self.sqlstate {
            "23503" => ErrorKind::ForeignKeyViolation,
            "23505" => ErrorKind::UniqueViolation,
            _ => ErrorKind::Other,
        }
    }

    fn as_error(&self) -> &(dyn Error + Send + Sync + 'static) {
        self
    }

    fn as_error_mut(&mut self) -> &mut (dyn Error + Send + Sync + 'static) {
        self
    }

    fn into_error(self: Box<Self>) -> Box<dyn Error + Send + Sync + 'static> {
        self
    }
}
