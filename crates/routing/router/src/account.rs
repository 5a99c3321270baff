//! Local accounts, with their rosters and block lists in memory.

mod profile;
mod registrations;
mod young;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use protocol::Jid;
use storage::{
    AccountId, ArchivePreferences, ListQuota, LogId, LogUsage, RosterEdit, RosterEdited, RosterItem, Storage,
    StorageError,
};
use tokio::sync::{Notify, OnceCell};

use crate::{
    correspondents::Correspondents,
    database_timeout::within_timeout,
    in_flight::InFlight,
    peers::{ClusterState, frame::Frame},
    sharing::{Share, Sharing, View},
};

pub use profile::{Blocked, Contacts, Profile};
pub use registrations::RegisteredRooms;
pub use young::YoungLimits;

/// An account of this server. All its sessions share one value.
#[derive(Debug)]
pub struct Account {
    /// Never reused, not even for an account of the same name.
    pub id: AccountId,
    /// Bare JID.
    pub jid: Jid,
    /// A guest (SASL ANONYMOUS) or the self-test: without rows in the database, and gone with its session.
    pub is_anonymous: bool,
    /// The server itself, which tests its services as a client.
    pub is_self_test: bool,
    /// Limits of a guest, or of an account that its user has registered. A login sets them.
    pub(crate) young: ArcSwapOption<YoungLimits>,
    /// End of its youth, as a login or the database has told. `None` if neither was asked.
    pub(crate) young_until: parking_lot::Mutex<Option<jiff::Timestamp>>,
    profile: OnceCell<Profile>,
    /// Addresses that the user has written to. Those of the database are added with the profile.
    pub(crate) correspondents: Arc<Correspondents>,
    /// Rooms elsewhere that send their messages while the user is absent. They are read with the profile.
    pub registered_rooms: RegisteredRooms,
    /// Allows one change at a time, so that memory and database change in the same order.
    changing: tokio::sync::Mutex<()>,
    /// Number of changes reported by other nodes, and its value when the profile was last read. It is noted before the
    /// database is read, so that a change during the read causes another read.
    changes: AtomicU64,
    changes_read: AtomicU64,
    /// Rows of the message log that were sent to live sessions and are not acknowledged yet.
    in_flight: Arc<InFlight>,
    /// Last row that this node stored without a session for it; 0 if there is none.
    last_waiting: AtomicI64,
    /// Whether the log may have messages that are not in flight.
    has_waiting: AtomicBool,
    /// Number of times that the log may have got such a message, here or on another node.
    waiting_events: AtomicU32,
    /// Whether the stored messages will be replayed later, because another node did not answer in time.
    replay_scheduled: AtomicBool,
    /// Informs other nodes of changes; `None` for guests.
    cluster_state: Option<Arc<ClusterState>>,
    /// Shared groups; `None` for guests, who are in no group.
    sharing: Option<Arc<Sharing>>,
    delivery_lock: tokio::sync::Mutex<()>,
    pushed: Arc<tokio::sync::Mutex<Option<i64>>>,
    /// Number of [shared bytes](crate::INBOX_BYTES_SHARED) that the sessions' inboxes use.
    pub(crate) inbox_bytes: Arc<AtomicUsize>,
    /// Locked while a request of a session needs much memory.
    pub(crate) large_request: tokio::sync::Mutex<()>,
    /// Notifies authenticated streams without a resource, which are in no directory.
    unbound_closed: Notify,
    /// Credentials version below which the last notification closes them.
    unbound_valid_from: AtomicI64,
}

/// Lock of an account's pushes: see [`Account::push_lock`].
pub type PushLock = tokio::sync::OwnedMutexGuard<Option<i64>>;

impl Account {
    /// An account whose profile is not loaded yet.
    #[must_use]
    pub fn new(id: AccountId, jid: Jid) -> Self {
        Self {
            id,
            jid,
            is_anonymous: false,
            is_self_test: false,
            young: ArcSwapOption::empty(),
            young_until: parking_lot::Mutex::default(),
            profile: OnceCell::new(),
            correspondents: Arc::default(),
            registered_rooms: RegisteredRooms::default(),
            changing: tokio::sync::Mutex::default(),
            changes: AtomicU64::new(0),
            changes_read: AtomicU64::new(0),
            in_flight: Arc::default(),
            last_waiting: AtomicI64::new(0),
            has_waiting: AtomicBool::new(true),
            waiting_events: AtomicU32::new(0),
            replay_scheduled: AtomicBool::new(false),
            cluster_state: None,
            sharing: None,
            delivery_lock: tokio::sync::Mutex::default(),
            pushed: Arc::default(),
            inbox_bytes: Arc::default(),
            large_request: tokio::sync::Mutex::default(),
            unbound_closed: Notify::default(),
            unbound_valid_from: AtomicI64::new(0),
        }
    }

    /// Connects the account to the cluster and to shared groups.
    pub(crate) fn with_cluster(mut self, cluster_state: Arc<ClusterState>, sharing: Arc<Sharing>) -> Self {
        self.cluster_state = Some(cluster_state);
        self.sharing = Some(sharing);
        self
    }

    /// Creates a guest. Nothing of it is stored, and its id belongs to no account.
    #[must_use]
    pub fn anonymous(jid: Jid) -> Self {
        let profile = Profile {
            contacts: ArcSwap::default(),
            blocked: ArcSwap::default(),
            archive: ArcSwapOption::empty(),
            strangers: ArcSwapOption::empty(),
            push: ArcSwap::default(),
        };
        Self {
            is_anonymous: true,
            profile: OnceCell::new_with(Some(profile)),
            ..Self::new(AccountId::new(0), jid)
        }
    }

    /// Creates the account for one session of the self-test. Nothing of it is stored.
    #[must_use]
    pub fn self_test(jid: Jid) -> Self {
        Self {
            is_self_test: true,
            ..Self::anonymous(jid)
        }
    }

    /// Whether anybody could have logged in to it.
    #[must_use]
    pub fn is_guest(&self) -> bool {
        self.is_anonymous && !self.is_self_test
    }

    #[cfg(test)]
    pub(crate) fn set_profile(&self, profile: Profile) {
        self.profile.set(profile).expect("it is not loaded yet");
    }

    /// Roster and block list, loaded by the first call, and again after another node changed them.
    ///
    /// # Errors
    /// If the database does not answer at the first call. Later calls return the data loaded before.
    pub async fn profile(&self, storage: &Storage) -> Result<&Profile, StorageError> {
        match self.profile.get() {
            Some(profile) if self.is_fresh() => Ok(profile),
            Some(profile) => {
                let reload = async {
                    let _one_at_a_time = self.changing.lock().await;
                    self.reload(profile, storage).await
                };
                if let Err(error) = within_timeout(reload).await {
                    tracing::warn!(target: "router", %error, "could not reload a changed account; using the old data");
                }
                Ok(profile)
            }
            None => {
                let load = async {
                    let changes = self.changes.load(Ordering::Acquire);
                    let profile = match &self.cluster_state {
                        Some(cluster_state) => Profile::find(self, cluster_state, storage).await?,
                        None => Profile::load(self, storage).await?,
                    };
                    self.changes_read.store(changes, Ordering::Release);
                    Ok(profile)
                };
                within_timeout(self.profile.get_or_try_init(|| load)).await
            }
        }
    }

    pub(crate) fn is_fresh(&self) -> bool {
        self.changes.load(Ordering::Acquire) == self.changes_read.load(Ordering::Acquire)
    }

    /// Reloads the profile if it is stale. The caller holds `changing`.
    async fn reload(&self, profile: &Profile, storage: &Storage) -> Result<(), StorageError> {
        if self.is_fresh() {
            return Ok(());
        }
        let changes = self.changes.load(Ordering::Acquire);
        profile.replace(Profile::load(self, storage).await?);
        self.changes_read.store(changes, Ordering::Release);
        Ok(())
    }

    /// Reloads the profile without making stanzas wait for the database. Returns the previous profile if its roster or
    /// block list differs and no other node has reported a change.
    pub(crate) async fn resync_profile(&self, storage: &Storage) -> Result<Option<Profile>, StorageError> {
        /// A change that is stuck in the database must not hold up the resync of other accounts.
        const LOCK_TIMEOUT: Duration = Duration::from_millis(500);
        let one_at_a_time = tokio::time::timeout(LOCK_TIMEOUT, self.changing.lock()).await;
        let (Ok(_), Some(profile)) = (&one_at_a_time, self.loaded()) else {
            // This also covers a first load that is in progress and may have read the old state.
            self.invalidate_profile();
            return Ok(None);
        };

        let changes = self.changes.load(Ordering::Acquire);
        let before = profile.replace(Profile::load(self, storage).await?);
        let was_missed = self.is_fresh() && !profile.has_same_lists(&before);
        self.changes_read.store(changes, Ordering::Release);
        Ok(was_missed.then_some(before))
    }

    /// Marks the profile as stale, because another node changed it.
    pub(crate) fn invalidate_profile(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Tells other nodes that this one changed the profile. Called after the commit.
    fn notify_nodes(&self) {
        if let Some(cluster_state) = &self.cluster_state {
            cluster_state.send_all(&Frame::ProfileChanged {
                account: self.jid.as_str(),
            });
        }
    }

    /// Roster and block list, if they are loaded. The router loads them before it runs filters.
    #[must_use]
    pub fn loaded(&self) -> Option<&Profile> {
        self.profile.get()
    }

    /// Whether the account sees the presence of `bare`, by its own roster or by a shared group. No other code decides
    /// this.
    #[must_use]
    pub fn sees(&self, bare: &str) -> bool {
        self.loaded().is_some_and(|profile| profile.contacts().sees(bare))
            || self.by_shared_groups(|sharing| sharing.current().sees(self.jid.as_str(), bare))
    }

    /// Whether `bare` may see the account's presence, by the account's own roster or by a shared group. No other code
    /// decides this.
    #[must_use]
    pub fn may_be_seen_by(&self, bare: &str) -> bool {
        self.loaded().is_some_and(|profile| profile.contacts().may_see(bare))
            || self.by_shared_groups(|sharing| sharing.sees(bare, self.jid.as_str()))
    }

    /// Whether an address is a [contact](crate::Trust::Contact) of the account. Takes no lock for one in the roster.
    #[must_use]
    pub fn knows(&self, bare: &str) -> bool {
        let is_listed = |profile: &Profile| profile.contacts().get(bare).is_some_and(|item| item.listed);
        let own = self.jid.as_str();
        self.loaded().is_some_and(is_listed)
            || self.correspondents.contains(bare)
            || self.registered_rooms.contains(bare)
            || self.by_shared_groups(|sharing| sharing.current().sees(own, bare) || sharing.sees(bare, own))
    }

    /// Subscriptions between the account and `bare` that come from shared groups.
    #[must_use]
    pub fn share(&self, bare: &str) -> Share {
        let sharing = self.sharing.as_ref();
        sharing.map_or_else(Share::default, |sharing| {
            sharing.current().share(self.jid.as_str(), bare)
        })
    }

    /// Contacts that shared groups add to the account's roster.
    #[must_use]
    pub fn shared_view(&self) -> View {
        let sharing = self.sharing.as_ref();
        sharing.map_or_else(View::default, |sharing| sharing.current().view(&self.jid))
    }

    /// Fingerprint of the account's [`View`].
    #[must_use]
    pub fn shared_fingerprint(&self) -> u64 {
        let sharing = self.sharing.as_ref();
        sharing.map_or(0, |sharing| sharing.current().fingerprint(&self.jid))
    }

    fn by_shared_groups(&self, sees: impl FnOnce(&Sharing) -> bool) -> bool {
        self.sharing.as_ref().is_some_and(|sharing| sees(sharing))
    }

    /// Changes one contact, in the database and in memory. `decide` gets the current item.
    ///
    /// # Errors
    /// As [`storage::Roster::edit`].
    pub async fn edit_contact(
        &self,
        storage: &Storage,
        jid: &Jid,
        quota: impl Into<ListQuota>,
        decide: impl FnOnce(Option<&RosterItem>) -> RosterEdit + Send,
    ) -> Result<RosterEdited, StorageError> {
        let profile = self.profile(storage).await?;
        let _one_at_a_time = self.changing.lock().await;
        let edited = storage.roster().edit(self.id, jid.as_str(), quota, decide).await?;
        self.apply(profile, &edited, |items| {
            match &edited.after {
                Some(item) => items.insert(jid.clone(), Arc::new(item.clone())),
                None => items.remove(jid),
            };
        });
        Ok(edited)
    }

    /// Removes a contact that clients see, in the database and in memory. `address` is the text of the stored item. The
    /// item may be older than the present rules for addresses, which can refuse it.
    ///
    /// # Errors
    /// As [`storage::Roster::edit`].
    pub async fn remove_contact(&self, storage: &Storage, address: &str) -> Result<RosterEdited, StorageError> {
        let decide = |item: Option<&RosterItem>| match item {
            Some(item) if item.listed => RosterEdit::Remove,
            _ => RosterEdit::Keep,
        };
        let profile = self.profile(storage).await?;
        let _one_at_a_time = self.changing.lock().await;
        let edited = storage.roster().edit(self.id, address, usize::MAX, decide).await?;
        self.apply(profile, &edited, |items| items.retain(|_, item| item.jid != address));
        Ok(edited)
    }

    /// Makes a stored change of the roster in memory, too, and informs other nodes. The caller holds `changing`.
    fn apply(&self, profile: &Profile, edited: &RosterEdited, change: impl FnOnce(&mut HashMap<Jid, Arc<RosterItem>>)) {
        if edited.before == edited.after {
            return;
        }
        let mut contacts = Contacts::clone(&profile.contacts.load());
        // Another node may have written a version in between, which is not in memory.
        if contacts.version == edited.previous_version {
            contacts.version = edited.version;
        }
        change(&mut contacts.items);
        profile.contacts.store(Arc::new(contacts));
        self.notify_nodes();
    }

    /// Adds addresses to the block list.
    ///
    /// # Errors
    /// As [`storage::Blocking::add`].
    pub async fn block(&self, storage: &Storage, jids: &[Jid], quota: ListQuota) -> Result<(), StorageError> {
        let profile = self.profile(storage).await?;
        let _one_at_a_time = self.changing.lock().await;
        storage.blocking().add(self.id, jids, quota).await?;
        let mut blocked = Blocked::clone(&profile.blocked.load());
        blocked.jids.extend(jids.iter().cloned());
        profile.blocked.store(Arc::new(blocked));
        self.notify_nodes();
        Ok(())
    }

    /// Removes these addresses from the block list, or all if there are none. They are texts as in
    /// [`Blocked::addresses`].
    ///
    /// # Errors
    /// As [`storage::Blocking::remove`].
    pub async fn unblock(&self, storage: &Storage, addresses: &[String]) -> Result<(), StorageError> {
        let profile = self.profile(storage).await?;
        let _one_at_a_time = self.changing.lock().await;
        self.reload(profile, storage).await?;
        let blocked = if addresses.is_empty() {
            storage.blocking().clear(self.id).await?;
            Blocked::default()
        } else {
            storage.blocking().remove(self.id, addresses).await?;
            profile.blocked.load().without(addresses)
        };
        profile.blocked.store(Arc::new(blocked));
        self.notify_nodes();
        Ok(())
    }

    /// Replaces the user's choice of messages to archive.
    ///
    /// # Errors
    /// As [`storage::Archives::set_preferences`].
    pub async fn set_archive_preferences(
        &self,
        storage: &Storage,
        preferences: ArchivePreferences,
    ) -> Result<(), StorageError> {
        let profile = self.profile(storage).await?;
        let _one_at_a_time = self.changing.lock().await;
        storage.archives().set_preferences(self.id, &preferences).await?;
        profile.archive.store(Some(Arc::new(preferences)));
        self.notify_nodes();
        Ok(())
    }

    /// Changes the push registrations: in the database by `change`, and then in memory. Returns whether they differ now.
    pub async fn change_push(
        &self,
        storage: &Storage,
        change: impl Future<Output = Result<(), StorageError>>,
    ) -> Result<bool, StorageError> {
        let profile = self.profile(storage).await?;
        let _one_at_a_time = self.changing.lock().await;
        change.await?;
        let stored = storage.push_services().list(self.id).await.inspect_err(|_| {
            self.invalidate_profile();
            self.notify_nodes();
        })?;
        let has_changed = profile.set_push(stored);
        if has_changed {
            self.notify_nodes();
        }
        Ok(has_changed)
    }

    /// Runs a change of data that is read with the profile, and informs other nodes.
    pub async fn change_profile(
        &self,
        change: impl Future<Output = Result<(), StorageError>>,
    ) -> Result<(), StorageError> {
        let _one_at_a_time = self.changing.lock().await;
        // After an error, the database may have changed anyway.
        let changed = change.await.inspect_err(|_| self.invalidate_profile());
        self.notify_nodes();
        changed
    }

    /// Number and size of the stored messages that sessions have and have not acknowledged yet.
    #[must_use]
    pub fn in_flight_usage(&self) -> LogUsage {
        self.in_flight.usage()
    }

    /// Records that the message of this row is stored and no session has it.
    pub fn mark_waiting(&self, id: LogId) {
        self.last_waiting.fetch_max(id.raw(), Ordering::AcqRel);
        self.set_has_waiting(true);
    }

    /// Whether there may be stored messages besides those of [`Self::in_flight_usage`].
    #[must_use]
    pub fn may_have_waiting(&self) -> bool {
        self.has_waiting.load(Ordering::Acquire) || self.in_flight.has_duplicates()
    }

    pub(crate) fn set_has_waiting(&self, has_waiting: bool) {
        if has_waiting {
            self.note_waiting_event();
        }
        self.has_waiting.store(has_waiting, Ordering::Release);
    }

    pub(crate) fn note_waiting_event(&self) {
        self.waiting_events.fetch_add(1, Ordering::AcqRel);
    }

    /// Number that changes whenever the log may have got a message that no session has.
    pub(crate) fn waiting_events(&self) -> u32 {
        self.waiting_events.load(Ordering::Acquire)
    }

    /// The last row passed to [`Self::mark_waiting`], even if it was delivered since.
    pub(crate) fn last_waiting(&self) -> Option<LogId> {
        match self.last_waiting.load(Ordering::Acquire) {
            0 => None,
            raw => Some(LogId::from_raw(raw)),
        }
    }

    /// Sets whether a later replay is scheduled. Returns whether that changed.
    pub(crate) fn set_replay_scheduled(&self, is_scheduled: bool) -> bool {
        self.replay_scheduled.swap(is_scheduled, Ordering::AcqRel) != is_scheduled
    }

    pub(crate) fn in_flight(&self) -> &Arc<InFlight> {
        &self.in_flight
    }

    /// Locks the pushes of the account's roster and block list. Whoever changes one of them holds the lock until the
    /// change is pushed, and whoever returns one until the answer is sent. So clients get everything in the order of the
    /// commits. A holder must not wait for another account.
    ///
    /// The value is the version of the roster up to which this node has pushed all changes; `None` if no session here
    /// gets pushes.
    pub async fn push_lock(&self) -> PushLock {
        self.pushed.clone().lock_owned().await
    }

    /// Closes the authenticated streams that have no resource yet and whose credentials version is below `valid_from`.
    pub(crate) fn close_unbound(&self, valid_from: i64) {
        self.unbound_valid_from.store(valid_from, Ordering::Release);
        self.unbound_closed.notify_waiters();
    }

    /// Waits until an unbound stream that authenticated with this credentials version is to be closed.
    pub async fn unbound_closed(&self, credentials_version: i64) {
        loop {
            self.unbound_closed.notified().await;
            if credentials_version < self.unbound_valid_from.load(Ordering::Acquire) {
                return;
            }
        }
    }

    /// Locks the account's stored messages. Holders store messages, return them, or replay them to a session that
    /// becomes available. Without the lock messages could be missed or change their order.
    pub async fn delivery_lock(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.delivery_lock.lock().await
    }

    /// Rows that were sent to `node` and that it has not released, in order.
    #[must_use]
    pub fn rows_sent_to(&self, node: u64) -> Vec<LogId> {
        self.in_flight.sent_to(node)
    }
}
