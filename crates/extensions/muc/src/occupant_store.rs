//! Background writer that batches the occupant changes of all rooms on this node.
//!
//! Occupants are stored so that remote users and hibernating sessions can stay in a room when a node fails. The
//! `durable_occupancy` module decides which rows to write.

use std::time::Duration;

use base::limits::{Batcher, Batches, Bound, Limit, Unit};
use storage::{OccupantsChange, RoomOccupant, Storage};
use tokio::{sync::oneshot, time::sleep};

/// Maximum total size of queued changes. A single change may exceed it.
const MAX_QUEUED_BYTES: usize = 4 << 20;
/// Memory overhead per row, excluding its strings.
const ROW_BYTES: usize = 200;
/// Maximum number of rooms per transaction.
const BATCH_SIZE: usize = 100;
/// Delay after each write, so that a client cannot force one commit per presence.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// Backoff after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) const OCCUPANT_WRITE_QUEUE: Limit = Limit {
    name: "muc_lasting",
    subject: "Pending database writes for remote and hibernating occupants",
    unit: Unit::Bytes,
    bounds: &[("node", Bound::Fixed(MAX_QUEUED_BYTES))],
    when_exceeded: "The change is stored later.",
};

/// Queue of occupant changes waiting to be written.
pub(crate) struct OccupantStore(Batcher<QueuedWrite>);

/// A queued change and the channel that signals when it has been stored.
type QueuedWrite = (OccupantsChange, oneshot::Sender<()>);

impl OccupantStore {
    /// Queues a change. The receiver resolves once the change is stored, or fails if it may not have been.
    pub(crate) fn write(&self, storage: &Storage, change: OccupantsChange) -> oneshot::Receiver<()> {
        let size = |row: &RoomOccupant| row.jid.len() + row.nick.len() + row.presence.len();
        let sizes = change
            .put
            .iter()
            .map(size)
            .chain(change.removed.iter().map(String::len));
        let bytes = sizes.map(|bytes| bytes + ROW_BYTES).sum();
        let (sender, receiver) = oneshot::channel();
        // `add` returns the batches only if no writer task is running.
        if let Some(batches) = self.0.add((change, sender), bytes) {
            tokio::spawn(write_batches(batches, storage.clone()));
        }
        receiver
    }
}

impl Default for OccupantStore {
    fn default() -> Self {
        Self(Batcher::new(&OCCUPANT_WRITE_QUEUE, MAX_QUEUED_BYTES))
    }
}

async fn write_batches(batches: Batches<QueuedWrite>, storage: Storage) {
    for writes in batches {
        let (changes, senders): (Vec<_>, Vec<_>) = writes.into_iter().unzip();
        let mut senders = senders.into_iter();
        for batch in changes.chunks(BATCH_SIZE) {
            if let Err(error) = storage.rooms().change_occupants(batch).await {
                tracing::warn!(target: "muc", %error, "failed to store room occupants; retrying in 1 s");
                sleep(RETRY_DELAY).await;
                break;
            }
            // The receiver is gone if the room has stopped in the meantime.
            senders
                .by_ref()
                .take(batch.len())
                .for_each(|sender| _ = sender.send(()));
        }
        drop(senders);
        sleep(WRITE_INTERVAL).await;
    }
}
