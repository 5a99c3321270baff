//! Detects when clients may hold outdated PEP items, so that the resync sends them the last items again.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::Jid;
use router::{Account, Context, Gap, SharedGroupIndex, with_database_timeout};
use storage::{AudienceVersions, StorageError};
use tokio::time::Instant;

use crate::owner::Owner;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Number of PEP nodes in each of the two [`Generations`].
const GENERATION_SIZE: usize = 14_000;
/// How long a stalled link or a fenced cluster node is assumed to delay a notification at most.
const REORDER_WINDOW: Duration = Duration::from_secs(100);

/// Guards a commit. Unless it is confirmed, the owner's audience is resynced once the outcome is known.
pub(crate) struct PendingCommit<'a> {
    cx: &'a Context,
    owner: Option<&'a Owner>,
}

impl<'a> PendingCommit<'a> {
    pub(crate) fn new(cx: &'a Context, owner: &'a Owner) -> Self {
        Self { cx, owner: Some(owner) }
    }

    /// Records that the commit has succeeded. A fenced node still needs the resync, as it cannot notify its peers.
    pub(crate) fn confirm(&mut self) {
        if self.cx.is_active() {
            self.owner = None;
        }
    }
}

impl Drop for PendingCommit<'_> {
    fn drop(&mut self) {
        if let Some(account) = self.owner.and_then(|owner| owner.account.as_ref())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(resync_audience(self.cx.clone(), Owner::account(account)));
        }
    }
}

async fn resync_audience(cx: Context, owner: Owner) {
    // A new transaction locks the account, and so waits until the earlier one has committed or rolled back.
    while cx
        .storage()
        .pubsub()
        .begin(&owner.stored)
        .await
        .is_err_and(|error| error.is_transient())
    {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    cx.wait_until_active().await;

    let Some(account) = &owner.account else { return };
    while sync_audience(&cx, account, None)
        .await
        .is_err_and(|error| error.is_transient())
    {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    for watcher in cx.watchers(account).iter().chain([&account.jid]) {
        resend_last_items(&cx, watcher);
    }
    for resource in cx.resources(&account.jid) {
        cx.resync().gaps.add(&resource.jid, account.id, [Gap::AvatarHash]);
    }
}

/// Ensures that everyone whom the database lets see `account` is either in its cached audience or gets a resync.
///
/// The current versions are read from the database, unless the caller has just done so and passes them as `stored`.
pub(crate) async fn sync_audience(
    cx: &Context,
    account: &Arc<Account>,
    stored: Option<AudienceVersions>,
) -> Result<(), StorageError> {
    if cx.is_standalone() {
        return Ok(());
    }
    account
        .sync_roster(cx.storage(), stored.map(|stored| stored.roster))
        .await?;

    let version = match stored {
        Some(stored) => stored.groups,
        None => with_database_timeout(cx.storage().groups().version()).await?,
    };
    let index = cx.sharing();
    if version != index.version() {
        // A refresh waits for every feature to handle the change, which must not hold up a write.
        cx.spawn(resync_new_watchers(cx.clone(), account.clone(), index));
    }
    Ok(())
}

/// Resends last items to those who see `account` through a shared group, but did not in the index `before`.
async fn resync_new_watchers(cx: Context, account: Arc<Account>, before: Arc<SharedGroupIndex>) {
    while cx
        .router()
        .refresh_shared_groups()
        .await
        .is_err_and(|error| error.is_transient())
    {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    for watcher in cx.shared_watchers(&cx.sharing(), &account.jid) {
        if !before.sees(watcher.as_str(), account.jid.as_str()) {
            resend_last_items(&cx, &watcher);
        }
    }
}

fn resend_last_items(cx: &Context, watcher: &Jid) {
    for resource in cx.resources(watcher) {
        cx.resync().gaps.add_by_jid(cx, &resource.jid, Gap::LastItems);
    }
}

/// The PEP nodes with the latest notifications, each with a sequence number. A last item that was read before a
/// notification but sent after it would leave the client with the older item.
#[derive(Default)]
pub(crate) struct RecentNotifications(Mutex<Positions>);

#[derive(Default)]
struct Positions {
    last: u64,
    by_node: Generations<u64>,
    /// The highest position that has been evicted.
    evicted: u64,
}

impl RecentNotifications {
    pub(crate) fn key(owner: &Jid, node: &str) -> u64 {
        let mut hasher = DefaultHasher::new();
        (owner.as_str(), node).hash(&mut hasher);
        hasher.finish()
    }

    pub(crate) fn record(&self, owner: &Jid, node: &str) {
        let key = Self::key(owner, node);
        let mut recent = self.0.lock();
        recent.last += 1;
        let position = recent.last;
        if let Some(evicted) = recent.by_node.insert(key, position).into_values().max() {
            recent.evicted = evicted;
        }
    }

    pub(crate) fn position(&self) -> u64 {
        self.0.lock().last
    }

    /// Returns whether any of `keys` may have been recorded after the position `start`.
    ///
    /// A false positive takes notifications for [`GENERATION_SIZE`] distinct PEP nodes since `start`. A resync therefore
    /// only triggers another if the database commits that many changes during its one read.
    pub(crate) fn includes_since(&self, start: u64, keys: &[u64]) -> bool {
        let recent = self.0.lock();
        keys.iter()
            .any(|key| recent.by_node.get(*key).copied().unwrap_or(recent.evicted) > start)
    }
}

/// The cluster node that sent each PEP node's latest notification.
///
/// Links are ordered only individually, so a former writer's notifications can arrive after its successor's. Every
/// cluster node receives all notifications, and can therefore tell when their order is in doubt.
#[derive(Default)]
pub(crate) struct RecentWriters(Mutex<Generations<LastWrite>>);

struct LastWrite {
    writer: u64,
    seen_at: Instant,
    /// When the latest notification from any other writer arrived.
    other_seen_at: Option<Instant>,
}

impl RecentWriters {
    pub(crate) fn record(&self, owner: &Jid, node: &str, writer: u64) {
        let key = RecentNotifications::key(owner, node);
        let mut generations = self.0.lock();
        let other_seen_at = match generations.get(key) {
            Some(last) if last.writer == writer => last.other_seen_at,
            Some(last) => Some(last.seen_at),
            None => None,
        };

        let last = LastWrite {
            writer,
            seen_at: Instant::now(),
            other_seen_at,
        };
        generations.insert(key, last);
    }

    /// Returns whether the PEP node has had several writers within [`REORDER_WINDOW`].
    pub(crate) fn has_changed(&self, key: u64) -> bool {
        let other_seen_at = self.0.lock().get(key).and_then(|last| last.other_seen_at);
        other_seen_at.is_some_and(|time| time.elapsed() < REORDER_WINDOW)
    }
}

/// A bounded map that keeps at least the [`GENERATION_SIZE`] most recently written keys.
struct Generations<T> {
    current: HashMap<u64, T>,
    previous: HashMap<u64, T>,
}

impl<T> Default for Generations<T> {
    fn default() -> Self {
        Self {
            current: HashMap::new(),
            previous: HashMap::new(),
        }
    }
}

impl<T> Generations<T> {
    fn get(&self, key: u64) -> Option<&T> {
        self.current.get(&key).or_else(|| self.previous.get(&key))
    }

    /// Returns the entries that were evicted to make room.
    fn insert(&mut self, key: u64, value: T) -> HashMap<u64, T> {
        let evicted = if self.current.len() >= GENERATION_SIZE {
            std::mem::replace(&mut self.previous, std::mem::take(&mut self.current))
        } else {
            HashMap::new()
        };
        self.current.insert(key, value);
        evicted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner() -> Jid {
        "juliet@localhost".parse().expect("JID should be valid")
    }

    fn record_others(recent: &RecentNotifications, count: usize) {
        let owner = owner();
        for number in 0..count {
            recent.record(&owner, &number.to_string());
        }
    }

    #[test]
    fn overtaking_notification_is_reported_however_many_follow() {
        for others in [0, GENERATION_SIZE, 3 * GENERATION_SIZE] {
            let recent = RecentNotifications::default();
            let start = recent.position();
            recent.record(&owner(), "mood");
            record_others(&recent, others);

            let key = RecentNotifications::key(&owner(), "mood");
            assert!(recent.includes_since(start, &[key]), "{others}");
        }
    }

    /// Otherwise each resync on a busy cluster node would trigger the next.
    #[test]
    fn unrelated_notifications_are_not_reported() {
        let recent = RecentNotifications::default();
        recent.record(&owner(), "mood");
        record_others(&recent, 3 * GENERATION_SIZE);
        let start = recent.position();
        for _ in 0..3 {
            record_others(&recent, GENERATION_SIZE / 4);
        }

        let key = RecentNotifications::key(&owner(), "mood");
        assert!(!recent.includes_since(start, &[key]));
    }
}
