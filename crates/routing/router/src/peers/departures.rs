//! Remote sessions that the session directory has recently stopped listing as available.
//!
//! A directory update can overtake the frame with the unavailable presence. If the session's node then fails, the frame
//! is lost, and the directory no longer shows that local users still see the session. Its last available entry is
//! therefore kept here for a while.
//!
//! A node without viewers of the session never gets the frame, so records are bounded by age and number.

use std::{collections::HashMap, sync::Arc, time::Duration};

use protocol::Jid;
use tokio::time::Instant;

use super::SessionEntry;

/// Must exceed the time that the cluster needs to declare a node dead.
const RETENTION: Duration = Duration::from_secs(300);
/// Maximum number of records per shard. The oldest is evicted first.
const DEPARTURES_MAX: usize = 128;

/// The latest departure of each full JID in one shard.
#[derive(Default)]
pub(super) struct Departures(HashMap<Jid, Departure>);

struct Departure {
    entry: Arc<SessionEntry>,
    recorded_at: Instant,
    /// Whether the latest presence frame was unavailable. A delayed available frame can revert this.
    is_announced: bool,
}

impl Departures {
    /// Records an entry that was removed or replaced by an unavailable one, if it was available.
    pub(super) fn record(&mut self, entry: &Arc<SessionEntry>, is_announced: bool) {
        if entry.priority.is_none() {
            return;
        }

        if self.0.len() >= DEPARTURES_MAX {
            let oldest = self.0.values().min_by_key(|departure| departure.recorded_at);
            if let Some(jid) = oldest.map(|departure| departure.entry.jid.clone()) {
                self.remove(&jid);
            }
        }
        let departure = Departure {
            entry: Arc::clone(entry),
            recorded_at: Instant::now(),
            is_announced,
        };
        self.0.insert(entry.jid.clone(), departure);
    }

    pub(super) fn remove(&mut self, full: &Jid) {
        self.0.remove(full);
    }

    pub(super) fn set_announced(&mut self, full: &Jid, node: u64, is_announced: bool) {
        if let Some(departure) = self.0.get_mut(full)
            && departure.entry.node == node
        {
            departure.is_announced = is_announced;
        }
    }

    /// Removes the records of lost nodes, and returns the recent ones whose unavailable presence has not arrived.
    pub(super) fn take_unannounced(&mut self, is_gone: impl Fn(u64) -> bool) -> Vec<Arc<SessionEntry>> {
        self.0
            .extract_if(|_, departure| is_gone(departure.entry.node))
            .filter(|(_, departure)| !departure.is_announced && departure.recorded_at.elapsed() < RETENTION)
            .map(|(_, departure)| departure.entry)
            .collect()
    }
}
