//! State shared by PEP and the PubSub services: write locks, caches and memory budgets.
//!
//! An *owner* is the account or service that a set of nodes belongs to. A client's *interests* are the nodes for which
//! it advertises `+notify`. When it comes online, it receives the *last item* published to each of them.

use std::{collections::hash_map::RandomState, hash::BuildHasher, sync::Arc};

use base::limits::{Bound, Budget, Limit, Permit, Unit};
use protocol::{Condition, Jid, Stanza, StanzaError};
use router::{Account, Context};
use tokio::{
    sync::{Mutex, OwnedMutexGuard, Semaphore},
    time::{Instant, timeout_at},
};

use crate::{
    Settings,
    call::{Actor, RequestContext, storage_error},
    clients::{Capabilities, ClientInterests, Interests, OfflineWatchers, RemoteClients},
    deferred_items::DeferredItems,
    interest_changes::InterestChanges,
    legacy::{AvatarHashCache, group_bookmarks::GroupBookmarks},
    owner::{Owner, RosterOwner},
    resync::{RecentNotifications, RecentWriters},
    settings::SettingsReader,
    strangers::StrangerRateLimiters,
};

/// Number of lock stripes. Different owners may hash to the same lock.
const LOCK_STRIPES: usize = 256;
/// Memory budget for notifications deferred until their recipient's interests are known.
const MAX_NOTIFICATION_BYTES: usize = 32 << 20;
/// The portion of that budget available to one publishing account.
const NOTIFICATION_BYTES_PER_ACCOUNT: usize = 2 << 20;
/// Task overhead charged per deferred notification, so that the budget also bounds their number.
const TASK_BYTES: usize = 2048;
/// Maximum number of remote clients waiting for last items.
const MAX_WAITING_REMOTE_CLIENTS: usize = 20_000;
const WAITING_CLIENTS_PER_DOMAIN: usize = 5_000;
/// Number of those clients whose last items are loaded concurrently. The queries run in the background, so the s2s
/// stream's backpressure does not keep them from exhausting the connection pool.
const MAX_REMOTE_QUERIES: usize = 2;
/// Number of sessions with many contacts whose last items are loaded concurrently. Each query can return a thousand items,
/// so an office that logs in at once would otherwise occupy the connection pool for minutes.
const MAX_LARGE_QUERIES: usize = 2;

pub(crate) const DEFERRED_NOTIFICATIONS: Limit = Limit {
    name: "pubsub_waiting_notifications",
    subject: "Notifications deferred until a client reports its capabilities",
    unit: Unit::Bytes,
    bounds: &[
        ("node", Bound::Fixed(MAX_NOTIFICATION_BYTES)),
        ("publishing account", Bound::Fixed(NOTIFICATION_BYTES_PER_ACCOUNT)),
    ],
    when_exceeded: "The notification is dropped.",
};

pub(crate) const WAITING_CLIENTS: Limit = Limit {
    name: "pubsub_waiting_clients",
    subject: "Remote clients with a pending capabilities query or pending last items",
    unit: Unit::Count,
    bounds: &[
        ("node", Bound::Fixed(MAX_WAITING_REMOTE_CLIENTS)),
        ("remote domain", Bound::Fixed(WAITING_CLIENTS_PER_DOMAIN)),
    ],
    when_exceeded: "The client receives no last items.",
};

/// Guard for an owner's nodes. Writers hold it until all notifications have been sent, so local clients receive them in
/// commit order.
pub(crate) type OwnerLock = OwnedMutexGuard<()>;

/// PubSub state on this cluster node.
pub(crate) struct Engine {
    settings: SettingsReader,
    /// Striped owner locks, indexed by a hash of the owner's JID.
    locks: Vec<Arc<Mutex<()>>>,
    /// Ensures that only one request at a time lists a node's subscriptions or affiliations, which can be large.
    list_lock: Arc<Mutex<()>>,
    hasher: RandomState,
    pub(crate) clients: ClientInterests,
    pub(crate) remote_clients: RemoteClients,
    pub(crate) offline_watchers: OfflineWatchers,
    rate_limiters: Arc<StrangerRateLimiters>,
    deferred_notifications: Budget<String>,
    waiting_remote_clients: Budget<String>,
    pub(crate) remote_queries: Semaphore,
    pub(crate) large_queries: Arc<Semaphore>,
    pub(crate) interest_changes: InterestChanges,
    pub(crate) avatars: AvatarHashCache,
    pub(crate) group_bookmarks: GroupBookmarks,
    pub(crate) deferred_items: DeferredItems,
    pub(crate) recent_notifications: RecentNotifications,
    pub(crate) recent_writers: RecentWriters,
}

impl Engine {
    pub(crate) fn new(settings: SettingsReader) -> Arc<Self> {
        Arc::new(Self {
            settings,
            locks: (0..LOCK_STRIPES).map(|_| Arc::default()).collect(),
            list_lock: Arc::default(),
            hasher: RandomState::new(),
            clients: ClientInterests::default(),
            remote_clients: RemoteClients::default(),
            offline_watchers: OfflineWatchers::default(),
            rate_limiters: Arc::default(),
            deferred_notifications: Budget::new(
                &DEFERRED_NOTIFICATIONS,
                MAX_NOTIFICATION_BYTES,
                NOTIFICATION_BYTES_PER_ACCOUNT,
            ),
            waiting_remote_clients: Budget::new(
                &WAITING_CLIENTS,
                MAX_WAITING_REMOTE_CLIENTS,
                WAITING_CLIENTS_PER_DOMAIN,
            ),
            remote_queries: Semaphore::new(MAX_REMOTE_QUERIES),
            large_queries: Arc::new(Semaphore::new(MAX_LARGE_QUERIES)),
            interest_changes: InterestChanges::default(),
            avatars: AvatarHashCache::default(),
            group_bookmarks: GroupBookmarks::default(),
            deferred_items: DeferredItems::default(),
            recent_notifications: RecentNotifications::default(),
            recent_writers: RecentWriters::default(),
        })
    }

    pub(crate) fn settings(&self) -> Settings {
        (self.settings)()
    }

    /// Returns the domain of a host's PubSub service, or `None` if the service is disabled.
    pub(crate) fn service_domain(&self, host: &str) -> Option<Jid> {
        let name = self.settings().service;
        if name.is_empty() {
            return None;
        }
        format!("{name}.{host}").parse().ok()
    }

    /// Acquires the owner's lock. To avoid deadlock, never acquire another owner's lock while holding it.
    pub(crate) async fn lock(&self, owner: &Owner) -> OwnerLock {
        let index = self.hasher.hash_one(owner.jid.as_str()) % LOCK_STRIPES as u64;
        let lock = &self.locks[usize::try_from(index).expect("lock index fits in usize")];
        Arc::clone(lock).lock_owned().await
    }

    /// Acquires the owner's lock, giving up at `deadline` if there is one.
    ///
    /// # Errors
    /// Returns `resource-constraint` if the deadline passes first.
    pub(crate) async fn lock_with_deadline(
        &self,
        owner: &Owner,
        deadline: Option<Instant>,
    ) -> Result<OwnerLock, StanzaError> {
        let Some(deadline) = deadline else {
            return Ok(self.lock(owner).await);
        };
        let lock = timeout_at(deadline, self.lock(owner)).await.ok();
        // `timeout_at` acquires an uncontended lock even if the deadline has already passed.
        match lock {
            Some(lock) if Instant::now() < deadline => Ok(lock),
            _ => Err(StanzaError::with_text(
                Condition::ResourceConstraint,
                "nothing was changed because other changes are taking too long; try again later",
            )),
        }
    }

    /// Reserves memory for a deferred notification. Returns `None` if the budget is exhausted.
    pub(crate) fn reserve_notification(&self, notification: &Stanza) -> Option<Permit<String>> {
        let sender = notification.from.as_ref().map_or("", Jid::as_str);
        reserve(&self.deferred_notifications, sender, notification.size() + TASK_BYTES)
    }

    /// Reserves a slot for a client at the remote domain `origin` that is waiting for last items. Returns `None` if
    /// none is free.
    pub(crate) fn reserve_remote_client(&self, origin: &str) -> Option<Permit<String>> {
        reserve(&self.waiting_remote_clients, origin, 1)
    }

    /// Runs `callback` in the background once a client's interests are known, querying it on behalf of `from` if necessary.
    pub(crate) fn with_interests<W: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        cx: &Context,
        from: Jid,
        client: Jid,
        capabilities: Capabilities,
        callback: impl FnOnce(Context, Arc<Interests>) -> W + Send + 'static,
    ) {
        let engine = self.clone();
        let cx = cx.clone();
        // Detached, because the client may never respond.
        tokio::spawn(async move {
            let interests = engine.clients.resolve(&cx, &from, &client, &capabilities).await;
            cx.spawn(callback(cx.clone(), interests));
        });
    }

    /// Builds the context for a request. On a service, roster-based access checks use the roster of `creator`.
    pub(crate) async fn request_context<'a>(
        &self,
        cx: &'a Context,
        owner: &'a Owner,
        actor: Actor,
        creator: Option<Arc<Account>>,
    ) -> Result<RequestContext<'a>, StanzaError> {
        let roster = RosterOwner::load(cx, owner.account.clone().or(creator)).await;
        Ok(RequestContext {
            cx,
            owner,
            actor,
            settings: self.settings(),
            roster: roster.map_err(|error| storage_error(cx, &error))?,
            list_lock: Arc::clone(&self.list_lock),
            rate_limiters: Arc::clone(&self.rate_limiters),
        })
    }
}

/// Tries to reserve `amount` without waiting, and counts a dropped notification on failure.
fn reserve(budget: &Budget<String>, key: &str, amount: usize) -> Option<Permit<String>> {
    let reserved = budget.try_acquire(key.to_owned(), amount).ok();
    if reserved.is_none() {
        base::metrics::PUBSUB_NOTIFICATIONS_DROPPED.increment();
    }
    reserved
}

/// Returns the error for a nonexistent account, which is deliberately the same as for a missing or hidden node.
pub(crate) fn node_not_found() -> StanzaError {
    Condition::ItemNotFound.into()
}

#[cfg(test)]
mod tests {
    use protocol::{Element, MessageType};
    use storage::HostId;

    use super::*;

    /// The limit is needed because a client may never report its interests.
    #[test]
    fn waiting_notifications_are_limited_in_number_and_size() {
        let engine = Engine::new(Box::new(Settings::default));
        for (bytes, expected) in [(0, 800..1_024), (200_000, 10..11)] {
            let payload = Element::new("p", "urn:p").text("x".repeat(bytes));
            let notification = Stanza::message(MessageType::Headline).child(&payload);
            let waiting: Vec<_> = std::iter::from_fn(|| engine.reserve_notification(&notification)).collect();
            assert!(expected.contains(&waiting.len()), "{bytes}: {}", waiting.len());
            let from_other_sender = |number| {
                notification
                    .clone()
                    .from(format!("u{number}@localhost").parse().expect("valid JID"))
            };
            let is_free = |number| engine.reserve_notification(&from_other_sender(number)).is_some();
            assert!((0..100).all(is_free), "other senders should have their own budgets");
        }
    }

    #[test]
    fn unresponsive_domain_leaves_slots_for_others() {
        let engine = Engine::new(Box::new(Settings::default));
        let waiting: Vec<_> = std::iter::from_fn(|| engine.reserve_remote_client("spam.example")).collect();
        assert_eq!(waiting.len(), WAITING_CLIENTS_PER_DOMAIN);
        assert!(engine.reserve_remote_client("montague.example").is_some());
    }

    #[tokio::test]
    async fn write_does_not_start_after_deadline() {
        let engine = Engine::new(Box::new(Settings::default));
        let domain = "pubsub.localhost".parse().expect("valid domain");
        let owner = Owner::service(domain, "localhost", HostId::new(1));
        let deadline = Some(Instant::now());
        let lock_error = async || {
            let rejected = engine.lock_with_deadline(&owner, deadline).await.err();
            rejected.map(|error| error.condition)
        };
        let other = engine.lock(&owner).await;
        assert_eq!(lock_error().await, Some(Condition::ResourceConstraint));
        drop(other);
        assert_eq!(
            lock_error().await,
            Some(Condition::ResourceConstraint),
            "should fail even when the lock is free"
        );
        assert!(engine.lock_with_deadline(&owner, None).await.is_ok());
    }
}
