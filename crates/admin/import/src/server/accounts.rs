//! Stores imported accounts and their data. New accounts are created in bulk, together with their rosters, blocklists
//! and vCards. For an account that already exists, only the changes since the previous import are applied.

use std::thread;

use futures_util::future::join_all;
use ops::prelude::*;
use protocol::{Element, Jid, element::Node, ns, stream::tree, xep::search::fields_from_vcard};
use storage::{
    Account, AccountId, BackendLink, CreateAccountOutcome, Credentials, ListQuota, Lock, LogId, NewAccount,
    NewAccountData, NodeOwner, NodeOwnerId, OriginKind, RosterEdit, RosterItem, StoredMessage, Subscription,
    ValueOwner,
};

use super::{
    Writer,
    diff::{Change, deleted_locally},
};
use crate::records::{Category, Part, RecordKind};

/// Imported rosters and blocklists may be of any size. Hearth's quotas apply only to what users add later.
const NO_QUOTA: ListQuota = ListQuota {
    items: usize::MAX,
    bytes: usize::MAX,
};

/// The data stored in the same transaction that creates an account.
#[derive(Default)]
struct InitialData {
    credentials: Credentials,
    lock: Option<Lock>,
    link: BackendLink,
    contacts: Vec<RosterItem>,
    blocked: Vec<String>,
    /// The vCard's XML, and the names extracted from it for user search.
    vcard: Option<(Vec<u8>, storage::VcardNames)>,
}

impl Writer<'_> {
    pub(super) async fn store_accounts(&mut self, changes: &mut [Change<'_>]) -> Result<(), OpsError> {
        let mut new_accounts = Vec::new();
        let mut offline = Vec::new();
        for change in changes {
            let existing = self
                .cx
                .storage
                .accounts()
                .find(self.host.id, &change.record.name)
                .await?;
            let result = match existing {
                None if !change.was_imported() => {
                    new_accounts.push(change);
                    continue;
                }
                None if change.record.parts.is_empty() => Ok(()),
                None => Err(deleted_locally()),
                Some(account) => Box::pin(self.update_account(&account, change, &mut offline)).await,
            };
            change.skip_all_if_rejected(result)?;
        }
        if self.is_dry_run {
            let owners = new_accounts
                .iter()
                .map(|change| (RecordKind::Account, change.record.name.clone(), 0));
            self.outcome.owners.extend(owners);
            return Ok(());
        }

        let mut times = Vec::new();
        for (created, change) in self
            .create_accounts(&mut new_accounts)
            .await?
            .into_iter()
            .zip(new_accounts)
        {
            let result = async {
                let id = created?;
                times.push((id, change.record.times));
                self.outcome
                    .owners
                    .push((RecordKind::Account, change.record.name.clone(), id.get()));
                self.store_other_data(id, change, &mut offline).await?;
                self.cx.sessions.evict_account(&self.account_jid(&change.record.name)?);
                Ok(())
            };
            let result = Box::pin(result).await;
            change.skip_all_if_rejected(result)?;
        }
        if !times.is_empty() {
            self.cx.storage.hosts().backdate_accounts(&times).await?;
        }
        Ok(self.cx.storage.log().add_backdated(offline).await.map(drop)?)
    }

    /// Creates accounts in bulk, returning either an ID or an error for each.
    async fn create_accounts(
        &self,
        changes: &mut [&mut Change<'_>],
    ) -> Result<Vec<Result<AccountId, OpsError>>, OpsError> {
        let mut initial = Vec::new();
        // Deriving SCRAM keys is CPU-bound, so process only as many accounts concurrently as there are CPUs.
        for chunk in changes.chunks_mut(thread::available_parallelism().map_or(1, usize::from)) {
            for data in join_all(chunk.iter_mut().map(|change| self.initial_data(change))).await {
                initial.push(data?);
            }
        }

        let data = initial.iter().map(|initial| NewAccountData {
            contacts: &initial.contacts,
            contacts_quota: NO_QUOTA,
            blocked: &initial.blocked,
            blocked_quota: NO_QUOTA,
            vcard: initial.vcard.as_ref().map(|(xml, _)| xml.as_slice()),
            names: initial.vcard.as_ref().map(|(_, names)| names),
        });
        let data: Vec<_> = data.collect();
        let new = changes
            .iter()
            .zip(&initial)
            .zip(&data)
            .map(|((change, initial), data)| NewAccount {
                lock: initial.lock.as_ref(),
                link: Some(&initial.link),
                data: Some(data),
                source: OriginKind::Import,
                ..NewAccount::new(self.host.id, &change.record.name, &initial.credentials)
            });

        let new: Vec<_> = new.collect();
        let accounts = self.cx.storage.accounts();
        let mut results = Vec::new();
        for (new, id) in new.iter().zip(accounts.add_many(&new).await?) {
            // Retry a failed account on its own to get the specific error.
            let created = match id {
                Some(id) => Ok(CreateAccountOutcome::Created(id)),
                None => accounts.add(new).await,
            };
            results.push(match created {
                Ok(CreateAccountOutcome::Created(id)) => Ok(id),
                Ok(_) => Err(OpsError::Rejected(text!(
                    "the name is reserved or already taken in Hearth"
                ))),
                Err(error) => Err(error.into()),
            });
        }
        Ok(results)
    }

    async fn initial_data(&self, change: &mut Change<'_>) -> Result<InitialData, OpsError> {
        let mut data = InitialData::default();
        for part in change.parts.clone() {
            match part {
                Part::Account { display_name, source } => {
                    data.link.display_name.clone_from(display_name);
                    data.link.backend.clone_from(source);
                }
                Part::Password { .. } => {
                    data.credentials = change
                        .skip_if_rejected(part, self.credentials(part).await)?
                        .unwrap_or_default();
                }
                Part::Lock { until } => data.lock = Some(import_lock(*until)),
                Part::Blocked { jid } => data.blocked.push(jid.clone()),
                Part::Vcard { xml } => data.vcard = Some((xml.clone().into_bytes(), vcard_names(xml))),
                _ => data.contacts.extend(roster_item(part)),
            }
        }
        Ok(data)
    }

    async fn credentials(&self, part: &Part) -> Result<Credentials, OpsError> {
        match part {
            Part::Password {
                password: Some(password),
                ..
            } => loop {
                match self.cx.authenticator.import_credentials(password).await {
                    // Back off, because logins take priority.
                    Err(auth::PasswordError::Busy) => tokio::time::sleep(std::time::Duration::from_millis(100)).await,
                    derived => return Ok(derived?),
                }
            },
            Part::Password { keys: Some(keys), .. } => Ok(Credentials {
                // SCRAM-SHA-1 keys are 20 bytes long.
                sha1: Some(keys.decode(20).map_err(OpsError::InvalidRecord)?),
                sha256: None,
            }),
            _ => Ok(Credentials::default()),
        }
    }

    /// Applies changes to an existing account. An account that was not created by an import keeps its password and
    /// vCard.
    async fn update_account(
        &mut self,
        account: &Account,
        change: &mut Change<'_>,
        offline: &mut Vec<StoredMessage>,
    ) -> Result<(), OpsError> {
        let storage = &self.cx.storage;
        let id = account.id;
        if !change.was_imported() {
            self.check_existing_account(account, change).await?;
        }
        if change.record.parts.is_empty() {
            return self.lock_deleted_account(account, change).await;
        }
        self.outcome
            .owners
            .push((RecordKind::Account, account.localpart.clone(), id.get()));
        self.reject_weak_password(account, change).await?;
        if self.is_dry_run || change.is_empty() {
            return Ok(());
        }

        let is_locked_by_import = account
            .lock
            .as_ref()
            .is_some_and(|current| current.reason == import_lock(None).reason);
        let has_lock = change.record.parts.iter().any(|part| matches!(part, Part::Lock { .. }));
        if is_locked_by_import && !has_lock && (change.was_deleted() || change.removed(Category::Locks).count() > 0) {
            storage.accounts().set_lock(id, None).await?;
        }
        for (category, key) in &change.removed {
            match category {
                Category::Contacts => drop(storage.roster().remove(id, key).await?),
                Category::Blocked => storage.blocking().remove(id, &[key]).await?,
                Category::Profiles => storage.vcards().remove(id).await?,
                Category::Values => {
                    storage
                        .hosts()
                        .set_values(ValueOwner::Account(id), &[(key, None)])
                        .await?;
                }
                Category::OfflineMessages => {
                    let log_id = key.parse().map(LogId::from_raw);
                    storage
                        .log()
                        .acknowledge(id, log_id.map(|log_id| storage.clock().backdated_id(log_id)));
                }
                _ => {}
            }
        }

        for part in change.parts.clone() {
            let result = self
                .update_initial_data(account, part, change.had_part(part) || change.was_deleted())
                .await;
            change.skip_if_rejected(part, result)?;
        }
        self.store_other_data(id, change, offline).await?;
        self.cx.sessions.profile_changed(&self.account_jid(&account.localpart)?);
        Ok(())
    }

    /// Checks that imported data may be merged into an account that already existed in Hearth.
    ///
    /// A self-registered account is rejected, because it may belong to a different user with the same name. Any other
    /// account keeps its current password, which is noted in the report.
    async fn check_existing_account(&self, account: &Account, change: &mut Change<'_>) -> Result<(), OpsError> {
        let origin = self
            .cx
            .storage
            .accounts()
            .origin(account.id)
            .await?
            .map(|origin| origin.source);
        if matches!(
            origin,
            Some(OriginKind::OpenRegistration | OriginKind::Invitation | OriginKind::UserInvitation)
        ) {
            return Err(OpsError::Rejected(text!(
                "a user has already registered this name in Hearth: delete that account and import again"
            )));
        }
        let has_password = change.parts.iter().any(|part| matches!(part, Part::Password { .. }));
        if has_password && account.has_keys && origin != Some(OriginKind::Import) {
            let reason = text!("the account already exists in Hearth and keeps its current password");
            change.add_remark(&(Category::Passwords, String::new()), reason);
        }
        Ok(())
    }

    /// Locks an account that was deleted on the source server, keeping its data.
    async fn lock_deleted_account(&self, account: &Account, change: &mut Change<'_>) -> Result<(), OpsError> {
        change.removed.retain(|(category, _)| *category == Category::Accounts);
        let Some(key) = change.removed.first().cloned() else {
            return Ok(());
        };
        if self.cx.storage.administrators().is_last_owner(account.id).await? {
            change.add_remark(
                &key,
                text!("removed on the old server, but kept because it is the last owner in Hearth"),
            );
            return Ok(());
        }
        change.add_remark(
            &key,
            text!("removed on the old server, so the account is locked in Hearth"),
        );
        match self.is_dry_run {
            true => Ok(()),
            false => {
                self.update_initial_data(account, &Part::Lock { until: None }, false)
                    .await
            }
        }
    }

    /// Updates a part that is normally stored at account creation. `is_update` is true if an earlier import stored the
    /// part.
    async fn update_initial_data(&self, account: &Account, part: &Part, is_update: bool) -> Result<(), OpsError> {
        let storage = &self.cx.storage;
        let id = account.id;
        let jid = self.account_jid(&account.localpart)?;
        match part {
            Part::Account { display_name, .. } if account.link.backend.is_none() => {
                let link = BackendLink {
                    display_name: display_name.clone(),
                    ..account.link.clone()
                };
                storage
                    .accounts()
                    .compare_and_swap_link(id, &account.link, &link, None)
                    .await?;
            }
            // The user was removed from their authentication backend, and a local password would let them log in again.
            Part::Password { .. } if account.link.deprovisioned_at.is_some() => {
                return Err(OpsError::Rejected(text!("the account cannot log in")));
            }
            Part::Password { .. } if is_update || !account.has_keys => {
                storage
                    .accounts()
                    .change_credentials(id, &self.credentials(part).await?)
                    .await?;
                self.cx.sessions.access_changed(&jid, id).await;
            }
            Part::Lock { .. } if storage.administrators().is_last_owner(id).await? => {
                return Err(OpsError::LastOwner(jid.to_string()));
            }
            Part::Lock { until } => {
                storage.accounts().set_lock(id, Some(&import_lock(*until))).await?;
                self.cx.sessions.access_changed(&jid, id).await;
            }
            Part::Blocked { jid } => storage.blocking().add(id, &[jid], NO_QUOTA).await?,
            Part::Vcard { xml }
                if is_update || account.last_login.is_none() || storage.vcards().get(id).await?.is_none() =>
            {
                storage.vcards().set(id, xml.as_bytes(), usize::MAX).await?;
                storage.vcards().set_names(id, &vcard_names(xml)).await?;
            }
            Part::Vcard { .. } => {
                return Err(OpsError::Rejected(text!(
                    "the account already exists in Hearth and has a vCard"
                )));
            }
            _ => {
                if let Some(item) = roster_item(part) {
                    let jid = item.jid.clone();
                    storage
                        .roster()
                        .edit(id, &jid, NO_QUOTA, |_| RosterEdit::Put(item))
                        .await?;
                }
            }
        }
        Ok(())
    }

    /// Stores the data that is not part of account creation. Offline messages are appended to `offline` for the caller
    /// to store.
    async fn store_other_data(
        &self,
        id: AccountId,
        change: &mut Change<'_>,
        offline: &mut Vec<StoredMessage>,
    ) -> Result<(), OpsError> {
        let storage = &self.cx.storage;
        let jid = self.account_jid(&change.record.name)?;
        for part in change.parts.clone() {
            let result = match part {
                Part::Private { name, namespace, xml } => {
                    storage
                        .private_xml()
                        .set(id, name, namespace, xml.as_bytes(), usize::MAX)
                        .await
                }
                Part::Value { name, value } => {
                    storage
                        .hosts()
                        .set_values(ValueOwner::Account(id), &[(name, Some(value))])
                        .await
                }
                Part::Offline {
                    id: log_id,
                    from,
                    stanza,
                } => {
                    let log_id = storage.clock().backdated_id(LogId::from_raw(*log_id));
                    offline.push(StoredMessage::received(id, log_id, from, stanza.clone()));
                    Ok(())
                }
                _ => Ok(()),
            };
            change.skip_if_rejected(part, result)?;
        }

        self.store_legacy_bookmarks(id, change).await?;
        let owner = NodeOwner {
            jid: jid.to_string(),
            id: NodeOwnerId::Account(id),
        };
        self.store_nodes(&owner, change).await
    }

    /// Updates the bookmarks in private XML (XEP-0048), preserving those that the user added in Hearth.
    async fn store_legacy_bookmarks(&self, id: AccountId, change: &Change<'_>) -> Result<(), OpsError> {
        let mut changed_keys: Vec<&str> = change.removed(Category::Bookmarks).collect();
        let mut new_bookmarks = Vec::new();
        for part in &change.parts {
            if let Part::Bookmark { address, xml, .. } = part {
                changed_keys.push(address);
                new_bookmarks.extend(tree::parse(xml.as_bytes(), "").ok());
            }
        }
        if changed_keys.is_empty() {
            return Ok(());
        }

        let private = self.cx.storage.private_xml();
        let stored = private.get(id, "storage", ns::LEGACY_BOOKMARKS).await?;
        let stored = stored.and_then(|xml| tree::parse(&xml, "").ok());
        let mut bookmarks = stored.unwrap_or_else(|| Element::new("storage", ns::LEGACY_BOOKMARKS));
        let is_changed = |bookmark: &Element| {
            changed_keys.contains(&bookmark.get("jid").or(bookmark.get("url")).unwrap_or(&bookmark.name))
        };
        bookmarks
            .nodes
            .retain(|node| matches!(node, Node::Element(bookmark) if !is_changed(bookmark)));
        let xml = bookmarks.children_from(new_bookmarks).to_xml();
        Ok(private
            .set(id, "storage", ns::LEGACY_BOOKMARKS, xml.as_bytes(), usize::MAX)
            .await?)
    }

    /// Looks up an account, failing unless an import stored it.
    pub(super) async fn imported_account(&self, localpart: &str) -> Result<Account, OpsError> {
        let name = super::record_name(RecordKind::Account, localpart);
        let is_imported = !self
            .cx
            .storage
            .hosts()
            .import_records(self.host.id, &[&name])
            .await?
            .is_empty();
        let account = self.cx.storage.accounts().find(self.host.id, localpart).await?;
        match account {
            Some(account) if is_imported => Ok(account),
            _ => Err(OpsError::Rejected(text!(
                "the account was skipped, or was deleted in Hearth"
            ))),
        }
    }

    pub(super) fn account_jid(&self, localpart: &str) -> Result<Jid, OpsError> {
        Jid::from_parts(Some(localpart), &self.host.domain, None).map_err(|error| OpsError::InvalidRecord(error.text()))
    }
}

/// Builds the lock that an import places on an account. A later import recognizes the lock by its reason.
fn import_lock(until: Option<Timestamp>) -> Lock {
    Lock {
        reason: Some("locked or deleted at the old server".to_owned()),
        until,
    }
}

fn vcard_names(vcard: &str) -> storage::VcardNames {
    let card = tree::parse(vcard.as_bytes(), "");
    card.map(|card| fields_from_vcard(&card)).unwrap_or_default()
}

fn roster_item(part: &Part) -> Option<RosterItem> {
    let Part::Contact {
        jid,
        name,
        groups,
        to,
        from,
        ask,
        request,
        is_listed,
    } = part.clone()
    else {
        return None;
    };
    Some(RosterItem {
        jid,
        name,
        subscription: match (to, from) {
            (true, true) => Subscription::Both,
            (true, false) => Subscription::To,
            (false, true) => Subscription::From,
            (false, false) => Subscription::None,
        },
        ask,
        pending_in: request.map(String::into_bytes),
        approved: false,
        groups,
        listed: is_listed,
    })
}
