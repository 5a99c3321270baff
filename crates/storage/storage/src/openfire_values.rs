//! Key-value pairs that API clients store through the Openfire-compatible REST API. The server does not interpret them.

use i18n::StaticText;

use crate::db::{MAX_PART_BYTES, Sql, args, checked_key};
use crate::{AccountId, HostId, Hosts, StorageError};

/// Maximum number of values per owner.
const MAX_VALUES: usize = 1_000;
/// Maximum size of a value in bytes.
const MAX_VALUE_BYTES: usize = 16 * 1024;

/// The account or host that a set of values belongs to.
#[derive(Debug, Clone, Copy)]
pub enum ValueOwner {
    /// An account.
    Account(AccountId),
    /// A host.
    Host(HostId),
}

/// Builds the list, upsert and delete statements for a table.
macro_rules! statements {
    ($table:literal, $owner:literal) => {
        [
            concat!(
                "SELECT name, value FROM ",
                $table,
                " WHERE ",
                $owner,
                " = ? ORDER BY name"
            )
            .into(),
            Sql::with_mysql(
                concat!(
                    "INSERT INTO ",
                    $table,
                    " (",
                    $owner,
                    ", name, value) VALUES (?, ?, ?) ON CONFLICT (",
                    $owner,
                    ", name) DO UPDATE SET value = excluded.value"
                ),
                concat!(
                    "INSERT INTO ",
                    $table,
                    " (",
                    $owner,
                    ", name, value) VALUES (?, ?, ?) ON DUPLICATE KEY UPDATE value = VALUES(value)"
                ),
            ),
            concat!("DELETE FROM ", $table, " WHERE ", $owner, " = ? AND name = ?").into(),
        ]
    };
}

impl ValueOwner {
    /// Returns the owner's database ID and the `[list, upsert, delete]` statements for its table.
    fn statements(self) -> (i64, [Sql; 3]) {
        match self {
            Self::Account(account) => (account.get(), statements!("account_values", "account_id")),
            Self::Host(host) => (host.get(), statements!("host_values", "host_id")),
        }
    }
}

impl Hosts {
    /// Returns an owner's `(name, value)` pairs, ordered by name.
    #[crate::boxed]
    pub async fn values(&self, owner: ValueOwner) -> Result<Vec<(String, String)>, StorageError> {
        let (owner, [list, ..]) = owner.statements();
        let rows = self.db.rows(list, args![owner]).await?;
        rows.iter().map(|row| Ok((row.text(0)?, row.text(1)?))).collect()
    }

    /// Returns `[localpart, name, value]` entries for all accounts on a host, ordered by localpart and name.
    #[crate::boxed]
    pub async fn account_values(&self, host: HostId) -> Result<Vec<[String; 3]>, StorageError> {
        const ALL: &str = "SELECT a.localpart, v.name, v.value FROM account_values v \
                           JOIN accounts a ON a.id = v.account_id WHERE a.host_id = ? ORDER BY a.localpart, v.name";
        let rows = self.db.rows(ALL, args![host.get()]).await?;
        rows.iter()
            .map(|row| Ok([row.text(0)?, row.text(1)?, row.text(2)?]))
            .collect()
    }

    /// Applies `changes` atomically. A value of `None` deletes the entry.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if a name or value is too long, or the owner would have too many values.
    #[crate::boxed]
    pub async fn set_values(&self, owner: ValueOwner, changes: &[(&str, Option<&str>)]) -> Result<(), StorageError> {
        let (owner, [list, set, delete]) = owner.statements();
        let mut tx = self.db.begin().await?;
        for (name, value) in changes {
            let name = checked_key(StaticText("the size of the name in bytes"), name, MAX_PART_BYTES)?;
            let value =
                value.map(|value| checked_key(StaticText("the size of the value in bytes"), value, MAX_VALUE_BYTES));
            match value.transpose()? {
                Some(value) => tx.execute(set, args![owner, name, value]).await?,
                None => tx.execute(delete, args![owner, name]).await?,
            };
        }
        if tx.rows(list, args![owner]).await?.len() > MAX_VALUES {
            return Err(StorageError::TooLarge {
                what: StaticText("the number of values"),
                limit: MAX_VALUES,
            });
        }
        tx.commit().await
    }
}
