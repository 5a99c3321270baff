//! Provisions, updates and deprovisions the accounts of authentication backend users.
//!
//! Each account stores a *link* (`BackendLink`), which names the backend that manages it and holds what that backend
//! last reported about the user. Logins and syncs can update an account concurrently, so the link is written with a
//! compare-and-swap.
//!
//! A backend *adopts* an account when it starts managing one that was local or belonged to another backend. Because
//! usernames can be reassigned, an account is also *bound* to its user's *identity* (normally a stable ID), which is
//! checked before every update. See the `identity` module.
//!
//! An account is *deprovisioned* when its user is removed or disabled in the backend. It loses all access but keeps its
//! data, and is reactivated if the backend accepts the same user again.

use auth::AccountChange;
use data_encoding::HEXLOWER;
use i18n::{Text, text};
use protocol::{Element, Jid, ns, xep::search::fields_from_vcard};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use storage::{
    AccountId, BackendLink, CreateAccountOutcome, Credentials, HostId, ListQuota, LookalikePolicy, NewAccount,
    NewAccountData, OriginKind, RevocationEvent,
};

use crate::{
    BackendError, BackendRegistry, BackendUser, Identity, Profile,
    backend::Backend,
    identity::{Identities, IdentityCheck, IdentityMatch, confusable_name_error},
    registry::StoredAccount,
    vcard,
};

/// Maximum number of attempts to update an account when racing with concurrent logins.
pub(crate) const MAX_UPDATE_ATTEMPTS: usize = 5;

/// The last known backend state for a user, stored as JSON in [`BackendLink::data`].
#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LinkData {
    /// The name as spelled in the backend. It cannot always be recovered from the localpart, since `straße` becomes
    /// `strasse`.
    pub(crate) name: String,
    profile: Profile,
    photo_version: String,
    /// An opaque value that changes with the password. `None` until the backend first reports it, for example in
    /// accounts created before database schema version 14.
    password_version: Option<String>,
    /// Digest of the user's group names at their last login, used to skip the group update if nothing has changed.
    #[serde(rename = "groups")]
    groups_digest: String,
    #[serde(flatten)]
    pub(crate) identities: Identities,
}

/// The event that caused an account update.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UpdateTrigger {
    /// A login, for which the backend has just looked up this one user.
    Login,
    /// A sync of the entire backend, which updates groups in a separate step. If the user has edited their vCard, the
    /// update restores the fields that come from the backend.
    Sync { vcard_matches_backend: bool },
}

/// Returns the account's username in its backend, or an empty string if it is unknown.
pub(crate) fn backend_username(account: Option<&StoredAccount>) -> String {
    account.map_or_default(|account| LinkData::from_link(&account.link).name)
}

impl BackendRegistry {
    /// Creates or updates a user's account at login. The caller must have checked that no other backend takes
    /// precedence for `jid`.
    pub(crate) async fn provision(
        &self,
        backend: &Backend,
        jid: &Jid,
        mut account: Option<StoredAccount>,
        user: &BackendUser,
    ) -> Result<AccountChange, BackendError> {
        let is_new = account.as_ref().is_none_or(|account| !account.is_managed_by(backend));
        let mut rejection = None;
        if account.is_none() {
            self.require_identity(backend, jid, None, user).await?;
            let host = self.host_id(jid.domain()).await?;
            let mut created = self.create_accounts(backend, host, &[(jid, user)]).await?;
            match created.pop().transpose() {
                Ok(Some(id)) => {
                    let stored = self.storage.accounts().get(id).await?;
                    account = stored
                        .map(StoredAccount::from)
                        .filter(|account| account.is_managed_by(backend));
                }
                Ok(None) => {}
                Err(reason) => rejection = Some(reason),
            }
        }

        for _ in 0..MAX_UPDATE_ATTEMPTS {
            if let Some(account) = &account
                && let Some(change) = self
                    .update_account(backend, jid, account, user, UpdateTrigger::Login)
                    .await?
            {
                return Ok(if is_new { AccountChange::NewCredentials } else { change });
            }
            let Some(current) = self.account(jid).await? else {
                return Err(rejection.map_or_else(concurrent_change_error, BackendError::UserSpecific));
            };
            account = Some(StoredAccount::from(current)).filter(|account| account.is_managed_by(backend));
        }
        Err(concurrent_change_error())
    }

    /// Creates accounts and their vCards. Returns each account's ID, or the reason its name is unavailable.
    pub(crate) async fn create_accounts(
        &self,
        backend: &Backend,
        host: HostId,
        users: &[(&Jid, &BackendUser)],
    ) -> Result<Vec<Result<AccountId, Text>>, BackendError> {
        let links_and_vcards = |(_, user): &(&Jid, &BackendUser)| {
            let link_data = LinkData {
                name: user.name.clone(),
                profile: user.profile.sanitized(),
                password_version: user.password_version.clone(),
                identities: Identities::new(backend, user),
                ..LinkData::default()
            };
            let card = vcard::with_profile(
                Element::new("vCard", ns::VCARD),
                &Profile::default(),
                &link_data.profile,
            );
            (link_data.to_link(backend), card.to_xml(), fields_from_vcard(&card))
        };
        let links_and_vcards: Vec<_> = users.iter().map(links_and_vcards).collect();
        let no_credentials = Credentials::default();
        let zero_quota = ListQuota { items: 0, bytes: 0 };
        let data: Vec<_> = links_and_vcards
            .iter()
            .map(|(_, card, search_fields)| NewAccountData {
                contacts: &[],
                contacts_quota: zero_quota,
                blocked: &[],
                blocked_quota: zero_quota,
                vcard: Some(card.as_bytes()),
                names: Some(search_fields),
            })
            .collect();

        let lookalikes = if backend.common.trusts_names {
            LookalikePolicy::Allowed
        } else {
            self.name_rules.load().lookalikes()
        };
        let new: Vec<_> = users
            .iter()
            .zip(&links_and_vcards)
            .zip(&data)
            .map(|(((jid, _), (link, ..)), data)| NewAccount {
                lookalikes,
                link: Some(link),
                data: Some(data),
                source: OriginKind::Directory,
                ..NewAccount::new(host, jid.local().unwrap_or_default(), &no_credentials)
            })
            .collect();

        let ids = self.storage.accounts().add_many(&new).await?;
        let mut results = Vec::new();
        for (id, new) in ids.into_iter().zip(&new) {
            let creation = match id {
                Some(id) => CreateAccountOutcome::Created(id),
                // The batch insert skipped this account. Retry it individually to find out why.
                None => Box::pin(self.storage.accounts().add(new)).await?,
            };
            results.push(match creation {
                CreateAccountOutcome::Created(id) => Ok(id),
                CreateAccountOutcome::ConfusableWith(other) => Err(confusable_name_error(&other)),
                _ => Err(text!("the name is reserved by an invitation")),
            });
        }
        Ok(results)
    }

    /// Updates an account from its backend record and links it to that backend. Returns `None` if the account was
    /// modified concurrently.
    pub(crate) async fn update_account(
        &self,
        backend: &Backend,
        jid: &Jid,
        account: &StoredAccount,
        user: &BackendUser,
        trigger: UpdateTrigger,
    ) -> Result<Option<AccountChange>, BackendError> {
        let before = LinkData::from_link(&account.link);
        let is_adopted = !account.is_managed_by(backend);
        let mut after = LinkData {
            name: user.name.clone(),
            ..before.clone()
        };
        let identity_match = self
            .check_identity(&IdentityCheck::new(backend, jid, account, user))
            .await?;
        after.identities.record(backend, user, identity_match);
        let mut revocation = after.update_password_version(user, trigger);
        if identity_match == IdentityMatch::Replacement {
            revocation = Some(RevocationEvent::IdentityReplaced);
        }

        // Many JWTs contain no profile claims. If the profile is empty, keep the stored one.
        let profile = Some(user.profile.sanitized())
            .filter(|it| *it != Profile::default())
            .unwrap_or_else(|| before.profile.clone());
        // If existing logins are about to be revoked, skip the photo so that a failed download cannot delay the
        // revocation.
        let photo_version = user
            .photo_version
            .as_ref()
            .filter(|version| **version != before.photo_version && revocation.is_none());
        if profile != before.profile
            || photo_version.is_some()
            || trigger
                == (UpdateTrigger::Sync {
                    vcard_matches_backend: false,
                })
        {
            let photo = match photo_version {
                Some(_) => Some(backend.request(backend.inner.photo(&user.name)).await?),
                None => None,
            };
            if Box::pin(self.update_vcard(jid, account.id, [&before.profile, &profile], photo)).await? {
                (after.profile, after.photo_version) =
                    (profile, photo_version.unwrap_or(&before.photo_version).clone());
            }
        }

        if trigger == UpdateTrigger::Login
            && let Some(groups) = &user.groups
        {
            after.groups_digest = digest(&groups.join("\0"));
            if after.groups_digest != before.groups_digest || account.link.deprovisioned_at.is_some() {
                Box::pin(self.update_account_groups(backend, account.id, groups)).await?;
            }
        }

        if after == before && !is_adopted && account.link.deprovisioned_at.is_none() {
            return Ok(Some(AccountChange::SameCredentials));
        }
        if !self
            .storage
            .accounts()
            .compare_and_swap_link(account.id, &account.link, &after.to_link(backend), revocation)
            .await?
        {
            return Ok(None);
        }
        if is_adopted {
            tracing::info!(target: "sources", account = %jid, source = backend.name(), "backend adopted an existing account");
        }
        Ok(Some(if is_adopted || revocation.is_some() {
            self.notify_access_changed(jid, account.id).await;
            AccountChange::NewCredentials
        } else {
            AccountChange::SameCredentials
        }))
    }

    /// Binds a JWT or OpenID Connect identity to an account that another backend manages, or verifies the existing
    /// binding. This is how an SSO user logs in to their LDAP account, for example.
    ///
    /// If the caller has already loaded the account, passing it as `current` saves a query.
    pub(crate) async fn bind_secondary_identity(
        &self,
        backend: &Backend,
        jid: &Jid,
        mut current: Option<StoredAccount>,
        user: &BackendUser,
    ) -> Result<IdentityMatch, BackendError> {
        for _ in 0..MAX_UPDATE_ATTEMPTS {
            let account = match current.take() {
                Some(account) => account,
                None => self.account(jid).await?.ok_or_else(concurrent_change_error)?.into(),
            };
            let identity_match = self
                .check_identity(&IdentityCheck::new(backend, jid, &account, user).secondary())
                .await?;
            let updated = account.with_identities(|identities| identities.record(backend, user, identity_match));
            let revocation =
                (identity_match == IdentityMatch::Replacement).then_some(RevocationEvent::IdentityReplaced);
            if updated.link == account.link
                || self
                    .storage
                    .accounts()
                    .compare_and_swap_link(account.id, &account.link, &updated.link, revocation)
                    .await?
            {
                if revocation.is_some() {
                    self.notify_access_changed(jid, account.id).await;
                }
                return Ok(identity_match);
            }
        }
        Err(concurrent_change_error())
    }

    /// Stores the result of [`StoredAccount::with_identities`], unless the account has changed since it was read.
    pub(crate) async fn store_link(&self, from: &StoredAccount, to: &StoredAccount) -> Result<(), BackendError> {
        if self.try_store_link(from, to).await? {
            return Ok(());
        }
        Err(concurrent_change_error())
    }

    /// Like [`Self::store_link`], but returns false if the account has changed.
    pub(crate) async fn try_store_link(&self, from: &StoredAccount, to: &StoredAccount) -> Result<bool, BackendError> {
        let accounts = self.storage.accounts();
        Ok(from.link == to.link
            || accounts
                .compare_and_swap_link(from.id, &from.link, &to.link, None)
                .await?)
    }

    /// Deprovisions an account after a sync found that its user was removed from the backend, replaced by another user
    /// with the same name, or disabled. Returns whether this call revoked their access.
    ///
    /// `disabled_user` is the backend's record for a disabled user. Their identity is stored, so that they get the account
    /// back when they are re-enabled.
    pub(crate) async fn deprovision_from_sync(
        &self,
        backend: &Backend,
        jid: &Jid,
        account: &StoredAccount,
        disabled_user: Option<&BackendUser>,
    ) -> Result<bool, BackendError> {
        let mut identity_to_store = None;
        if let Some(user) = disabled_user {
            // Hearth 0.1.0 did not store the identity of a disabled user, and a deprovisioned account normally cannot
            // be bound to a new identity. Treat such an account as active, so that the first sync after the upgrade
            // can store the identity.
            let mut account_to_check = account.clone();
            if account.is_managed_by(backend) && !account.is_deprovisioning_confirmed() {
                account_to_check.link.deprovisioned_at = None;
            }
            let identity_match = self
                .check_identity(&IdentityCheck::new(backend, jid, &account_to_check, user))
                .await;
            identity_to_store = identity_match.ok().map(|identity_match| (user, identity_match));
        }
        if identity_to_store.is_none() && !account.is_managed_by(backend) {
            return Ok(false);
        }

        let updated = account.with_identities(|identities| {
            if let Some((user, identity_match)) = identity_to_store {
                identities.record(backend, user, identity_match);
            }
            identities.confirm_deprovisioning(backend);
        });
        self.store_link(account, &updated).await?;
        self.deprovision(backend, jid, &updated).await?;
        Ok(account.link.deprovisioned_at.is_none())
    }

    /// Marks an account as deprovisioned, revokes its access and closes its sessions.
    pub(crate) async fn deprovision(
        &self,
        backend: &Backend,
        jid: &Jid,
        account: &StoredAccount,
    ) -> Result<(), BackendError> {
        if account.is_managed_by(backend) && account.link.deprovisioned_at.is_some() {
            return Ok(());
        }
        let link = BackendLink {
            backend: Some(backend.name().to_owned()),
            deprovisioned_at: Some(self.storage.now()),
            ..account.link.clone()
        };

        // Deprovisioning normally removes the account's administrator role, with two exceptions:
        // - The last owner (the highest role) keeps it, so that re-enabling them restores admin access.
        // - An SSO user may still be active, because the provider reports an expired refresh token and a removed
        //   user with the same error (RFC 6749 §5.2). Roles that came from SSO claims are revoked separately, by
        //   `sync_role`.
        //
        // Both exceptions require a stable user ID. Without one, a new user with the same name would inherit the role.
        let has_stable_id = matches!(
            LinkData::from_link(&link).identities.get(backend),
            Some(Identity::Id(_))
        );
        let accounts = self.storage.accounts();
        let is_sso = backend.provider().is_some();
        let keeps_role = has_stable_id && (is_sso || self.storage.administrators().is_last_owner(account.id).await?);
        let is_stored = if keeps_role {
            accounts
                .compare_and_swap_link_keeping_role(account.id, &account.link, &link)
                .await?
        } else {
            accounts
                .compare_and_swap_link(account.id, &account.link, &link, None)
                .await?
        };
        if !is_stored {
            return Err(concurrent_change_error());
        }
        tracing::info!(target: "sources", account = %jid, source = backend.name(), "user is no longer active in the backend; closing their sessions");
        self.notify_access_changed(jid, account.id).await;
        Ok(())
    }

    /// Notifies the router so that it closes any of the account's sessions that are no longer authorized.
    pub(crate) async fn notify_access_changed(&self, jid: &Jid, account: AccountId) {
        if let Some(router) = self.router() {
            Box::pin(router.access().access_changed(jid, account, None)).await;
        }
    }
}

impl StoredAccount {
    /// Returns a copy with `change` applied to its identities, without storing it.
    pub(crate) fn with_identities(&self, change: impl FnOnce(&mut Identities)) -> Self {
        let mut link_data = LinkData::from_link(&self.link);
        change(&mut link_data.identities);
        let mut changed = self.clone();
        changed.link.data = link_data.to_json();
        changed
    }

    /// Returns whether the account is deprovisioned and a sync has confirmed this, so that later syncs can skip it.
    /// Accounts deprovisioned by Hearth 0.1.0 start out unconfirmed, because their user's identity may be missing.
    pub(crate) fn is_deprovisioning_confirmed(&self) -> bool {
        self.link.deprovisioned_at.is_some() && LinkData::from_link(&self.link).identities.is_deprovisioning_confirmed
    }
}

impl LinkData {
    pub(crate) fn from_link(link: &BackendLink) -> Self {
        serde_json::from_str(&link.data).unwrap_or_default()
    }

    /// Records the user's password version and returns a revocation event if it changed.
    ///
    /// A sync cannot overwrite a newer version stored by a concurrent login. It reads the accounts before it queries
    /// the backend, so its compare-and-swap of the link fails in that case.
    fn update_password_version(&mut self, user: &BackendUser, trigger: UpdateTrigger) -> Option<RevocationEvent> {
        let version = user.password_version.as_ref()?;
        // Some LDAP directories expose only the entry's modification time, which can change on every login. Syncs
        // ignore changes to such a version; otherwise every sync would log the user out.
        if user.is_password_version_entry_wide && trigger != UpdateTrigger::Login && self.password_version.is_some() {
            return None;
        }

        let before = self.password_version.replace(version.clone())?;
        let event = if user.is_password_version_entry_wide {
            RevocationEvent::BackendEntryChanged
        } else {
            RevocationEvent::BackendPasswordChanged
        };
        (before != *version).then_some(event)
    }

    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("link data is always serializable")
    }

    fn to_link(&self, backend: &Backend) -> BackendLink {
        BackendLink {
            backend: Some(backend.name().to_owned()),
            data: self.to_json(),
            deprovisioned_at: None,
            display_name: self.profile.full_name.clone(),
        }
    }
}

/// Returns a short hash for change detection.
pub(crate) fn digest(text: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(text)[..8])
}

pub(crate) fn concurrent_change_error() -> BackendError {
    text!("an account was modified concurrently; try again").into()
}
