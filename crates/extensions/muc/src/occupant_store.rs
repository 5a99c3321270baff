//! Writes the lasting occupants of all rooms on this node, in batches. Nobody waits for that.

use std::time::Duration;

use base::limits::{Batcher, Batches, Bound, Limit, Unit};
use storage::{OccupantsChange, RoomOccupant, Storage};
use tokio::{sync::oneshot, time::sleep};

/// Maximum size of the changes that wait for a write, in bytes. One change may exceed that.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// Memory of a row without its texts, in bytes.
const ROW_BYTES: usize = 200;
/// Number of rooms in one transaction.
const BATCH: usize = 100;
/// Pause after each write. So nobody can cause a commit for each presence.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause after a write that failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) const UNSTORED: Limit = Limit {
    name: "muc_lasting",
    subject: "Changes of remote and sleeping occupants that wait for the database",
    unit: Unit::Bytes,
    bounds: &[("node", Bound::Fixed(WAITING_BYTES_MAX))],
    excess: "The change is stored later.",
};

/// Changes that are not stored yet.
pub(crate) struct OccupantStore(Batcher<Write>);

type Write = (OccupantsChange, oneshot::Sender<()>);

impl OccupantStore {
    /// Begins to write a change. The receiver gets a value when it is stored, and an error if it may not be.
    pub(crate) fn write(&self, storage: &Storage, change: OccupantsChange) -> oneshot::Receiver<()> {
        let size = |row: &RoomOccupant| row.jid.len() + row.nick.len() + row.presence.len();
        let sizes = change
            .put
            .iter()
            .map(size)
            .chain(change.removed.iter().map(String::len));
        let bytes = sizes.map(|bytes| bytes + ROW_BYTES).sum();
        let (sender, receiver) = oneshot::channel();
        if let Some(batches) = self.0.add((change, sender), bytes) {
            tokio::spawn(write_batches(batches, storage.clone()));
        }
        receiver
    }
}

impl Default for OccupantStore {
    fn default() -> Self {
        Self(Batcher::new(&UNSTORED, WAITING_BYTES_MAX))
    }
}

async fn write_batches(batches: Batches<Write>, storage: Storage) {
    for writes in batches {
        let (changes, senders): (Vec<_>, Vec<_>) = writes.into_iter().unzip();
        let mut senders = senders.into_iter();
        for batch in changes.chunks(BATCH) {
            if let Err(error) = storage.rooms().change_occupants(batch).await {
                tracing::warn!(target: "muc", %error, "could not store the occupants of chat rooms; retrying in 1 s");
                sleep(RETRY_DELAY).await;
                break;
            }
            // A room may have ended meanwhile.
            senders
                .by_ref()
                .take(batch.len())
                .for_each(|sender| _ = sender.send(()));
        }
        drop(senders);
        sleep(PAUSE).await;
    }
}
