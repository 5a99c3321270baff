//! Restores one account's data from a backup.
//!
//! Presence subscriptions, group memberships and room affiliations are restored only if the account no longer exists
//! and has to be recreated. If the account does exist, restoring them would be wrong in either of the two possible
//! cases: it was never deleted, so they were removed on purpose, or its JID was registered again, possibly by a
//! different user.

use ops::{lookup::find_account, prelude::*, rooms::host_room_services};
use protocol::{Jid, stream::tree, xep::search::fields_from_vcard};
use storage::{
    Account, AccountId, CreateAccountOutcome, FileFilter, HostId, ListQuota, Lock, NewAccount, OriginKind,
    RestoreReport, RoomService, RosterEdit, RosterItem, Storage, StorageError, StoredFile, Subscription,
};
use uploads::StoreError;

use super::{messages, room};
use crate::ExtractedData;

/// Restores bypass quotas, which the data already satisfied when it was first stored.
const NO_QUOTA: ListQuota = ListQuota {
    items: usize::MAX,
    bytes: usize::MAX,
};
/// Number of uploaded files listed per query.
const FILE_BATCH_SIZE: u32 = 200;

/// Describes the effects of a restore for the confirmation prompt.
pub(super) fn effects(exists: bool) -> Vec<Text> {
    if exists {
        return vec![
            text!("The account already exists. Its password and current data are kept."),
            text!(
                "Missing contacts, blocked JIDs, profile data, messages and files are added, even if the user \
                 deleted them."
            ),
            text!("Its devices must reconnect."),
        ];
    }
    vec![
        text!(
            "The account is recreated with its previous password, contacts, groups, rooms, profile, messages and \
             files."
        ),
        locked_note(),
        text!(
            "Its devices must log in again. Administrator roles, two-factor authentication and API tokens are not \
             restored."
        ),
    ]
}

fn locked_note() -> Text {
    text!("The restored account is locked. Unlock it to give the user access again.")
}

/// State of an account restore in progress.
struct AccountRestore<'a> {
    cx: Call<'a>,
    extracted: &'a ExtractedData,
    jid: &'a Jid,
    /// The account in the backup.
    old: Account,
    /// The host's ID in the live database.
    host: HostId,
    /// The account's ID in the live database.
    id: AccountId,
    notes: Vec<Text>,
}

/// Restores an account, or returns `None` if it is not in the backup. `old_host` is the host's ID in the backup, and
/// `host` is its ID in the live database.
pub(super) async fn restore(
    cx: Call<'_>,
    extracted: &ExtractedData,
    jid: &Jid,
    (old_host, host): (HostId, HostId),
) -> Result<Option<RestoreReport>, OpsError> {
    let backup = &extracted.storage;
    let localpart = jid.local().unwrap_or_default();
    let Some(old) = backup.accounts().find(old_host, localpart).await? else {
        return Ok(None);
    };
    let (id, was_deleted) = match cx.storage.accounts().find(host, localpart).await? {
        Some(existing) => (existing.id, false),
        None => (create(cx, backup, jid, &old, host).await?, true),
    };

    let mut account_restore = AccountRestore {
        cx,
        extracted,
        jid,
        old,
        host,
        id,
        notes: Vec::new(),
    };
    let summary = Box::pin(account_restore.restore_all(was_deleted)).await;

    // Sessions and caches now hold a stale roster and blocklist, even if the restore failed partway.
    cx.sessions.close(jid, "The account was restored from a backup.");
    cx.sessions.evict_account(jid);
    Ok(Some(RestoreReport {
        summary: summary?,
        notes: account_restore.notes,
    }))
}

async fn create(cx: Call<'_>, backup: &Storage, jid: &Jid, old: &Account, host: HostId) -> Result<AccountId, OpsError> {
    let credentials = backup.accounts().credentials(old.id).await?.unwrap_or_default();
    // Recreate the account in a locked state: it may have been deleted because its user left the organization. If it
    // already had an indefinite lock, keep that lock.
    let lock = old
        .lock
        .clone()
        .filter(|lock| lock.until.is_none())
        .unwrap_or_else(Lock::after_restore);
    let new = NewAccount {
        lock: Some(&lock),
        link: Some(&old.link),
        source: OriginKind::Import,
        ..NewAccount::new(host, &old.localpart, &credentials)
    };
    let id = match cx.storage.accounts().add(&new).await? {
        CreateAccountOutcome::Created(id) => id,
        CreateAccountOutcome::NameTaken => return Err(OpsError::AccountExists(jid.clone())),
        _ => return Err(OpsError::NameReserved(jid.clone())),
    };
    cx.storage
        .backups()
        .restore_preferences(id, backup.backups(), old)
        .await?;
    cx.sessions.evict_account(jid);
    Ok(id)
}

impl AccountRestore<'_> {
    async fn restore_all(&mut self, was_deleted: bool) -> Result<Text, OpsError> {
        let backup = &self.extracted.storage;
        let storage = &self.cx.storage.clone();
        let blocked = backup.blocking().list(self.old.id).await?;
        storage.blocking().add(self.id, &blocked, NO_QUOTA).await?;
        let contacts = self.restore_roster(was_deleted).await?;
        if was_deleted {
            self.restore_groups().await?;
            self.restore_affiliations().await?;
            self.notes.push(locked_note());
        }
        self.restore_profile().await?;
        let messages = messages::copy((backup, self.old.id.into()), (storage, self.id.into())).await?;
        let files = self.restore_files().await?;
        Ok(text!("contacts: {contacts}, messages: {messages}, files: {files}"))
    }

    /// Adds missing roster items and returns how many were added.
    ///
    /// Deleting the account also canceled its presence subscriptions in its contacts' rosters. A subscription is
    /// therefore restored only if it was mutual and the contact is a local user whose roster still lists this account.
    async fn restore_roster(&mut self, was_deleted: bool) -> Result<usize, OpsError> {
        let (items, _) = self.extracted.storage.roster().load(self.old.id).await?;
        let cx = self.cx;
        let mut added = 0;
        let mut unconfirmed = 0;
        for item in items.into_iter().filter(|item| item.listed) {
            let unsubscribed = RosterItem {
                subscription: Subscription::None,
                ask: false,
                pending_in: None,
                approved: false,
                ..item.clone()
            };
            let add =
                |existing: Option<&RosterItem>| existing.map_or(RosterEdit::Put(unsubscribed), |_| RosterEdit::Keep);
            if cx
                .storage
                .roster()
                .edit(self.id, &item.jid, NO_QUOTA, add)
                .await?
                .before
                .is_some()
            {
                continue;
            }
            added += 1;
            let is_renewed =
                was_deleted && item.subscription == Subscription::Both && self.restore_subscription(&item.jid).await?;
            unconfirmed += usize::from(!is_renewed && item.subscription != Subscription::None);
        }
        if unconfirmed > 0 {
            self.notes.push(text!(
                "Contacts who must approve presence sharing again: {unconfirmed}."
            ));
        }
        Ok(added)
    }

    async fn restore_subscription(&self, contact: &str) -> Result<bool, OpsError> {
        let cx = self.cx;
        let Ok(contact) = contact.parse::<Jid>() else {
            return Ok(false);
        };
        let Some(contact_account) = find_same_account(&cx.storage, &self.extracted.storage, &contact).await? else {
            return Ok(false);
        };
        let is_still_listed = cx
            .storage
            .roster()
            .get(contact_account.id, self.jid.as_str())
            .await?
            .is_some_and(|item| item.listed);
        if is_still_listed {
            cx.sessions
                .make_contacts((self.id, self.jid), (contact_account.id, &contact))
                .await;
        }
        Ok(is_still_listed)
    }

    async fn restore_groups(&mut self) -> Result<(), OpsError> {
        let cx = self.cx;
        let backup = self.extracted.storage.groups();
        for membership in backup.memberships(self.old.id).await? {
            let old = backup.get(self.old.host, &membership.group).await?;
            let group = cx.storage.groups().get(self.host, &membership.group).await?;
            match group.filter(|group| old.is_some_and(|old| old.created_at == group.created_at)) {
                // Membership is managed by the group's authentication backend.
                Some(group) if group.backend.is_some() => {}
                Some(group) => _ = cx.storage.groups().add_members(group.id, &[self.id]).await?,
                None => self
                    .notes
                    .push(text!("The group {group} no longer exists.", group = membership.group)),
            }
        }
        cx.sessions.notify_shared_rosters_changed().await;
        Ok(())
    }

    /// Restores the account's room affiliations, including bans.
    async fn restore_affiliations(&mut self) -> Result<(), OpsError> {
        let mut gone = 0;
        for (domain, key) in self
            .extracted
            .storage
            .backups()
            .affiliated_rooms(self.jid.as_str())
            .await?
        {
            gone += usize::from(!self.restore_affiliation(&domain, &key).await?);
        }
        if gone > 0 {
            self.notes.push(text!("Affiliated rooms that no longer exist: {gone}."));
        }
        Ok(())
    }

    /// Restores one affiliation. Returns `false` if the room no longer exists or a different room now has its JID.
    async fn restore_affiliation(&self, domain: &str, key: &str) -> Result<bool, OpsError> {
        let cx = self.cx;
        let backup = &self.extracted.storage;
        let (subdomain, name) = RoomService::split_key(key);
        let hosts = cx.storage.hosts().list().await?;
        let host = hosts.iter().find(|host| host.domain == domain);
        let service =
            host.and_then(|host| host_room_services(cx, host).find(|(_, service)| service.subdomain == subdomain));
        let Some(((room_domain, service), old_host)) = service.zip(backup.hosts().find(domain).await?) else {
            return Ok(false);
        };
        let old_service = RoomService {
            host: old_host,
            ..service.clone()
        };
        let rooms = room::find(backup, &old_service, name)
            .await?
            .zip(room::find(&cx.storage, &service, name).await?);
        let Some((old, current)) = rooms.filter(|(old, current)| old.created_at == current.created_at) else {
            return Ok(false);
        };

        let is_this_account = |jid: &str| jid == self.jid.as_str();
        if cx
            .storage
            .rooms()
            .affiliations(current.id)
            .await?
            .iter()
            .any(|entry| is_this_account(&entry.jid))
        {
            return Ok(true);
        }

        let mut entries = backup.rooms().affiliations(old.id).await?;
        entries.retain(|entry| is_this_account(&entry.jid));
        cx.storage.rooms().set_affiliations(current.id, &entries, &[]).await?;
        if let Ok(address) = Jid::from_parts(Some(name), &room_domain, None) {
            room::reload(cx, &address).await;
        }
        Ok(true)
    }

    /// Restores the vCard, private XML and PEP nodes where they are missing.
    async fn restore_profile(&mut self) -> Result<(), OpsError> {
        let cx = self.cx;
        let backup = &self.extracted.storage;
        let vcards = cx.storage.vcards();
        let private = cx.storage.private_xml();
        if let Some(vcard) = backup.vcards().get(self.old.id).await?
            && vcards.get(self.id).await?.is_none()
        {
            vcards.set(self.id, &vcard, usize::MAX).await?;
            let names = tree::parse(&vcard, "").map(|vcard| fields_from_vcard(&vcard));
            vcards.set_names(self.id, &names.unwrap_or_default()).await?;
        }

        for (name, namespace, xml) in backup.private_xml().all(self.old.id).await? {
            if private.get(self.id, &name, &namespace).await?.is_none() {
                private.set(self.id, &name, &namespace, &xml, usize::MAX).await?;
            }
        }

        match import::xep0227::load_nodes(backup, self.jid.as_str(), &mut 0).await {
            Err(StorageError::TooLarge { .. }) => {
                self.notes.push(text!("PEP data was skipped because it is too large."));
            }
            nodes => {
                for mut node in nodes? {
                    for address in node.jids() {
                        if room::is_deleted_account(&cx.storage, backup, &address).await? {
                            node.remove_jid(&address);
                        }
                    }
                    import::xep0227::store_node(&cx.storage, self.id, self.jid, &node).await?;
                }
            }
        }
        Ok(())
    }

    /// Restores missing uploads that have not expired, and returns how many were added.
    async fn restore_files(&mut self) -> Result<usize, OpsError> {
        if !self.extracted.info.has_files {
            self.notes.push(text!("This backup does not include uploaded files."));
        }
        let mut filter = FileFilter {
            account: Some(self.old.id),
            after: None,
        };
        let mut added = 0;
        let mut lost = 0;
        loop {
            let files = self
                .extracted
                .storage
                .files()
                .list(self.old.host, &filter, FILE_BATCH_SIZE)
                .await?;
            let Some(last) = files.last() else { break };
            filter.after = Some((last.bytes, last.id.clone()));
            for file in &files {
                if self.cx.storage.files().get(&file.id).await?.is_some() {
                    continue;
                }
                match self.restore_file(file).await {
                    Ok(()) => added += 1,
                    Err(StoreError::Incomplete) => lost += 1,
                    Err(error) => return Err(OpsError::Rejected(text!("failed to store an uploaded file: {error}"))),
                }
            }
        }
        if lost > 0 {
            self.notes
                .push(text!("Files whose contents are not in the backup: {lost}."));
        }
        Ok(added)
    }

    async fn restore_file(&self, file: &StoredFile) -> Result<(), StoreError> {
        if self.cx.storage.backups().reclaim_file(self.id, &file.id).await? {
            return Ok(());
        }
        let content = self.extracted.content(file).await?.ok_or(StoreError::Incomplete)?;
        self.cx.files.restore_for_account(self.id, file, content).await
    }
}

/// Returns the live account for `jid`, provided that it is the same account as in the backup and not a later
/// registration.
pub(super) async fn find_same_account(
    storage: &Storage,
    backup: &Storage,
    jid: &Jid,
) -> Result<Option<Account>, StorageError> {
    let current = find_account(storage, jid).await?;
    let old = find_account(backup, jid).await?;
    Ok(current.filter(|current| old.is_some_and(|old| old.created_at == current.created_at)))
}
