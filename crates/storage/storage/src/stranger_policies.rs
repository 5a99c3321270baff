//! Per-host and per-account policies for messages from strangers.

use serde::{Deserialize, Serialize};

use crate::db::{Db, Sql, args};
use crate::{AccountId, HostId, Invalidation, StorageError};

/// Policy for messages from strangers, meaning senders who are not among the recipient's contacts. A held message is
/// stored instead of being delivered.
///
/// This enum is serialized by variant index between nodes, so only add variants at the end and never reorder them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StrangerPolicy {
    /// Deliver all messages.
    #[default]
    Deliver,
    /// Hold messages from remote servers.
    HoldRemote,
    /// Hold all messages.
    Hold,
    /// Reject messages from remote servers.
    #[serde(rename = "refuse-remote")]
    RejectRemote,
    /// Reject all messages.
    #[serde(rename = "refuse")]
    Reject,
}

/// Store for stranger policies. A host's policy is loaded as part of the [host](crate::Host::strangers).
#[derive(Clone)]
pub struct StrangerPolicies {
    db: Db,
}

impl StrangerPolicy {
    /// All policies, from most to least permissive.
    pub const ALL: [Self; 5] = [
        Self::Deliver,
        Self::HoldRemote,
        Self::Hold,
        Self::RejectRemote,
        Self::Reject,
    ];

    /// Returns the name used in the database, in forms and on the command line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Deliver => "deliver",
            Self::HoldRemote => "hold-remote",
            Self::Hold => "hold",
            Self::RejectRemote => "refuse-remote",
            Self::Reject => "refuse",
        }
    }

    /// Parses a policy name. Returns `None` if it is unknown.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.as_str() == name)
    }

    /// Parses a stored policy name. Unknown names from a newer release fall back to `Hold`, which neither loses
    /// messages nor lets them through.
    pub(crate) fn from_stored(name: &str) -> Self {
        Self::parse(name).unwrap_or(Self::Hold)
    }
}

impl StrangerPolicies {
    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Returns the account's policy, or `None` if it inherits the host's.
    #[crate::boxed]
    pub async fn for_account(&self, account: AccountId) -> Result<Option<StrangerPolicy>, StorageError> {
        const READ: &str = "SELECT policy FROM account_stranger_policies WHERE account_id = ?";
        let row = self.db.row(READ, args![account]).await?;
        row.map(|row| Ok(StrangerPolicy::from_stored(&row.text(0)?)))
            .transpose()
    }

    /// Sets the account's policy. With `None`, the account inherits the host's.
    #[crate::boxed]
    pub async fn set_for_account(
        &self,
        account: AccountId,
        policy: Option<StrangerPolicy>,
    ) -> Result<(), StorageError> {
        const SET: Sql = Sql::with_mysql(
            "INSERT INTO account_stranger_policies (account_id, policy) VALUES (?, ?) \
             ON CONFLICT (account_id) DO UPDATE SET policy = excluded.policy",
            "INSERT INTO account_stranger_policies (account_id, policy) VALUES (?, ?) \
             ON DUPLICATE KEY UPDATE policy = VALUES(policy)",
        );
        const REMOVE: &str = "DELETE FROM account_stranger_policies WHERE account_id = ?";
        match policy {
            Some(policy) => {
                self.db
                    .execute_journaled(Invalidation::Profile(account), SET, args![account, policy.as_str()])
                    .await?
            }
            None => {
                self.db
                    .execute_journaled(Invalidation::Profile(account), REMOVE, args![account])
                    .await?
            }
        };
        Ok(())
    }

    /// Sets a host's policy and notifies all nodes, using the same mechanism as property changes.
    #[crate::boxed]
    pub async fn set_for_host(&self, host: HostId, policy: StrangerPolicy) -> Result<(), StorageError> {
        const SET: Sql = Sql::with_mysql(
            "INSERT INTO host_stranger_policies (host_id, policy) VALUES (?, ?) \
             ON CONFLICT (host_id) DO UPDATE SET policy = excluded.policy",
            "INSERT INTO host_stranger_policies (host_id, policy) VALUES (?, ?) \
             ON DUPLICATE KEY UPDATE policy = VALUES(policy)",
        );
        self.db
            .execute_config_change(SET, args![host.get(), policy.as_str()])
            .await
            .map(drop)
    }
}
