//! Tracks how far each session has followed its account's archive, and fills the gaps that node failures leave.
//!
//! **Invariant:** unless it has a gap, a session has been given every archived message due to it up to its position.
//! Frames between live members are never lost, so a gap opens only when a sequencer dies or this node rejoins. Then:
//!
//! 1. New messages are held back in the session's inbox.
//! 2. A barrier fences the dead node's writes, and waits until all peers route to the session.
//! 3. The archived messages after the position are placed ahead of the held ones.
//!
//! A gap is never filled during a transfer. The old node forwards the held messages early, so it could no longer place
//! anything ahead of them. It reports the gap instead, and the new node fills it once it has them all.

use std::{cell::RefCell, collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{Stanza, StreamCondition, StreamError, xep::carbons::Carbon};
use serde::{Deserialize, Serialize};
use storage::{ArchiveFilter, LogDirection, LogId, PageEnd, StorageError, StoredMessage};
use tokio::time::sleep;

use super::Sequencer;
use crate::{
    Delivery, GUARANTEED_INBOX_BYTES, InboxEntry, Router, Session, database_timeout::is_outage, read_stored,
    replay::HoldGuard, should_carbon_copy, with_database_timeout,
};

/// A peer whose loss window is shorter than this is taken to have exited. An expulsion must report a longer one.
pub const MAX_EXIT_DETECTION: Duration = Duration::from_millis(2500);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Time after which an unlikely gap stops holding up new messages, provided that the database is down.
const OUTAGE_GRACE: Duration = Duration::from_secs(1);
const PAGE_ROWS: u32 = 200;
/// Maximum number of messages in a gap. A client that has missed more must start a new session and catch up.
const MAX_MESSAGES: usize = 10_000;

/// How likely it is that a failure has lost frames for messages that were committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum GapRisk {
    /// The sequencer's process exited. It sends a message before committing it, so chat need not wait out a database
    /// outage.
    Unlikely,
    /// A node was cut off, while its peers or the node itself kept committing.
    Likely,
}

impl GapRisk {
    /// Classifies the loss of a peer by how far back its frames may have been lost. That is less than the lease timeout
    /// only if its process exited.
    pub(crate) fn after(loss_window: Duration) -> Self {
        if loss_window < MAX_EXIT_DETECTION {
            Self::Unlikely
        } else {
            Self::Likely
        }
    }
}

/// A session's position in its account's archive.
#[derive(Debug)]
pub(crate) struct ArchivePosition(Mutex<Position>);

#[derive(Debug)]
struct Position {
    last: LogId,
    /// The position at which the session arrived on this node. It applies until the old node has forwarded everything.
    initial: LogId,
    /// The messages after `initial` that the old node has forwarded. Bounded by the size of its inbox.
    transferred: Vec<LogId>,
    gap: Option<Box<Gap>>,
    /// Messages that came from the archive, and whose frames may still be in transit. Sorted.
    filled: Box<[LogId]>,
}

#[derive(Debug)]
struct Gap {
    after: LogId,
    /// The first message that arrived since the latest failure.
    before: Option<LogId>,
    /// The first and last message that arrived after each earlier failure.
    received: Vec<(LogId, LogId)>,
    risk: GapRisk,
    /// Incremented by each further failure, which invalidates a read in progress.
    version: u32,
    is_holding: bool,
}

/// The position of a session that is moving to another node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TransferredPosition {
    received: Vec<(LogId, LogId)>,
    last: LogId,
    gap: Option<GapRisk>,
    sequencer: Option<u64>,
}

impl ArchivePosition {
    pub(crate) fn new(last: LogId) -> Self {
        Self(Mutex::new(Position::new(last)))
    }

    /// Records that the session was given this message.
    pub(crate) fn receive(&self, id: LogId) {
        let position = &mut *self.0.lock();
        if id > position.last
            && let Some(gap) = &mut position.gap
        {
            gap.before.get_or_insert(id);
        }
        position.last = position.last.max(id);
    }

    /// Records that the session's old node has forwarded this message. Earlier ones may still be missing.
    pub(crate) fn receive_transferred(&self, id: LogId) {
        let mut position = self.0.lock();
        position.last = position.last.max(id);
        if id > position.initial {
            position.transferred.push(id);
        }
    }

    /// Returns whether a message that a peer has forwarded was already read from the archive.
    pub(crate) fn is_filled(&self, id: LogId) -> bool {
        let mut position = self.0.lock();
        if position.filled.last().is_some_and(|last| *last < id) {
            position.filled = Box::default();
        }
        position.filled.binary_search(&id).is_ok()
    }

    /// Records that nothing more is due to the session up to this message.
    pub(crate) fn skip_to(&self, id: LogId) {
        let mut position = self.0.lock();
        position.last = position.last.max(id);
    }

    pub(crate) fn has_gap(&self) -> bool {
        self.0.lock().gap.is_some()
    }
}

impl Position {
    fn new(last: LogId) -> Self {
        Self {
            last,
            initial: last,
            transferred: Vec::new(),
            gap: None,
            filled: Box::default(),
        }
    }

    /// Returns the inclusive ranges of messages that have arrived since the gap opened.
    fn received(&self) -> Vec<(LogId, LogId)> {
        let Some(gap) = &self.gap else { return Vec::new() };
        gap.received
            .iter()
            .copied()
            .chain(gap.before.map(|first| (first, self.last)))
            .collect()
    }

    fn complete_up_to(&self, session: &Session) -> LogId {
        match &self.gap {
            Some(gap) => gap.after,
            None if session.inbox.is_receiving_transfer() => self.initial,
            None => self.last,
        }
    }
}

impl Sequencer {
    /// Returns whether the session has a gap, or may be about to because this node or its sequencer has been expelled.
    pub(crate) fn may_have_gap(&self, router: &Router, session: &Session) -> bool {
        !router.is_active() || self.gap_risk(session).is_some()
    }

    /// Returns the risk of the session's gap, if any. Assumes the worst while its sequencer's expulsion is unhandled.
    pub(crate) fn gap_risk(&self, session: &Session) -> Option<GapRisk> {
        let state = self.state.lock();
        let is_expelled = |node| node != state.locks.me() && !state.peers.nodes().contains(&node);
        let holder = state.locks.holder(&session.account.jid);
        if holder.is_some_and(|holder| is_expelled(holder.node)) {
            return Some(GapRisk::Likely);
        }
        session.position.0.lock().gap.as_ref().map(|gap| gap.risk)
    }

    pub(crate) fn export_position(&self, session: &Session) -> TransferredPosition {
        let state = self.state.lock();
        let position = session.position.0.lock();
        TransferredPosition {
            received: position.received(),
            last: position.complete_up_to(session),
            gap: position.gap.as_ref().map(|gap| gap.risk),
            sequencer: state.locks.holder(&session.account.jid).map(|holder| holder.node),
        }
    }

    /// Like [`Self::add_session`], for a session that has moved here.
    pub(crate) fn add_transferred(&self, router: &Arc<Router>, session: &Arc<Session>, position: TransferredPosition) {
        let TransferredPosition {
            received,
            last,
            gap,
            sequencer,
        } = position;
        *session.position.0.lock() = Position::new(last);
        self.add_session(router, session);

        let has_died = sequencer.is_some_and(|node| !self.state.lock().locks.is_member(node));
        if let Some(risk) = gap.max(has_died.then_some(GapRisk::Likely)) {
            open(router, session, risk);
            if let Some(gap) = &mut session.position.0.lock().gap {
                gap.received = received;
            }
        }
    }
}

/// Holds back the session's new messages until it has those that it may have missed.
pub(crate) fn open(router: &Arc<Router>, session: &Arc<Session>, risk: GapRisk) {
    let mut position = session.position.0.lock();
    let after = position.complete_up_to(session);
    let received = position.received();
    let gap = position.gap.get_or_insert_with(|| {
        Box::new(Gap {
            after,
            before: None,
            received: Vec::new(),
            risk,
            version: 0,
            is_holding: false,
        })
    });
    gap.before = None;
    gap.received = received;
    gap.risk = gap.risk.max(risk);
    gap.version += 1;
    if !std::mem::replace(&mut gap.is_holding, true) {
        session.inbox.hold_messages();
    }
    if gap.version > 1 {
        return;
    }

    let router = router.clone();
    let session = session.clone();
    // Only the first attempt counts as pending work, because a drain must not wait for the database.
    let mut work = Some(router.cluster_state.begin_work());
    tokio::spawn(async move {
        let fill = async {
            while !session.inbox.is_closed() && !Box::pin(try_fill(&router, &session)).await {
                work.take();
                sleep(RETRY_DELAY).await;
            }
        };
        tokio::select! {
            () = fill => {}
            () = release_during_outage(&router, &session) => {}
        }
    });
}

/// Lets new messages pass an unlikely gap while the database is unavailable. Never completes.
async fn release_during_outage(router: &Router, session: &Session) {
    let mut was_down = is_outage(&router.storage);
    loop {
        sleep(OUTAGE_GRACE).await;
        let is_down = is_outage(&router.storage);
        if std::mem::replace(&mut was_down, is_down)
            && is_down
            && let Some(gap) = &mut session.position.0.lock().gap
            && gap.risk == GapRisk::Unlikely
            && std::mem::take(&mut gap.is_holding)
        {
            session.inbox.release_messages();
        }
    }
}

/// Returns whether the gap is closed.
async fn try_fill(router: &Arc<Router>, session: &Arc<Session>) -> bool {
    router.cluster_state.wait_for_resync().await;
    if !router.is_active() || session.inbox.is_receiving_transfer() || router.transfers.is_leaving(session) {
        return false;
    }
    let _permit = router.sequencer.gap_fills.acquire().await;
    let Some((after, version)) = session
        .position
        .0
        .lock()
        .gap
        .as_ref()
        .map(|gap| (gap.after, gap.version))
    else {
        return true;
    };
    let missed = match read_missed(router, session, after).await {
        Ok(Some(missed)) => missed,
        Ok(None) => {
            let text = "too many messages were missed during a failover; reconnect to catch up";
            session.close(StreamError::with_text(StreamCondition::Reset, text));
            return true;
        }
        Err(error) => {
            tracing::debug!(target: "router", %error, "failed to read missed messages; retrying");
            return false;
        }
    };

    let account = &session.account;
    let _lock = account.delivery_lock().await;
    let _hold = HoldGuard::new(session);
    if !close(router, session, version, missed) {
        return false;
    }
    // Unarchived and older undelivered messages are merged in by ID.
    router.replayer.replay_to_any(router, account).await;
    true
}

/// Replaces the gap with the missed messages. Returns `false` if a transfer or another failure has intervened since they
/// were read.
fn close(router: &Arc<Router>, session: &Arc<Session>, version: u32, mut missed: Vec<(LogId, InboxEntry)>) -> bool {
    // A transfer that starts after the check reports no gap, so it must wait for the messages.
    let _guard = router.cluster_state.routing_guard(session.jid.bare_str());
    if router.transfers.is_leaving(session) {
        return false;
    }

    let gap = {
        let mut position = session.position.0.lock();
        let Some(gap) = position.gap.take_if(|gap| gap.version == version) else {
            return false;
        };
        let transferred: BTreeSet<_> = std::mem::take(&mut position.transferred).into_iter().collect();
        missed.retain(|(id, _)| gap.before.is_none_or(|before| *id < before) && !transferred.contains(id));
        position.filled = missed.iter().map(|(id, _)| *id).collect();
        gap
    };
    enqueue(router, session, missed);
    if gap.is_holding {
        session.inbox.release_messages();
    }
    true
}

/// Reads the messages due to the session after an ID. Returns `None` if they do not fit into its inbox.
async fn read_missed(
    router: &Router,
    session: &Session,
    after: LogId,
) -> Result<Option<Vec<(LogId, InboxEntry)>>, StorageError> {
    let account = &session.account;
    let owner = account.id.into();
    router.forwarder.flush_archive(owner, Some(&account.jid)).await?;

    let mut filter = ArchiveFilter {
        after: Some(after),
        ..ArchiveFilter::default()
    };
    let mut missed = Vec::new();
    let mut stanzas = 0;
    let mut bytes = 0;
    while filter.after.is_some() {
        filter.before = session.position.0.lock().gap.as_ref().and_then(|gap| gap.before);
        let page = router
            .storage
            .log()
            .archived_page(owner, &filter, PageEnd::Oldest, PAGE_ROWS);
        let page = with_database_timeout(page).await?;
        filter.after = page.next;

        let received = session.position.0.lock().received();
        for row in page.rows {
            if received.iter().any(|(first, last)| (*first..=*last).contains(&row.id)) {
                continue;
            }
            let Some(stanza) = due_stanza(router, session, &row) else {
                continue;
            };
            let is_received = row.direction == LogDirection::Received;
            // Only received messages can be read back later, so most of the space is left to sent ones.
            if is_received && (stanzas >= session.inbox.capacity() / 4 || bytes >= GUARANTEED_INBOX_BYTES / 4) {
                missed.push((row.id, InboxEntry::Spilled(row.id)));
                continue;
            }
            stanzas += 1;
            bytes += stanza.size();
            let delivery = if is_received {
                Delivery::stored(stanza, row.id)
            } else {
                Delivery::carbon(stanza, Some(row.id))
            };
            missed.push((row.id, InboxEntry::Stanza(delivery)));
        }
        if missed.len() > MAX_MESSAGES || stanzas > session.inbox.capacity() || bytes > GUARANTEED_INBOX_BYTES {
            return Ok(None);
        }
    }
    Ok(Some(missed))
}

/// Returns the stanza that live delivery would have given the session for this row, if any.
///
/// A row does not record its recipients, and priorities may have changed since it was routed. A session with carbons
/// therefore gets a message that has no carbon at any non-negative priority, which RFC 6121 §8.5.2.1.1 allows.
fn due_stanza(router: &Router, session: &Session, row: &StoredMessage) -> Option<Stanza> {
    let account = &session.account;
    let message = read_stored(account, row, router.storage.clock())?;
    let direction = match row.direction {
        LogDirection::Sent => Carbon::Sent,
        LogDirection::Received => Carbon::Received,
    };
    let has_carbons = session.has_carbons();
    let is_copied =
        has_carbons && message.from.as_ref() != Some(&session.jid) && should_carbon_copy(&message, direction);
    let has_highest_priority = || {
        let resources = router.session_table.resources(&account.jid);
        resources.iter().all(|other| other.priority <= session.priority())
    };

    if direction == Carbon::Received {
        let from = message.from.as_ref();
        let blocks_sender = |profile: &crate::Profile| from.is_some_and(|from| profile.blocked().matches(from));
        if account.loaded_profile().is_some_and(blocks_sender) {
            return None;
        }
        let to = message.to.as_ref().unwrap_or(&account.jid);
        let is_candidate = session.accepts_messages() && !router.session_table.is_bound(to);
        let ignores_priority = has_carbons && !is_copied;
        if *to == session.jid || is_candidate && (ignores_priority || has_highest_priority()) {
            return Some(message);
        }
    }
    is_copied.then(|| direction.wrap(&message, &account.jid).to(session.jid.clone()))
}

/// Places the missed messages ahead of those that are being held back.
fn enqueue(router: &Arc<Router>, session: &Arc<Session>, missed: Vec<(LogId, InboxEntry)>) {
    let in_flight = session.account.in_flight();
    let entries = RefCell::new(Vec::new());
    let mut rows = Vec::new();
    for (id, entry) in missed {
        session.position.skip_to(id);
        if in_flight.is_held_by(id, session.generation) {
            continue;
        }
        if let Some(row) = entry.log_id() {
            in_flight.add_holders(row, &[session.generation], &[]);
            rows.push(row);
        }
        match entry {
            InboxEntry::Stanza(delivery) => {
                let _ = router.enqueue_with_hooks(session, delivery, |delivery| {
                    entries.borrow_mut().push((id, InboxEntry::Stanza(delivery)));
                    Ok(())
                });
            }
            InboxEntry::Spilled(_) => entries.borrow_mut().push((id, entry)),
        }
    }
    if !session.inbox.merge_held(entries.into_inner()) {
        router.forwarder.unlock_messages(session, &rows);
    }
}
