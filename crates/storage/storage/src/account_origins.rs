//! Records how each account was created.

use i18n::{Text, Translatable, text};
use jiff::Timestamp;

use serde::{Deserialize, Serialize};

use crate::db::{InsertRows, Row, Value, args, insert_rows};
use crate::{AccountId, Accounts, NewAccount, StorageError};

/// The method by which an account was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OriginKind {
    /// Created by an administrator.
    Administrator,
    /// Imported from another server.
    Import,
    /// Provisioned from an authentication backend, such as an LDAP directory.
    Directory,
    /// Registered with an administrator's invitation.
    Invitation,
    /// Registered with another user's invitation.
    UserInvitation,
    /// Registered without an invitation.
    OpenRegistration,
}

/// An account's provenance, recorded at creation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccountOrigin {
    /// The creation method.
    pub source: OriginKind,
    /// The user or API client that issued the invitation. A deleted account's JID is replaced with a placeholder.
    pub invited_by: Option<String>,
    /// When the stricter anti-spam limits for new accounts expire, which may be in the past. `None` if an administrator
    /// has marked the account as trusted. Stored in the `young_until` column.
    pub new_account_limits_until: Option<Timestamp>,
}

/// Records the origin of an account.
pub(crate) const INSERT: InsertRows = insert_rows!(
    "INSERT INTO account_origins (account_id, source, invited_by, young_until) VALUES ",
    "(?, ?, ?, ?)"
);

impl Accounts {
    /// Reads an account's origin. Returns `None` for accounts that predate origin tracking.
    #[crate::boxed]
    pub async fn origin(&self, account: AccountId) -> Result<Option<AccountOrigin>, StorageError> {
        const ORIGIN: &str = "SELECT source, invited_by, young_until FROM account_origins WHERE account_id = ?";
        let row = self.db.row(ORIGIN, args![account]).await?;
        row.map_or(Ok(None), |row| AccountOrigin::read(&row, 0))
    }

    /// Lifts the new-account limits because an administrator has marked the account as trusted.
    #[crate::boxed]
    pub async fn lift_new_account_limits(&self, account: AccountId) -> Result<(), StorageError> {
        const LIFT: &str = "UPDATE account_origins SET young_until = NULL WHERE account_id = ?";
        let values = args![account];
        let update = self
            .logins
            .with_invalidation(Some(account), self.db.execute(LIFT, values));
        update.await.map(|_| ())
    }
}

impl NewAccount<'_> {
    /// Returns the bind parameters for [`INSERT`].
    pub(crate) fn origin_values(&self, id: AccountId) -> [Value<'_>; 4] {
        [
            id.into(),
            self.source.as_str().into(),
            self.registration.and_then(|details| details.invited_by).into(),
            self.registration
                .and_then(|details| details.new_account_limits_until)
                .into(),
        ]
    }
}

impl AccountOrigin {
    /// Decodes the three origin columns starting at `first`. They are NULL if no origin was recorded.
    pub(crate) fn read(row: &Row, first: usize) -> Result<Option<Self>, StorageError> {
        let name = row.maybe_text(first)?;
        let mut sources = OriginKind::ALL.into_iter();
        let Some(source) = sources.find(|source| name.as_deref() == Some(source.as_str())) else {
            return Ok(None);
        };
        Ok(Some(Self {
            source,
            invited_by: row.maybe_text(first + 1)?,
            new_account_limits_until: row.maybe_time(first + 2)?,
        }))
    }
}

impl OriginKind {
    const ALL: [Self; 6] = [
        Self::Administrator,
        Self::Import,
        Self::Directory,
        Self::Invitation,
        Self::UserInvitation,
        Self::OpenRegistration,
    ];

    /// Returns the name used in the database, logs and the REST API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Administrator => "administrator",
            Self::Import => "import",
            Self::Directory => "directory",
            Self::Invitation => "invitation",
            Self::UserInvitation => "user-invitation",
            Self::OpenRegistration => "open-registration",
        }
    }
}

impl Translatable for OriginKind {
    fn text(&self) -> Text {
        match self {
            Self::Administrator => text!("created by an administrator"),
            Self::Import => text!("imported from another server"),
            Self::Directory => text!("provisioned by an authentication backend"),
            Self::Invitation => text!("invited by an administrator"),
            Self::UserInvitation => text!("invited by a user"),
            Self::OpenRegistration => text!("registered without an invitation"),
        }
    }
}
