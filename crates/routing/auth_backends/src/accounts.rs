//! Provisions, updates and deprovisions accounts for backend users.

use auth::AccountChange;
use data_encoding::HEXLOWER;
use i18n::{Text, text};
use protocol::{Element, Jid, ns, xep::search::names_in_vcard};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use storage::{
    AccountId, Creation, Credentials, HostId, ListQuota, Lookalikes, NewAccount, NewAccountData, OriginKind,
    RevocationEvent, SourceLink,
};

use crate::{
    Identity, Person, Profile, SourceError, Sources,
    identity::{Claim, Identities, Link, looks_like},
    registry::Existing,
    source::Source,
    vcard,
};

/// Maximum number of attempts to update an account when racing with concurrent logins.
pub(crate) const ATTEMPTS: usize = 5;

/// The last known backend state for a user, stored as JSON in [`SourceLink::data`].
#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Remembered {
    /// The name as spelled in the backend. It cannot always be recovered from the localpart, since `straße` becomes
    /// `strasse`.
    pub(crate) name: String,
    profile: Profile,
    photo_version: String,
    /// `None` until the backend first reports it, for example in accounts that predate schema 14.
    password_version: Option<String>,
    /// Digest of the groups at the last login.
    groups: String,
    #[serde(flatten)]
    pub(crate) identities: Identities,
}

/// The event that caused an account update.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// A fresh lookup of a single user.
    Login,
    /// A sync, which writes groups separately. If `has_profile` is false, the user has edited their vCard and the
    /// backend's profile is restored.
    Comparison { has_profile: bool },
}

/// Returns the account's username in its backend, or an empty string if it is unknown.
pub(crate) fn known_name(account: Option<&Existing>) -> String {
    account
        .map(|account| Remembered::of(&account.link).name)
        .unwrap_or_default()
}

impl Sources {
    /// Creates or updates a user's account at login. The caller must have checked that this backend may claim the
    /// account.
    pub(crate) async fn admit(
        &self,
        source: &Source,
        jid: &Jid,
        mut account: Option<Existing>,
        person: &Person,
    ) -> Result<AccountChange, SourceError> {
        let is_new = account.as_ref().is_none_or(|account| !account.belongs_to(source));
        let mut refusal = None;
        if account.is_none() {
            self.require_identity(source, jid, None, person).await?;
            let host = self.host_id(jid.domain()).await?;
            let mut created = self.create(source, host, &[(jid, person)]).await?;
            match created.pop().transpose() {
                Ok(Some(id)) => {
                    let stored = self.storage.accounts().get(id).await?;
                    account = stored.map(Existing::from).filter(|account| account.belongs_to(source));
                }
                Ok(None) => {}
                Err(why) => refusal = Some(why),
            }
        }

        for _ in 0..ATTEMPTS {
            if let Some(account) = &account
                && let Some(change) = self.update(source, jid, account, person, Occasion::Login).await?
            {
                return Ok(if is_new { AccountChange::NewCredentials } else { change });
            }
            let Some(now) = self.account(jid).await? else {
                return Err(refusal.map_or_else(changed_meanwhile, SourceError::Entry));
            };
            account = Some(Existing::from(now)).filter(|account| account.belongs_to(source));
        }
        Err(changed_meanwhile())
    }

    /// Creates accounts and their vCards. Returns each account's ID, or the reason its name is unavailable.
    pub(crate) async fn create(
        &self,
        source: &Source,
        host: HostId,
        people: &[(&Jid, &Person)],
    ) -> Result<Vec<Result<AccountId, Text>>, SourceError> {
        let parts = |(_, person): &(&Jid, &Person)| {
            let remembered = Remembered {
                name: person.name.clone(),
                profile: person.profile.cleaned(),
                password_version: person.password_version.clone(),
                identities: Identities::of(source, person),
                ..Remembered::default()
            };
            let card = vcard::with_profile(
                Element::new("vCard", ns::VCARD),
                &Profile::default(),
                &remembered.profile,
            );
            (remembered.link(source), card.to_xml(), names_in_vcard(&card))
        };
        let parts: Vec<_> = people.iter().map(parts).collect();
        let (no_keys, no_list) = (Credentials::default(), ListQuota { items: 0, bytes: 0 });
        let data: Vec<_> = parts
            .iter()
            .map(|(_, card, names)| NewAccountData {
                contacts: &[],
                contacts_quota: no_list,
                blocked: &[],
                blocked_quota: no_list,
                card: Some(card.as_bytes()),
                names: Some(names),
            })
            .collect();

        let lookalikes = if source.common.trusts_names {
            Lookalikes::Allowed
        } else {
            self.name_rules.load().lookalikes()
        };
        let new: Vec<_> = people
            .iter()
            .zip(&parts)
            .zip(&data)
            .map(|(((jid, _), (link, ..)), data)| NewAccount {
                lookalikes,
                link: Some(link),
                data: Some(data),
                source: OriginKind::Directory,
                ..NewAccount::open(host, jid.local().unwrap_or_default(), &no_keys)
            })
            .collect();

        let ids = self.storage.accounts().add_many(&new).await?;
        let mut results = Vec::new();
        for (id, new) in ids.into_iter().zip(&new) {
            let creation = match id {
                Some(id) => Creation::Made(id),
                None => Box::pin(self.storage.accounts().add(new)).await?,
            };
            results.push(match creation {
                Creation::Made(id) => Ok(id),
                Creation::LooksLike(other) => Err(looks_like(&other)),
                _ => Err(text!("the name is reserved by an invitation")),
            });
        }
        Ok(results)
    }

    /// Updates an account from its backend record and links it to that backend. Returns `None` if the account was
    /// modified concurrently.
    pub(crate) async fn update(
        &self,
        source: &Source,
        jid: &Jid,
        account: &Existing,
        person: &Person,
        occasion: Occasion,
    ) -> Result<Option<AccountChange>, SourceError> {
        let (before, is_taken_over) = (Remembered::of(&account.link), !account.belongs_to(source));
        let mut after = Remembered {
            name: person.name.clone(),
            ..before.clone()
        };
        let link = self.identify(&Claim::new(source, jid, account, person)).await?;
        after.identities.record(source, person, link);
        let mut noticed = after.follow_password(person, occasion);
        if link == Link::Replacement {
            noticed = Some(RevocationEvent::IdentityReplaced);
        }

        // Many tokens carry no profile, in which case the stored one is kept.
        let profile = Some(person.profile.cleaned())
            .filter(|it| *it != Profile::default())
            .unwrap_or_else(|| before.profile.clone());
        // Skip the photo if a revocation is pending, so that a failing fetch cannot delay it.
        let photo_version = person
            .photo_version
            .as_ref()
            .filter(|version| **version != before.photo_version && noticed.is_none());
        if profile != before.profile
            || photo_version.is_some()
            || occasion == (Occasion::Comparison { has_profile: false })
        {
            let photo = match photo_version {
                Some(_) => Some(source.request(source.inner.photo(&person.name)).await?),
                None => None,
            };
            if Box::pin(self.update_vcard(jid, account.id, [&before.profile, &profile], photo)).await? {
                (after.profile, after.photo_version) =
                    (profile, photo_version.unwrap_or(&before.photo_version).clone());
            }
        }

        if occasion == Occasion::Login && let Some(groups) = &person.groups {
            after.groups = digest(&groups.join("\0"));
            if after.groups != before.groups || account.link.left_at.is_some() {
                Box::pin(self.update_groups_of(source, account.id, groups)).await?;
            }
        }

        if after == before && !is_taken_over && account.link.left_at.is_none() {
            return Ok(Some(AccountChange::SameCredentials));
        }
        if !self
            .storage
            .accounts()
            .relink(account.id, &account.link, &after.link(source), noticed)
            .await?
        {
            return Ok(None);
        }
        if is_taken_over {
            tracing::info!(target: "sources", account = %jid, source = source.name(), "backend adopted an existing account");
        }
        Ok(Some(if is_taken_over || noticed.is_some() {
            self.access_changed(jid, account.id).await;
            AccountChange::NewCredentials
        } else {
            AccountChange::SameCredentials
        }))
    }

    /// Links an issuer's identity to an account that another backend manages, or verifies the existing link. Passing
    /// the account as `current` saves a query.
    pub(crate) async fn link_shared(
        &self,
        source: &Source,
        jid: &Jid,
        mut current: Option<Existing>,
        person: &Person,
    ) -> Result<Link, SourceError> {
        for _ in 0..ATTEMPTS {
            let account = match current.take() {
                Some(account) => account,
                None => self.account(jid).await?.ok_or_else(changed_meanwhile)?.into(),
            };
            let link = self
                .identify(&Claim::new(source, jid, &account, person).shared())
                .await?;
            let linked = account.with_identities(|identities| identities.record(source, person, link));
            let noticed = (link == Link::Replacement).then_some(RevocationEvent::IdentityReplaced);
            if linked.link == account.link
                || self
                    .storage
                    .accounts()
                    .relink(account.id, &account.link, &linked.link, noticed)
                    .await?
            {
                if noticed.is_some() {
                    self.access_changed(jid, account.id).await;
                }
                return Ok(link);
            }
        }
        Err(changed_meanwhile())
    }

    /// Stores the result of [`Existing::with_identities`], unless the account has changed since it was read.
    pub(crate) async fn store(&self, from: &Existing, to: &Existing) -> Result<(), SourceError> {
        if self.try_store(from, to).await? {
            return Ok(());
        }
        Err(changed_meanwhile())
    }

    /// Like [`Self::store`], but returns false if the account has changed.
    pub(crate) async fn try_store(&self, from: &Existing, to: &Existing) -> Result<bool, SourceError> {
        let accounts = self.storage.accounts();
        Ok(from.link == to.link || accounts.relink(from.id, &from.link, &to.link, None).await?)
    }

    /// Handles a user whom a sync found missing, replaced or `disabled`. A disabled user's identity is stored, so that
    /// they get the account back when they are enabled again. Returns whether this call revoked their access.
    pub(crate) async fn record_departure(
        &self,
        source: &Source,
        jid: &Jid,
        account: &Existing,
        disabled: Option<&Person>,
    ) -> Result<bool, SourceError> {
        let mut accepted = None;
        if let Some(person) = disabled {
            // Users who were disabled under 0.1.0 are linked by the first sync after the upgrade.
            let mut claimed = account.clone();
            if account.belongs_to(source) && !account.is_departure_recorded() {
                claimed.link.left_at = None;
            }
            let link = self.identify(&Claim::new(source, jid, &claimed, person)).await;
            accepted = link.ok().map(|link| (person, link));
        }
        if accepted.is_none() && !account.belongs_to(source) {
            return Ok(false);
        }

        let departed = account.with_identities(|identities| {
            if let Some((person, link)) = accepted {
                identities.record(source, person, link);
            }
            identities.record_departure(source);
        });
        self.store(account, &departed).await?;
        self.mark_left(source, jid, &departed).await?;
        Ok(account.link.left_at.is_none())
    }

    /// Revokes access for a user who is no longer active in the backend. Their data is retained.
    pub(crate) async fn mark_left(&self, source: &Source, jid: &Jid, account: &Existing) -> Result<(), SourceError> {
        if account.belongs_to(source) && account.link.left_at.is_some() {
            return Ok(());
        }
        let link = SourceLink {
            source: Some(source.name().to_owned()),
            left_at: Some(self.storage.now()),
            ..account.link.clone()
        };

        // The last owner must be able to return with their role. The same goes for SSO users, because an expired
        // refresh token is indistinguishable from a removed user (RFC 6749 §5.2); `follow_role` handles roles from
        // claims. Both require a stable ID, or a successor with the same name would inherit the role.
        let has_stable_id = matches!(Remembered::of(&link).identities.get(source), Some(Identity::Id(_)));
        let accounts = self.storage.accounts();
        let is_sso = source.provider().is_some();
        let keeps_role = has_stable_id && (is_sso || self.storage.administrators().is_last_owner(account.id).await?);
        let is_stored = if keeps_role {
            accounts.relink_keeping_role(account.id, &account.link, &link).await?
        } else {
            accounts.relink(account.id, &account.link, &link, None).await?
        };
        if !is_stored {
            return Err(changed_meanwhile());
        }
        tracing::info!(target: "sources", account = %jid, source = source.name(), "user is no longer active in the backend; closing their sessions");
        self.access_changed(jid, account.id).await;
        Ok(())
    }

    pub(crate) async fn access_changed(&self, jid: &Jid, account: AccountId) {
        if let Some(router) = self.router() {
            Box::pin(router.access().access_changed(jid, account, None)).await;
        }
    }
}

impl Existing {
    /// Returns a copy with `change` applied to its identities, without storing it.
    pub(crate) fn with_identities(&self, change: impl FnOnce(&mut Identities)) -> Self {
        let mut remembered = Remembered::of(&self.link);
        change(&mut remembered.identities);
        let mut changed = self.clone();
        changed.link.data = remembered.to_json();
        changed
    }

    pub(crate) fn is_departure_recorded(&self) -> bool {
        self.link.left_at.is_some() && Remembered::of(&self.link).identities.is_departure_recorded
    }
}

impl Remembered {
    pub(crate) fn of(link: &SourceLink) -> Self {
        serde_json::from_str(&link.data).unwrap_or_default()
    }

    /// Records the user's password version and returns a revocation event if it changed.
    ///
    /// A sync reads accounts before listing the backend, so `relink` rejects a version that a concurrent login has
    /// superseded.
    fn follow_password(&mut self, person: &Person, occasion: Occasion) -> Option<RevocationEvent> {
        let version = person.password_version.as_ref()?;
        // Some directories touch the entry on every bind, which would log the user out at each sync.
        if person.is_password_version_coarse && occasion != Occasion::Login && self.password_version.is_some() {
            return None;
        }

        let before = self.password_version.replace(version.clone())?;
        let event = if person.is_password_version_coarse {
            RevocationEvent::BackendEntryChanged
        } else {
            RevocationEvent::BackendPasswordChanged
        };
        (before != *version).then_some(event)
    }

    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("link data is always serializable")
    }

    fn link(&self, source: &Source) -> SourceLink {
        SourceLink {
            source: Some(source.name().to_owned()),
            data: self.to_json(),
            left_at: None,
            display_name: self.profile.full_name.clone(),
        }
    }
}

/// Returns a short hash for change detection.
pub(crate) fn digest(text: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(text)[..8])
}

pub(crate) fn changed_meanwhile() -> SourceError {
    text!("an account was modified concurrently; try again").into()
}
