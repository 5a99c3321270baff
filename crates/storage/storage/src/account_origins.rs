//! Origins of accounts: how each one came to be.

use i18n::{Text, Translatable, text};
use jiff::Timestamp;

use serde::{Deserialize, Serialize};

use crate::db::{InsertRows, Row, Value, args, insert_rows};
use crate::{AccountId, Accounts, NewAccount, StorageError};

/// The way in which an account was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OriginKind {
    /// An administrator created it.
    Administrator,
    /// It was imported.
    Import,
    /// A source of accounts has it, such as an LDAP directory.
    Directory,
    /// Its user had an invitation of an administrator.
    Invitation,
    /// Its user had an invitation of another user.
    UserInvitation,
    /// Its user registered it without an invitation.
    OpenRegistration,
}

/// The origin of an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccountOrigin {
    /// The way in which it was created.
    pub source: OriginKind,
    /// Person or program that made its invitation. The address of a deleted account is replaced by a note.
    pub invited_by: Option<String>,
    /// End of the limits for young accounts. It may be past. `None` if an administrator
    /// answers for the account.
    pub young_until: Option<Timestamp>,
}

/// Records the origin of an account.
pub(crate) const INSERT: InsertRows = insert_rows!(
    "INSERT INTO account_origins (account_id, source, invited_by, young_until) VALUES ",
    "(?, ?, ?, ?)"
);

impl Accounts {
    /// Reads the origin of an account. `None` for accounts that an earlier version has created.
    #[crate::boxed]
    pub async fn origin(&self, account: AccountId) -> Result<Option<AccountOrigin>, StorageError> {
        const ORIGIN: &str = "SELECT source, invited_by, young_until FROM account_origins WHERE account_id = ?";
        let row = self.db.row(ORIGIN, args![account]).await?;
        row.map_or(Ok(None), |row| AccountOrigin::read(&row, 0))
    }

    /// Ends the limits for young accounts: from now on, an administrator answers for this one.
    #[crate::boxed]
    pub async fn end_young_limits(&self, account: AccountId) -> Result<(), StorageError> {
        const END: &str = "UPDATE account_origins SET young_until = NULL WHERE account_id = ?";
        let values = args![account];
        let ended = self.logins.changing(Some(account), self.db.execute(END, values));
        ended.await.map(|_| ())
    }
}

impl NewAccount<'_> {
    /// Parameters of [`INSERT`].
    pub(crate) fn origin_values(&self, id: AccountId) -> [Value<'_>; 4] {
        [
            id.into(),
            self.source.word().into(),
            self.registration.and_then(|it| it.invited_by).into(),
            self.registration.and_then(|it| it.young_until).into(),
        ]
    }
}

impl AccountOrigin {
    /// Reads the three columns from `first` on. They are NULL for an account without a record.
    pub(crate) fn read(row: &Row, first: usize) -> Result<Option<Self>, StorageError> {
        let word = row.maybe_text(first)?;
        let mut sources = OriginKind::ALL.into_iter();
        let Some(source) = sources.find(|source| word.as_deref() == Some(source.word())) else {
            return Ok(None);
        };
        Ok(Some(Self {
            source,
            invited_by: row.maybe_text(first + 1)?,
            young_until: row.maybe_time(first + 2)?,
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

    /// Its name in the database, the log and the REST API.
    #[must_use]
    pub const fn word(self) -> &'static str {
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
            Self::Directory => text!("taken from a source of accounts"),
            Self::Invitation => text!("invited by an administrator"),
            Self::UserInvitation => text!("invited by a user"),
            Self::OpenRegistration => text!("registered without an invitation"),
        }
    }
}
