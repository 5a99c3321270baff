//! Enforces the per-account quota on stored messages. It covers both offline messages and in-flight messages, which
//! have been sent to a session but not yet acked. The `partitions` module divides the quota among senders.
//!
//! Measuring an account's usage takes a database query, called a recount. The result is cached briefly, and messages
//! accepted in the meantime are added to it. Delivery to an online user does not wait for the first recount: until it
//! completes, the in-flight messages serve as a lower bound.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use antispam::NonexistentAccounts;
use parking_lot::Mutex;
use protocol::{Jid, Stanza, StanzaError};
use router::{Account, Context, Trust};
use storage::{AccountId, LogUsage, StorageError};
use tokio::time::Instant;

use super::partitions::{OFFLINE_MESSAGES, Partition, QuotaRequest, is_heavy_sender, stored_partitions};
use crate::OfflineSettings;

const CACHE_TTL: Duration = Duration::from_secs(10);
/// Minimum interval between recounts of a full quota, so that a flood of messages does not become a flood of queries.
const RECOUNT_INTERVAL: Duration = Duration::from_millis(200);
/// In a cluster, how many recounts in quick succession must find the quota full before [`RECOUNT_INTERVAL`] applies.
///
/// [`OfflineQuota::invalidate`] only affects this node, so the cache may still report a full queue after a peer has
/// drained it. Messages are therefore rejected without a fresh recount only during a flood.
const CLUSTER_RECOUNTS: usize = 8;
/// Maximum number of recount intervals that a stranger's message waits for client acks to free up quota.
const MAX_ACK_WAITS: usize = 8;
/// Timeout for the usage query.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of accounts with cached counts.
const MAX_CACHED_ACCOUNTS: usize = 10_000;
/// Messages to an online user skip the quota check while in-flight messages use less than an eighth of the quota and no
/// offline messages are waiting.
const UNCHECKED_DIVISOR: u64 = 8;
/// A node does not see the messages that its peers store, so it recounts each time it has accepted 1% of the quota from
/// remote strangers.
const CLUSTER_RECOUNT_DIVISOR: u64 = 100;

/// Cache of each account's offline queue usage.
#[derive(Default)]
pub(crate) struct OfflineQuota {
    accounts: Mutex<HashMap<AccountId, Arc<CacheEntry>>>,
    /// Simulated usage for nonexistent accounts, so that quota errors do not reveal which accounts exist.
    missing_accounts: NonexistentAccounts<AccountUsage>,
}

#[derive(Default)]
struct CacheEntry {
    usage: Mutex<AccountUsage>,
    /// Held during a recount, so that concurrent senders cannot all claim the same free space.
    recount_lock: Arc<tokio::sync::Mutex<()>>,
}

/// One account's usage, by partition.
#[derive(Default)]
struct AccountUsage {
    /// Usage reported by the last recount.
    counted: HashMap<Partition, LogUsage>,
    /// Fallback usage for every partition until the database has responded.
    estimate: LogUsage,
    counted_at: Option<Instant>,
    /// Messages accepted since the last recount. Some may have been delivered already.
    added: HashMap<Partition, LogUsage>,
    /// Number of recounts that found the quota full since the last quiet period of [`RECOUNT_INTERVAL`].
    full_recounts: usize,
    /// The account's available sessions at the last check, as `(node ID, session generation)`.
    available_sessions: HashSet<(u64, u64)>,
    /// Strangers using more than half of their per-sender quota, with their partitions.
    heavy_senders: Vec<(Jid, Vec<Partition>)>,
    /// Per-sender partitions in which a message has timed out waiting for acks. Later messages fail fast.
    stalled_senders: HashSet<Partition>,
}

impl OfflineQuota {
    /// Reserves quota for a message that no session accepted. Returns `false` if the message does not fit.
    ///
    /// Fails open if the database does not respond in time. The message then waits in the write queue, which has its
    /// own limit.
    ///
    /// # Errors
    /// Returns an error if the database is closed or fails permanently.
    pub(super) async fn reserve(
        &self,
        cx: &Context,
        account: &Account,
        message: &Stanza,
        settings: &OfflineSettings,
    ) -> Result<bool, StanzaError> {
        let request = QuotaRequest::for_message(cx, account, message, settings);
        let cached = self.entry(account.id);
        match cached.reserve(cx, account, &request, settings).await {
            Ok(has_space) => Ok(cached.usage.lock().record_outcome(cx, &request, has_space)),
            Err(StorageError::Unavailable(_)) => Ok(true),
            Err(error) => Err(cx.unavailable("counting stored messages", &error)),
        }
    }

    /// Like [`Self::reserve`], but for a message delivered to live sessions. Waits for the database only if the quota
    /// appears to be full.
    pub(super) async fn reserve_live(
        &self,
        cx: &Context,
        account: &Arc<Account>,
        message: &Stanza,
        settings: &OfflineSettings,
    ) -> bool {
        let in_flight = account.in_flight_usage();
        let is_low = in_flight.rows.saturating_mul(UNCHECKED_DIVISOR) < settings.max_messages
            && in_flight.bytes.saturating_mul(UNCHECKED_DIVISOR) < settings.max_bytes;
        if is_low && !account.may_have_offline_messages() {
            return true;
        }

        let request = QuotaRequest::for_message(cx, account, message, settings);
        let cached = self.entry(account.id);
        let (has_space, is_expired) = {
            let mut usage = cached.usage.lock();
            if usage.counted_at.is_none() {
                usage.estimate = in_flight;
            }
            let has_space = !usage.may_be_stale(cx, &request, settings) && usage.reserve(&request);
            (has_space, !usage.is_newer_than(CACHE_TTL))
        };
        if !has_space {
            let reservation = cached.reserve_after_acks(cx, account, &request, settings).await;
            let mut usage = cached.usage.lock();
            let has_space = reservation.unwrap_or_else(|_| usage.reserve(&request));
            return usage.record_outcome(cx, &request, has_space);
        }

        if is_expired && let Ok(recount_guard) = cached.recount_lock.clone().try_lock_owned() {
            let cx = cx.clone();
            let account = account.clone();
            let settings = settings.clone();
            tokio::spawn(async move {
                // On failure, the estimate is used until the next recount.
                let _ = cached.recount(&cx, &account, &settings).await;
                drop(recount_guard);
            });
        }
        true
    }

    /// Like [`Self::reserve`], but for a nonexistent account.
    pub(super) fn reserve_for_missing_account(
        &self,
        cx: &Context,
        to: &Jid,
        message: &Stanza,
        settings: &OfflineSettings,
    ) -> bool {
        let placeholder = Account::anonymous(to.to_bare());
        let request = QuotaRequest::for_message(cx, &placeholder, message, settings);
        self.missing_accounts
            .try_charge(&placeholder.jid, &request.sender, |usage| {
                let has_space = usage.reserve(&request);
                usage.record_outcome(cx, &request, has_space)
            })
    }

    /// Evicts an account's cached usage. Call this when its messages are being delivered or deleted.
    pub(crate) fn invalidate(&self, account: AccountId) {
        self.accounts.lock().remove(&account);
    }

    /// Returns the account's cache entry, or a temporary one if the cache is full.
    fn entry(&self, account: AccountId) -> Arc<CacheEntry> {
        let mut accounts = self.accounts.lock();
        if accounts.len() >= MAX_CACHED_ACCOUNTS && !accounts.contains_key(&account) {
            accounts.retain(|_, cached| cached.usage.lock().is_newer_than(CACHE_TTL));
            if accounts.len() >= MAX_CACHED_ACCOUNTS {
                return Arc::default();
            }
        }
        accounts.entry(account).or_default().clone()
    }
}

impl CacheEntry {
    /// Like [`Self::reserve`], but for an account with live sessions. A burst from a remote stranger can exhaust the
    /// per-sender quota before any client has had time to ack, so this waits briefly for acks.
    async fn reserve_after_acks(
        &self,
        cx: &Context,
        account: &Account,
        request: &QuotaRequest,
        settings: &OfflineSettings,
    ) -> Result<bool, StorageError> {
        let (Trust::RemoteStranger, Some((partition, _))) = (request.trust, request.partitions.last()) else {
            return self.reserve(cx, account, request, settings).await;
        };
        for _ in 0..MAX_ACK_WAITS {
            let has_space = self.reserve(cx, account, request, settings).await?;
            {
                let mut usage = self.usage.lock();
                if has_space {
                    usage.stalled_senders.remove(partition);
                }
                // If the partition is empty, the message is simply too large and waiting will not help.
                let is_full =
                    request.exceeds_sender_quota(|partition| usage.used(partition)) && usage.used(*partition).rows > 0;
                if has_space || !is_full || usage.stalled_senders.contains(partition) {
                    return Ok(has_space);
                }
            }
            tokio::time::sleep(RECOUNT_INTERVAL).await;
        }
        self.usage.lock().stalled_senders.insert(*partition);
        Ok(false)
    }

    /// Reserves quota for a message, recounting first if the cached usage is inconclusive.
    async fn reserve(
        &self,
        cx: &Context,
        account: &Account,
        request: &QuotaRequest,
        settings: &OfflineSettings,
    ) -> Result<bool, StorageError> {
        let try_cached = || self.usage.lock().try_reserve(cx, account, request, settings);
        if let Some(has_space) = try_cached() {
            return Ok(has_space);
        }
        let _recount_guard = self.recount_lock.lock().await;
        if let Some(has_space) = try_cached() {
            return Ok(has_space);
        }
        let is_burst = self.usage.lock().is_newer_than(RECOUNT_INTERVAL);
        self.recount(cx, account, settings).await?;

        let mut usage = self.usage.lock();
        let has_space = usage.reserve(request);
        if !is_burst {
            usage.full_recounts = 0;
        }
        if !has_space {
            usage.full_recounts += 1;
        }
        Ok(has_space)
    }

    /// Refreshes the usage from the database. On failure, in-flight usage stands in for the total until the next
    /// recount. The caller must hold `recount_lock`.
    async fn recount(&self, cx: &Context, account: &Account, settings: &OfflineSettings) -> Result<(), StorageError> {
        // The query will include the messages added so far. Those that arrive while it runs must stay in `added`.
        let included = self.usage.lock().added.clone();
        let counted = tokio::time::timeout(COUNT_TIMEOUT, count_stored(cx, account, settings)).await;
        let timed_out = |_| {
            Err(StorageError::timed_out(
                "failed to count stored messages within 2 seconds",
            ))
        };
        let (stored, estimate, result) = match counted.unwrap_or_else(timed_out) {
            Ok(stored) => (stored, LogUsage::default(), Ok(())),
            Err(error) => (AccountUsage::default(), account.in_flight_usage(), Err(error)),
        };

        let mut usage = self.usage.lock();
        (usage.counted, usage.estimate, usage.counted_at) = (stored.counted, estimate, Some(Instant::now()));
        usage.heavy_senders = stored.heavy_senders;
        if result.is_err() {
            // Start rate-limiting recounts now, so that not every queued sender has to wait for a failing database.
            usage.full_recounts = CLUSTER_RECOUNTS;
        }
        usage.added.retain(|partition, added| {
            let included = included.get(partition).copied().unwrap_or_default();
            (added.rows, added.bytes) = (added.rows - included.rows, added.bytes - included.bytes);
            added.rows > 0
        });
        result
    }
}

async fn count_stored(
    cx: &Context,
    account: &Account,
    settings: &OfflineSettings,
) -> Result<AccountUsage, StorageError> {
    let mut totals = AccountUsage::default();
    let mut senders = HashMap::new();
    for (peer, usage) in cx.storage().log().usage_by_peer(account.id.into()).await? {
        let peer = peer.parse::<Jid>().unwrap_or_else(|_| account.jid.clone());
        let partitions = stored_partitions(cx, account, &peer).await?;
        for partition in &partitions {
            add(totals.counted.entry(*partition).or_default(), usage);
        }
        if let Some(&partition) = partitions.last() {
            // If several JIDs share the partition, attribute it to their domain rather than to any one of them.
            let sender = senders.entry(partition).and_modify(|(jid, _)| *jid = peer.to_domain());
            sender.or_insert((peer, partitions));
        }
    }
    senders.retain(|partition, (_, partitions)| is_heavy_sender(partitions, totals.counted(*partition), settings));
    totals.heavy_senders = senders.into_values().collect();
    Ok(totals)
}

impl AccountUsage {
    /// Records a rejection in the metrics and sender statistics if `has_space` is `false`, and returns `has_space`
    /// unchanged. If the sender is within their own quota, the rejection is attributed to the heavy senders in the full
    /// partition.
    fn record_outcome(&self, cx: &Context, request: &QuotaRequest, has_space: bool) -> bool {
        if has_space {
            return true;
        }
        OFFLINE_MESSAGES.count_rejection();
        let usage = |partition| self.used(partition);
        if request.exceeds_sender_quota(usage) || request.exceeds_local_allowance(cx, usage) {
            cx.record_limit_hit(&request.sender, &OFFLINE_MESSAGES);
        } else if let Some(full) = request.full_partitions(|partition| self.used(partition)).last() {
            // Contacts alone can fill the overall quota, so do not blame strangers for that.
            let fills = |partitions: &[Partition]| full != Partition::Regular && partitions.contains(&full);
            for (sender, _) in self.heavy_senders.iter().filter(|(_, partitions)| fills(partitions)) {
                cx.record_limit_hit(sender, &OFFLINE_MESSAGES);
            }
        }
        false
    }

    /// Like [`Self::reserve`], but returns `None` if a recount is needed first.
    fn try_reserve(
        &mut self,
        cx: &Context,
        account: &Account,
        request: &QuotaRequest,
        settings: &OfflineSettings,
    ) -> Option<bool> {
        if self.is_newer_than(CACHE_TTL) && !self.may_be_stale(cx, request, settings) && self.reserve(request) {
            return Some(true);
        }
        if !cx.is_standalone() {
            self.track_session_changes(cx, account);
            if self.full_recounts < CLUSTER_RECOUNTS {
                return None;
            }
        }
        let is_full = self.is_newer_than(RECOUNT_INTERVAL) && !request.fits(|partition| self.counted(partition));
        is_full.then_some(false)
    }

    /// Allows new recounts after a login or logout, because that session may have drained the queue on another node.
    /// Senders cannot trigger this, so a flood still causes few queries.
    fn track_session_changes(&mut self, cx: &Context, account: &Account) {
        let resources = cx.resources(&account.jid);
        let available = resources.iter().filter(|entry| entry.priority.is_some());
        let sessions: HashSet<_> = available.map(|entry| (entry.node, entry.generation)).collect();
        if sessions != self.available_sessions {
            self.available_sessions = sessions;
            self.full_recounts = 0;
        }
    }

    /// Adds a message if it fits, conservatively assuming that nothing has been delivered since the last recount.
    fn reserve(&mut self, request: &QuotaRequest) -> bool {
        let has_space = request.fits(|partition| self.used(partition));
        if has_space {
            let rows = 1;
            let bytes = request.size;
            for (partition, _) in &request.partitions {
                add(self.added.entry(*partition).or_default(), LogUsage { rows, bytes });
            }
        }
        has_space
    }

    /// Returns whether a flood arriving through several nodes may have made the count too stale to use for this sender.
    fn may_be_stale(&self, cx: &Context, request: &QuotaRequest, settings: &OfflineSettings) -> bool {
        if request.trust != Trust::RemoteStranger || cx.is_standalone() {
            return false;
        }
        let added = self.added(Partition::RemoteStrangers);
        added.rows >= settings.max_messages.div_ceil(CLUSTER_RECOUNT_DIVISOR)
            || added.bytes >= settings.max_bytes.div_ceil(CLUSTER_RECOUNT_DIVISOR)
    }

    fn is_newer_than(&self, age: Duration) -> bool {
        self.counted_at.is_some_and(|at| at.elapsed() < age)
    }

    fn used(&self, partition: Partition) -> LogUsage {
        let mut usage = self.counted(partition);
        add(&mut usage, self.added(partition));
        usage
    }

    fn counted(&self, partition: Partition) -> LogUsage {
        self.counted.get(&partition).copied().unwrap_or(self.estimate)
    }

    fn added(&self, partition: Partition) -> LogUsage {
        self.added.get(&partition).copied().unwrap_or_default()
    }
}

fn add(usage: &mut LogUsage, additional: LogUsage) {
    usage.rows += additional.rows;
    usage.bytes += additional.bytes;
}
