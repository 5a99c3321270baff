//! Keeps a join from overtaking stanzas that are still in flight from the same full JID's previous visit.
//!
//! A relay routes by full JID, so its stanzas can reach a session on another node, even a successor of the one that
//! joined. While the JID is in the room, a [move](crate::session_transfer) orders the two relays. The room briefly
//! remembers the last relay of a JID that has left, so that a join through another node can wait in the same way.
//!
//! A relay that was forwarding to such a JID also remembers it, and reports it to the next owner.

use std::{collections::VecDeque, time::Duration};

use protocol::Jid;
use tokio::time::Instant;

use super::Room;
use crate::{
    durable_occupancy::is_remote,
    record::Record,
    state::RoomState,
    wire::{MoveCause, Payload, SessionMove},
};

/// Time after which a live node is assumed to have delivered a stanza.
const RETENTION: Duration = Duration::from_secs(30);
/// Maximum number of routes per room. The oldest is evicted first.
const MAX_ROUTES: usize = 1000;

/// The last nodes to serve the sessions that have recently moved or left, oldest first.
#[derive(Default)]
pub(crate) struct RecentRoutes(VecDeque<Route>);

struct Route {
    session: Jid,
    node: u64,
    expires_at: Instant,
}

impl RecentRoutes {
    pub(crate) fn record(&mut self, session: &Jid, node: u64) {
        let now = Instant::now();
        while self.0.len() >= MAX_ROUTES || self.0.front().is_some_and(|route| route.expires_at <= now) {
            self.0.pop_front();
        }
        self.0.push_back(Route {
            session: session.clone(),
            node,
            expires_at: now + RETENTION,
        });
    }

    pub(super) fn last_node(&self, session: &Jid) -> Option<u64> {
        let route = self.0.iter().rfind(|route| route.session == *session)?;
        (route.expires_at > Instant::now()).then_some(route.node)
    }

    /// Returns the sessions whose routes have not expired, newest first.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = &Jid> {
        let routes = self.0.iter().rev();
        routes
            .take_while(|route| route.expires_at > Instant::now())
            .map(|route| &route.session)
    }

    pub(crate) fn forget(&mut self, session: &Jid) {
        self.0.retain(|route| route.session != *session);
    }
}

impl Room {
    /// Records the local users' sessions that have moved or left since `before`.
    pub(super) fn record_routes(&mut self, before: &RoomState) {
        if self.cx.is_standalone() {
            return;
        }
        for (previous, _) in self.state.occupants.changes_since(&before.occupants) {
            for session in previous.iter().flat_map(|occupant| &occupant.sessions) {
                let node = self.state.occupants.session_node(&session.jid);
                if node != Some(session.node) && !is_remote(&self.cx, &session.jid) {
                    self.recent_routes.record(&session.jid, node.unwrap_or(session.node));
                }
            }
        }
    }

    /// Records the sessions in a node's `record` that are no longer in the room, and are about to be told so through it.
    pub(super) fn record_removal_routes(&mut self, node: u64, record: &Record) {
        for session in record.sessions.keys() {
            let is_removed = self.state.occupants.by_session(session).is_none() && !is_remote(&self.cx, session);
            // A join waits for only one relay, so keep that of a later visit.
            let last_node = self.recent_routes.last_node(session);
            if is_removed && last_node.is_none_or(|last_node| !self.is_alive(last_node)) {
                self.recent_routes.record(session, node);
            }
        }
    }

    /// Makes the relay on `node` buffer a joining session's stanzas until its previous relay has delivered everything.
    pub(super) fn order_after_previous_visit(&mut self, session: &Jid, node: u64) {
        let Some(from) = self.recent_routes.last_node(session) else {
            return;
        };
        if from == node || !self.is_alive(from) {
            return;
        }

        let moved = SessionMove {
            id: self.cx.storage().log().next_id(),
            session: session.clone(),
            from,
            to: node,
            cause: MoveCause::NewVisit,
            has_gap: false,
        };
        self.send(node, Payload::Moved(moved.clone()));
        self.send(from, Payload::MovedAway(moved));
        self.recent_routes.record(session, node);
    }
}
