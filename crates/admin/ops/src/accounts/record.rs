//! Password and account lock types used in requests and exports.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::access::recovery;

/// A plaintext password. It is redacted in `Debug` output; use `reveal` to read it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Password(String);

/// Reason and duration of an account lock.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lock {
    /// Note for administrators.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Expiry as Unix time in microseconds, or `None` for an indefinite lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<i64>,
}

impl Lock {
    /// Converts a stored lock.
    #[must_use]
    pub fn from_stored(lock: &storage::Lock) -> Self {
        Self {
            reason: lock.reason.clone(),
            until: lock.until.map(jiff::Timestamp::as_microsecond),
        }
    }

    /// Converts the lock to its storage representation.
    #[must_use]
    pub fn to_stored(&self) -> storage::Lock {
        storage::Lock {
            reason: self.reason.clone(),
            until: self.until.map(storage::time),
        }
    }
}

impl fmt::Display for Lock {
    /// Formats the lock for the audit log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("locked")?;
        if let Some(until) = self.until {
            write!(f, " until {until} (Unix time in µs)")?;
        }
        match &self.reason {
            Some(reason) => write!(f, ": {reason}"),
            None => Ok(()),
        }
    }
}

impl Password {
    /// Wraps a password.
    #[must_use]
    pub fn new(password: String) -> Self {
        Self(password)
    }

    /// Generates a random password that is easy to type.
    #[must_use]
    pub fn generate() -> Self {
        Self(recovery::generate_code())
    }

    /// Returns the plaintext password.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(••••••)")
    }
}
