//! Driver-independent result rows, accessed by column position.

use jiff::Timestamp;
use sqlx::mysql::MySqlRow;
use sqlx::postgres::PgRow;
use sqlx::sqlite::SqliteRow;
use sqlx::{MySql, Postgres, Row as _, Sqlite};

use super::virtual_database::{Datum, FromDatum};
use crate::{AccountId, LogId, StorageError};

/// A result row whose columns are `bigint`, text or bytes.
///
/// Column types are not checked, because on MySQL we store text as bytes to avoid collations that ignore case or
/// trailing spaces.
pub(crate) enum Row {
    Sqlite(SqliteRow),
    Postgres(PgRow),
    Mysql(MySqlRow),
    Virtual(Vec<Datum>),
}

impl Row {
    fn get<'r, T>(&'r self, column: usize) -> Result<T, StorageError>
    where
        T: sqlx::Decode<'r, Sqlite> + sqlx::Decode<'r, Postgres> + sqlx::Decode<'r, MySql> + FromDatum,
    {
        Ok(match self {
            Self::Sqlite(row) => row.try_get_unchecked(column),
            Self::Postgres(row) => row.try_get_unchecked(column),
            Self::Mysql(row) => row.try_get_unchecked(column),
            Self::Virtual(row) => row
                .get(column)
                .and_then(T::from_datum)
                .ok_or_else(|| sqlx::Error::Decode(format!("unexpected value in column {column}").into())),
        }?)
    }

    pub(crate) fn int(&self, column: usize) -> Result<i64, StorageError> {
        self.get(column)
    }

    pub(crate) fn maybe_int(&self, column: usize) -> Result<Option<i64>, StorageError> {
        self.get(column)
    }

    pub(crate) fn time(&self, column: usize) -> Result<Timestamp, StorageError> {
        self.get(column).map(crate::time)
    }

    pub(crate) fn maybe_time(&self, column: usize) -> Result<Option<Timestamp>, StorageError> {
        Ok(self.maybe_int(column)?.map(crate::time))
    }

    pub(crate) fn flag(&self, column: usize) -> Result<bool, StorageError> {
        Ok(self.int(column)? != 0)
    }

    pub(crate) fn text(&self, column: usize) -> Result<String, StorageError> {
        self.get(column)
    }

    pub(crate) fn maybe_text(&self, column: usize) -> Result<Option<String>, StorageError> {
        self.get(column)
    }

    pub(crate) fn bytes(&self, column: usize) -> Result<Vec<u8>, StorageError> {
        self.get(column)
    }

    pub(crate) fn maybe_bytes(&self, column: usize) -> Result<Option<Vec<u8>>, StorageError> {
        self.get(column)
    }

    pub(crate) fn account(&self, column: usize) -> Result<AccountId, StorageError> {
        Ok(AccountId::new(self.int(column)?))
    }

    pub(crate) fn log_id(&self, column: usize) -> Result<LogId, StorageError> {
        Ok(LogId::from_raw(self.int(column)?))
    }
}
