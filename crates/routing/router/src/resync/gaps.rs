//! Resends state that individual sessions may have missed.
//!
//! A [`Gap`] names the state, never its value, so filling it late or twice is harmless. Gaps are filled in the
//! background after a resync run has reached the database, and follow their session to other nodes. A transfer
//! forwards them before it completes, so a resumed stream does not depend on its old node's next pass.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use protocol::Jid;
use serde::{Deserialize, Serialize};
use storage::AccountId;
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    ClusterState, Context, Session,
    database_timeout::with_database_timeout,
    peers::frame::{self, Frame, TakeGaps},
};

/// Maximum number of gaps per session, which is well above the number of contacts that an account can have online.
const MAX_GAPS: usize = 100_000;
/// Maximum number of sessions that are sent last items in one pass. Each takes a query, which delays all other gaps.
const LAST_ITEMS_PER_PASS: usize = 1000;
/// How much older than a lost notification its item may appear, due to slow commits, stalled links and clock skew.
const PUBLISH_MARGIN: Duration = Duration::from_secs(1000);
/// Time allowed for a stopping node to hand over its gaps. It spends at most half of it waiting for background work.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of gaps per request, which keeps it below 1 MiB even with the longest JIDs.
const HANDOVER_BATCH: usize = 128;

/// State that a session may have missed. Gaps are filled in the order of these variants.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Gap {
    /// Anything, because the session moved between nodes during a fault.
    Unknown,
    /// The roster items that have changed since this version.
    RosterSince(i64),
    /// The whole blocklist, unless it still has this digest.
    BlocklistSince(u64),
    /// The roster item for this JID.
    RosterItem(String),
    /// Whether this JID is blocked.
    BlocklistItem(String),
    /// Which resources of this bare JID are available.
    Resources(String),
    /// Unavailable presence from this full JID, which the session's account has been allowed to see.
    Departure(String),
    /// Available presence from this bare or full JID.
    Presence(String),
    /// A request to show the session's own presence to this JID.
    Probe(String),
    /// A request to hide the session's own presence from this JID.
    Hide(String),
    /// This bare JID was sent the session's presence by the node that the session was leaving.
    Viewer(String),
    /// The pending subscription request from this bare JID.
    SubscriptionRequest(String),
    /// The avatar hash in the session's own presence.
    AvatarHash,
    /// PEP last items.
    LastItems,
    /// PEP last items published since this Unix time, in seconds. Peers are sent [`Gap::LastItems`] instead.
    #[serde(skip)]
    LastItemsSince(i64),
}

impl Gap {
    /// Returns the gap of a session that may have missed the PEP notifications of the last `period`.
    #[must_use]
    pub fn recent_items(cx: &Context, period: Duration) -> Self {
        let age = period.saturating_add(PUBLISH_MARGIN).as_secs();
        Self::LastItemsSince(cx.storage().now().as_second().saturating_sub_unsigned(age))
    }

    fn for_peer(self) -> Self {
        if self.is_last_items() { Self::LastItems } else { self }
    }

    fn is_last_items(&self) -> bool {
        matches!(self, Self::LastItems | Self::LastItemsSince(_))
    }
}

type GapsBySession = BTreeMap<(String, AccountId), BTreeSet<Gap>>;

/// The unfilled gaps of each full JID. The account ID keeps them from passing to a later account with the same name.
#[derive(Default)]
pub struct Gaps {
    by_session: Mutex<GapsBySession>,
    /// A copy of the gaps that the current pass has taken. Locked after `by_session`.
    in_progress: Mutex<GapsBySession>,
    /// Held by the task that fills gaps. One task at a time limits the load on the database.
    filling: Arc<tokio::sync::Mutex<()>>,
}

impl Gaps {
    /// Records gaps of the session with this full JID, which may be on any node.
    pub fn add(&self, session: &Jid, account: AccountId, gaps: impl IntoIterator<Item = Gap>) {
        self.insert(session.to_string(), account, gaps);
    }

    /// Like [`Self::add`], for the account that currently has this JID.
    pub fn add_by_jid(&self, cx: &Context, session: &Jid, gap: Gap) {
        let router = &cx.router;
        let account = if let Some(local) = router.directory().find(session) {
            local.account.id
        } else if let Some(entry) = router.cluster_state().remote_sessions.find(session) {
            AccountId::new(entry.account)
        } else if let Some(cached) = router.accounts().get_cached(session.bare_str()) {
            cached.id
        } else {
            return;
        };
        self.add(session, account, [gap]);
    }

    /// Cancels a gap because the session has just been sent that state, even if the current pass has taken the gap.
    pub fn cancel(&self, session: &Session, gap: &Gap) {
        let key = (session.jid.to_string(), session.account.id);
        for table in [&self.by_session, &self.in_progress] {
            if let Some(gaps) = table.lock().get_mut(&key) {
                gaps.remove(gap);
            }
        }
    }

    /// Returns whether a gap that the current pass has taken was since cancelled, or has moved away with its session.
    #[must_use]
    pub fn is_cancelled(&self, session: &Session, gap: &Gap) -> bool {
        let key = (session.jid.to_string(), session.account.id);
        self.in_progress.lock().get(&key).is_none_or(|gaps| !gaps.contains(gap))
    }

    /// Sends the gaps of remote sessions to their nodes without waiting for the database. A stopping node calls this
    /// before it leaves the cluster, because its next pass would come too late.
    ///
    /// This uses requests rather than frames, which are lost if they are still queued when the node leaves.
    /// Only the closing `Frame::GapsHandedOver` is a frame, so that it also vouches for those before it. Peers that do
    /// not receive it treat the departure as a crash.
    pub async fn hand_over(&self, cx: &Context) {
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        // Transfers and background work, such as stalled notices, can record gaps that the snapshot would miss.
        let is_idle = !cx.router.transfers().has_pending_transfers()
            && timeout(HANDOVER_TIMEOUT / 2, cx.router.settled()).await.is_ok();

        let unfilled = {
            let by_session = self.by_session.lock();
            [by_session.clone(), self.in_progress.lock().clone()]
        };
        let mut by_node: BTreeMap<u64, Vec<_>> = BTreeMap::new();
        for ((address, account), gaps) in unfilled.into_iter().flatten() {
            if let Ok(jid) = address.parse::<Jid>()
                && let Some(node) = remote_node(cx, &jid, account)
            {
                let gaps = gaps.into_iter().map(|gap| (address.clone(), account, gap.for_peer()));
                by_node.entry(node).or_default().extend(gaps);
            }
        }

        let mut handovers = Vec::new();
        for (node, gaps) in by_node {
            handovers.push(send_in_batches(cx, node, gaps));
        }
        let Ok(accepted) = timeout_at(deadline, join_all(handovers)).await else {
            tracing::warn!(target: "router", "timed out handing over pending resyncs to other nodes");
            return;
        };
        // The repair of a recent fault may still record gaps.
        if is_idle && !accepted.contains(&false) && !cx.resync().moves.has_recent_fault() {
            let may_publish = !cx.resync().try_stop_publishing(cx);
            cx.router
                .cluster_state()
                .send_all(&Frame::GapsHandedOver { may_publish });
        }
    }

    /// Removes and returns the gaps of a session that has moved, including those that the current pass has taken.
    pub(crate) fn take_for_transfer(&self, session: &Session) -> BTreeSet<Gap> {
        let key = (session.jid.to_string(), session.account.id);
        let mut by_session = self.by_session.lock();
        let mut gaps = by_session.remove(&key).unwrap_or_default();
        gaps.extend(self.in_progress.lock().remove(&key).unwrap_or_default());
        gaps
    }

    /// Sends gaps to the session's node. If the link rejects any, keeps them for the next pass and returns `false`.
    pub(crate) fn forward(
        &self,
        cluster_state: &ClusterState,
        node: u64,
        session: &Jid,
        account: AccountId,
        mut gaps: BTreeSet<Gap>,
    ) -> bool {
        let peers = cluster_state.peers();
        gaps.retain(|gap| {
            let frame = Frame::Gap {
                session: session.as_str(),
                account,
                gap: gap.clone().for_peer(),
            };
            peers.send(node, frame::encode(&frame)).is_err()
        });
        if gaps.is_empty() {
            return true;
        }
        self.add(session, account, gaps);
        false
    }

    pub(crate) fn insert(&self, address: String, account: AccountId, gaps: impl IntoIterator<Item = Gap>) {
        let mut by_session = self.by_session.lock();
        let known = by_session.entry((address, account)).or_default();
        let room = MAX_GAPS.saturating_sub(known.len());
        known.extend(gaps.into_iter().take(room));
    }

    pub(super) fn start_filling(&self, cx: &Context) {
        let Ok(guard) = self.filling.clone().try_lock_owned() else {
            return;
        };
        if self.by_session.lock().is_empty() {
            return;
        }

        let context = cx.clone();
        cx.spawn(async move {
            let _guard = guard;
            context.resync().gaps.fill_all(&context).await;
        });
    }

    async fn fill_all(&self, cx: &Context) {
        let by_session = {
            let mut by_session = self.by_session.lock();
            self.in_progress.lock().clone_from(&by_session);
            take(&mut *by_session)
        };
        // A lost peer's last commit may still be waiting for a standby. The flush waits for that peer's fence, which
        // commits later.
        let is_flushed = with_database_timeout(cx.storage().log().flush_messages()).await.is_ok();

        let mut queries_left = LAST_ITEMS_PER_PASS;
        for ((address, account), gaps) in by_session {
            if queries_left == 0 && gaps.iter().all(Gap::is_last_items) {
                self.insert(address, account, gaps);
                continue;
            }
            let Ok(jid) = address.parse::<Jid>() else { continue };
            if !is_flushed || !cx.is_active() {
                self.add(&jid, account, gaps);
            } else if let Some(session) = cx.router.directory().find(&jid)
                && session.account.id == account
            {
                self.fill(cx, &session, gaps, &mut queries_left).await;
            } else if let Some(node) = remote_node(cx, &jid, account) {
                self.forward(cx.router.cluster_state(), node, &jid, account, gaps);
            }
        }
        self.in_progress.lock().clear();
    }

    async fn fill(&self, cx: &Context, session: &Arc<Session>, mut gaps: BTreeSet<Gap>, queries_left: &mut usize) {
        if gaps.contains(&Gap::Unknown) {
            gaps.extend(session.account.push_ledger.recent());
            gaps.extend([Gap::AvatarHash, Gap::LastItems]);
        }

        // The first gap in last items covers the ones that sort after it.
        let widest = gaps.split_off(&Gap::LastItems).pop_first();
        gaps.extend(widest);

        let is_loaded = session.account.profile(cx.storage()).await.is_ok();
        let current = session.account.list_versions();
        gaps.retain(|gap| !current.contains(gap));

        for gap in gaps {
            let has_room = session.inbox.has_spare_capacity();
            let queries = usize::from(gap.is_last_items());
            let is_ready = is_loaded && has_room && queries <= *queries_left && !cx.storage().is_unavailable();
            if is_ready {
                *queries_left -= queries;
                for feature in cx.features().iter() {
                    feature.fill_gap(cx, session, &gap).await;
                }
            }
            if !is_ready || !is_current(cx, session) {
                self.add(&session.jid, session.account.id, [gap]);
            }
        }
    }
}

/// Returns the peer that has the account's session with this full JID.
fn remote_node(cx: &Context, jid: &Jid, account: AccountId) -> Option<u64> {
    let entry = cx.router.cluster_state().remote_sessions.find(jid)?;
    (entry.account == account.get()).then_some(entry.node)
}

/// Returns whether the node accepted all gaps.
async fn send_in_batches(cx: &Context, node: u64, gaps: Vec<(String, AccountId, Gap)>) -> bool {
    let mut is_accepted = true;
    let peers = cx.router.cluster_state().peers();
    for batch in gaps.chunks(HANDOVER_BATCH) {
        let responses = peers
            .call(vec![node], &TakeGaps(batch.to_vec()), HANDOVER_TIMEOUT)
            .await;
        is_accepted &= matches!(responses.first(), Some((_, Ok(()))));
    }
    is_accepted
}

/// Returns whether the session has neither ended nor moved away.
pub(crate) fn is_current(cx: &Context, session: &Session) -> bool {
    let current = cx.router.directory().find(&session.jid);
    current.is_some_and(|current| current.generation == session.generation)
}
