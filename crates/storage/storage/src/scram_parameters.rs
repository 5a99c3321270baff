//! Statistics on the SCRAM iteration counts and salt lengths (*key shapes*) in use.
//!
//! The server reveals both to any client that starts a login. For a nonexistent account it makes up values that follow
//! these statistics, so that an attacker cannot tell which accounts exist.

use crate::db::{Row, Sql, args};
use crate::{Accounts, StorageError};

/// A SCRAM key's public parameters, which are visible to any client that starts a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyShape {
    /// The iteration count.
    pub iterations: u32,
    /// Length of the salt in bytes.
    pub salt_bytes: usize,
}

/// The number of accounts on a host that share the same key shapes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyShapeCount {
    /// The host's normalized domain.
    pub domain: String,
    /// SCRAM-SHA-1 parameters, or `None` if the accounts have no such keys.
    pub sha1: Option<KeyShape>,
    /// SCRAM-SHA-256 parameters, or `None` if the accounts have no such keys.
    pub sha256: Option<KeyShape>,
    /// Number of accounts.
    pub accounts: u64,
}

/// Maximum number of combinations read across all hosts. A host typically has one or two.
const MAX_SHAPES: i64 = 10_000;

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
    /// Counts accounts by host and key shape. This is a full scan, which takes about one second per million accounts.
    #[crate::boxed]
    pub async fn count_key_shapes(&self) -> Result<Vec<KeyShapeCount>, StorageError> {
        const COUNT: Sql = Sql::with_mysql(count!("bigint"), count!("SIGNED"));
        let rows = self.db.rows(COUNT, args![MAX_SHAPES]).await?;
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
            _ => Err(StorageError::corrupt("an account's SCRAM parameters are out of range")),
        }
    }
}
