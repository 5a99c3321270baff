//! Shared groups: contacts and presence subscriptions that come from groups, not from users' rosters.
//!
//! All shared groups are in memory, as one index. When a group changes on any node, the index is replaced. So a roster
//! lookup needs no database, and the size of a group does not slow down stanzas.
//!
//! | to find | look in |
//! |---|---|
//! | which accounts see each other | `index` |
//! | which accounts a change of groups affects | `change` |
//! | refreshing the index, and online accounts to inform | this file |

mod change;
mod index;

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use protocol::Jid;
use storage::StorageError;

pub use change::{Affected, SharingChange};
pub use index::{Share, SharingIndex, View};

use crate::{Router, SessionTable};

/// Maximum number of contacts that one account gets from groups, as many as one group has members. Further ones are
/// left out of the roster.
pub const SHARED_CONTACTS_MAX: usize = 10_000;

/// Delay before another attempt to read the groups.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The shared groups of all hosts.
#[derive(Debug)]
pub struct Sharing {
    session_table: Arc<SessionTable>,
    index: ArcSwap<SharingIndex>,
    /// Allows one refresh at a time, so that each change is announced once, in order.
    refreshing: tokio::sync::Mutex<()>,
}

impl Sharing {
    pub(crate) fn new(session_table: Arc<SessionTable>) -> Self {
        Self {
            session_table,
            index: ArcSwap::default(),
            refreshing: tokio::sync::Mutex::default(),
        }
    }

    /// Whether `viewer` sees `other` by a shared group. Guests are not members of a host.
    pub(crate) fn sees(&self, viewer: &str, other: &str) -> bool {
        self.current().sees(viewer, other) && !self.session_table.is_guest(viewer)
    }

    pub(crate) fn current(&self) -> arc_swap::Guard<Arc<SharingIndex>> {
        self.index.load()
    }

    /// The current index of shared groups.
    #[must_use]
    pub fn index(&self) -> Arc<SharingIndex> {
        self.index.load_full()
    }

    /// Accounts with sessions, on any node, whose rosters show this account by a shared group.
    #[must_use]
    pub(crate) fn shared_watchers(&self, index: &SharingIndex, account: &Jid) -> Vec<Jid> {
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

    /// Accounts with sessions, on any node, that this account's roster shows by a shared group.
    #[must_use]
    pub(crate) fn shared_watched(&self, index: &SharingIndex, account: &Jid) -> Vec<Jid> {
        let mut watched: Vec<Jid> = index
            .visible_accounts(account)
            .into_iter()
            .filter(|jid| self.session_table.has_sessions(jid))
            .collect();
        watched.retain(|jid| jid != account);
        watched
    }
}

impl Router {
    /// Reads all groups if one has changed, and informs the features. They have handled the change when this returns.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn refresh_sharing(self: &Arc<Self>) -> Result<(), StorageError> {
        let _one_at_a_time = self.sharing.refreshing.lock().await;
        let groups = self.storage().groups();
        let before = self.sharing.index.load_full();
        let version = groups.version().await?;
        if version == before.version() {
            return Ok(());
        }
        // After a failover of the database, a version may come again with other members.
        let base = if version > before.version() {
            Arc::clone(&before)
        } else {
            Arc::default()
        };
        let after = Arc::new(base.with(groups.shared(&base.known_groups()).await?));
        self.sharing.index.store(after.clone());
        let change = SharingChange::of(before, after);
        let cx = self.context();
        for feature in self.features().iter() {
            feature.sharing_changed(&cx, &change).await;
        }
        Ok(())
    }

    /// Refreshes the index whenever groups change, until the storage is closed.
    pub async fn follow_sharing(self: Arc<Self>) {
        let mut changes = self.storage().cluster().changes();
        while let Some(versions) = changes.changed().await {
            if versions.groups == self.sharing.current().version() {
                continue;
            }
            while let Err(error) = self.refresh_sharing().await {
                if matches!(error, StorageError::Closed) {
                    return;
                }
                tracing::warn!(target: "roster", %error, "could not read changed groups; retrying in 1 s");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
