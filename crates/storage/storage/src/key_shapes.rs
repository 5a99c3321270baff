//! Iteration counts and salt lengths of the SCRAM keys in use. Logins to accounts that do not exist imitate them.

use crate::db::{Row, Sql, args};
use crate::{Accounts, StorageError};

/// Public parameters of a SCRAM key: everybody who begins a login sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyShape {
    /// The iteration count.
    pub iterations: u32,
    /// Length of the salt in bytes.
    pub salt_bytes: usize,
}

/// Accounts of one host whose keys have the same shapes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyShapeCount {
    /// The prepared domain of the host.
    pub domain: String,
    /// Shape of the keys for SCRAM-SHA-1; `None` if the accounts have none.
    pub sha1: Option<KeyShape>,
    /// Shape of the keys for SCRAM-SHA-256; `None` if the accounts have none.
    pub sha256: Option<KeyShape>,
    /// Number of accounts.
    pub accounts: u64,
}

/// Maximum number of combinations that are read, over all hosts. Usually a host has one or two.
const SHAPES_MAX: i64 = 10_000;

macro_rules! count {
    ($integer:literal) => {
        concat!(
            "SELECT domain, sha1_iterations, sha1_salt_bytes, sha256_iterations, sha256_salt_bytes, COUNT(*) FROM (",
            "SELECT h.domain AS domain, a.sha1_iterations AS sha1_iterations, ",
            "a.sha256_iterations AS sha256_iterations, CAST(LENGTH(a.sha1_salt) AS ",
            $integer,
            ") AS sha1_salt_bytes, CAST(LENGTH(a.sha256_salt) AS ",
            $integer,
            ") AS sha256_salt_bytes FROM accounts a JOIN hosts h ON h.id = a.host_id) AS shapes ",
            "GROUP BY domain, sha1_iterations, sha1_salt_bytes, sha256_iterations, sha256_salt_bytes ",
            "ORDER BY COUNT(*) DESC LIMIT ?"
        )
    };
}

impl Accounts {
    /// Counts the accounts of all hosts by the shapes of their keys. Reads every account, which takes about a second
    /// for a million.
    #[crate::boxed]
    pub async fn count_key_shapes(&self) -> Result<Vec<KeyShapeCount>, StorageError> {
        const COUNT: Sql = Sql::differing(count!("bigint"), count!("SIGNED"));
        let rows = self.db.rows(COUNT, args![SHAPES_MAX]).await?;
        rows.iter().map(KeyShapeCount::read).collect()
    }
}

impl KeyShapeCount {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            domain: row.text(0)?,
            sha1: KeyShape::read(row, 1)?,
            sha256: KeyShape::read(row, 3)?,
            accounts: row.int(5)?.unsigned_abs(),
        })
    }
}

impl KeyShape {
    fn read(row: &Row, first: usize) -> Result<Option<Self>, StorageError> {
        let (Some(iterations), Some(salt_bytes)) = (row.maybe_int(first)?, row.maybe_int(first + 1)?) else {
            return Ok(None);
        };
        match (u32::try_from(iterations), usize::try_from(salt_bytes)) {
            (Ok(iterations), Ok(salt_bytes)) => Ok(Some(Self { iterations, salt_bytes })),
            _ => Err(StorageError::corrupt("an account's SCRAM keys have an impossible size")),
        }
    }
}
