//! Remembers remote sessions that recently ended or became unavailable, in case their unavailable presence is lost.
//!
//! A peer reports such a *departure* in two ways: by updating the cluster's session directory, and by sending a frame
//! with the unavailable presence. If the update arrives first and the peer then fails, the frame is lost. Local users
//! would keep seeing the session as available, and the directory would no longer have an entry to announce as lost. The
//! session's last available entry is therefore kept here for a while.
//!
//! The frame is only sent to nodes whose users see the session's presence, so it may never arrive. Records are
//! therefore bounded by age and number.

use std::{collections::HashMap, sync::Arc, time::Duration};

use protocol::Jid;
use tokio::time::Instant;

use super::SessionEntry;

/// How long a departure is remembered. Must exceed the time that the cluster needs to declare a node dead.
const RETENTION: Duration = Duration::from_secs(300);
/// Maximum number of records per shard. The oldest is evicted first.
const MAX_DEPARTURES: usize = 128;

/// The latest departure of each full JID in one shard.
#[derive(Default)]
pub(super) struct Departures(HashMap<Jid, Departure>);

struct Departure {
    entry: Arc<SessionEntry>,
    recorded_at: Instant,
    /// Whether the latest presence received from the session was unavailable. A delayed available presence resets this.
    is_announced: bool,
}

impl Departures {
    /// Records the departure of a session, given its last entry. Does nothing if that entry was already unavailable.
    pub(super) fn record(&mut self, entry: &Arc<SessionEntry>, is_announced: bool) {
        if entry.priority.is_none() {
            return;
        }

        if self.0.len() >= MAX_DEPARTURES {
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
