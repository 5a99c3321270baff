//! Policies of hosts and accounts for the messages of strangers.

use serde::{Deserialize, Serialize};

use crate::db::{Db, Sql, args};
use crate::{AccountId, Changed, HostId, StorageError};

/// Treatment of messages whose sender is no contact of their recipient.
///
/// Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StrangerPolicy {
    /// All are delivered.
    #[default]
    Deliver,
    /// Those from other servers are held.
    HoldRemote,
    /// All are held.
    Hold,
    /// Those from other servers are refused.
    RefuseRemote,
    /// All are refused.
    Refuse,
}

/// The policies of all hosts and accounts. That of a host is read with the [host](crate::Host::strangers).
#[derive(Clone)]
pub struct StrangerPolicies {
    db: Db,
}

impl StrangerPolicy {
    /// All policies, the mildest first.
    pub const ALL: [Self; 5] = [
        Self::Deliver,
        Self::HoldRemote,
        Self::Hold,
        Self::RefuseRemote,
        Self::Refuse,
    ];

    /// Name in the database, in forms and on the command line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Deliver => "deliver",
            Self::HoldRemote => "hold-remote",
            Self::Hold => "hold",
            Self::RefuseRemote => "refuse-remote",
            Self::Refuse => "refuse",
        }
    }

    /// The policy with this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.as_str() == name)
    }

    /// Reads a stored name. A later version may know more of them; holding loses nothing and lets nothing through.
    pub(crate) fn stored(name: &str) -> Self {
        Self::parse(name).unwrap_or(Self::Hold)
    }
}

impl StrangerPolicies {
    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Reads the account's own policy; `None` if it has that of its host.
    #[crate::boxed]
    pub async fn of_account(&self, account: AccountId) -> Result<Option<StrangerPolicy>, StorageError> {
        const READ: &str = "SELECT policy FROM account_stranger_policies WHERE account_id = ?";
        let row = self.db.row(READ, args![account]).await?;
        row.map(|row| Ok(StrangerPolicy::stored(&row.text(0)?))).transpose()
    }

    /// Sets the account's own policy; `None`: it has that of its host.
    #[crate::boxed]
    pub async fn set_for_account(
        &self,
        account: AccountId,
        policy: Option<StrangerPolicy>,
    ) -> Result<(), StorageError> {
        const SET: Sql = Sql::differing(
            "INSERT INTO account_stranger_policies (account_id, policy) VALUES (?, ?) \
             ON CONFLICT (account_id) DO UPDATE SET policy = excluded.policy",
            "INSERT INTO account_stranger_policies (account_id, policy) VALUES (?, ?) \
             ON DUPLICATE KEY UPDATE policy = VALUES(policy)",
        );
        const REMOVE: &str = "DELETE FROM account_stranger_policies WHERE account_id = ?";
        match policy {
            Some(policy) => {
                self.db
                    .execute_journaled(Changed::Profile(account), SET, args![account, policy.as_str()])
                    .await?
            }
            None => {
                self.db
                    .execute_journaled(Changed::Profile(account), REMOVE, args![account])
                    .await?
            }
        };
        Ok(())
    }

    /// Sets the policy of a host, and notifies all nodes in the same way as of a changed property.
    #[crate::boxed]
    pub async fn set_for_host(&self, host: HostId, policy: StrangerPolicy) -> Result<(), StorageError> {
        const SET: Sql = Sql::differing(
            "INSERT INTO host_stranger_policies (host_id, policy) VALUES (?, ?) \
             ON CONFLICT (host_id) DO UPDATE SET policy = excluded.policy",
            "INSERT INTO host_stranger_policies (host_id, policy) VALUES (?, ?) \
             ON DUPLICATE KEY UPDATE policy = VALUES(policy)",
        );
        self.db
            .change_host(SET, args![host.get(), policy.as_str()])
            .await
            .map(drop)
    }
}
