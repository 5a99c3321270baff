//! Detects the [gaps](Gap) of sessions that move between nodes.
//!
//! Each node notifies and repairs only its own sessions. A moving session misses both if its new node acts before it
//! arrives, and its old node after it has left.
//!
//! An old node can also record gaps and forward stanzas after the transfer has completed. Those are lost with it, so the
//! loss of a node resyncs every session that arrived shortly before it went silent. The session's origin is ignored,
//! because it may have moved more than once. A node that has [handed over](Gaps::hand_over) its gaps is exempt.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use parking_lot::Mutex;
use protocol::Jid;
use storage::AccountId;
use tokio::time::Instant;

use super::{Gap, Gaps};

/// A move and a fault that are at most this far apart are assumed to have overlapped.
const FAULT_WINDOW: Duration = Duration::from_secs(30);
/// How long frames are expected for a session that has left. Must exceed the time that a link can stall.
const LATE_FRAME_WINDOW: Duration = Duration::from_secs(120);
/// How long arrivals are remembered. Must exceed [`LATE_FRAME_WINDOW`] plus the time to declare a node dead.
const RETENTION: Duration = Duration::from_secs(1000);

/// Recent session transfers to and from this node.
#[derive(Default)]
pub(crate) struct Moves {
    last_fault: Mutex<Option<Instant>>,
    arrivals: Mutex<HashMap<(Jid, AccountId), Arrival>>,
    /// Keyed by bare JID.
    departures: Mutex<HashMap<Jid, Vec<Departure>>>,
}

struct Arrival {
    at: Instant,
    /// Whether [`Moves::on_fault`] has scheduled a resync.
    is_resynced: bool,
}

struct Departure {
    session: Jid,
    account: AccountId,
    /// Peers that may still send the session's notifications here.
    unaware: HashSet<u64>,
    at: Instant,
}

impl Moves {
    pub(crate) fn on_fault(&self, gaps: &Gaps) {
        *self.last_fault.lock() = Some(Instant::now());
        for ((session, account), arrival) in &mut *self.arrivals.lock() {
            if !arrival.is_resynced && arrival.at.elapsed() < FAULT_WINDOW {
                arrival.is_resynced = true;
                gaps.add(session, *account, [Gap::Unknown]);
            }
        }
    }

    /// Handles the loss of a peer whose frames may have been lost during the last `loss_window`.
    pub(super) fn on_node_lost(&self, gaps: &Gaps, loss_window: Duration) {
        self.resync_arrivals(gaps, loss_window.saturating_add(LATE_FRAME_WINDOW));
    }

    /// Handles the loss of all frames that were sent to this node's previous incarnation.
    pub(crate) fn on_rejoin(&self, gaps: &Gaps) {
        self.resync_arrivals(gaps, Duration::MAX);
    }

    fn resync_arrivals(&self, gaps: &Gaps, max_age: Duration) {
        *self.last_fault.lock() = Some(Instant::now());
        for ((session, account), arrival) in &*self.arrivals.lock() {
            if arrival.at.elapsed() < max_age {
                gaps.add(session, *account, [Gap::Unknown]);
            }
        }
    }

    pub(crate) fn has_recent_fault(&self) -> bool {
        self.last_fault.lock().is_some_and(|at| at.elapsed() < FAULT_WINDOW)
    }

    pub(crate) fn on_arrival(&self, session: &Jid, account: AccountId) {
        let arrival = Arrival {
            at: Instant::now(),
            is_resynced: false,
        };
        self.arrivals.lock().insert((session.clone(), account), arrival);
    }

    pub(crate) fn on_departure(&self, session: &Jid, account: AccountId, unaware: HashSet<u64>) {
        let departure = Departure {
            session: session.clone(),
            account,
            unaware,
            at: Instant::now(),
        };
        self.departures
            .lock()
            .entry(session.to_bare())
            .or_default()
            .push(departure);
    }

    /// Records that `node` has learned of the session's move.
    pub(crate) fn on_flushed(&self, node: u64, session: &str) {
        let Ok(session) = session.parse::<Jid>() else { return };
        let mut departures = self.departures.lock();
        for departure in departures.get_mut(session.bare_str()).into_iter().flatten() {
            if departure.session == session {
                departure.unaware.remove(&node);
            }
        }
    }

    /// Returns the account's sessions that have left, but that `node` still assumes to be here.
    pub(crate) fn missed_by(&self, node: u64, account: &str) -> Vec<(Jid, AccountId)> {
        let departures = self.departures.lock();
        let of_account = departures.get(account).into_iter().flatten();
        of_account
            .filter(|departure| departure.unaware.contains(&node))
            .map(|departure| (departure.session.clone(), departure.account))
            .collect()
    }

    pub(super) fn expire(&self) {
        self.arrivals
            .lock()
            .retain(|_, arrival| arrival.at.elapsed() < RETENTION);
        self.departures.lock().retain(|_, departures| {
            departures.retain(|departure| !departure.unaware.is_empty() && departure.at.elapsed() < LATE_FRAME_WINDOW);
            !departures.is_empty()
        });
    }
}
