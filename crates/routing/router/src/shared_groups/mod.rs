//! Shared groups: roster entries and presence subscriptions derived from group membership.
//!
//! All shared groups are held in one immutable in-memory index, which is replaced whenever a group changes on any node.
//! Roster lookups therefore need no query, and group size does not affect routing latency. The `index` module
//! implements the index, and the `change` module determines which accounts an update affects.

mod change;
mod index;

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use protocol::Jid;
use storage::StorageError;

pub use change::{AffectedContacts, SharedGroupChange};
pub use index::{SharedGroupIndex, SharedRoster, SharedSubscription};

use crate::{Router, SessionTable};

/// Maximum number of contacts that an account receives from groups, equal to the maximum group size. Any further
/// contacts are omitted from the roster.
pub const MAX_SHARED_CONTACTS: usize = 10_000;

/// Delay before retrying a failed refresh.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The shared groups of all hosts.
#[derive(Debug)]
pub struct SharedGroupState {
    session_table: Arc<SessionTable>,
    index: ArcSwap<SharedGroupIndex>,
    /// Serializes refreshes, so that each change is announced once and in order.
    refresh_lock: tokio::sync::Mutex<()>,
}

impl SharedGroupState {
    pub(crate) fn new(session_table: Arc<SessionTable>) -> Self {
        Self {
            session_table,
            index: ArcSwap::default(),
            refresh_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Returns whether `viewer` sees `other` through a shared group. Guests never do, even if the group is shown to the
    /// whole host.
    pub(crate) fn sees(&self, viewer: &str, other: &str) -> bool {
        self.current().sees(viewer, other) && !self.session_table.is_guest(viewer)
    }

    pub(crate) fn current(&self) -> arc_swap::Guard<Arc<SharedGroupIndex>> {
        self.index.load()
    }

    /// Returns the current shared group index.
    #[must_use]
    pub fn index(&self) -> Arc<SharedGroupIndex> {
        self.index.load_full()
    }

    /// Returns the accounts, online on any node, that have `account` in their rosters through a shared group.
    #[must_use]
    pub(crate) fn shared_watchers(&self, index: &SharedGroupIndex, account: &Jid) -> Vec<Jid> {
        let mut watchers: Vec<Jid> = index
            .group_watchers(account)
            .into_iter()
            .filter(|jid| self.session_table.has_sessions(jid))
            .collect();
        if index.is_shown_to_all(account) {
            watchers.extend(self.session_table.accounts_at(account.domain()));
            watchers.sort_unstable();
            watchers.dedup();
        }
        watchers.retain(|jid| jid != account);
        watchers
    }

    /// Returns the accounts, online on any node, that `account` has in its roster through a shared group.
    #[must_use]
    pub(crate) fn shared_contacts(&self, index: &SharedGroupIndex, account: &Jid) -> Vec<Jid> {
        let mut contacts: Vec<Jid> = index
            .visible_accounts(account)
            .into_iter()
            .filter(|jid| self.session_table.has_sessions(jid))
            .collect();
        contacts.retain(|jid| jid != account);
        contacts
    }
}

impl Router {
    /// Rebuilds the index if any group has changed, and waits for the features to handle the change.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn refresh_shared_groups(self: &Arc<Self>) -> Result<(), StorageError> {
        let _guard = self.sharing.refresh_lock.lock().await;
        let groups = self.storage().groups();
        let before = self.sharing.index.load_full();
        let version = groups.version().await?;
        if version == before.version() {
            return Ok(());
        }

        // Reuse unchanged groups from the old index, unless the version went backward. That happens after a database
        // failover, and the same version numbers may then refer to different members.
        let base = if version > before.version() {
            Arc::clone(&before)
        } else {
            Arc::default()
        };
        let after = Arc::new(base.updated(groups.shared_snapshot(&base.group_versions()).await?));
        self.sharing.index.store(after.clone());

        let change = SharedGroupChange::between(before, after);
        let cx = self.context();
        for feature in self.features().iter() {
            feature.sharing_changed(&cx, &change).await;
        }
        Ok(())
    }

    /// Refreshes the index whenever groups change, until the storage is closed.
    pub async fn watch_shared_groups(self: Arc<Self>) {
        let mut changes = self.storage().cluster().changes();
        while let Some(versions) = changes.changed().await {
            if versions.groups == self.sharing.current().version() {
                continue;
            }
            while let Err(error) = self.refresh_shared_groups().await {
                if matches!(error, StorageError::Closed) {
                    return;
                }
                tracing::warn!(target: "roster", %error, "failed to read changed groups; retrying in 1 s");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
