//! The visit log, which shows server administrators who was in a room and when.
//!
//! The node that runs a room records joins, leaves and periodic snapshots of the occupants. Writes run in the
//! background, batched across rooms, at most once per [`WRITE_DELAY`]. A room that stops flushes its changes, so that
//! they do not arrive long after its next owner's.

use std::{sync::Arc, time::Duration};

use base::limits::{Batcher, Batches, Bound, Limit, Unit};
use router::Context;
use storage::{OccupancyChange, OccupancyEvent, RoomId, RoomVisitor, Rooms, StorageError};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

use crate::occupants::{Occupant, Occupants};

/// Maximum total size of queued changes. A single snapshot may exceed it.
const MAX_QUEUED_BYTES: usize = 4 << 20;
/// Memory overhead per change, excluding JIDs and nicknames.
const CHANGE_BYTES: usize = 400;
/// Maximum number of changes per transaction.
const BATCH_SIZE: usize = 100;
/// Time for which changes accumulate before a write. A reconnecting client leaves and joins all its rooms within it.
const WRITE_DELAY: Duration = Duration::from_secs(1);
/// Backoff after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) const VISIT_WRITE_QUEUE: Limit = Limit {
    name: "muc_visits",
    subject: "Pending database writes for room joins and leaves",
    unit: Unit::Bytes,
    bounds: &[("node", Bound::Fixed(MAX_QUEUED_BYTES))],
    when_exceeded: "The change is not recorded. The next occupant snapshot corrects the visit log.",
};

/// Write queue for all rooms on this node. Clones share the same queue.
#[derive(Clone)]
pub(crate) struct VisitLog {
    queue: Batcher<QueuedChange>,
    /// Cuts the writer's delay short.
    flush: Arc<Notify>,
}

/// A queued change, with a receiver whose drop signals completion to the room.
type QueuedChange = (OccupancyChange, watch::Receiver<()>);

/// Tracks which of a room's occupants have been recorded.
pub(crate) struct VisitTracker {
    log: VisitLog,
    /// The occupants at the last update. `None` forces a snapshot, as when the room has just started on this node.
    last_occupants: Option<Arc<Occupants>>,
    /// Time of the next snapshot, which confirms that the occupants are still present.
    next_snapshot: Instant,
    /// Lets the room wait for its queued changes, each of which holds a receiver until it has been written.
    pending_writes: watch::Sender<()>,
}

impl VisitTracker {
    pub(crate) fn new(log: &VisitLog) -> Self {
        Self {
            log: log.clone(),
            last_occupants: None,
            next_snapshot: Instant::now(),
            pending_writes: watch::Sender::new(()),
        }
    }

    /// Records the joins and leaves since the last call, and a snapshot if one is due.
    pub(crate) fn update(&mut self, cx: &Context, room: RoomId, occupants: &Arc<Occupants>) {
        let now = Instant::now();
        let mut changes = match &self.last_occupants {
            Some(before) if !Arc::ptr_eq(before, occupants) => joins_and_leaves(before, occupants),
            _ => Vec::new(),
        };
        if self.last_occupants.is_none() || now >= self.next_snapshot && !occupants.is_empty() {
            changes.push(OccupancyEvent::Present(
                occupants.iter().map(|occupant| visitor(occupant)).collect(),
            ));
            self.next_snapshot = now + Rooms::VISIT_INTERVAL;
        }
        self.last_occupants = Some(occupants.clone());

        let at = cx.storage().now();
        // `add` returns the batches only if no writer task is running.
        let mut writer = None;
        for event in changes {
            let bytes = CHANGE_BYTES + event_size(&event);
            writer = writer.or(self.log.queue.add(
                (OccupancyChange { room, at, event }, self.pending_writes.subscribe()),
                bytes,
            ));
        }
        if let Some(batches) = writer {
            tokio::spawn(write(
                batches,
                cx.storage().rooms().clone(),
                Arc::clone(&self.log.flush),
            ));
        }
    }

    /// Records that all occupants have left a destroyed room. The returned future resolves once the room's queued
    /// changes are written.
    pub(crate) fn end(&mut self, cx: &Context, room: RoomId) -> impl Future<Output = ()> + use<> {
        if self.last_occupants.is_some() {
            self.update(cx, room, &Arc::default());
        }
        std::mem::replace(self, Self::new(&self.log)).flush()
    }

    /// Has the room's queued changes written without further delay. The returned future resolves once they are.
    pub(crate) fn flush(self) -> impl Future<Output = ()> {
        let Self {
            log, pending_writes, ..
        } = self;
        if !pending_writes.is_closed() {
            log.flush.notify_one();
        }
        async move { pending_writes.closed().await }
    }

    /// Stops tracking, so that the next update starts over with a snapshot.
    pub(crate) fn pause(&mut self) {
        self.last_occupants = None;
    }
}

impl Default for VisitLog {
    fn default() -> Self {
        Self {
            queue: Batcher::new(&VISIT_WRITE_QUEUE, MAX_QUEUED_BYTES),
            flush: Arc::default(),
        }
    }
}

async fn write(mut batches: Batches<QueuedChange>, rooms: Rooms, flush: Arc<Notify>) {
    loop {
        let _ = timeout(WRITE_DELAY, flush.notified()).await;
        let Some(batch) = batches.next() else { return };
        let (changes, receivers): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let stored = store(&rooms, &changes).await;
        drop(receivers);
        if let Err(error) = stored {
            tracing::warn!(target: "muc", %error, "failed to store room visits");
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Writes `changes`, skipping the remainder after an error. The next snapshot corrects the log.
async fn store(rooms: &Rooms, changes: &[OccupancyChange]) -> Result<(), StorageError> {
    for batch in changes.chunks(BATCH_SIZE) {
        rooms.record_visits(batch).await?;
    }
    Ok(())
}

/// Returns the leaves and joins between two occupant sets.
fn joins_and_leaves(before: &Occupants, after: &Occupants) -> Vec<OccupancyEvent> {
    let changes = after.changes_since(before).into_iter();
    let users = changes.filter(|(old, new)| old.map(|old| &old.user) != new.map(|new| &new.user));
    let users = users.flat_map(|(old, new)| {
        let left = old.map(|old| OccupancyEvent::Left(visitor(old)));
        let joined = new.map(|new| OccupancyEvent::Joined(visitor(new)));
        left.into_iter().chain(joined)
    });
    users.collect()
}

fn visitor(occupant: &Occupant) -> RoomVisitor {
    RoomVisitor {
        jid: occupant.user.to_string(),
        nick: occupant.nick.as_str().to_owned(),
    }
}

/// Returns the total length of the JIDs and nicknames in a change.
fn event_size(event: &OccupancyEvent) -> usize {
    let size = |visitor: &RoomVisitor| visitor.jid.len() + visitor.nick.len();
    match event {
        OccupancyEvent::Joined(visitor) | OccupancyEvent::Left(visitor) => size(visitor),
        OccupancyEvent::Present(visitors) => visitors.iter().map(size).sum(),
    }
}
