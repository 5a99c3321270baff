//! The in-memory state of a local account.
//!
//! The account's `Profile` (its roster, blocklist and preferences) is cached here. Each change is written to the
//! database first, then applied in memory, and then announced to peers, which reload their copies.
//!
//! An account also tracks its undelivered messages, each of which is stored as a row in the message log. A message is
//! *in flight* if it was sent to a session but has not been acked, and *offline* if no session has it. Offline messages
//! are *replayed*, that is, delivered from the log, when a session can receive them.

mod contacts;
mod new_account_limits;
mod parked_rows;
mod profile;
mod push_ledger;
mod registrations;

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use protocol::Jid;
use storage::{
    AccountId, ArchivePreferences, ListQuota, LogId, LogUsage, RosterDelta, RosterEdit, RosterEditOutcome, RosterItem,
    Storage, StorageError,
};
use tokio::{
    sync::{Notify, OnceCell},
    task::JoinHandle,
    time::Instant,
};

use crate::{
    correspondents::Correspondents,
    database_timeout::with_database_timeout,
    in_flight::InFlight,
    peers::{ClusterState, SessionEntry, frame::Frame},
    shared_groups::{SharedGroupState, SharedRoster, SharedSubscription},
};
use parked_rows::ParkedRows;

pub use contacts::{Contact, Contacts};
pub use new_account_limits::NewAccountLimits;
pub use profile::{BlockedJids, Profile};
pub use push_ledger::PushLedger;
pub use registrations::RegisteredRooms;

/// Time that a stanza waits for a stale profile to be reloaded.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(1);
/// Time after such a timeout for which stanzas use the stale profile, as long as the database is down or stalled.
const RELOAD_BACKOFF: Duration = Duration::from_secs(10);

/// A local account. All of its sessions on this node share one instance.
#[derive(Debug)]
pub struct Account {
    /// Database ID. Never reused, even if an account with the same name is created later.
    pub id: AccountId,
    /// Bare JID.
    pub jid: Jid,
    /// Whether this is a guest (SASL ANONYMOUS) or the self-test. Neither is stored, and neither outlives its session.
    pub is_anonymous: bool,
    /// Whether the server is using this account to test its own services as a client.
    pub is_self_test: bool,
    /// Limits for a guest or a self-registered account, set at login.
    pub(crate) new_account_limits: ArcSwapOption<NewAccountLimits>,
    /// Time at which the account stops counting as new. `None` until a login or a database query has determined it.
    pub(crate) new_account_limits_until: parking_lot::Mutex<Option<jiff::Timestamp>>,
    profile: OnceCell<Profile>,
    /// The profile changes that have yet to be pushed to local sessions.
    pub push_ledger: PushLedger,
    /// When a reload timed out, unless one has succeeded since.
    reload_timed_out_at: parking_lot::Mutex<Option<Instant>>,
    /// The latest notice from a peer that was moved to the background. Later ones wait for it.
    pub(crate) last_notice: parking_lot::Mutex<Option<JoinHandle<()>>>,
    /// JIDs that the user has sent messages to. Those recorded in the database are added when the profile is loaded.
    pub(crate) correspondents: Arc<Correspondents>,
    /// Remote rooms that deliver their messages even while the user has not joined. Loaded with the profile.
    pub registered_rooms: RegisteredRooms,
    /// Serializes profile changes, so that they apply to memory and to the database in the same order.
    change_lock: tokio::sync::Mutex<()>,
    /// Number of times the profile was invalidated, for example because a peer changed it.
    invalidations: AtomicU64,
    /// Value of `invalidations` at the last load. It is read before the query, so that a concurrent change forces
    /// another load.
    invalidations_at_load: AtomicU64,
    /// Message log rows that were sent to live sessions and are not yet acknowledged.
    in_flight: Arc<InFlight>,
    /// The log ID of the latest offline message that this node stored, or 0 if there is none.
    last_offline_id: AtomicI64,
    /// The rows from this node that only disconnected sessions have.
    pub(crate) parked_rows: ParkedRows,
    /// Whether this node has queued offline messages since it last let a peer become the account's sequencer.
    has_new_backlog: AtomicBool,
    /// Whether the log may contain offline messages.
    has_offline_messages: AtomicBool,
    /// Incremented whenever any node may have added an offline message to the log.
    offline_generation: AtomicU32,
    /// Whether a replay retry is scheduled because a peer did not respond in time.
    replay_scheduled: AtomicBool,
    /// Used to notify peers of changes. `None` for guests.
    cluster_state: Option<Arc<ClusterState>>,
    /// Shared groups. `None` for guests, who cannot be group members.
    sharing: Option<Arc<SharedGroupState>>,
    delivery_lock: tokio::sync::Mutex<()>,
    /// The roster version guarded by `roster_push_lock`.
    pushed_version: Arc<tokio::sync::Mutex<Option<i64>>>,
    /// The [shared bytes](crate::SHARED_INBOX_BYTES) currently used by the account's inboxes.
    pub(crate) inbox_bytes: Arc<AtomicUsize>,
    /// Held while one of the account's sessions runs a memory-intensive request.
    pub(crate) large_request_lock: tokio::sync::Mutex<()>,
    /// Wakes the account's streams that have authenticated but not yet bound a resource, so that they check whether
    /// they must close. They have no session yet, so they cannot be reached any other way.
    unbound_wakeup: Notify,
    /// When those streams wake up, they close if they authenticated with a credentials version below this value.
    min_credentials_version: AtomicI64,
}

/// Guard that orders an account's roster and blocklist pushes. See [`Account::roster_push_lock`].
pub type RosterPushLock = tokio::sync::OwnedMutexGuard<Option<i64>>;

impl Account {
    /// Creates an account whose profile is not loaded yet.
    #[must_use]
    pub fn new(id: AccountId, jid: Jid) -> Self {
        Self {
            id,
            jid,
            is_anonymous: false,
            is_self_test: false,
            new_account_limits: ArcSwapOption::empty(),
            new_account_limits_until: parking_lot::Mutex::default(),
            profile: OnceCell::new(),
            push_ledger: PushLedger::default(),
            reload_timed_out_at: parking_lot::Mutex::default(),
            last_notice: parking_lot::Mutex::default(),
            correspondents: Arc::default(),
            registered_rooms: RegisteredRooms::default(),
            change_lock: tokio::sync::Mutex::default(),
            invalidations: AtomicU64::new(0),
            invalidations_at_load: AtomicU64::new(0),
            in_flight: Arc::default(),
            last_offline_id: AtomicI64::new(0),
            parked_rows: ParkedRows::default(),
            has_new_backlog: AtomicBool::new(false),
            has_offline_messages: AtomicBool::new(true),
            offline_generation: AtomicU32::new(0),
            replay_scheduled: AtomicBool::new(false),
            cluster_state: None,
            sharing: None,
            delivery_lock: tokio::sync::Mutex::default(),
            pushed_version: Arc::default(),
            inbox_bytes: Arc::default(),
            large_request_lock: tokio::sync::Mutex::default(),
            unbound_wakeup: Notify::default(),
            min_credentials_version: AtomicI64::new(0),
        }
    }

    /// Connects the account to the cluster and to shared groups.
    pub(crate) fn with_cluster(mut self, cluster_state: Arc<ClusterState>, sharing: Arc<SharedGroupState>) -> Self {
        self.cluster_state = Some(cluster_state);
        self.sharing = Some(sharing);
        self
    }

    /// Creates a guest account. It is never stored, and its ID matches no stored account.
    #[must_use]
    pub fn anonymous(jid: Jid) -> Self {
        let profile = Profile {
            contacts: ArcSwap::default(),
            blocked: ArcSwap::default(),
            archive: ArcSwapOption::empty(),
            stranger_policy: ArcSwapOption::empty(),
            push: ArcSwap::default(),
        };
        Self {
            is_anonymous: true,
            profile: OnceCell::new_with(Some(profile)),
            ..Self::new(AccountId::new(0), jid)
        }
    }

    /// Creates a temporary account for one self-test session.
    #[must_use]
    pub fn self_test(jid: Jid) -> Self {
        Self {
            is_self_test: true,
            ..Self::anonymous(jid)
        }
    }

    /// Returns whether this is an anonymous account other than the self-test.
    #[must_use]
    pub fn is_guest(&self) -> bool {
        self.is_anonymous && !self.is_self_test
    }

    #[cfg(test)]
    pub(crate) fn set_profile(&self, profile: Profile) {
        self.profile.set(profile).expect("profile should not be loaded yet");
    }

    /// Returns the profile, loading it on first use and reloading it after a peer has changed it.
    ///
    /// # Errors
    /// Fails if the database is unavailable for the initial load. A failed reload returns the stale profile instead.
    pub async fn profile(&self, storage: &Storage) -> Result<&Profile, StorageError> {
        match self.profile.get() {
            Some(profile) if self.is_fresh() || self.is_backing_off(storage) => Ok(profile),
            Some(profile) => {
                let reload = async {
                    let _guard = self.change_lock.lock().await;
                    self.reload(profile, storage).await
                };
                let result = tokio::time::timeout(RELOAD_TIMEOUT, reload).await.unwrap_or_else(|_| {
                    *self.reload_timed_out_at.lock() = Some(Instant::now());
                    Err(StorageError::timed_out("no response within 1 second"))
                });
                if let Err(error) = result {
                    tracing::warn!(target: "router", %error, "failed to reload changed account; using stale data");
                }
                Ok(profile)
            }
            None => {
                let load = async {
                    let invalidations = self.invalidations.load(Ordering::Acquire);
                    let profile = match &self.cluster_state {
                        Some(cluster_state) => Profile::find(self, cluster_state, storage).await?,
                        None => Profile::load(self, storage).await?,
                    };
                    self.invalidations_at_load.store(invalidations, Ordering::Release);
                    Ok(profile)
                };
                with_database_timeout(self.profile.get_or_try_init(|| load)).await
            }
        }
    }

    /// Brings the cached roster up to date with the database and drops lifted blocks, even if a peer's invalidation is
    /// still in transit. If nothing has changed, this costs one query, or two if the account blocks anyone. It costs none
    /// on a standalone node. A caller that has just read the roster version saves the first query by passing it as
    /// `stored_version`.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn sync_roster(&self, storage: &Storage, stored_version: Option<i64>) -> Result<(), StorageError> {
        let Some(profile) = self.loaded_profile() else {
            return Ok(());
        };
        if self.cluster_state.as_ref().is_none_or(|state| state.is_standalone()) {
            return Ok(());
        }

        let sync = async {
            let version = profile.contacts().version();
            let has_changed = match stored_version {
                Some(stored_version) => stored_version != version,
                None => storage.roster().changes_since(self.id, version).await? != RosterDelta::Changes(Vec::new()),
            };
            if has_changed || self.has_lifted_block(profile, storage).await? {
                self.invalidate_profile();
            }
            if self.is_fresh() {
                return Ok(());
            }
            let _guard = self.change_lock.lock().await;
            self.reload(profile, storage).await
        };
        with_database_timeout(Box::pin(sync)).await
    }

    /// Returns whether the cached blocklist has an entry that the database no longer has.
    async fn has_lifted_block(&self, profile: &Profile, storage: &Storage) -> Result<bool, StorageError> {
        let cached = profile.blocked.load_full();
        if cached.jids.is_empty() {
            return Ok(false);
        }
        let stored: HashSet<String> = storage.blocking().list(self.id).await?.into_iter().collect();
        Ok(cached.jids.iter().any(|jid| !stored.contains(jid.as_str())))
    }

    fn is_backing_off(&self, storage: &Storage) -> bool {
        let has_timed_out = self
            .reload_timed_out_at
            .lock()
            .is_some_and(|at| at.elapsed() < RELOAD_BACKOFF);
        has_timed_out && (storage.is_unavailable() || storage.log().is_stalled())
    }

    /// Returns whether the profile has been reloaded since it was last invalidated.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.invalidations.load(Ordering::Acquire) == self.invalidations_at_load.load(Ordering::Acquire)
    }

    /// Reloads the profile if it is stale. The caller must hold `change_lock`.
    async fn reload(&self, profile: &Profile, storage: &Storage) -> Result<(), StorageError> {
        if self.is_fresh() {
            return Ok(());
        }
        self.replace_profile(profile, storage).await.map(drop)
    }

    /// Reloads the profile and returns the previous one. The caller must hold `change_lock`.
    async fn replace_profile(&self, profile: &Profile, storage: &Storage) -> Result<Profile, StorageError> {
        let invalidations = self.invalidations.load(Ordering::Acquire);
        let stored = Profile::load(self, storage).await?;
        let before = self.push_ledger.track(profile, || profile.replace(stored));
        self.invalidations_at_load.store(invalidations, Ordering::Release);
        *self.reload_timed_out_at.lock() = None;
        Ok(before)
    }

    /// Reloads the profile in case this node missed a change notification. Stanzas keep using the current profile in
    /// the meantime, so they do not wait for the database.
    ///
    /// Returns the previous profile, or `None` if the profile could only be invalidated.
    pub(crate) async fn resync_profile(&self, storage: &Storage) -> Result<Option<Profile>, StorageError> {
        /// A change that is stuck in the database must not hold up the resync of other accounts.
        const LOCK_TIMEOUT: Duration = Duration::from_millis(500);
        let guard = tokio::time::timeout(LOCK_TIMEOUT, self.change_lock.lock()).await;
        let (Ok(_), Some(profile)) = (&guard, self.loaded_profile()) else {
            // The lock is busy or the profile is not loaded yet, so force a reload on the next access instead. This
            // matters even in the second case, because a first load may be in progress and may have read the old state.
            self.invalidate_profile();
            return Ok(None);
        };

        self.replace_profile(profile, storage).await.map(Some)
    }

    /// Adds a committed block to the cached profile.
    pub(crate) fn apply_block(&self, jids: impl Iterator<Item = Jid>) {
        let Some(profile) = self.loaded_profile() else { return };
        self.push_ledger.track(profile, || {
            let mut blocked = BlockedJids::clone(&profile.blocked.load());
            blocked.jids.extend(jids);
            profile.blocked.store(Arc::new(blocked));
        });
    }

    /// Marks the profile as stale, so that the next access reloads it.
    pub(crate) fn invalidate_profile(&self) {
        self.invalidations.fetch_add(1, Ordering::AcqRel);
    }

    /// Notifies peers that the profile changed. Must be called after the commit.
    fn notify_peers(&self) {
        if let Some(cluster_state) = &self.cluster_state {
            cluster_state.send_all(&Frame::ProfileChanged {
                account: self.jid.as_str(),
            });
        }
    }

    /// Returns the profile if it is loaded. The router always loads it before running filters.
    #[must_use]
    pub fn loaded_profile(&self) -> Option<&Profile> {
        self.profile.get()
    }

    /// Returns whether the account [shares its presence](Self::shares_presence_with) with `viewer` and has not blocked
    /// it.
    #[must_use]
    pub fn may_show_presence_to(&self, viewer: &Jid) -> bool {
        let is_unblocked = |profile: &Profile| !profile.blocked().matches(viewer);
        self.shares_presence_with(viewer.bare_str()) && self.loaded_profile().is_some_and(is_unblocked)
    }

    /// Returns whether the account may see the presence of the JID `bare_jid`, through its own roster or a shared
    /// group. All such checks must go through this method.
    #[must_use]
    pub fn can_see_presence(&self, bare_jid: &str) -> bool {
        self.loaded_profile().is_some_and(|profile| {
            profile
                .contacts()
                .get(bare_jid)
                .is_some_and(Contact::has_subscription_to)
        }) || self.check_shared_groups(|sharing| sharing.current().sees(self.jid.as_str(), bare_jid))
    }

    /// Returns whether the JID `bare_jid` may see the account's presence, through the account's roster or a shared
    /// group. All such checks must go through this method.
    #[must_use]
    pub fn shares_presence_with(&self, bare_jid: &str) -> bool {
        self.loaded_profile().is_some_and(|profile| {
            profile
                .contacts()
                .get(bare_jid)
                .is_some_and(Contact::has_subscription_from)
        }) || self.check_shared_groups(|sharing| sharing.sees(bare_jid, self.jid.as_str()))
    }

    /// Returns whether `bare_jid` is a [contact](crate::Trust::Contact) of the account. Lock-free for JIDs in the
    /// roster.
    #[must_use]
    pub fn has_contact(&self, bare_jid: &str) -> bool {
        let is_listed = |profile: &Profile| profile.contacts().get(bare_jid).is_some_and(|item| item.listed);
        let own_jid = self.jid.as_str();
        self.loaded_profile().is_some_and(is_listed)
            || self.correspondents.contains(bare_jid)
            || self.registered_rooms.contains(bare_jid)
            || self.check_shared_groups(|sharing| {
                sharing.current().sees(own_jid, bare_jid) || sharing.sees(bare_jid, own_jid)
            })
    }

    /// Returns the subscriptions that shared groups create between the account and `bare_jid`.
    #[must_use]
    pub fn shared_subscription(&self, bare_jid: &str) -> SharedSubscription {
        let sharing = self.sharing.as_ref();
        sharing.map_or_else(SharedSubscription::default, |sharing| {
            sharing.current().subscription(self.jid.as_str(), bare_jid)
        })
    }

    /// Returns the contacts that shared groups add to the account's roster.
    #[must_use]
    pub fn shared_roster(&self) -> SharedRoster {
        let sharing = self.sharing.as_ref();
        sharing.map_or_else(SharedRoster::default, |sharing| sharing.current().view(&self.jid))
    }

    /// Returns a hash of the contacts that shared groups add to the roster (the account's [`SharedRoster`]), for
    /// detecting changes.
    #[must_use]
    pub fn shared_roster_fingerprint(&self) -> u64 {
        let sharing = self.sharing.as_ref();
        sharing.map_or(0, |sharing| sharing.current().fingerprint(&self.jid))
    }

    fn check_shared_groups(&self, predicate: impl FnOnce(&SharedGroupState) -> bool) -> bool {
        self.sharing.as_ref().is_some_and(|sharing| predicate(sharing))
    }

    /// Edits one roster item in the database and in memory. `decide` chooses the edit based on the current item.
    ///
    /// # Errors
    /// See [`storage::Roster::edit`].
    pub async fn edit_contact(
        &self,
        storage: &Storage,
        jid: &Jid,
        quota: impl Into<ListQuota>,
        decide: impl FnOnce(Option<&RosterItem>) -> RosterEdit + Send,
    ) -> Result<RosterEditOutcome, StorageError> {
        let profile = self.profile(storage).await?;
        let _guard = self.change_lock.lock().await;
        let edited = storage.roster().edit(self.id, jid.as_str(), quota, decide).await?;
        self.apply_roster_edit(profile, &edited, |contacts| match &edited.after {
            Some(item) => contacts.put(Contact::new(jid.clone(), item)),
            None => contacts.remove(jid),
        });
        Ok(edited)
    }

    /// Removes a client-visible roster item from the database and from memory. Takes the JID as a string, exactly as
    /// stored, because an old item may be invalid under the current JID rules.
    ///
    /// # Errors
    /// See [`storage::Roster::edit`].
    pub async fn remove_contact(&self, storage: &Storage, address: &str) -> Result<RosterEditOutcome, StorageError> {
        let decide = |item: Option<&RosterItem>| match item {
            Some(item) if item.listed => RosterEdit::Remove,
            _ => RosterEdit::Keep,
        };
        let profile = self.profile(storage).await?;
        let _guard = self.change_lock.lock().await;
        let edited = storage.roster().edit(self.id, address, usize::MAX, decide).await?;
        self.apply_roster_edit(profile, &edited, |contacts| contacts.remove_stored(address));
        Ok(edited)
    }

    /// Applies a committed roster change in memory and notifies peers. The caller must hold `change_lock`.
    fn apply_roster_edit(&self, profile: &Profile, edited: &RosterEditOutcome, change: impl FnOnce(&mut Contacts)) {
        if edited.before == edited.after {
            return;
        }
        let mut contacts = Contacts::clone(&profile.contacts.load());
        // Keep the old version if a peer wrote an intermediate one that is not in memory yet.
        if contacts.version == edited.previous_version {
            contacts.version = edited.version;
        }
        change(&mut contacts);
        self.push_ledger
            .track(profile, || profile.contacts.store(Arc::new(contacts)));
        self.notify_peers();
    }

    /// Adds JIDs to the blocklist.
    ///
    /// # Errors
    /// See [`storage::Blocking::add`].
    pub async fn block(&self, storage: &Storage, jids: &[Jid], quota: ListQuota) -> Result<(), StorageError> {
        self.profile(storage).await?;
        let _guard = self.change_lock.lock().await;
        storage.blocking().add(self.id, jids, quota).await?;
        self.apply_block(jids.iter().cloned());
        if let Some(cluster_state) = &self.cluster_state {
            cluster_state.send_all(&Frame::Blocked {
                account: self.jid.as_str(),
                jids: jids.iter().map(Jid::to_string).collect(),
            });
        }
        Ok(())
    }

    /// Removes entries, as returned by [`BlockedJids::addresses`], from the blocklist. An empty slice clears the list.
    ///
    /// # Errors
    /// See [`storage::Blocking::remove`].
    pub async fn unblock(&self, storage: &Storage, addresses: &[String]) -> Result<(), StorageError> {
        let profile = self.profile(storage).await?;
        let _guard = self.change_lock.lock().await;
        self.reload(profile, storage).await?;
        let blocked = if addresses.is_empty() {
            storage.blocking().clear(self.id).await?;
            BlockedJids::default()
        } else {
            storage.blocking().remove(self.id, addresses).await?;
            profile.blocked.load().without(addresses)
        };
        self.push_ledger
            .track(profile, || profile.blocked.store(Arc::new(blocked)));
        self.notify_peers();
        Ok(())
    }

    /// Replaces the user's archive preferences.
    ///
    /// # Errors
    /// See [`storage::Archives::set_preferences`].
    pub async fn set_archive_preferences(
        &self,
        storage: &Storage,
        preferences: ArchivePreferences,
    ) -> Result<(), StorageError> {
        let profile = self.profile(storage).await?;
        let _guard = self.change_lock.lock().await;
        storage.archives().set_preferences(self.id, &preferences).await?;
        profile.archive.store(Some(Arc::new(preferences)));
        self.notify_peers();
        Ok(())
    }

    /// Runs `change`, which updates the stored push registrations, then reloads them. Returns whether they changed.
    pub async fn change_push_registrations(
        &self,
        storage: &Storage,
        change: impl Future<Output = Result<(), StorageError>>,
    ) -> Result<bool, StorageError> {
        let profile = self.profile(storage).await?;
        let _guard = self.change_lock.lock().await;
        change.await?;
        let stored = storage.push_registrations().list(self.id).await.inspect_err(|_| {
            self.invalidate_profile();
            self.notify_peers();
        })?;
        let has_changed = profile.set_push_registrations(stored);
        if has_changed {
            self.notify_peers();
        }
        Ok(has_changed)
    }

    /// Runs `change`, which updates data that is loaded with the profile, then notifies peers.
    pub async fn change_profile(
        &self,
        change: impl Future<Output = Result<(), StorageError>>,
    ) -> Result<(), StorageError> {
        let _guard = self.change_lock.lock().await;
        // The change may have been committed even if it reports an error.
        let result = change.await.inspect_err(|_| self.invalidate_profile());
        self.notify_peers();
        result
    }

    /// Returns the number and size of stored messages that were sent to sessions but not yet acknowledged.
    #[must_use]
    pub fn in_flight_usage(&self) -> LogUsage {
        self.in_flight.usage()
    }

    /// Records that message `id` is in the offline queue: it is stored, but no session has it.
    pub fn mark_queued_offline(&self, id: LogId) {
        self.last_offline_id.fetch_max(id.raw(), Ordering::AcqRel);
        self.has_new_backlog.store(true, Ordering::Release);
        self.set_has_offline_messages(true);
    }

    /// Returns whether [`Self::mark_queued_offline`] was called since the last call to this method.
    pub(crate) fn take_new_backlog(&self) -> bool {
        self.has_new_backlog.swap(false, Ordering::AcqRel)
    }

    /// Returns whether there may be stored messages beyond those counted by [`Self::in_flight_usage`].
    #[must_use]
    pub fn may_have_offline_messages(&self) -> bool {
        self.has_offline_messages.load(Ordering::Acquire) || self.in_flight.has_copies()
    }

    pub(crate) fn set_has_offline_messages(&self, has_offline_messages: bool) {
        if has_offline_messages {
            self.bump_offline_generation();
        }
        self.has_offline_messages.store(has_offline_messages, Ordering::Release);
    }

    pub(crate) fn bump_offline_generation(&self) {
        self.offline_generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns a counter that changes whenever the log may have gained an offline message.
    pub(crate) fn offline_generation(&self) -> u32 {
        self.offline_generation.load(Ordering::Acquire)
    }

    /// Returns the row that these remote sessions must replay before they receive a newer message.
    pub(crate) fn preceding_row(&self, sessions: &[Arc<SessionEntry>]) -> Option<LogId> {
        self.last_offline_id().max(self.parked_rows.due_to(sessions))
    }

    /// Returns whether this node has ever left a row for a replay to deliver.
    pub(crate) fn has_left_rows(&self) -> bool {
        self.last_offline_id().is_some() || !self.parked_rows.is_empty()
    }

    /// Returns the latest row passed to [`Self::mark_queued_offline`], even if it has since been delivered.
    fn last_offline_id(&self) -> Option<LogId> {
        match self.last_offline_id.load(Ordering::Acquire) {
            0 => None,
            raw => Some(LogId::from_raw(raw)),
        }
    }

    /// Sets whether a replay retry is scheduled, and returns whether the flag changed.
    pub(crate) fn set_replay_scheduled(&self, is_scheduled: bool) -> bool {
        self.replay_scheduled.swap(is_scheduled, Ordering::AcqRel) != is_scheduled
    }

    pub(crate) fn in_flight(&self) -> &Arc<InFlight> {
        &self.in_flight
    }

    /// Acquires the lock that makes roster and blocklist pushes reach clients in commit order.
    ///
    /// Writers hold it until their change is pushed, and readers until their response is sent. The holder must not wait
    /// on another account.
    ///
    /// The guarded value is the roster version up to which this node has pushed all changes, or `None` if no local
    /// session receives pushes.
    pub async fn roster_push_lock(&self) -> RosterPushLock {
        self.pushed_version.clone().lock_owned().await
    }

    /// Closes the streams that have authenticated but not yet bound a resource, if their credentials version is below
    /// `min_version`.
    pub(crate) fn close_unbound_streams(&self, min_version: i64) {
        self.min_credentials_version.store(min_version, Ordering::Release);
        self.unbound_wakeup.notify_waiters();
    }

    /// Completes when `close_unbound_streams` applies to a stream that authenticated with `credentials_version`.
    pub async fn wait_for_login_revoked(&self, credentials_version: i64) {
        loop {
            self.unbound_wakeup.notified().await;
            if credentials_version < self.min_credentials_version.load(Ordering::Acquire) {
                return;
            }
        }
    }

    /// Acquires the lock on the account's stored messages. It must be held to store a message, to return an undelivered
    /// one to the offline queue, or to replay messages. Otherwise, messages could be missed or reordered.
    pub async fn delivery_lock(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.delivery_lock.lock().await
    }

    /// Returns the log IDs of the messages that were forwarded to `node` and are still in flight there, in ascending
    /// order.
    #[must_use]
    pub fn messages_in_flight_to(&self, node: u64) -> Vec<LogId> {
        self.in_flight.sent_to(node)
    }
}
