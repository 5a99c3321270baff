//! Named values that programs keep here through the REST paths of Openfire. The server does not use them.

use i18n::StaticText;

use crate::db::{MAX_PART_BYTES, Sql, args, key};
use crate::{AccountId, HostId, Hosts, StorageError};

/// Maximum number of values of one owner.
const VALUES_MAX: usize = 1_000;
/// Maximum size of a value in bytes.
const VALUE_BYTES_MAX: usize = 16 * 1024;

/// The owner of values.
#[derive(Debug, Clone, Copy)]
pub enum ValueOwner {
    /// An account.
    Account(AccountId),
    /// A host.
    Host(HostId),
}

/// Statements that list, set and delete the values in a table.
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
            Sql::differing(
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
    fn statements(self) -> (i64, [Sql; 3]) {
        match self {
            Self::Account(account) => (account.get(), statements!("account_values", "account_id")),
            Self::Host(host) => (host.get(), statements!("host_values", "host_id")),
        }
    }
}

impl Hosts {
    /// Reads the names and values of an owner, sorted.
    #[crate::boxed]
    pub async fn values(&self, owner: ValueOwner) -> Result<Vec<(String, String)>, StorageError> {
        let (owner, [list, ..]) = owner.statements();
        let rows = self.db.rows(list, args![owner]).await?;
        rows.iter().map(|row| Ok((row.text(0)?, row.text(1)?))).collect()
    }

    /// Reads the values of all accounts of a host: localpart, name and value, sorted.
    #[crate::boxed]
    pub async fn values_of_accounts(&self, host: HostId) -> Result<Vec<[String; 3]>, StorageError> {
        const ALL: &str = "SELECT a.localpart, v.name, v.value FROM account_values v \
                           JOIN accounts a ON a.id = v.account_id WHERE a.host_id = ? ORDER BY a.localpart, v.name";
        let rows = self.db.rows(ALL, args![host.get()]).await?;
        rows.iter()
            .map(|row| Ok([row.text(0)?, row.text(1)?, row.text(2)?]))
            .collect()
    }

    /// Sets values in one transaction. `None` deletes one.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if a name or a value is too long, or the owner would have too many.
    #[crate::boxed]
    pub async fn set_values(&self, owner: ValueOwner, changes: &[(&str, Option<&str>)]) -> Result<(), StorageError> {
        let (owner, [list, set, delete]) = owner.statements();
        let mut tx = self.db.begin().await?;
        for (name, value) in changes {
            let name = key(StaticText("the name, in bytes,"), name, MAX_PART_BYTES)?;
            let value = value.map(|value| key(StaticText("the value, in bytes,"), value, VALUE_BYTES_MAX));
            match value.transpose()? {
                Some(value) => tx.execute(set, args![owner, name, value]).await?,
                None => tx.execute(delete, args![owner, name]).await?,
            };
        }
        if tx.rows(list, args![owner]).await?.len() > VALUES_MAX {
            return Err(StorageError::TooLarge {
                what: StaticText("the number of values"),
                limit: VALUES_MAX,
            });
        }
        tx.commit().await
    }
}
