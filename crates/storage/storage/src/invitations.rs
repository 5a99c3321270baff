//! Invitations: links for creating an account, adding a contact or resetting a password.
//!
//! Only token hashes are stored, so a leaked table grants no access.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{Db, MAX_PART_BYTES, Row, Sql, Transaction, args, checked_key, repeat_rows};
use crate::{AccountGroupId, AccountId, GrantParent, HostId, NewAccount, ServerClock, StorageError, VcardNames};

/// The action that an invitation authorizes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InvitationPurpose {
    /// Create an account. If [`Invitation::account`] is set, the two accounts become contacts.
    Account,
    /// Become a contact of [`Invitation::account`].
    Contact,
    /// Reset the password for [`Invitation::account`].
    Password,
}

/// Parameters for creating an invitation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewInvitation {
    /// SHA-256 of the token.
    pub token_hash: [u8; 32],
    /// The host on which the invitation is valid.
    pub host: HostId,
    /// The user or API client that created the invitation, as shown in listings.
    pub created_by: String,
    /// The account, role and API token that authorized the invitation. Revoking any of them also revokes the
    /// invitation.
    pub parent: GrantParent,
    /// The action that the invitation authorizes.
    pub purpose: InvitationPurpose,
    /// Localpart for the new account, or `None` to let the invitee choose.
    pub localpart: Option<String>,
    /// The account to add as a contact, or whose password is reset.
    pub account: Option<AccountId>,
    /// Groups that the new accounts join.
    pub groups: Vec<AccountGroupId>,
    /// Number of times that the invitation can be used.
    pub uses: u32,
    /// Expiry time.
    pub expires_at: Timestamp,
    /// Initial vCard for the new account.
    pub vcard: Option<InitialVcard>,
}

/// An account's initial vCard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialVcard {
    /// The vCard, as XML.
    pub xml: Vec<u8>,
    /// The vCard's full name. May be empty.
    pub full_name: String,
    /// The vCard's email address. May be empty.
    pub email: String,
}

impl InitialVcard {
    /// Returns the fields to index for user search.
    #[must_use]
    pub fn names(&self) -> VcardNames {
        [
            self.full_name.clone(),
            String::new(),
            String::new(),
            self.email.clone(),
            self.full_name.clone(),
        ]
    }
}

/// A stored invitation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invitation {
    /// Primary key.
    pub id: i64,
    /// The host on which the invitation is valid.
    pub host: HostId,
    /// Domain of that host.
    pub domain: String,
    /// The user or API client that created the invitation.
    pub created_by: String,
    /// The action that the invitation authorizes.
    pub purpose: InvitationPurpose,
    /// Localpart for the new account, or `None` to let the invitee choose.
    pub localpart: Option<String>,
    /// ID and bare JID of the account to add as a contact, or whose password is reset.
    pub account: Option<(AccountId, String)>,
    /// The invitee's full name, if specified.
    pub full_name: Option<String>,
    /// Remaining number of uses.
    pub uses: u32,
    /// Creation time.
    pub created_at: Timestamp,
    /// Expiry time.
    pub expires_at: Timestamp,
}

/// Result of adding an invitation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddInvitationOutcome {
    /// The invitation was added with this ID.
    Added(i64),
    /// The localpart belongs to an existing account or is reserved by another invitation.
    NameTaken,
    /// The [`Invitations::MAX_PER_HOST`] or [`Invitations::MAX_PER_ACCOUNT`] limit has been reached.
    TooMany,
}

/// Time for which expired invitations are kept, so that a registration whose token was already validated can still
/// finish.
const REGISTRATION_GRACE_PERIOD: Duration = Duration::from_hours(1);

/// Storage handle for invitations.
#[derive(Clone)]
pub struct Invitations {
    db: Db,
    clock: Arc<ServerClock>,
}

impl Invitations {
    /// Maximum number of valid invitations per host.
    pub const MAX_PER_HOST: i64 = 10_000;
    /// Maximum number of valid invitations per account.
    pub const MAX_PER_ACCOUNT: i64 = 100;
    /// Maximum number of uses per invitation.
    pub const MAX_USES: u32 = 1_000;

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>) -> Self {
        Self { db, clock }
    }

    /// Adds an invitation.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the localpart is too long.
    #[crate::boxed]
    pub async fn add(&self, new: &NewInvitation) -> Result<AddInvitationOutcome, StorageError> {
        const LOCK_HOST: Sql = Sql::for_update("SELECT id FROM hosts WHERE id = ?");
        const ACCOUNT: &str = "SELECT id FROM accounts WHERE host_id = ? AND localpart = ?";
        const ADD: &str = "INSERT INTO invitations (token_hash, host_id, made_by, purpose, localpart, account_id, \
                           uses, created_at, expires_at, card, full_name, email, parent_account, parent_token) \
                           VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)";
        const ADD_GROUP: &str = "INSERT INTO invitation_groups (invitation_id, group_id) VALUES (?, ?)";
        let localpart = new.localpart.as_deref();
        checked_key(
            StaticText("the size of the localpart in bytes"),
            localpart.unwrap_or_default(),
            MAX_PART_BYTES,
        )?;

        let now = self.clock.now();
        let mut tx = self.db.begin().await?;
        // Serialize name reservations on this host.
        tx.row(LOCK_HOST, args![new.host.get()]).await?;
        tx.lock_parent(&new.parent, now).await?;
        if is_at_limit(&mut tx, new, now).await? {
            return Ok(AddInvitationOutcome::TooMany);
        }
        if let Some(name) = localpart
            && (tx.row(ACCOUNT, args![new.host.get(), name]).await?.is_some()
                || is_reserved(&mut tx, new.host, name, None, now).await?)
        {
            return Ok(AddInvitationOutcome::NameTaken);
        }

        let hash = new.token_hash.as_slice();
        let values = args![
            hash,
            new.host.get(),
            new.created_by.as_str(),
            new.purpose.as_str(),
            localpart,
            new.account.map(AccountId::get),
            i64::from(new.uses),
            now,
            new.expires_at,
            new.vcard.as_ref().map(|vcard| vcard.xml.as_slice()),
            new.vcard.as_ref().map(|vcard| vcard.full_name.as_str()),
            new.vcard.as_ref().map(|vcard| vcard.email.as_str()),
            new.parent.account_column(),
            new.parent.token.as_deref(),
        ];
        tx.execute(ADD, values).await?;
        let row = tx
            .row("SELECT id FROM invitations WHERE token_hash = ?", args![hash])
            .await?;
        let row = row.ok_or_else(|| StorageError::corrupt("newly added invitation not found"))?;
        let id = row.int(0)?;
        for group in &new.groups {
            tx.execute(ADD_GROUP, args![id, group.get()]).await?;
        }
        tx.commit().await?;
        Ok(AddInvitationOutcome::Added(id))
    }

    /// Returns whether the account has an unused password reset link created after `since`.
    #[crate::boxed]
    pub async fn has_password_link(&self, account: AccountId, since: Timestamp) -> Result<bool, StorageError> {
        const FIND: &str = "SELECT id FROM invitations WHERE account_id = ? AND purpose = ? AND created_at > ? LIMIT 1";
        let purpose = InvitationPurpose::Password.as_str();
        Ok(self.db.row(FIND, args![account, purpose, since]).await?.is_some())
    }

    /// Finds a valid invitation by token hash.
    #[crate::boxed]
    pub async fn find(&self, token_hash: &[u8]) -> Result<Option<Invitation>, StorageError> {
        const FIND: &str = select!("WHERE i.token_hash = ? AND i.uses > 0 AND i.expires_at > ?");
        let row = self.db.row(FIND, args![token_hash, self.clock.now()]).await?;
        row.as_ref().map(Invitation::read).transpose()
    }

    /// Finds an invitation by ID, even if it has expired.
    #[crate::boxed]
    pub async fn get(&self, id: i64) -> Result<Option<Invitation>, StorageError> {
        let row = self.db.row(select!("WHERE i.id = ?"), args![id]).await?;
        row.as_ref().map(Invitation::read).transpose()
    }

    /// Reads a page of a host's valid invitations with IDs below `before`, newest first.
    #[crate::boxed]
    pub async fn list(&self, host: HostId, before: i64, limit: u32) -> Result<Vec<Invitation>, StorageError> {
        const LIST: &str =
            select!("WHERE i.host_id = ? AND i.id < ? AND i.uses > 0 AND i.expires_at > ? ORDER BY i.id DESC LIMIT ?");
        let values = args![host.get(), before, self.clock.now(), i64::from(limit)];
        let rows = self.db.rows(LIST, values).await?;
        rows.iter().map(Invitation::read).collect()
    }

    /// Consumes one use of an invitation to become a contact of `account`. Returns `false` if no valid invitation
    /// matches.
    #[crate::boxed]
    pub async fn redeem_for_contact(&self, token_hash: &[u8], account: AccountId) -> Result<bool, StorageError> {
        const USE: &str = "UPDATE invitations SET uses = uses - 1 WHERE token_hash = ? AND account_id = ? AND uses > 0 \
                           AND expires_at > ? AND purpose <> 'password'";
        let mut tx = self.db.begin().await?;
        let used = tx.execute(USE, args![token_hash, account, self.clock.now()]).await?;
        tx.commit().await?;
        Ok(used > 0)
    }

    /// Removes an invitation. Returns `false` if it does not exist.
    #[crate::boxed]
    pub async fn remove(&self, id: i64) -> Result<bool, StorageError> {
        Ok(self
            .db
            .execute("DELETE FROM invitations WHERE id = ?", args![id])
            .await?
            > 0)
    }

    /// Deletes expired and used-up invitations, and returns how many were deleted.
    #[crate::boxed]
    pub async fn delete_expired(&self) -> Result<u64, StorageError> {
        const DELETE: &str = "DELETE FROM invitations WHERE expires_at <= ? OR uses <= 0";
        let before = self.clock.cutoff(REGISTRATION_GRACE_PERIOD);
        self.db.execute(DELETE, args![before]).await
    }
}

async fn is_at_limit(tx: &mut Transaction, new: &NewInvitation, now: Timestamp) -> Result<bool, StorageError> {
    const HOST_COUNT: &str = "SELECT COUNT(*) FROM invitations WHERE host_id = ? AND expires_at > ?";
    const ACCOUNT_COUNT: &str = "SELECT COUNT(*) FROM invitations WHERE account_id = ? AND expires_at > ?";
    let count = tx.row(HOST_COUNT, args![new.host.get(), now]).await?;
    if count.map_or(Ok(0), |row| row.int(0))? >= Invitations::MAX_PER_HOST {
        return Ok(true);
    }
    let Some(account) = new.account else { return Ok(false) };
    let count = tx.row(ACCOUNT_COUNT, args![account, now]).await?;
    Ok(count.map_or(Ok(0), |row| row.int(0))? >= Invitations::MAX_PER_ACCOUNT)
}

/// Returns whether a valid invitation reserves `localpart` (XEP-0445 §6), ignoring the one whose token hash is
/// `except`.
async fn is_reserved(
    tx: &mut Transaction,
    host: HostId,
    localpart: &str,
    except: Option<&[u8]>,
    now: Timestamp,
) -> Result<bool, StorageError> {
    const RESERVED: &str = "SELECT id FROM invitations WHERE host_id = ? AND localpart = ? AND uses > 0 \
                            AND expires_at > ? AND token_hash <> ? LIMIT 1";
    // No token has an empty hash.
    let values = args![host.get(), localpart, now, except.unwrap_or_default()];
    Ok(tx.row(RESERVED, values).await?.is_some())
}

/// Returns the subset of `localparts` reserved by valid invitations.
pub(crate) async fn reserved_names(
    tx: &mut Transaction,
    host: HostId,
    localparts: &[&str],
    now: Timestamp,
) -> Result<HashSet<String>, StorageError> {
    const RESERVED: &str = concat!(
        "SELECT localpart FROM invitations WHERE host_id = ? AND uses > 0 AND expires_at > ? AND localpart IN (",
        repeat_rows!("?"),
        ")"
    );
    let rows = tx.rows_by_names(RESERVED, args![host.get(), now], localparts).await?;
    rows.iter().map(|row| row.text(0)).collect()
}

impl Transaction {
    /// Consumes a password reset link. Returns `false` if it does not exist.
    pub(crate) async fn use_password_link(
        &mut self,
        account: AccountId,
        token_hash: &[u8],
    ) -> Result<bool, StorageError> {
        const USE: &str = "DELETE FROM invitations WHERE token_hash = ? AND account_id = ? AND purpose = 'password'";
        Ok(self.execute(USE, args![token_hash, account]).await? > 0)
    }
}

/// Result of checking a new account against the invitations.
pub(crate) enum InvitationCheck {
    /// The account may be created, with these initial groups and vCard.
    Allowed(Vec<AccountGroupId>, Option<InitialVcard>),
    /// Another invitation reserves the name.
    NameReserved,
    /// The presented invitation no longer exists or is for a different account.
    NotInvited,
}

/// Checks that no other invitation reserves the new account's name, and consumes the account's own invitation, if any.
///
/// Expiry is not rechecked, because it was checked when the client presented the token (XEP-0445 §5).
pub(crate) async fn check_and_redeem(
    tx: &mut Transaction,
    new: &NewAccount<'_>,
    now: Timestamp,
) -> Result<InvitationCheck, StorageError> {
    const FIND: Sql = Sql::for_update(
        "SELECT id, localpart, card, full_name, email FROM invitations WHERE token_hash = ? AND host_id = ? \
         AND uses > 0 AND purpose = 'account'",
    );
    const USE: &str = "UPDATE invitations SET uses = uses - 1 WHERE id = ?";
    const GROUPS: &str = "SELECT group_id FROM invitation_groups WHERE invitation_id = ? ORDER BY group_id";
    if is_reserved(tx, new.host, new.localpart, new.invitation, now).await? {
        return Ok(InvitationCheck::NameReserved);
    }
    let Some(token_hash) = new.invitation else {
        return Ok(InvitationCheck::Allowed(Vec::new(), None));
    };
    let Some(row) = tx.row(FIND, args![token_hash, new.host.get()]).await? else {
        return Ok(InvitationCheck::NotInvited);
    };
    if row.maybe_text(1)?.is_some_and(|name| name != new.localpart) {
        return Ok(InvitationCheck::NotInvited);
    }

    let id = row.int(0)?;
    tx.execute(USE, args![id]).await?;
    let groups = tx.rows(GROUPS, args![id]).await?;
    let groups = groups.iter().map(|row| row.int(0).map(AccountGroupId::new));
    let full_name = row.maybe_text(3)?.unwrap_or_default();
    let email = row.maybe_text(4)?.unwrap_or_default();
    let vcard = row.maybe_bytes(2)?.map(|xml| InitialVcard { xml, full_name, email });
    Ok(InvitationCheck::Allowed(groups.collect::<Result<_, _>>()?, vcard))
}

macro_rules! select {
    ($which:literal) => {
        concat!(
            "SELECT i.id, i.host_id, h.domain, i.made_by, i.purpose, i.localpart, i.account_id, a.localpart, i.uses, \
             i.created_at, i.expires_at, i.full_name FROM invitations i JOIN hosts h ON h.id = i.host_id \
             LEFT JOIN accounts a ON a.id = i.account_id ",
            $which
        )
    };
}
use select;

impl Invitation {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let domain = row.text(2)?;
        // The account is always on the invitation's host, so it shares the domain.
        let account = row.maybe_int(6)?.zip(row.maybe_text(7)?);
        Ok(Self {
            id: row.int(0)?,
            host: HostId::new(row.int(1)?),
            created_by: row.text(3)?,
            purpose: InvitationPurpose::read(&row.text(4)?)?,
            localpart: row.maybe_text(5)?,
            account: account.map(|(id, localpart)| (AccountId::new(id), format!("{localpart}@{domain}"))),
            full_name: row.maybe_text(11)?.filter(|name| !name.is_empty()),
            uses: u32::try_from(row.int(8)?).unwrap_or(0),
            created_at: row.time(9)?,
            expires_at: row.time(10)?,
            domain,
        })
    }
}

impl InvitationPurpose {
    fn as_str(self) -> &'static str {
        match self {
            Self::Account => "account",
            Self::Contact => "contact",
            Self::Password => "password",
        }
    }

    fn read(name: &str) -> Result<Self, StorageError> {
        match name {
            "account" => Ok(Self::Account),
            "contact" => Ok(Self::Contact),
            "password" => Ok(Self::Password),
            _ => Err(StorageError::corrupt("unknown invitation purpose")),
        }
    }
}
