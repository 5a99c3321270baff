//! Per-room occupant counts for administrators. Each node tracks the rooms it owns and serves the counts to peers over
//! RPC.

use std::{cmp::Reverse, collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::Jid;
use router::Context;
use serde::{Deserialize, Serialize};

use crate::Rooms;

/// Maximum number of rooms per request or response.
const MAX_ROOMS: usize = 5000;
/// Time to wait for a peer's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Cluster-wide occupant counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OccupantCounts {
    /// JID and occupant count of each non-empty room, largest first.
    pub rooms: Vec<(String, u32)>,
    /// Whether every node responded.
    pub is_complete: bool,
}

/// Occupant counts for the non-empty rooms that this node owns. Clones share the same table.
#[derive(Clone, Default)]
pub(crate) struct CountTable(Arc<Mutex<HashMap<String, u32>>>);

/// Handle to one room's entry in the table. Dropping it removes the entry.
pub(crate) struct CountHandle {
    table: CountTable,
    room: String,
    count: u32,
}

/// RPC request to a peer. The response has the same shape as [`OccupantCounts::rooms`].
#[derive(Debug, Clone, Serialize, Deserialize)]
enum CountRequest {
    /// Counts for the given room JIDs.
    ForRooms(Vec<String>),
    /// Counts for the N rooms with the most occupants.
    Largest(usize),
}

base::rpc::requests! {
    "muc.count-occupants": CountRequest => Vec<(String, u32)>;
}

impl CountTable {
    /// Creates the handle for a room that is starting on this node.
    pub(crate) fn entry(&self, room: &Jid) -> CountHandle {
        CountHandle {
            table: self.clone(),
            room: room.as_str().to_owned(),
            count: 0,
        }
    }

    pub(crate) fn register_rpc(&self, handlers: &base::rpc::Handlers) {
        let table = self.clone();
        handlers.register(move |_, request: CountRequest| std::future::ready(Ok(table.find(&request))));
    }

    fn find(&self, request: &CountRequest) -> Vec<(String, u32)> {
        let counts = self.0.lock();
        match request {
            CountRequest::ForRooms(rooms) => {
                let requested = rooms.iter().take(MAX_ROOMS);
                requested
                    .filter_map(|room| Some((room.clone(), *counts.get(room)?)))
                    .collect()
            }
            CountRequest::Largest(max) => {
                let rooms = counts.iter().map(|(room, count)| (room.clone(), *count));
                keep_largest(rooms.collect(), *max)
            }
        }
    }
}

impl CountHandle {
    /// Updates the room's count. A count of zero removes the room from the table.
    pub(crate) fn set(&mut self, count: usize) {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        if count == self.count {
            return;
        }
        self.count = count;
        let mut counts = self.table.0.lock();
        if count == 0 {
            counts.remove(&self.room);
        } else {
            counts.insert(self.room.clone(), count);
        }
    }
}

impl Drop for CountHandle {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Rooms {
    /// Returns the number of non-empty rooms that this node owns and their total number of occupants.
    #[must_use]
    pub fn local_counts(&self) -> (usize, u64) {
        let counts = self.count_table().0.lock();
        (counts.len(), counts.values().copied().map(u64::from).sum())
    }

    /// Queries the cluster for the occupant counts of up to 5,000 `rooms`.
    pub async fn count_occupants(&self, cx: &Context, rooms: Vec<String>) -> OccupantCounts {
        self.query_cluster(cx, CountRequest::ForRooms(rooms), MAX_ROOMS).await
    }

    /// Queries the cluster for the `max` rooms with the most occupants. `max` is capped at 5,000.
    pub async fn largest_rooms(&self, cx: &Context, max: usize) -> OccupantCounts {
        self.query_cluster(cx, CountRequest::Largest(max), max).await
    }

    async fn query_cluster(&self, cx: &Context, request: CountRequest, max: usize) -> OccupantCounts {
        let mut rooms = self.count_table().find(&request);
        let responses = cx.call_peers(&request, RESPONSE_TIMEOUT).await;
        let is_complete = responses.iter().all(Option::is_some);
        rooms.extend(responses.into_iter().flatten().flatten());
        OccupantCounts {
            rooms: keep_largest(rooms, max),
            is_complete,
        }
    }
}

/// Returns the top `max` rooms, sorted by descending occupant count and then by JID.
fn keep_largest(mut rooms: Vec<(String, u32)>, max: usize) -> Vec<(String, u32)> {
    rooms.sort_unstable();
    // A room that has just moved may be counted by two nodes.
    rooms.dedup_by(|(one, _), (other, _)| one == other);
    rooms.sort_by_key(|(_, count)| Reverse(*count));
    rooms.truncate(max.min(MAX_ROOMS));
    rooms
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn format_counts(table: &CountTable, request: &CountRequest) -> String {
        let rooms = table.find(request);
        let rooms = rooms.iter().map(|(room, count)| format!("{room} {count}"));
        rooms.collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn only_running_non_empty_rooms_are_counted() {
        let table = CountTable::default();
        let [mut heath, mut coven] =
            ["heath@rooms.example", "coven@rooms.example"].map(|room| table.entry(&room.parse().unwrap()));
        heath.set(2);
        coven.set(3);
        assert_eq!(
            format_counts(&table, &CountRequest::Largest(5)),
            "coven@rooms.example 3, heath@rooms.example 2"
        );
        assert_eq!(
            format_counts(&table, &CountRequest::Largest(1)),
            "coven@rooms.example 3"
        );
        coven.set(0);
        let request_for = |room: &str| CountRequest::ForRooms(vec![room.to_owned()]);
        assert_eq!(format_counts(&table, &request_for("coven@rooms.example")), "");
        assert_eq!(
            format_counts(&table, &request_for("heath@rooms.example")),
            "heath@rooms.example 2"
        );
        drop(heath);
        assert_eq!(format_counts(&table, &CountRequest::Largest(5)), "");
    }

    #[test]
    fn room_counted_by_two_nodes_appears_once() {
        let room = |name: &str, count| (name.to_owned(), count);
        let rooms = vec![room("b", 2), room("a", 2), room("b", 9), room("c", 5)];
        assert_eq!(keep_largest(rooms, 9), [room("c", 5), room("a", 2), room("b", 2)]);
    }
}
