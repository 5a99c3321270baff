//! Preserves stanza order when a session moves to another node through stream resumption (XEP-0198 §5).
//!
//! A room delivers its stanzas through a *relay* task on each occupant's node. When a session moves, its new node
//! immediately sends each of its rooms an *arrival*, an internal presence that makes the room switch to the new relay.
//! If the rooms waited for the client's next stanza instead, they would keep routing through the previous node, and the
//! client would miss messages if that node stopped.
//!
//! Room stanzas may still be in flight through the previous node at that point. To keep them from being overtaken, the
//! new node's relay buffers later stanzas until the previous node's relay confirms that it has delivered everything.
//! Without that confirmation the session may have a gap, so it is removed from the room with status 333.
//!
//! A relay reports a gap in its confirmation if it has withheld or discarded stanzas, unless the move begins a new
//! visit. The next relay then requests the removal at once, and passes the gap on if the session has moved again.
//! Staying silent would stall each later move and join of that JID for a timeout, even those of a new session.
//!
//! A new visit only waits so that the previous visit's stanzas cannot follow its own. It misses nothing if they are
//! lost, so it needs no confirmation from a node that has left the cluster. If that node was itself still waiting for
//! an even earlier relay, that relay's stanzas can arrive late.
//!
//! A session can leave and return before the first confirmation arrives. Each stay then has its own buffer, because the
//! stanzas in between are on another node.
//!
//! A busy room may handle an arrival when the session is already on a third node. Both relays then forward stanzas over
//! different links, so the confirmation follows the older stanzas through that third node.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use protocol::{Element, Jid, Kind, PresenceType, Stanza};
use router::{Context, JoinState, Session};
use storage::LogId;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    Rooms,
    service::Shared,
    session_id::SessionId,
    wire::{MoveCause, Payload, SessionMove},
};

/// Time to wait for the previous node to finish delivering.
pub(crate) const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between checks of whether the router has finished transferring a session.
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of stanzas buffered per session. An overflow has the same effect as a timeout.
const MAX_STANZAS: usize = 1000;
/// Maximum size of the stanzas buffered per session.
const MAX_BYTES: usize = 1 << 20;
/// Maximum number of confirmations kept for moves that this node has not heard of yet.
const MAX_EARLY_CONFIRMATIONS: usize = 1000;
/// Namespace of the markers that an arrival can carry.
const NS: &str = "urn:hearth:room";
const PERSISTED_MARKER: &str = "recorded";
const OCCUPANT_MARKER: &str = "occupant";
const JOINING_MARKER: &str = "joining";
const BOUND_MARKER: &str = "bound";
const DEPARTURE_MARKER: &str = "departing";
const YIELD_MARKER: &str = "yielded";

impl Rooms {
    /// Notifies a session's rooms that it has been stored in the database and now [survives its node](crate::durable_occupancy).
    pub(crate) async fn announce_persisted(&self, cx: &Context, session: &Session) {
        let payload = Element::new(PERSISTED_MARKER, NS);
        for room in self.joined_rooms(session) {
            cx.send(session_arrival(session, room).child(&payload)).await;
        }
    }

    /// Notifies a session's rooms that it is giving way to its copy on a peer. The copy has the same [`SessionId`] but
    /// its own position, so the relays must not forward to it as if the session had moved.
    pub(crate) fn announce_yield(&self, cx: &Context, session: &Session) {
        for room in self.joined_rooms(session) {
            let notice = arrival(&session.jid, room.clone()).child(&Element::new(YIELD_MARKER, NS));
            self.relays().notify_session_end(cx, &room, session, notice);
        }
    }

    /// Notifies a session's rooms that it has moved to this node.
    pub(crate) async fn announce_arrival(&self, cx: &Context, session: &Session) {
        let mut tracked = session.joined_rooms();
        // A session that was restored from the database rejoins its rooms by itself.
        tracked.retain(|joined| joined.standing != JoinState::Dropped && !session.is_hibernating());
        for room in self.joined_rooms(session) {
            let joined = tracked
                .iter()
                .find(|joined| joined.occupant.bare_str() == room.as_str());
            let mut stanza = session_arrival(session, room);
            if joined.is_some_and(|joined| joined.standing == JoinState::Entering) {
                stanza = stanza.child(&Element::new(JOINING_MARKER, NS));
            } else if let Some(nick) = joined.and_then(|joined| joined.occupant.resource()) {
                stanza = stanza.child(&Element::new(OCCUPANT_MARKER, NS).attr("nick", nick));
            }
            cx.send(stanza).await;
        }
    }
}

/// Builds an arrival with the session's ID.
fn session_arrival(session: &Session, room: Jid) -> Stanza {
    let bound_at = SessionId::of(session).0.to_string();
    arrival(&session.jid, room).child(&Element::new(BOUND_MARKER, NS).attr("at", bound_at.as_str()))
}

/// Builds an arrival: an internal stanza whose only effect is to update the sender's node in the room.
fn arrival(session: &Jid, room: Jid) -> Stanza {
    Stanza::presence(PresenceType::Probe).from(session.clone()).to(room)
}

/// Returns whether `stanza` only announces which node its sender is on.
pub(crate) fn is_arrival(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Presence(PresenceType::Probe)
}

/// Returns the session that an [arrival](is_arrival) announces.
pub(crate) fn arriving_session(stanza: &Stanza) -> Option<SessionId> {
    if !is_arrival(stanza) {
        return None;
    }
    stanza
        .find(BOUND_MARKER, NS)?
        .to_element()
        .get("at")?
        .parse()
        .ok()
        .map(SessionId)
}

/// Returns whether `stanza` is the [arrival](is_arrival) of a session whose join is unconfirmed.
pub(crate) fn is_joining(stanza: &Stanza) -> bool {
    is_arrival(stanza) && stanza.has(JOINING_MARKER, NS)
}

/// Returns the nickname under which the sender of an [arrival](is_arrival) believes it is in the room.
pub(crate) fn expected_nick(stanza: &Stanza) -> Option<String> {
    if !is_arrival(stanza) {
        return None;
    }
    stanza
        .find(OCCUPANT_MARKER, NS)?
        .to_element()
        .get("nick")
        .map(str::to_owned)
}

/// Returns whether an [arrival](is_arrival) marks its session as stored in the database.
pub(crate) fn marks_persisted(stanza: &Stanza) -> bool {
    stanza.has(PERSISTED_MARKER, NS)
}

/// Builds the stanza with which a stopping node asks the room's owner node to start serving an occupant from a remote
/// server.
pub(crate) fn departure(session: &Jid, room: &Jid) -> Stanza {
    arrival(session, room.clone()).child(&Element::new(DEPARTURE_MARKER, NS))
}

/// Returns whether `stanza` is a [`departure`].
pub(crate) fn is_departure(stanza: &Stanza) -> bool {
    is_arrival(stanza) && stanza.has(DEPARTURE_MARKER, NS)
}

/// Returns whether `stanza` [announces](Rooms::announce_yield) that its sender has given way to a copy.
pub(crate) fn is_yield(stanza: &Stanza) -> bool {
    is_arrival(stanza) && stanza.has(YIELD_MARKER, NS)
}

/// Tells a session's next relay that this one has delivered everything, by the same route as those stanzas.
pub(crate) fn confirm_delivery(cx: &Context, shared: &Arc<Shared>, room: &Jid, mut moved: SessionMove) {
    moved.has_gap &= moved.cause != MoveCause::NewVisit;
    match cx.session_node(&moved.session) {
        Some(node) if node != moved.to && node != cx.node() => {
            // If this fails, the session may have a gap, and the next relay times out.
            shared.send(cx, node, room, Payload::Forwarded(moved));
        }
        _ => confirm_when_queued(cx, shared, room, moved),
    }
}

/// Confirms a move once nothing can overtake the stanzas that this node has accepted for the session. While the router
/// is still transferring the session here, stanzas that are routed through its old node would.
pub(crate) fn confirm_when_queued(cx: &Context, shared: &Arc<Shared>, room: &Jid, moved: SessionMove) {
    let sessions = cx.local_sessions(&moved.session);
    let arriving = sessions
        .iter()
        .find(|session| session.jid == moved.session && session.inbox.is_receiving_transfer());
    let Some(session) = arriving.cloned() else {
        shared.send(cx, moved.to, room, Payload::Delivered(moved));
        return;
    };

    let cx = cx.clone();
    let shared = Arc::clone(shared);
    let room = room.clone();
    tokio::spawn(async move {
        let transferred = async {
            while session.inbox.is_receiving_transfer() && !session.has_ended() {
                sleep(TRANSFER_POLL_INTERVAL).await;
            }
        };
        if timeout(ARRIVAL_TIMEOUT, transferred).await.is_ok() {
            shared.send(&cx, moved.to, &room, Payload::Delivered(moved));
        }
    });
}

/// A relay's buffers for sessions that have just moved to this node.
#[derive(Default)]
pub(crate) struct ArrivalBuffers {
    /// One buffer per unconfirmed move, oldest first. No queue is empty.
    buffers: BTreeMap<Jid, VecDeque<Buffer>>,
    /// Moves that were confirmed before this node learned of them, or after it gave up on them, each with its
    /// [`SessionMove::has_gap`].
    early_confirmations: BTreeMap<LogId, bool>,
}

/// Stanzas held back during one of a session's stays on this node, oldest first.
struct Buffer {
    /// The move that began this stay.
    first_move: SessionMove,
    stanzas: Vec<Stanza>,
    bytes: usize,
    deadline: Instant,
    /// The move that ended this stay, which awaits this node's confirmation.
    next_move: Option<SessionMove>,
}

impl ArrivalBuffers {
    /// Starts buffering stanzas for a session. Returns `false` if its previous node has already finished delivering.
    pub(crate) fn begin(&mut self, moved: &SessionMove) -> bool {
        if self.early_confirmations.remove(&moved.id).is_some() {
            return false;
        }

        let deadline = Instant::now() + ARRIVAL_TIMEOUT;
        let buffers = self.buffers.entry(moved.session.clone()).or_default();
        match buffers.back_mut() {
            Some(buffer) if buffer.next_move.is_none() => {
                buffer.first_move = moved.clone();
                buffer.deadline = deadline;
            }
            _ => buffers.push_back(Buffer {
                first_move: moved.clone(),
                stanzas: Vec::new(),
                bytes: 0,
                deadline,
                next_move: None,
            }),
        }
        true
    }

    /// Returns whether the previous node has already reported a gap for a move that has yet to [begin](Self::begin).
    pub(crate) fn has_early_gap(&self, moved: &SessionMove) -> bool {
        self.early_confirmations.get(&moved.id) == Some(&true)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buffers.is_empty() && self.early_confirmations.is_empty()
    }

    pub(crate) fn contains(&self, session: &Jid) -> bool {
        self.buffers.contains_key(session)
    }

    /// Returns whether `moved` is its session's oldest unconfirmed move.
    pub(crate) fn is_awaiting(&self, moved: &SessionMove) -> bool {
        let oldest = self.buffers.get(&moved.session).and_then(VecDeque::front);
        oldest.is_some_and(|buffer| buffer.first_move.id == moved.id)
    }

    /// Returns a session's oldest unconfirmed move if it began a new visit, and its previous node is not in `members`.
    pub(crate) fn find_orphaned_visit(&self, members: &[u64]) -> Option<SessionMove> {
        let oldest = self.buffers.values().filter_map(VecDeque::front);
        oldest
            .map(|buffer| &buffer.first_move)
            .find(|moved| moved.cause == MoveCause::NewVisit && !members.contains(&moved.from))
            .cloned()
    }

    /// Returns whether the session's oldest unconfirmed move has timed out.
    pub(crate) fn is_overdue(&self, session: &Jid) -> bool {
        let oldest = self.buffers.get(session).and_then(VecDeque::front);
        oldest.is_some_and(|buffer| buffer.deadline <= Instant::now())
    }

    /// Records that a session has moved on. Returns `false` if this node is not buffering for it.
    pub(crate) fn defer_confirmation(&mut self, moved: &SessionMove) -> bool {
        let Some(buffer) = self.buffers.get_mut(&moved.session).and_then(VecDeque::back_mut) else {
            return false;
        };
        buffer.next_move = Some(moved.clone());
        true
    }

    /// Buffers `stanza`. Returns `false` if the session has no buffer, or its buffer is full.
    pub(crate) fn try_buffer(&mut self, session: &Jid, stanza: &Stanza) -> bool {
        let Some(buffers) = self.buffers.get_mut(session) else {
            return false;
        };
        let count: usize = buffers.iter().map(|buffer| buffer.stanzas.len()).sum();
        let bytes: usize = buffers.iter().map(|buffer| buffer.bytes).sum();
        if count >= MAX_STANZAS || bytes + stanza.size() > MAX_BYTES {
            return false;
        }

        let Some(buffer) = buffers.back_mut() else { return false };
        buffer.bytes += stanza.size();
        buffer.stanzas.push(stanza.clone());
        true
    }

    /// Confirms a move. Returns the stanzas that were waiting for it, and the move to confirm after delivering them.
    pub(crate) fn complete(&mut self, moved: &SessionMove) -> (Vec<Stanza>, Option<SessionMove>) {
        if self.is_awaiting(moved)
            && let Some(buffers) = self.buffers.get_mut(&moved.session)
            && let Some(oldest) = buffers.pop_front()
        {
            if buffers.is_empty() {
                self.buffers.remove(&moved.session);
            }
            return (oldest.stanzas, oldest.next_move);
        }

        if self.early_confirmations.len() >= MAX_EARLY_CONFIRMATIONS {
            self.early_confirmations.pop_first();
        }
        self.early_confirmations.insert(moved.id, moved.has_gap);
        (Vec::new(), None)
    }

    /// Drops the session's buffered stanzas that match `is_obsolete`.
    pub(crate) fn discard(&mut self, session: &Jid, is_obsolete: impl Fn(&Stanza) -> bool) {
        for buffer in self.buffers.get_mut(session).into_iter().flatten() {
            buffer.stanzas.retain(|stanza| !is_obsolete(stanza));
            buffer.bytes = buffer.stanzas.iter().map(Stanza::size).sum();
        }
    }

    /// Stops buffering for `session` and returns the buffered stanzas, and the moves that await confirmation.
    pub(crate) fn end(&mut self, session: &Jid) -> (Vec<Stanza>, Vec<SessionMove>) {
        let buffers = self.buffers.remove(session).unwrap_or_default();
        let next_moves = buffers.iter().filter_map(|buffer| buffer.next_move.clone()).collect();
        let stanzas = buffers.into_iter().flat_map(|buffer| buffer.stanzas).collect();
        (stanzas, next_moves)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::MessageType;

    use super::*;

    fn moved(session: &Jid, id: i64) -> SessionMove {
        SessionMove {
            id: LogId::from_raw(id),
            session: session.clone(),
            from: 2,
            to: 1,
            cause: MoveCause::Arrival,
            has_gap: false,
        }
    }

    #[test]
    fn stanzas_are_buffered_until_previous_node_finishes() {
        let carol: Jid = "carol@localhost/a".parse().unwrap();
        let dave: Jid = "dave@localhost/a".parse().unwrap();
        let stanza = Stanza::message(MessageType::Groupchat);
        let mut arrivals = ArrivalBuffers::default();
        assert!(arrivals.begin(&moved(&carol, 1)));
        assert!(arrivals.try_buffer(&carol, &stanza) && !arrivals.try_buffer(&dave, &stanza));
        assert_eq!(arrivals.complete(&moved(&carol, 1)).0.len(), 1);
        assert!(!arrivals.try_buffer(&carol, &stanza));

        // The move and the confirmation come from different nodes and may arrive in either order.
        assert!(arrivals.complete(&moved(&dave, 2)).0.is_empty());
        assert!(!arrivals.begin(&moved(&dave, 2)), "nothing is in flight");
        assert!(
            arrivals.begin(&moved(&dave, 3)),
            "a confirmation applies to only one move"
        );
        assert!(arrivals.end(&dave).0.is_empty());
    }

    #[test]
    fn late_confirmation_does_not_apply_to_the_next_move() {
        let carol: Jid = "carol@localhost/a".parse().unwrap();
        let mut arrivals = ArrivalBuffers::default();
        for id in 1..3 {
            assert!(arrivals.begin(&moved(&carol, id)));
            arrivals.end(&carol);
        }

        arrivals.complete(&moved(&carol, 1));
        assert!(arrivals.begin(&moved(&carol, 3)));
        arrivals.complete(&moved(&carol, 2));
        assert!(arrivals.contains(&carol));
    }

    #[test]
    fn each_stay_waits_for_its_own_confirmation() {
        let carol: Jid = "carol@localhost/a".parse().unwrap();
        let stanza = Stanza::message(MessageType::Groupchat);
        let mut arrivals = ArrivalBuffers::default();
        for id in [1, 3, 5] {
            assert!(arrivals.begin(&moved(&carol, id)));
            assert!(arrivals.try_buffer(&carol, &stanza));
            assert!(arrivals.defer_confirmation(&moved(&carol, id + 1)));
        }

        for id in [1, 3, 5] {
            let (stanzas, next_move) = arrivals.complete(&moved(&carol, id));
            assert_eq!(stanzas.len(), 1);
            assert_eq!(next_move, Some(moved(&carol, id + 1)));
        }
        assert!(arrivals.is_empty());
    }

    #[test]
    fn early_confirmation_keeps_its_gap() {
        let carol: Jid = "carol@localhost/a".parse().unwrap();
        for has_gap in [false, true] {
            let mut arrivals = ArrivalBuffers::default();
            arrivals.complete(&SessionMove {
                has_gap,
                ..moved(&carol, 1)
            });
            assert_eq!(arrivals.has_early_gap(&moved(&carol, 1)), has_gap);
            assert!(!arrivals.begin(&moved(&carol, 1)));
            assert!(arrivals.is_empty());
        }
    }

    #[test]
    fn abandoned_stays_return_their_deferred_moves() {
        let carol: Jid = "carol@localhost/a".parse().unwrap();
        let mut arrivals = ArrivalBuffers::default();
        for id in [1, 3] {
            assert!(arrivals.begin(&moved(&carol, id)));
            assert!(arrivals.defer_confirmation(&moved(&carol, id + 1)));
        }
        assert_eq!(arrivals.end(&carol).1, [moved(&carol, 2), moved(&carol, 4)]);
    }

    #[test]
    fn buffer_is_bounded() {
        let carol: Jid = "carol@localhost/a".parse().unwrap();
        let stanza = Stanza::message(MessageType::Groupchat);
        let mut arrivals = ArrivalBuffers::default();
        assert!(arrivals.begin(&moved(&carol, 1)));
        let results = std::iter::repeat_with(|| arrivals.try_buffer(&carol, &stanza)).take(MAX_STANZAS + 1);
        assert_eq!(results.filter(|is_buffered| *is_buffered).count(), MAX_STANZAS);
    }
}
