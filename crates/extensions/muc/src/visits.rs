//! Record of the occupants of a room, for administrators of the server. The owner of a room writes it, together with other
//! rooms. Nobody waits for that.

use std::{sync::Arc, time::Duration};

use base::limits::{Batcher, Batches, Bound, Limit, Unit};
use router::Context;
use storage::{RoomNumber, RoomVisitor, RoomVisitors, StorageError, VisitorsChange};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::occupants::{Occupant, Occupants};

/// Maximum size of the changes that wait for a write, in bytes. One confirmation may exceed that.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// Memory of a change without its names, in bytes.
const CHANGE_BYTES: usize = 400;
/// Number of changes in one transaction.
const BATCH: usize = 100;
/// Pause between two writes. The changes meanwhile are written together.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause after a write that failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) const UNWRITTEN: Limit = Limit {
    name: "muc_visits",
    subject: "Entries and exits of occupants that wait for the database",
    unit: Unit::Bytes,
    bounds: &[("node", Bound::Fixed(WAITING_BYTES_MAX))],
    excess: "The change is not recorded. The next confirmation of the occupants makes up for it.",
};

/// Changes of all rooms on this node that are not stored yet. Clones share them.
#[derive(Clone)]
pub(crate) struct VisitLog(Batcher<Unwritten>);

/// A change, and a receiver that tells its room when it is dropped.
type Unwritten = (VisitorsChange, watch::Receiver<()>);

/// Occupants of one room, as they were recorded.
pub(crate) struct Visits {
    log: VisitLog,
    /// `None`: nobody was recorded since this node runs the room.
    recorded: Option<Arc<Occupants>>,
    /// Time of the next confirmation that they are there.
    confirm_at: Instant,
    /// Has a receiver for each change that is not written yet.
    unwritten: watch::Sender<()>,
}

impl Visits {
    pub(crate) fn new(log: &VisitLog) -> Self {
        Self {
            log: log.clone(),
            recorded: None,
            confirm_at: Instant::now(),
            unwritten: watch::Sender::new(()),
        }
    }

    /// Records who has entered and left since the last call.
    pub(crate) fn update(&mut self, cx: &Context, room: RoomNumber, occupants: &Arc<Occupants>) {
        let now = Instant::now();
        let mut changes = match &self.recorded {
            Some(before) if !Arc::ptr_eq(before, occupants) => differences(before, occupants),
            _ => Vec::new(),
        };
        if self.recorded.is_none() || now >= self.confirm_at && !occupants.is_empty() {
            changes.push(RoomVisitors::Present(
                occupants.iter().map(|one| visitor(one)).collect(),
            ));
            self.confirm_at = now + storage::Rooms::VISIT_INTERVAL;
        }
        self.recorded = Some(occupants.clone());
        let (at, mut writer) = (cx.storage().now(), None);
        for users in changes {
            let bytes = CHANGE_BYTES + size(&users);
            writer = writer.or(self
                .log
                .0
                .add((VisitorsChange { room, at, users }, self.unwritten.subscribe()), bytes));
        }
        if let Some(batches) = writer {
            cx.spawn(write(batches, cx.clone()));
        }
    }

    /// Records that everybody has left a room that ends. The future completes when all changes of the room are written.
    pub(crate) fn end(&mut self, cx: &Context, room: RoomNumber) -> impl Future<Output = ()> + use<> {
        if self.recorded.is_some() {
            self.update(cx, room, &Arc::default());
        }
        let Self { unwritten, .. } = std::mem::replace(self, Self::new(&self.log));
        async move { unwritten.closed().await }
    }

    /// Records nothing until the next update, which begins anew.
    pub(crate) fn pause(&mut self) {
        self.recorded = None;
    }
}

impl Default for VisitLog {
    fn default() -> Self {
        Self(Batcher::new(&UNWRITTEN, WAITING_BYTES_MAX))
    }
}

async fn write(mut batches: Batches<Unwritten>, cx: Context) {
    while let Some(batch) = batches.next() {
        let (changes, receivers): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let stored = store(&cx, &changes).await;
        drop(receivers);
        if let Err(error) = stored {
            tracing::warn!(target: "muc", %error, "could not store who was in chat rooms");
            sleep(RETRY_DELAY).await;
        } else if !batches.is_empty() {
            sleep(PAUSE).await;
        }
    }
}

/// After an error, the rest is left out. The next confirmation makes up for it.
async fn store(cx: &Context, changes: &[VisitorsChange]) -> Result<(), StorageError> {
    for batch in changes.chunks(BATCH) {
        cx.storage().rooms().record_visits(batch).await?;
    }
    Ok(())
}

/// Occupants who have left, and occupants who have entered.
fn differences(before: &Occupants, after: &Occupants) -> Vec<RoomVisitors> {
    let changes = after.changes_since(before).into_iter();
    let users = changes.filter(|(one, other)| one.map(|one| &one.user) != other.map(|other| &other.user));
    let users = users.flat_map(|(one, other)| {
        let left = one.map(|one| RoomVisitors::Left(visitor(one)));
        let entered = other.map(|other| RoomVisitors::Entered(visitor(other)));
        left.into_iter().chain(entered)
    });
    users.collect()
}

fn visitor(occupant: &Occupant) -> RoomVisitor {
    RoomVisitor {
        jid: occupant.user.to_string(),
        nick: occupant.nick.as_str().to_owned(),
    }
}

/// Bytes of the names.
fn size(users: &RoomVisitors) -> usize {
    let size = |one: &RoomVisitor| one.jid.len() + one.nick.len();
    match users {
        RoomVisitors::Entered(one) | RoomVisitors::Left(one) => size(one),
        RoomVisitors::Present(all) => all.iter().map(size).sum(),
    }
}
