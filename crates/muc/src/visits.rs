//! Record of the people in a room, for administrators of the server. The owner of a room writes it, together with other
//! rooms. Nobody waits for that.

use std::{mem, sync::Arc, time::Duration};

use parking_lot::Mutex;
use router::Context;
use storage::{RoomNumber, RoomVisitor, RoomVisitors, StorageError, VisitorsChange};
use tokio::time::{Instant, sleep};

use crate::occupants::{Occupant, Occupants};

/// Maximum number of changes that wait for a write. Later ones are not stored. The next confirmation makes up for them.
const WAITING_MAX: usize = 10_000;
/// Their bytes. One confirmation may exceed that, because a room may be full.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// Number of changes in one transaction.
const BATCH: usize = 100;
/// Pause between two writes. The changes meanwhile are written together.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause after a write that failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Changes of all rooms on this node that are not stored yet. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct VisitLog(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    changes: Vec<VisitorsChange>,
    bytes: usize,
    /// Whether a task writes them.
    has_writer: bool,
}

/// People in one room, as they were recorded.
pub(crate) struct Visits {
    log: VisitLog,
    /// `None`: nobody was recorded since this node runs the room.
    recorded: Option<Arc<Occupants>>,
    /// Time of the next confirmation that they are there.
    confirm_at: Instant,
}

impl Visits {
    pub(crate) fn new(log: &VisitLog) -> Self {
        Self {
            log: log.clone(),
            recorded: None,
            confirm_at: Instant::now(),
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
        if !changes.is_empty() {
            let at = cx.storage().now_micros();
            let changes = changes.into_iter().map(|people| VisitorsChange { room, at, people });
            self.log.add(cx, changes.collect());
        }
    }

    /// Records nothing until the next update, which begins anew.
    pub(crate) fn pause(&mut self) {
        self.recorded = None;
    }
}

impl VisitLog {
    fn add(&self, cx: &Context, changes: Vec<VisitorsChange>) {
        let mut waiting = self.0.lock();
        for change in changes {
            if waiting.changes.len() >= WAITING_MAX || waiting.bytes >= WAITING_BYTES_MAX {
                monitoring::MUC_VISITS_NOT_RECORDED.increment();
                break;
            }
            waiting.bytes += size(&change.people);
            waiting.changes.push(change);
        }
        if !mem::replace(&mut waiting.has_writer, true) {
            cx.spawn(write(self.clone(), cx.clone()));
        }
    }

    /// Takes everything for writing. If there is nothing, the task that writes ends.
    fn take(&self) -> Option<Vec<VisitorsChange>> {
        let mut waiting = self.0.lock();
        waiting.has_writer = !waiting.changes.is_empty();
        waiting.bytes = 0;
        waiting.has_writer.then(|| mem::take(&mut waiting.changes))
    }

    fn is_empty(&self) -> bool {
        self.0.lock().changes.is_empty()
    }
}

async fn write(log: VisitLog, cx: Context) {
    while let Some(changes) = log.take() {
        if let Err(error) = store(&cx, &changes).await {
            tracing::warn!(target: "muc", %error, "could not store who was in chat rooms");
            sleep(RETRY_DELAY).await;
        } else if !log.is_empty() {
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

/// People who have left, and people who have entered.
fn differences(before: &Occupants, after: &Occupants) -> Vec<RoomVisitors> {
    let changes = after.changes_since(before).into_iter();
    let people = changes.filter(|(one, other)| one.map(|one| &one.user) != other.map(|other| &other.user));
    let people = people.flat_map(|(one, other)| {
        let left = one.map(|one| RoomVisitors::Left(visitor(one)));
        let entered = other.map(|other| RoomVisitors::Entered(visitor(other)));
        left.into_iter().chain(entered)
    });
    people.collect()
}

fn visitor(occupant: &Occupant) -> RoomVisitor {
    RoomVisitor {
        jid: occupant.user.to_string(),
        nick: occupant.nick.as_str().to_owned(),
    }
}

/// Bytes of the names.
fn size(people: &RoomVisitors) -> usize {
    let size = |one: &RoomVisitor| one.jid.len() + one.nick.len();
    match people {
        RoomVisitors::Entered(one) | RoomVisitors::Left(one) => size(one),
        RoomVisitors::Present(all) => all.iter().map(size).sum(),
    }
}
