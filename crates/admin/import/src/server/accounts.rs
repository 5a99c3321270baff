//! Stores imported accounts and their data. New accounts are created in bulk, together with their rosters, blocklists
//! and vCards. For an account that already exists, only the changes since the previous import are applied.
//!
//! Each account arrives as one import record. A [`RecordPart`] is one piece of its data, such as the password or a
//! roster item. The [`RecordDiff`] lists the parts that were added, changed or removed on the old server since the
//! previous import.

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
    BatchWriter,
    diff::{RecordDiff, deleted_in_hearth_error},
};
use crate::records::{Category, RecordKind, RecordPart};

/// Imported rosters and blocklists may be of any size. Hearth's quotas apply only to what users add later.
const NO_QUOTA: ListQuota = ListQuota {
    items: usize::MAX,
    bytes: usize::MAX,
};

/// An account's core data, which is stored in the same transaction that creates the account.
#[derive(Default)]
struct CoreData {
    credentials: Credentials,
    lock: Option<Lock>,
    link: BackendLink,
    contacts: Vec<RosterItem>,
    blocked: Vec<String>,
    /// The vCard's XML, and the fields extracted from it for user search.
    vcard: Option<(Vec<u8>, storage::VcardNames)>,
}

impl BatchWriter<'_> {
    pub(super) async fn store_accounts(&mut self, diffs: &mut [RecordDiff<'_>]) -> Result<(), OpsError> {
        let mut new_accounts = Vec::new();
        let mut offline_messages = Vec::new();
        for diff in diffs {
            let existing = self.cx.storage.accounts().find(self.host.id, &diff.record.name).await?;
            let result = match existing {
                None if !diff.was_imported() => {
                    new_accounts.push(diff);
                    continue;
                }
                None if diff.record.parts.is_empty() => Ok(()),
                None => Err(deleted_in_hearth_error()),
                Some(account) => Box::pin(self.update_account(&account, diff, &mut offline_messages)).await,
            };
            diff.skip_record_if_rejected(result)?;
        }
        if self.is_dry_run {
            let archive_owners = new_accounts
                .iter()
                .map(|diff| (RecordKind::Account, diff.record.name.clone(), 0));
            self.outcome.archive_owners.extend(archive_owners);
            return Ok(());
        }

        let mut timestamps = Vec::new();
        for (created, diff) in self
            .create_accounts(&mut new_accounts)
            .await?
            .into_iter()
            .zip(new_accounts)
        {
            let result = async {
                let id = created?;
                timestamps.push((id, [diff.record.created_at, diff.record.last_logout]));
                self.outcome
                    .archive_owners
                    .push((RecordKind::Account, diff.record.name.clone(), id.get()));
                self.store_extra_data(id, diff, &mut offline_messages).await?;
                self.cx.sessions.evict_account(&self.account_jid(&diff.record.name)?);
                Ok(())
            };
            let result = Box::pin(result).await;
            diff.skip_record_if_rejected(result)?;
        }
        if !timestamps.is_empty() {
            self.cx.storage.hosts().backdate_accounts(&timestamps).await?;
        }
        Ok(self.cx.storage.log().add_backdated(offline_messages).await.map(drop)?)
    }

    /// Creates accounts in bulk, returning either an ID or an error for each.
    async fn create_accounts(
        &self,
        diffs: &mut [&mut RecordDiff<'_>],
    ) -> Result<Vec<Result<AccountId, OpsError>>, OpsError> {
        let mut core_data = Vec::new();
        // Deriving SCRAM keys is CPU-bound, so process only as many accounts concurrently as there are CPUs.
        for chunk in diffs.chunks_mut(thread::available_parallelism().map_or(1, usize::from)) {
            for data in join_all(chunk.iter_mut().map(|diff| self.build_core_data(diff))).await {
                core_data.push(data?);
            }
        }

        let data = core_data.iter().map(|core| NewAccountData {
            contacts: &core.contacts,
            contacts_quota: NO_QUOTA,
            blocked: &core.blocked,
            blocked_quota: NO_QUOTA,
            vcard: core.vcard.as_ref().map(|(xml, _)| xml.as_slice()),
            names: core.vcard.as_ref().map(|(_, names)| names),
        });
        let data: Vec<_> = data.collect();
        let new_accounts = diffs
            .iter()
            .zip(&core_data)
            .zip(&data)
            .map(|((diff, core), data)| NewAccount {
                lock: core.lock.as_ref(),
                link: Some(&core.link),
                data: Some(data),
                source: OriginKind::Import,
                ..NewAccount::new(self.host.id, &diff.record.name, &core.credentials)
            });

        let new_accounts: Vec<_> = new_accounts.collect();
        let accounts = self.cx.storage.accounts();
        let mut results = Vec::new();
        for (account, id) in new_accounts.iter().zip(accounts.add_many(&new_accounts).await?) {
            // Retry a failed account on its own to get the specific error.
            let created = match id {
                Some(id) => Ok(CreateAccountOutcome::Created(id)),
                None => accounts.add(account).await,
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

    async fn build_core_data(&self, diff: &mut RecordDiff<'_>) -> Result<CoreData, OpsError> {
        let mut data = CoreData::default();
        for part in diff.pending.clone() {
            match part {
                RecordPart::Account { display_name, backend } => {
                    data.link.display_name.clone_from(display_name);
                    data.link.backend.clone_from(backend);
                }
                RecordPart::Password { .. } => {
                    data.credentials = diff
                        .skip_if_rejected(part, self.derive_credentials(part).await)?
                        .unwrap_or_default();
                }
                RecordPart::Lock { until } => data.lock = Some(imported_account_lock(*until)),
                RecordPart::BlockedJid { jid } => data.blocked.push(jid.clone()),
                RecordPart::Vcard { xml } => data.vcard = Some((xml.clone().into_bytes(), vcard_search_fields(xml))),
                _ => data.contacts.extend(roster_item(part)),
            }
        }
        Ok(data)
    }

    async fn derive_credentials(&self, part: &RecordPart) -> Result<Credentials, OpsError> {
        match part {
            RecordPart::Password {
                password: Some(password),
                ..
            } => loop {
                match self.cx.authenticator.import_credentials(password).await {
                    // Back off, because logins take priority.
                    Err(auth::PasswordError::Busy) => tokio::time::sleep(std::time::Duration::from_millis(100)).await,
                    derived => return Ok(derived?),
                }
            },
            RecordPart::Password { keys: Some(keys), .. } => Ok(Credentials {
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
        diff: &mut RecordDiff<'_>,
        offline_messages: &mut Vec<StoredMessage>,
    ) -> Result<(), OpsError> {
        let storage = &self.cx.storage;
        let id = account.id;
        if !diff.was_imported() {
            self.check_can_merge(account, diff).await?;
        }
        // A record without parts means that the account was deleted on the old server.
        if diff.record.parts.is_empty() {
            return self.lock_deleted_account(account, diff).await;
        }
        self.outcome
            .archive_owners
            .push((RecordKind::Account, account.localpart.clone(), id.get()));
        self.skip_weak_admin_password(account, diff).await?;
        if self.is_dry_run || diff.is_empty() {
            return Ok(());
        }

        let is_locked_by_import = account
            .lock
            .as_ref()
            .is_some_and(|current| current.reason == imported_account_lock(None).reason);
        let has_lock = diff
            .record
            .parts
            .iter()
            .any(|part| matches!(part, RecordPart::Lock { .. }));
        if is_locked_by_import
            && !has_lock
            && (diff.was_deleted_on_old_server() || diff.removed_keys(Category::Locks).count() > 0)
        {
            storage.accounts().set_lock(id, None).await?;
        }
        for (category, key) in &diff.removed {
            match category {
                Category::RosterItems => drop(storage.roster().remove(id, key).await?),
                Category::BlockedJids => storage.blocking().remove(id, &[key]).await?,
                Category::Vcards => storage.vcards().remove(id).await?,
                Category::AccountProperties => {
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

        for part in diff.pending.clone() {
            let result = self
                .update_core_data(
                    account,
                    part,
                    diff.was_part_imported(part) || diff.was_deleted_on_old_server(),
                )
                .await;
            diff.skip_if_rejected(part, result)?;
        }
        self.store_extra_data(id, diff, offline_messages).await?;
        self.cx.sessions.profile_changed(&self.account_jid(&account.localpart)?);
        Ok(())
    }

    /// Checks that imported data may be merged into an account that already existed in Hearth.
    ///
    /// A self-registered account is rejected, because it may belong to a different user with the same username. Any
    /// other account keeps its current password, which is noted in the report.
    async fn check_can_merge(&self, account: &Account, diff: &mut RecordDiff<'_>) -> Result<(), OpsError> {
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
        let has_password = diff
            .pending
            .iter()
            .any(|part| matches!(part, RecordPart::Password { .. }));
        if has_password && account.has_keys && origin != Some(OriginKind::Import) {
            let reason = text!("the account already exists in Hearth and keeps its current password");
            diff.warn(&(Category::Passwords, String::new()), reason);
        }
        Ok(())
    }

    /// Locks an account that was deleted on the old server, keeping its data.
    async fn lock_deleted_account(&self, account: &Account, diff: &mut RecordDiff<'_>) -> Result<(), OpsError> {
        diff.removed.retain(|(category, _)| *category == Category::Accounts);
        let Some(key) = diff.removed.first().cloned() else {
            return Ok(());
        };
        if self.cx.storage.administrators().is_last_owner(account.id).await? {
            diff.warn(
                &key,
                text!("removed on the old server, but kept because it is the last owner in Hearth"),
            );
            return Ok(());
        }
        diff.warn(
            &key,
            text!("removed on the old server, so the account is locked in Hearth"),
        );
        match self.is_dry_run {
            true => Ok(()),
            false => {
                self.update_core_data(account, &RecordPart::Lock { until: None }, false)
                    .await
            }
        }
    }

    /// Updates a part that belongs to [`CoreData`], and ignores any other. `is_update` is true if an earlier import
    /// stored the part.
    async fn update_core_data(&self, account: &Account, part: &RecordPart, is_update: bool) -> Result<(), OpsError> {
        let storage = &self.cx.storage;
        let id = account.id;
        let jid = self.account_jid(&account.localpart)?;
        match part {
            RecordPart::Account { display_name, .. } if account.link.backend.is_none() => {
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
            RecordPart::Password { .. } if account.link.deprovisioned_at.is_some() => {
                return Err(OpsError::Rejected(text!("the account cannot log in")));
            }
            RecordPart::Password { .. } if is_update || !account.has_keys => {
                storage
                    .accounts()
                    .change_credentials(id, &self.derive_credentials(part).await?)
                    .await?;
                self.cx.sessions.access_changed(&jid, id).await;
            }
            RecordPart::Lock { .. } if storage.administrators().is_last_owner(id).await? => {
                return Err(OpsError::LastOwner(jid.to_string()));
            }
            RecordPart::Lock { until } => {
                storage
                    .accounts()
                    .set_lock(id, Some(&imported_account_lock(*until)))
                    .await?;
                self.cx.sessions.access_changed(&jid, id).await;
            }
            RecordPart::BlockedJid { jid } => storage.blocking().add(id, &[jid], NO_QUOTA).await?,
            RecordPart::Vcard { xml }
                if is_update || account.last_login.is_none() || storage.vcards().get(id).await?.is_none() =>
            {
                storage.vcards().set(id, xml.as_bytes(), usize::MAX).await?;
                storage.vcards().set_names(id, &vcard_search_fields(xml)).await?;
            }
            RecordPart::Vcard { .. } => {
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

    /// Stores the data that [`CoreData`] does not cover. Offline messages are appended to `offline_messages` for the
    /// caller to store.
    async fn store_extra_data(
        &self,
        id: AccountId,
        diff: &mut RecordDiff<'_>,
        offline_messages: &mut Vec<StoredMessage>,
    ) -> Result<(), OpsError> {
        let storage = &self.cx.storage;
        let jid = self.account_jid(&diff.record.name)?;
        for part in diff.pending.clone() {
            let result = match part {
                RecordPart::PrivateXml { name, namespace, xml } => {
                    storage
                        .private_xml()
                        .set(id, name, namespace, xml.as_bytes(), usize::MAX)
                        .await
                }
                RecordPart::AccountProperty { name, value } => {
                    storage
                        .hosts()
                        .set_values(ValueOwner::Account(id), &[(name, Some(value))])
                        .await
                }
                RecordPart::OfflineMessage {
                    id: log_id,
                    from,
                    stanza,
                } => {
                    let log_id = storage.clock().backdated_id(LogId::from_raw(*log_id));
                    offline_messages.push(StoredMessage::received(id, log_id, from, stanza.clone()));
                    Ok(())
                }
                _ => Ok(()),
            };
            diff.skip_if_rejected(part, result)?;
        }

        self.store_legacy_bookmarks(id, diff).await?;
        let owner = NodeOwner {
            jid: jid.to_string(),
            id: NodeOwnerId::Account(id),
        };
        self.store_pubsub_nodes(&owner, diff).await
    }

    /// Updates the bookmarks in private XML (XEP-0048), preserving those that the user added in Hearth.
    async fn store_legacy_bookmarks(&self, id: AccountId, diff: &RecordDiff<'_>) -> Result<(), OpsError> {
        let mut changed_keys: Vec<&str> = diff.removed_keys(Category::Bookmarks).collect();
        let mut new_bookmarks = Vec::new();
        for part in &diff.pending {
            if let RecordPart::Bookmark { jid_or_url, xml, .. } = part {
                changed_keys.push(jid_or_url);
                new_bookmarks.extend(tree::parse(xml.as_bytes(), "").ok());
            }
        }
        if changed_keys.is_empty() {
            return Ok(());
        }

        let private_xml = self.cx.storage.private_xml();
        let stored = private_xml.get(id, "storage", ns::LEGACY_BOOKMARKS).await?;
        let stored = stored.and_then(|xml| tree::parse(&xml, "").ok());
        let mut bookmarks = stored.unwrap_or_else(|| Element::new("storage", ns::LEGACY_BOOKMARKS));
        let is_changed = |bookmark: &Element| {
            changed_keys.contains(&bookmark.get("jid").or(bookmark.get("url")).unwrap_or(&bookmark.name))
        };
        bookmarks
            .nodes
            .retain(|node| matches!(node, Node::Element(bookmark) if !is_changed(bookmark)));
        let xml = bookmarks.children_from(new_bookmarks).to_xml();
        Ok(private_xml
            .set(id, "storage", ns::LEGACY_BOOKMARKS, xml.as_bytes(), usize::MAX)
            .await?)
    }

    /// Looks up an account, failing unless an import stored it.
    pub(super) async fn require_imported_account(&self, localpart: &str) -> Result<Account, OpsError> {
        let key = super::digest_key(RecordKind::Account, localpart);
        let is_imported = !self
            .cx
            .storage
            .hosts()
            .load_import_digests(self.host.id, &[&key])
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
fn imported_account_lock(until: Option<Timestamp>) -> Lock {
    Lock {
        reason: Some("locked or deleted at the old server".to_owned()),
        until,
    }
}

fn vcard_search_fields(vcard: &str) -> storage::VcardNames {
    let element = tree::parse(vcard.as_bytes(), "");
    element.map_or_default(|element| fields_from_vcard(&element))
}

fn roster_item(part: &RecordPart) -> Option<RosterItem> {
    let RecordPart::RosterItem {
        jid,
        name,
        groups,
        to,
        from,
        ask,
        pending_in,
        is_in_roster,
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
        pending_in: pending_in.map(String::into_bytes),
        approved: false,
        groups,
        listed: is_in_roster,
    })
}
