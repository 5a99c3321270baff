//! Bind parameters: nullable integers, strings and bytes.

use i18n::StaticText;
use jiff::Timestamp;

use crate::StorageError;

/// A statement parameter.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Value<'a> {
    Int(Option<i64>),
    Text(Option<&'a str>),
    Bytes(Option<&'a [u8]>),
}

impl Value<'_> {
    pub(crate) fn is_null(self) -> bool {
        matches!(self, Self::Int(None) | Self::Text(None) | Self::Bytes(None))
    }
}

/// Maximum length of one JID part (RFC 7622). Also used for other names.
pub(crate) const MAX_PART_BYTES: usize = 1_023;
/// Maximum length of a JID. Slightly below the RFC's limit so that it fits in a PostgreSQL index entry.
pub(crate) const MAX_JID_BYTES: usize = 2_600;

/// Checks that `text` fits a key column of `limit` bytes. `label` names the value in the error message.
pub(crate) fn checked_key(label: StaticText, text: &str, limit: usize) -> Result<&str, StorageError> {
    if text.len() > limit {
        Err(StorageError::TooLarge { what: label, limit })
    } else {
        Ok(text)
    }
}

/// Rejects strings containing U+0000. PostgreSQL cannot store it, and all databases should behave alike.
pub(crate) fn reject_nul(args: &[Value<'_>]) -> Result<(), StorageError> {
    let has_nul = |value: &Value<'_>| matches!(value, Value::Text(Some(text)) if text.contains('\0'));
    if args.iter().any(has_nul) {
        Err(StorageError::Nul)
    } else {
        Ok(())
    }
}

impl From<i64> for Value<'_> {
    fn from(value: i64) -> Self {
        Self::Int(Some(value))
    }
}

impl From<Option<i64>> for Value<'_> {
    fn from(value: Option<i64>) -> Self {
        Self::Int(value)
    }
}

/// Timestamps are stored as Unix time in microseconds.
impl From<Timestamp> for Value<'_> {
    fn from(time: Timestamp) -> Self {
        Some(time).into()
    }
}

impl From<Option<Timestamp>> for Value<'_> {
    fn from(time: Option<Timestamp>) -> Self {
        Self::Int(time.map(Timestamp::as_microsecond))
    }
}

impl From<bool> for Value<'_> {
    fn from(value: bool) -> Self {
        Self::Int(Some(value.into()))
    }
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(value: &'a str) -> Self {
        Self::Text(Some(value))
    }
}

impl<'a> From<Option<&'a str>> for Value<'a> {
    fn from(value: Option<&'a str>) -> Self {
        Self::Text(value)
    }
}

impl<'a> From<&'a [u8]> for Value<'a> {
    fn from(value: &'a [u8]) -> Self {
        Self::Bytes(Some(value))
    }
}

impl<'a> From<Option<&'a [u8]>> for Value<'a> {
    fn from(value: Option<&'a [u8]>) -> Self {
        Self::Bytes(value)
    }
}

impl From<crate::AccountId> for Value<'_> {
    fn from(account: crate::AccountId) -> Self {
        Self::Int(Some(account.get()))
    }
}

impl From<crate::Cutoff> for Value<'_> {
    fn from(cutoff: crate::Cutoff) -> Self {
        cutoff.time().into()
    }
}

impl From<crate::LogId> for Value<'_> {
    fn from(id: crate::LogId) -> Self {
        Self::Int(Some(id.raw()))
    }
}

/// Creates a parameter list: `args![account, jid]` → `&[Value; 2]`.
macro_rules! args {
    ($($value:expr),* $(,)?) => { &[$($crate::db::Value::from($value)),*] };
}

/// Binds all parameters to a query, for any driver.
macro_rules! bind_all {
    ($query:expr, $args:expr) => {
        $args.iter().fold($query, |query, value| match *value {
            $crate::db::Value::Int(value) => query.bind(value),
            $crate::db::Value::Text(value) => query.bind(value),
            $crate::db::Value::Bytes(value) => query.bind(value),
        })
    };
}

pub(crate) use {args, bind_all};
