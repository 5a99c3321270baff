//! Creating, updating and closing the accounts of people in a source.

use std::collections::BTreeMap;

use auth::AccountChange;
use data_encoding::HEXLOWER;
use protocol::{Element, Jid, ns, xep::search::names_in_vcard};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use storage::{
    AccountId, Creation, Credentials, HostId, ListQuota, NewAccount, NewAccountData, OriginKind, RevocationEvent,
    SourceLink,
};
use text::text;

use crate::{Person, Profile, SourceError, Sources, registry::Existing, source::Source, vcard};

/// Attempts to change an account that other logins change at the same time.
const ATTEMPTS: usize = 5;

/// The last answers about a person: [`SourceLink::data`].
#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Remembered {
    /// As the source writes it. The localpart does not always tell that: `straße` becomes `strasse`.
    name: String,
    profile: Profile,
    photo_version: String,
    /// `None` until the source has told it, as in accounts from before schema 14.
    password_version: Option<String>,
    /// Digest of the groups at the last login.
    groups: String,
    /// Ids of the person, by issuer.
    subjects: BTreeMap<String, String>,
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
        if account.is_none() {
            self.create(source, self.host_id(jid.domain()).await?, &[(jid, person)])
                .await?;
        }
        for _ in 0..ATTEMPTS {
            if let Some(account) = &account
                && let Some(change) = self.update(source, jid, account, person, Occasion::Login).await?
            {
                return Ok(if is_new { AccountChange::NewCredentials } else { change });
            }
            let now = self.account(jid).await?.ok_or_else(|| SourceError::Entry(reserved()))?;
            account = Some(Existing::from(now)).filter(|account| account.belongs_to(source));
        }
        Err(changed_meanwhile())
    }

    /// Creates accounts with their vCards. The id is missing where the name is taken or reserved.
    pub(crate) async fn create(
        &self,
        source: &Source,
        host: HostId,
        people: &[(&Jid, &Person)],
    ) -> Result<Vec<Option<AccountId>>, SourceError> {
        let parts = |(_, person): &(&Jid, &Person)| {
            let remembered = Remembered {
                name: person.name.clone(),
                profile: person.profile.cleaned(),
                password_version: person.password_version.clone(),
                subjects: person.subject.iter().cloned().collect(),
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
        let new: Vec<_> = people
            .iter()
            .zip(&parts)
            .zip(&data)
            .map(|(((jid, _), (link, ..)), data)| NewAccount {
                link: Some(link),
                data: Some(data),
                source: OriginKind::Directory,
                ..NewAccount::open(host, jid.local().unwrap_or_default(), &no_keys)
            })
            .collect();
        let mut ids = self.storage.accounts().add_many(&new).await?;
        for (id, new) in ids.iter_mut().zip(&new) {
            if id.is_none()
                && let Creation::Made(made) = Box::pin(self.storage.accounts().add(new)).await?
            {
                *id = Some(made);
            }
        }
        Ok(ids)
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
        after.pin_subject(person)?;
        let noticed = after.follow_password(person, occasion);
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
    pub(crate) async fn pin_subject(&self, jid: &Jid, person: &Person) -> Result<(), SourceError> {
        for _ in 0..ATTEMPTS {
            let account = self.account(jid).await?.ok_or_else(changed_meanwhile)?;
            let mut remembered = Remembered::of(&account.link);
            remembered.pin_subject(person)?;
            let link = SourceLink {
                data: remembered.to_json(),
                ..account.link.clone()
            };
            if link == account.link
                || self
                    .storage
                    .accounts()
                    .relink(account.id, &account.link, &link, None)
                    .await?
            {
                return Ok(());
            }
        }
        Err(changed_meanwhile())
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
        if !self
            .storage
            .accounts()
            .relink(account.id, &account.link, &link, None)
            .await?
        {
            return Err(changed_meanwhile());
        }
        tracing::info!(target: "sources", account = %jid, source = source.name(), "a source has dropped a person; their sessions end");
        self.access_changed(jid, account.id).await;
        Ok(())
    }

    pub(crate) async fn access_changed(&self, jid: &Jid, account: AccountId) {
        if let Some(router) = self.router() {
            Box::pin(router.access_changed(jid, account, None)).await;
        }
    }
}

impl Remembered {
    fn of(link: &SourceLink) -> Self {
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

    /// OpenID Connect Core §5.7: a provider may give a name to somebody else, but never an id.
    fn pin_subject(&mut self, person: &Person) -> Result<(), SourceError> {
        match person.subject.clone() {
            Some((issuer, id)) if *self.subjects.entry(issuer.clone()).or_insert_with(|| id.clone()) != id => {
                Err(SourceError::Entry(text!(
                    "this name used to belong to someone else: an administrator must delete the old account first"
                )))
            }
            _ => Ok(()),
        }
    }
}

/// A short text that changes with a long one.
pub(crate) fn digest(text: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(text)[..8])
}

pub(crate) fn reserved() -> text::Text {
    text!("the name is reserved by an invitation")
}

fn changed_meanwhile() -> SourceError {
    text!("an account was changed at the same time; try again").into()
}
