//! Creating, updating and closing the accounts of people in a source.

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

/// Attempts to change an account that other logins change at the same time.
pub(crate) const ATTEMPTS: usize = 5;

/// The last answers about a person: [`SourceLink::data`].
#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Remembered {
    /// As the source writes it. The localpart does not always tell that: `straße` becomes `strasse`.
    pub(crate) name: String,
    profile: Profile,
    photo_version: String,
    /// `None` until the source has told it, as in accounts from before schema 14.
    password_version: Option<String>,
    /// Digest of the groups at the last login.
    groups: String,
    #[serde(flatten)]
    pub(crate) identities: Identities,
}

/// The reason for an update.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// The answer is about one person, and fresh.
    Login,
    /// The comparison writes the groups itself. It also restores vCards that users have edited.
    Comparison { has_profile: bool },
}

/// The name of an account's person in its source; empty if it is not known.
pub(crate) fn known_name(account: Option<&Existing>) -> String {
    account
        .map(|account| Remembered::of(&account.link).name)
        .unwrap_or_default()
}

impl Sources {
    /// Creates or updates the account of somebody who logs in. The source may have the account.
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

    /// Creates accounts with their vCards. Returns each account's ID, or the reason why its name is unavailable.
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

    /// Makes an account follow its person, and gives it to the source. `None` if it was changed since it was read.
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
        // Many tokens have no profile at all.
        let profile = Some(person.profile.cleaned())
            .filter(|it| *it != Profile::default())
            .unwrap_or_else(|| before.profile.clone());
        // A photo that cannot be read must not delay a revocation.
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
        if let Some(groups) = person.groups.as_ref().filter(|_| occasion == Occasion::Login) {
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
            tracing::info!(target: "sources", account = %jid, source = source.name(), "a source has taken over an account");
        }
        Ok(Some(if is_taken_over || noticed.is_some() {
            self.access_changed(jid, account.id).await;
            AccountChange::NewCredentials
        } else {
            AccountChange::SameCredentials
        }))
    }

    /// Ties the account of another source to the person of an issuer, or checks that it is the same one.
    /// `current` saves a query if the caller has the account.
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

    /// Ends the access of somebody whom the source does not let in any more. The data stays.
    pub(crate) async fn mark_left(&self, source: &Source, jid: &Jid, account: &Existing) -> Result<(), SourceError> {
        if account.belongs_to(source) && account.link.left_at.is_some() {
            return Ok(());
        }
        let link = SourceLink {
            source: Some(source.name().to_owned()),
            left_at: Some(self.storage.now()),
            ..account.link.clone()
        };

        // The last owner must be able to return. So must an SSO user, because an expired refresh token looks like a
        // dismissal (RFC 6749 §5.2); `follow_role` handles roles from claims. Without a stable ID, a successor with
        // the same name would inherit the role.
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
        tracing::info!(target: "sources", account = %jid, source = source.name(), "a source has dropped a person; their sessions end");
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
    /// A copy with changed identities. Nothing is stored yet.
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

    /// Takes over the person's password version, and returns the event if it has changed. A sync reads the accounts before
    /// the backend's list, so `relink` rejects a version that is older than that of a concurrent login.
    fn follow_password(&mut self, person: &Person, occasion: Occasion) -> Option<RevocationEvent> {
        let version = person.password_version.as_ref()?;
        // Some directories touch the entry at every bind, so each sync would log the person out.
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
        serde_json::to_string(self).expect("it has only texts")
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

/// A short text that changes with a long one.
pub(crate) fn digest(text: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(text)[..8])
}

pub(crate) fn changed_meanwhile() -> SourceError {
    text!("an account was changed at the same time; try again").into()
}
