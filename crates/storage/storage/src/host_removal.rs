//! Disabling, enabling and deleting hosts.

use crate::{
    AccountId, HostId, Hosts, LogOwner, RevocationEvent, Roster, StorageError, audit_erasure,
    db::{Transaction, args},
    events::EventData,
    grants::{GrantHolders, RevocationScope},
    pubsub, rooms,
};

/// Result of a change to a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostChangeOutcome<T> {
    /// The change was applied.
    Done(T),
    /// No host has this domain.
    NotFound,
    /// Rejected because this is the last enabled host.
    LastHost,
    /// Rejected because every owner (administrator with full access) has their account on this host.
    LastOwner,
}

/// Counts of the records deleted with a host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HostDeletionCounts {
    /// Number of accounts.
    pub accounts: u64,
    /// Number of groups.
    pub groups: u64,
}

/// Accounts deleted per transaction. Kept small to avoid blocking other transactions.
const BATCH_SIZE: u32 = 500;

impl Hosts {
    /// Disables or enables a host, keeping its data, and notifies all nodes.
    #[crate::boxed]
    pub async fn set_disabled(&self, domain: &str, is_disabled: bool) -> Result<HostChangeOutcome<()>, StorageError> {
        self.logins
            .with_invalidation(None, self.store_disabled(domain, is_disabled))
            .await
    }

    async fn store_disabled(&self, domain: &str, is_disabled: bool) -> Result<HostChangeOutcome<()>, StorageError> {
        const DISABLED: &str = "SELECT id FROM hosts WHERE id = ? AND disabled_at IS NOT NULL";
        const SET: &str = "UPDATE hosts SET disabled_at = ? WHERE id = ?";
        let mut tx = self.begin().await?;
        let Some(host) = find(&mut tx, domain).await? else {
            return Ok(HostChangeOutcome::NotFound);
        };
        if is_disabled && !has_other_enabled_host(&mut tx, host).await? {
            return Ok(HostChangeOutcome::LastHost);
        }
        // When a host is re-enabled, revoke the sessions from before it was disabled. A node that was suspended the
        // whole time would otherwise keep them open. We don't do this when disabling the host, so that running nodes
        // close their sessions with the more specific `host-gone` stream error.
        if !is_disabled && tx.row(DISABLED, args![host.get()]).await?.is_some() {
            tx.record_host_revocation(host).await?;
        }
        let at = is_disabled.then(|| self.clock.now());
        tx.execute(SET, args![at, host.get()]).await?;
        if is_disabled {
            tx.revoke_within(
                GrantHolders::Host(host),
                RevocationEvent::HostDisabled,
                RevocationScope::All,
            )
            .await?;
        }
        tx.commit().await?;
        self.db.notify().await;
        Ok(HostChangeOutcome::Done(()))
    }

    /// Deletes a host along with its rooms, groups, accounts, account data and administrator roles.
    ///
    /// The accounts' JIDs are also erased from audit log details, and lose their roster subscriptions and room
    /// affiliations on other hosts.
    ///
    /// The host is disabled first and its accounts are then deleted in batches. If interrupted, call this again to
    /// resume.
    #[crate::boxed]
    pub async fn delete(&self, domain: &str) -> Result<HostChangeOutcome<HostDeletionCounts>, StorageError> {
        let host = match self.begin_deletion(domain).await? {
            HostChangeOutcome::Done(host) => host,
            HostChangeOutcome::NotFound => return Ok(HostChangeOutcome::NotFound),
            HostChangeOutcome::LastHost => return Ok(HostChangeOutcome::LastHost),
            HostChangeOutcome::LastOwner => return Ok(HostChangeOutcome::LastOwner),
        };
        Box::pin(audit_erasure::erase(&self.db, &format!("@{domain}"))).await?;
        let mut deleted = HostDeletionCounts {
            groups: Box::pin(self.delete_groups(host)).await?,
            accounts: 0,
        };
        loop {
            if self.cancel_subscriptions(host, domain).await? == 0 {
                break;
            }
            self.delete_archives(host).await?;
            // Boxed, because the nested futures would be too large for the stack.
            let batch = self
                .logins
                .with_invalidation(None, self.delete_account_batch(host, domain));
            deleted.accounts += Box::pin(batch).await?;
        }
        self.log.delete_archived(LogOwner::Host(host), None).await?;
        Box::pin(self.delete_rooms(host)).await?;
        Box::pin(self.delete_pubsub_nodes(host)).await?;
        Box::pin(self.delete_row(host, domain)).await?;
        Ok(HostChangeOutcome::Done(deleted))
    }

    /// Deletes the host's PubSub nodes in batches.
    async fn delete_pubsub_nodes(&self, host: HostId) -> Result<(), StorageError> {
        loop {
            let mut tx = self.db.begin().await?;
            let deleted = pubsub::delete_nodes(&mut tx, host, BATCH_SIZE).await?;
            tx.commit().await?;
            if deleted == 0 {
                return Ok(());
            }
        }
    }

    async fn delete_row(&self, host: HostId, domain: &str) -> Result<(), StorageError> {
        let mut tx = self.begin().await?;
        rooms::purge_domain(&mut tx, domain).await?;
        tx.execute("DELETE FROM hosts WHERE id = ?", args![host.get()]).await?;
        tx.commit().await?;
        self.db.notify().await;
        Ok(())
    }

    /// Disables a host and revokes every administrator role that is scoped to it or held by its accounts. The accounts
    /// remain until [`Hosts::delete`], so that their contacts can be notified.
    #[crate::boxed]
    pub async fn begin_deletion(&self, domain: &str) -> Result<HostChangeOutcome<HostId>, StorageError> {
        const LOCK_ROLES: &str = "UPDATE counters SET value = value + 1 WHERE name = 'administrators'";
        const OWNER_ELSEWHERE: &str = "SELECT a.account_id FROM administrators a JOIN accounts c ON c.id = a.account_id \
                             WHERE a.role = 'owner' AND c.host_id <> ? AND c.left_source_at IS NULL LIMIT 1";
        const OWNER_ON_HOST: &str = "SELECT a.account_id FROM administrators a JOIN accounts c ON c.id = a.account_id \
                                 WHERE a.role = 'owner' AND c.host_id = ? LIMIT 1";
        const TOKENS: &str = "DELETE FROM api_tokens WHERE host_id = ?";
        const ADMINISTRATORS: &str = "SELECT account_id FROM administrators WHERE host_id = ?";
        let mut tx = self.begin().await?;
        tx.execute(LOCK_ROLES, args![]).await?;
        let Some(host) = find(&mut tx, domain).await? else {
            return Ok(HostChangeOutcome::NotFound);
        };
        if !has_other_enabled_host(&mut tx, host).await? {
            return Ok(HostChangeOutcome::LastHost);
        }
        let has_owner = tx.row(OWNER_ON_HOST, args![host.get()]).await?.is_some();
        if has_owner && tx.row(OWNER_ELSEWHERE, args![host.get()]).await?.is_none() {
            return Ok(HostChangeOutcome::LastOwner);
        }

        tx.execute(TOKENS, args![host.get()]).await?;
        for row in tx.rows(ADMINISTRATORS, args![host.get()]).await? {
            let account = row.account(0)?;
            tx.revoke(account, RevocationEvent::RoleRevoked).await?;
        }
        for event in [RevocationEvent::RoleRevoked, RevocationEvent::HostDisabled] {
            tx.revoke_within(GrantHolders::Host(host), event, RevocationScope::All)
                .await?;
        }
        let at = self.clock.now();
        tx.execute("UPDATE hosts SET disabled_at = ? WHERE id = ?", args![at, host.get()])
            .await?;
        tx.commit().await?;
        self.db.notify().await;
        Ok(HostChangeOutcome::Done(host))
    }

    async fn delete_groups(&self, host: HostId) -> Result<u64, StorageError> {
        let mut tx = self.db.begin().await?;
        tx.next_groups_version().await?;
        let groups = tx
            .execute("DELETE FROM roster_groups WHERE host_id = ?", args![host.get()])
            .await?;
        tx.commit().await?;
        self.db.notify().await;
        Ok(groups)
    }

    /// Cancels the roster subscriptions between the next batch of accounts and users on other hosts. Returns the batch
    /// size, which is 0 when no accounts remain.
    async fn cancel_subscriptions(&self, host: HostId, domain: &str) -> Result<usize, StorageError> {
        const NEXT_BATCH: &str = "SELECT localpart FROM accounts WHERE host_id = ? ORDER BY id LIMIT ?";
        let rows = self
            .db
            .rows(NEXT_BATCH, args![host.get(), i64::from(BATCH_SIZE)])
            .await?;
        let roster = Roster::new(self.db.clone());
        for row in &rows {
            let jid = format!("{}@{domain}", row.text(0)?);
            roster.cancel_subscriptions(&jid, Some(host)).await?;
        }
        Ok(rows.len())
    }

    /// Incrementally deletes the archives for the next batch of accounts.
    async fn delete_archives(&self, host: HostId) -> Result<(), StorageError> {
        const NEXT_BATCH: &str = "SELECT id FROM accounts WHERE host_id = ? ORDER BY id LIMIT ?";
        for row in self
            .db
            .rows(NEXT_BATCH, args![host.get(), i64::from(BATCH_SIZE)])
            .await?
        {
            self.log.delete_archived(row.account(0)?.into(), None).await?;
        }
        Ok(())
    }

    /// Deletes the next batch of accounts and returns how many were deleted.
    async fn delete_account_batch(&self, host: HostId, domain: &str) -> Result<u64, StorageError> {
        const NEXT_BATCH: &str = "SELECT id, localpart FROM accounts WHERE host_id = ? ORDER BY id LIMIT ?";
        const MARK_GROUPS_CHANGED: &str = "UPDATE roster_groups SET version = ? WHERE id IN (SELECT m.group_id FROM \
                            roster_group_members m JOIN accounts c ON c.id = m.account_id \
                            WHERE c.host_id = ? AND c.id <= ?)";
        const ACCOUNTS: &str = "DELETE FROM accounts WHERE host_id = ? AND id <= ?";
        let mut tx = self.db.begin().await?;
        let rows = tx.rows(NEXT_BATCH, args![host.get(), i64::from(BATCH_SIZE)]).await?;
        let ids = rows
            .iter()
            .map(|row| row.account(0))
            .collect::<Result<Vec<AccountId>, _>>()?;
        let Some(last) = ids.last() else { return Ok(0) };

        // The accounts may belong to groups on other hosts.
        let version = tx.next_groups_version().await?;
        tx.execute(MARK_GROUPS_CHANGED, args![version, host.get(), *last])
            .await?;
        for id in &ids {
            tx.delete_account_messages(*id).await?;
            pubsub::purge_account_references(&mut tx, *id).await?;
            self.log
                .events
                .write_account_event(&mut tx, *id, EventData::AccountDeleted)
                .await?;
        }
        for row in &rows {
            let jid = format!("{}@{domain}", row.text(1)?);
            tx.erase_traces(&jid, self.clock.now()).await?;
        }
        let count = tx.execute(ACCOUNTS, args![host.get(), *last]).await?;
        tx.commit().await?;
        self.db.notify().await;
        // Drop queued log rows for these accounts.
        for id in ids {
            self.log.purge_account(id);
        }
        Ok(count)
    }

    /// Begins a transaction and increments the `properties` counter. Its row lock serializes host changes, and all
    /// nodes reload their hosts when it changes.
    async fn begin(&self) -> Result<Transaction, StorageError> {
        let mut tx = self.db.begin().await?;
        tx.execute(
            "UPDATE counters SET value = value + 1 WHERE name = 'properties'",
            args![],
        )
        .await?;
        Ok(tx)
    }
}

async fn find(tx: &mut Transaction, domain: &str) -> Result<Option<HostId>, StorageError> {
    let row = tx.row("SELECT id FROM hosts WHERE domain = ?", args![domain]).await?;
    row.map(|row| row.int(0).map(HostId::new)).transpose()
}

async fn has_other_enabled_host(tx: &mut Transaction, host: HostId) -> Result<bool, StorageError> {
    const OTHERS: &str = "SELECT id FROM hosts WHERE id <> ? AND disabled_at IS NULL LIMIT 1";
    Ok(tx.row(OTHERS, args![host.get()]).await?.is_some())
}
