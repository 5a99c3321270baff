//! Account creation, including the check for lookalike names.

use i18n::StaticText;
use jiff::Timestamp;

use crate::{
    AccountId, Accounts, BackendLink, Credentials, HostId, InitialVcard, Lock, NewAccountData, NewRegistration,
    OriginKind, RegistrationLimit, StorageError, account_origins,
    db::{InsertRows, MAX_PART_BYTES, Reader, Sql, Transaction, Value, args, checked_key, insert_rows},
    events::EventData,
    invitations::{InvitationCheck, check_and_redeem},
    lookalikes::{add_missing_skeletons, find_lookalike, skeleton},
    registrations,
};

/// An account to be created.
#[derive(Debug, Clone, Copy)]
pub struct NewAccount<'a> {
    /// The virtual host to create the account on.
    pub host: HostId,
    /// The normalized localpart of the account's JID.
    pub localpart: &'a str,
    /// The SCRAM keys.
    pub credentials: &'a Credentials,
    /// If set, the account is created locked.
    pub lock: Option<&'a Lock>,
    /// Policy for names that are confusable with an existing one on the same host.
    pub lookalikes: LookalikePolicy,
    /// SHA-256 hash of the [`Invitation`](crate::Invitation) token to redeem.
    pub invitation: Option<&'a [u8]>,
    /// The account's link to an authentication backend.
    pub link: Option<&'a BackendLink>,
    /// Initial roster, blocklist and vCard.
    pub data: Option<&'a NewAccountData<'a>>,
    /// Initial vCard, for use when `data` has none. Only [`Accounts::add`] stores it.
    pub vcard: Option<&'a InitialVcard>,
    /// How the account is being created.
    pub source: OriginKind,
    /// Set for self-registration.
    pub registration: Option<&'a NewRegistration<'a>>,
}

/// Policy for names that are confusable with an existing one (UTS #39).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LookalikePolicy {
    /// Confusable names are allowed.
    #[default]
    Allowed,
    /// Confusable names are rejected. If two are created concurrently, only one succeeds.
    Rejected,
}

/// Result of creating an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CreateAccountOutcome {
    /// The account was created.
    Created(AccountId),
    /// An account with this name already exists on the host.
    NameTaken,
    /// The name is confusable with this existing localpart on the host.
    ConfusableWith(String),
    /// The name is reserved by another user's invitation, or belonged to a deleted account.
    NameReserved,
    /// The invitation was revoked or used up in the meantime, or is for another name.
    NotInvited,
    /// A registration limit has been reached.
    LimitReached(RegistrationLimit),
}

impl CreateAccountOutcome {
    fn id(&self) -> Option<AccountId> {
        match self {
            Self::Created(id) => Some(*id),
            _ => None,
        }
    }
}

impl<'a> NewAccount<'a> {
    /// Describes an unlocked account created by an administrator, with lookalike names allowed.
    #[must_use]
    pub const fn new(host: HostId, localpart: &'a str, credentials: &'a Credentials) -> Self {
        Self {
            host,
            localpart,
            credentials,
            lock: None,
            lookalikes: LookalikePolicy::Allowed,
            invitation: None,
            link: None,
            data: None,
            vcard: None,
            source: OriginKind::Administrator,
            registration: None,
        }
    }

    /// Returns the localpart, or an error if it is too long.
    pub(crate) fn checked_localpart(&self) -> Result<&'a str, StorageError> {
        checked_key(
            StaticText("the size of the localpart in bytes"),
            self.localpart,
            MAX_PART_BYTES,
        )
    }

    /// Returns the bind parameters for [`INSERT`].
    pub(crate) fn values<'v>(&'v self, name_skeleton: &'v str, now: Timestamp) -> [Value<'v>; 19] {
        let backend = self.link.and_then(|link| link.backend.as_deref());
        let [a, b, c, d, e, f, g, h] = self.credentials.values();
        [
            self.host.get().into(),
            self.localpart.into(),
            name_skeleton.into(),
            now.into(),
            self.lock.is_some().into(),
            self.lock.and_then(|lock| lock.reason.as_deref()).into(),
            self.lock.and_then(|lock| lock.until).into(),
            backend.is_some().into(),
            backend.unwrap_or(BackendLink::LEGACY_BACKEND).into(),
            self.link.map(|link| link.data.as_str()).into(),
            self.link.map(|link| link.display_name.as_str()).into(),
            a,
            b,
            c,
            d,
            e,
            f,
            g,
            h,
        ]
    }
}

/// Inserts an account. The trailing parameters come from [`Credentials::values`].
pub(crate) const INSERT: InsertRows = insert_rows!(
    "INSERT INTO accounts (host_id, localpart, skeleton, created_at, locked, lock_reason, locked_until, in_directory, \
     source_name, source_data, display_name, sha1_salt, sha1_iterations, sha1_stored_key, sha1_server_key, \
     sha256_salt, sha256_iterations, sha256_stored_key, sha256_server_key) VALUES ",
    "(?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
);

impl Accounts {
    /// Creates an unlocked account, allowing lookalike names. Returns `None` if the name is taken or reserved.
    #[crate::boxed]
    pub async fn create(
        &self,
        host: HostId,
        localpart: &str,
        credentials: &Credentials,
    ) -> Result<Option<AccountId>, StorageError> {
        Ok(self.add(&NewAccount::new(host, localpart, credentials)).await?.id())
    }

    /// Creates an account and its initial data atomically. If there is an invitation, redeems it and adds the account
    /// to the invitation's groups.
    pub async fn add(&self, new: &NewAccount<'_>) -> Result<CreateAccountOutcome, StorageError> {
        let localpart = new.checked_localpart()?;
        Box::pin(self.wait_for_quarantine(new.host, &[localpart])).await?;
        let name_skeleton = skeleton(localpart);
        let now = self.clock.now();

        let mut tx = self.db.begin().await?;
        if new.registration.is_some() {
            registrations::lock_registrations(&mut tx).await?;
        }
        let (groups, vcard) = match Box::pin(check_and_redeem(&mut tx, new, now)).await? {
            InvitationCheck::Allowed(groups, vcard) => (groups, vcard),
            InvitationCheck::NameReserved => return Ok(CreateAccountOutcome::NameReserved),
            InvitationCheck::NotInvited => return Ok(CreateAccountOutcome::NotInvited),
        };
        // Lock the groups before the account. Adding a group member uses the same order, which prevents deadlocks.
        let groups_version = if groups.is_empty() {
            None
        } else {
            Some(tx.next_groups_version().await?)
        };
        if new.lookalikes == LookalikePolicy::Rejected {
            lock_names(&mut tx, new.host).await?;
            if let Some(other) = find_lookalike(&mut tx, new.host, localpart, &name_skeleton).await? {
                return Ok(if other == localpart {
                    CreateAccountOutcome::NameTaken
                } else {
                    CreateAccountOutcome::ConfusableWith(other)
                });
            }
        }

        let added = tx.execute(INSERT.one, &new.values(&name_skeleton, now)).await;
        if let Err(error) = added {
            drop(tx);
            let is_taken =
                matches!(error, StorageError::Conflict(_)) && self.find(new.host, localpart).await?.is_some();
            return if is_taken {
                Ok(CreateAccountOutcome::NameTaken)
            } else {
                Err(error)
            };
        }
        let row = tx
            .row(
                "SELECT id FROM accounts WHERE host_id = ? AND localpart = ?",
                args![new.host.get(), localpart],
            )
            .await?;
        let id = row
            .ok_or_else(|| StorageError::corrupt("account not found immediately after creation"))?
            .account(0)?;
        // This check must follow the insert. The insert waits for any concurrent deletion of an account with the same
        // name, so only now is the name reservation from that deletion visible.
        if let Some(rejection) = Box::pin(registrations::check(&mut Reader::Transaction(&mut tx), new, now)).await? {
            return Ok(rejection);
        }

        tx.execute(account_origins::INSERT.one, &new.origin_values(id)).await?;
        Box::pin(registrations::record(&mut tx, new, id, now)).await?;
        if let Some(version) = groups_version {
            tx.join_groups(&groups, id, version).await?;
        }
        if let Some(vcard) = new.vcard.or(vcard.as_ref()) {
            Box::pin(tx.add_vcard(id, &vcard.xml, Some(&vcard.names()))).await?;
        }
        if let Some(data) = new.data {
            Box::pin(tx.add_initial_data(&[(id, data)])).await?;
        }
        self.log
            .events
            .write_account_event(&mut tx, id, EventData::AccountCreated)
            .await?;
        tx.commit().await?;
        if groups_version.is_some() {
            self.db.notify().await;
        }
        Ok(CreateAccountOutcome::Created(id))
    }
}

/// Serializes account creation on a host, since the database does not treat lookalike names as duplicates.
pub(crate) async fn lock_names(tx: &mut Transaction, host: HostId) -> Result<(), StorageError> {
    const LOCK_HOST: Sql = Sql::for_update(
        "SELECT (SELECT a.id FROM accounts a WHERE a.host_id = ? AND a.skeleton IS NULL LIMIT 1) FROM hosts WHERE id = ?",
    );
    let row = tx.row(LOCK_HOST, args![host.get(), host.get()]).await?;
    let without_skeleton = row.map(|row| row.maybe_int(0)).transpose()?.flatten();
    if without_skeleton.is_none() {
        return Ok(());
    }

    // Lookalikes are found by comparing skeletons (UTS #39), which nodes running an older release do not store. Fill in
    // one batch of the missing ones. Right after an upgrade, that may not cover them all.
    add_missing_skeletons(tx, host).await.map(|_| ())
}
