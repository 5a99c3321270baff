//! Keeps this node's caches consistent with the database, even if it misses a notification from a peer.
//!
//! A transaction that changes cached data also adds a row to the [change journal](storage::Journal). A *resync run*
//! reads the new journal rows and passes them to every registered [`ResyncHandler`], which reloads or discards its stale
//! copies. Notifications between nodes only make a change take effect sooner.
//!
//! **Invariant:** when [`Resync::run`] succeeds, every handler has processed every journaled change that was committed
//! before the call.
//!
//! The one exception is the *sweep* for [`Invalidation::Everything`], which reloads every cached profile (an account's
//! roster, blocklist and preferences). A large node spreads the sweep over several runs, so that it does not delay
//! revocations.
//!
//! | a copy is stale because | it is repaired by |
//! |---|---|
//! | a notification was lost, or none was sent (by the CLI, or with clustering disabled) | the next poll of the journal |
//! | a commit had an unknown outcome | the next poll, since the journal row commits with the change |
//! | the node was expelled from its cluster | a run in [`Router::join`], before the node serves its sessions again |
//! | a failover lost commits | a run for [`Invalidation::Everything`], which follows every database failover or restart |
//!
//! Clients hold copies too. The [push ledger](crate::PushLedger) finds the roster and blocklist changes that an account's
//! sessions were not told about, and a [`Gap`] names anything else that a session may have missed.

mod early_presence;
pub(crate) mod gaps;
mod logins;
mod moves;
mod overtaken;
pub(crate) mod presence;
mod profiles;

use std::{
    collections::{HashMap, HashSet},
    mem::discriminant,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use base::failpoint::Failpoint;
use parking_lot::Mutex;
use storage::{AccountId, Invalidation, JournalCursor, Storage, StorageError};
use tokio::time::sleep;

use crate::{Account, Context, Router, database_timeout::with_database_timeout};

pub use gaps::{Gap, Gaps};
pub(crate) use logins::{REVOKED_FLAG, close_deleted_account_sessions};
pub use presence::OwedPresence;

/// Interval between polls of the journal, which bounds the delay of a change whose notification was missed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between compactions of the journal.
const COMPACT_INTERVAL: Duration = Duration::from_secs(10);
/// Number of profiles that each run reloads as part of a full sweep, in addition to those listed in the journal.
const SWEEP_BATCH: usize = 250;

/// Polls the change journal and notifies the registered handlers when their cached data is stale.
pub struct Resync {
    /// The state that sessions may have missed.
    pub gaps: Gaps,
    /// The unavailable presence that has yet to be sent.
    pub presence: OwedPresence,
    pub(crate) moves: moves::Moves,
    /// The stopping peers that have handed over their gaps.
    handovers: Mutex<HashMap<u64, Handover>>,
    is_service_writer: AtomicBool,
    /// Held shared during forwarded writes, and exclusively once this node has stopped publishing.
    publishing: tokio::sync::RwLock<()>,
    handlers: Mutex<Vec<Arc<dyn ResyncHandler>>>,
    /// Work for the next run. Bounded by the number of accounts and rooms.
    requested: Mutex<HashSet<Invalidation>>,
    /// The accounts remaining in the current profile sweep. Each run processes [`SWEEP_BATCH`] of them.
    sweep_queue: Mutex<Vec<AccountId>>,
    /// Locked for a whole run, so that no run succeeds while another is still applying earlier changes.
    progress: tokio::sync::Mutex<Progress>,
}

struct Handover {
    may_publish: bool,
}

#[derive(Default)]
struct Progress {
    cursor: JournalCursor,
    /// Changes that each handler has yet to process, keyed by the handler's index. They are tracked separately so that
    /// one handler's failure does not make the others repeat their work.
    pending: HashMap<usize, HashSet<Invalidation>>,
}

/// A component that keeps copies of database state in memory.
#[async_trait]
pub trait ResyncHandler: Send + Sync {
    /// Reloads or discards the stale copies. Must be idempotent, and must not wait for the node to become active.
    ///
    /// # Errors
    /// Fails on a database error, in which case the next run passes the same changes again.
    async fn resync(&self, cx: &Context, stale: &StaleSet) -> Result<(), StorageError>;
}

/// The set of changes that one run handles. Cheap to clone.
#[derive(Debug, Clone)]
pub struct StaleSet(Arc<HashSet<Invalidation>>);

impl StaleSet {
    /// Returns whether copies of `data` must be checked against the database.
    #[must_use]
    pub fn includes(&self, data: Invalidation) -> bool {
        self.0.contains(&data) || self.0.contains(&Invalidation::Everything)
    }

    /// Returns whether any room is stale.
    #[must_use]
    pub fn includes_rooms(&self) -> bool {
        self.0
            .iter()
            .any(|data| matches!(data, Invalidation::Room(_) | Invalidation::Everything))
    }

    /// Returns the in-memory accounts whose data of the given kind is stale.
    #[must_use]
    pub fn accounts(&self, cx: &Context, kind: fn(AccountId) -> Invalidation) -> Vec<Arc<Account>> {
        let wanted = discriminant(&kind(AccountId::new(0)));
        if !self.includes(Invalidation::Everything) && !self.0.iter().any(|data| discriminant(data) == wanted) {
            return Vec::new();
        }

        let mut accounts = cx.router.accounts().all();
        // A session can hold an account that the cache has dropped or replaced.
        let sessions = cx.router.directory().all();
        accounts.extend(sessions.iter().map(|session| session.account.clone()));
        accounts.retain(|account| !account.is_anonymous && self.includes(kind(account.id)));
        let mut seen = HashSet::new();
        accounts.retain(|account| seen.insert(Arc::as_ptr(account)));
        accounts
    }
}

impl Resync {
    pub(crate) fn new() -> Self {
        let handlers: Vec<Arc<dyn ResyncHandler>> =
            vec![Arc::new(logins::LoginResync), Arc::new(profiles::ProfileResync)];
        Self {
            gaps: Gaps::default(),
            presence: OwedPresence::default(),
            moves: moves::Moves::default(),
            handovers: Mutex::default(),
            is_service_writer: AtomicBool::new(false),
            publishing: tokio::sync::RwLock::default(),
            handlers: Mutex::new(handlers),
            requested: Mutex::default(),
            sweep_queue: Mutex::default(),
            progress: tokio::sync::Mutex::default(),
        }
    }

    /// Adds a handler. Handlers run in the order of registration.
    pub fn register(&self, handler: Arc<dyn ResyncHandler>) {
        self.handlers.lock().push(handler);
    }

    /// Makes the next run check this data, whether or not the journal lists it.
    pub fn request(&self, data: Invalidation) {
        self.requested.lock().insert(data);
    }

    /// Reads the journal and passes the changes to every handler.
    ///
    /// # Errors
    /// Fails on a database error. No change is lost, because the next run repeats the work.
    pub async fn run(&self, cx: &Context) -> Result<(), StorageError> {
        if Failpoint::SkipResync.is_active() {
            return Ok(());
        }
        let mut progress = self.progress.lock().await;
        let journal = cx.storage().journal();
        let epoch = progress.cursor.epoch();
        let read = with_database_timeout(journal.read(&mut progress.cursor)).await;
        let mut changes = read.inspect_err(|_| self.on_fault())?;
        if epoch.is_some() && epoch != progress.cursor.epoch() {
            self.on_fault();
            self.resend_last_items(cx);
        }
        changes.extend(std::mem::take(&mut *self.requested.lock()));
        if progress.pending.values().all(HashSet::is_empty) {
            let mut sweep_queue = self.sweep_queue.lock();
            let rest = sweep_queue.len().saturating_sub(SWEEP_BATCH);
            changes.extend(sweep_queue.drain(rest..).map(Invalidation::Profile));
        }

        let handlers = self.handlers.lock().clone();
        for index in 0..handlers.len() {
            progress.pending.entry(index).or_default().extend(&changes);
        }

        let mut result = Ok(());
        for (index, handler) in handlers.iter().enumerate() {
            let pending = progress.pending.entry(index).or_default();
            if pending.is_empty() {
                continue;
            }
            match handler.resync(cx, &StaleSet(Arc::new(pending.clone()))).await {
                Ok(()) => *pending = HashSet::new(),
                Err(error) => result = Err(error),
            }
        }

        self.moves.expire();
        if cx.is_active() {
            self.presence.announce_ended(cx);
            self.presence.restore_early(cx);
            self.presence.prune(cx);
            self.gaps.start_filling(cx);
        }
        result
    }

    /// Records a fault, whose repair may bypass the sessions that move between nodes around this time.
    pub(crate) fn on_fault(&self) {
        self.moves.on_fault(&self.gaps);
    }

    /// Schedules PEP last items for all local sessions, because notifications or commits may have been lost.
    pub(crate) fn resend_last_items(&self, cx: &Context) {
        self.add_to_available_sessions(cx, &Gap::LastItems);
    }

    /// Records that this node performs a service's writes, which it does until it leaves.
    pub(crate) fn on_became_writer(&self) {
        self.is_service_writer.store(true, Ordering::Release);
    }

    /// Returns a guard to hold during a PEP or PubSub write that a peer has forwarded. Returns `None` if this node is
    /// stopping, and its peers would no longer repair a lost notification.
    #[must_use]
    pub fn begin_forwarded_write(&self) -> Option<tokio::sync::RwLockReadGuard<'_, ()>> {
        self.publishing.try_read().ok()
    }

    /// Rejects all further forwarded writes and returns `true`, unless this node must still be able to publish items.
    fn try_stop_publishing(&self, cx: &Context) -> bool {
        let has_clients = cx.all_local_sessions().iter().any(|session| !session.is_hibernating());
        if has_clients || self.is_service_writer.load(Ordering::Acquire) {
            return false;
        }
        self.publishing.try_write().map(std::mem::forget).is_ok()
    }

    /// Records that a stopping peer has [handed over](Gaps::hand_over) its gaps and delivered all earlier frames.
    pub(crate) fn on_handed_over(&self, node: u64, may_publish: bool) {
        self.handovers.lock().insert(node, Handover { may_publish });
    }

    /// Schedules the repair of what a peer may have failed to announce before or during the last `loss_window`.
    pub(crate) fn on_node_gone(&self, cx: &Context, node: u64, loss_window: Duration) {
        let handover = self.handovers.lock().remove(&node);
        if handover.is_none() {
            self.moves.on_node_lost(&self.gaps, loss_window);
        }
        if handover.is_none_or(|handover| handover.may_publish) {
            self.add_to_available_sessions(cx, &Gap::recent_items(cx, loss_window));
        }
    }

    fn add_to_available_sessions(&self, cx: &Context, gap: &Gap) {
        for session in cx.all_local_sessions() {
            if session.priority().is_some() {
                self.gaps.add(&session.jid, session.account.id, [gap.clone()]);
            }
        }
    }

    /// Runs a resync every second until the storage is closed.
    pub async fn watch_journal(cx: Context) {
        // Compaction writes and can therefore stall, which must not delay the polls.
        tokio::select! {
            () = poll(&cx) => {}
            () = compact(cx.storage()) => {}
        }
    }
}

async fn poll(cx: &Context) {
    let mut was_failing = false;
    loop {
        let result = cx.resync().run(cx).await;
        match &result {
            Err(StorageError::Closed) => return,
            Err(error) if !was_failing => {
                tracing::warn!(target: "router", %error, "failed to resync with the database; retrying every second");
            }
            _ => {}
        }
        was_failing = result.is_err();
        sleep(POLL_INTERVAL).await;
    }
}

async fn compact(storage: &Storage) {
    loop {
        sleep(COMPACT_INTERVAL).await;
        if let Err(error) = storage.journal().compact().await {
            tracing::debug!(target: "router", %error, "failed to compact the change journal; retrying later");
        }
    }
}

impl Context {
    /// Returns this node's resync coordinator.
    #[must_use]
    pub fn resync(&self) -> &Resync {
        &self.router.resync
    }
}

impl Router {
    /// Resyncs everything after a database failover has lost commits.
    pub async fn on_commits_lost(self: &Arc<Self>) {
        self.resync.request(Invalidation::Everything);
        self.resync.on_fault();
        self.resync.resend_last_items(&self.context());
        for session in self.directory().all() {
            // Clients may have cached roster items that the failover lost. Reset the last pushed version to 0, which no
            // roster has, so that the next roster push makes clients reload the whole roster.
            *session.account.roster_push_lock().await = Some(0);
        }
        // After a failure, the next poll repeats the run and logs the error.
        let _ = self.resync.run(&self.context()).await;
    }
}
