//! Tracks the local and remote rooms that a session has joined (XEP-0045).
//!
//! A connected client notices when it has been dropped from a room and rejoins. A hibernating session, which stays
//! alive while its push-enabled device is disconnected, does this on the client's behalf. It also self-pings remote
//! rooms periodically (XEP-0410), in case the notification of its removal was lost.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    mem,
    num::NonZeroU64,
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use protocol::{
    Child, Condition, Element, ErrorType, IqType, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns,
    xep::{datetime, stanza_id::StanzaId},
};
use router::{ClusterState, Core, JoinState, JoinedRoom, Router, Session, TrustPolicy};
use serde::{Deserialize, Serialize};
use storage::{Clock, Storage, SystemClock};
use tokio::time::Instant;

use super::{backlog::is_droppable, hibernation_state, restore_rooms, room_buffer::admit_history};
use crate::Records;

/// Maximum number of rooms per session, matching the limit on directed presence recipients.
const MAX_ROOMS: usize = 1000;
/// Maximum size of the presence retained for rejoining one room. For a larger presence, only the room password is
/// retained.
const MAX_PRESENCE_BYTES: usize = 1024;
/// Maximum total size of the presence retained for all rooms.
const MAX_TOTAL_PRESENCE_BYTES: usize = 128 << 10;
/// Interval between self-pings to a remote room.
const PING_INTERVAL: Duration = Duration::from_secs(30 * 60);
/// Initial backoff for retrying a room. Doubles with each attempt, up to [`PING_INTERVAL`].
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// IQ ID for self-pings. The client gets a response only if it has resumed by then.
pub(super) const PING_ID: &str = "sleep-ping";
/// Session flag: [`JoinedRooms`] may miss a join that a room has confirmed. After the client leaves a room, its
/// messages may still be on their way, even to the session's next node. A kick or a rejection may cross a join that
/// succeeds. An adopted session's record may predate a confirmation.
pub(super) const UNTRACKED_JOINS_FLAG: &str = "untracked-joins";

/// The rooms that one session has joined or is joining.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct JoinedRooms(pub(super) Vec<JoinedRoom>);

/// A change in the session's occupancy, as reported by presence from the room.
#[derive(Debug, PartialEq, Eq)]
enum RoomEvent {
    Joined,
    /// The session created the room by joining it.
    Created,
    /// The session was removed due to a technical problem or a service shutdown (XEP-0045 §15.6).
    Dropped,
    /// The session left, was kicked or banned, or the room was destroyed.
    Left,
    /// The room permanently rejected the session's presence.
    Rejected,
}

impl RoomEvent {
    fn from_presence(presence: &Stanza) -> Option<Self> {
        if let Some(error) = StanzaError::from_stanza(presence) {
            // `conflict` is temporary, because the occupant holding the nickname may leave.
            let is_temporary = error.kind == ErrorType::Wait
                || is_unreachable(&error)
                || matches!(error.condition, Condition::ServiceUnavailable | Condition::Conflict);
            return (!is_temporary).then_some(Self::Rejected);
        }

        // Fast path: most presence is about other occupants, so look for status code 110 before parsing.
        let x = presence.find("x", ns::MUC_USER);
        let x = x.filter(|x| x.bytes().windows(3).any(|digits| digits == b"110"))?;
        let x = x.to_element();
        let has_status = |code| x.elements().any(|status| status.get("code") == Some(code));
        // Status codes: 110 self-presence, 201 room created, 303 nickname change, 332 service shutdown, 333 removal due
        // to a technical problem.
        match presence.kind {
            _ if !has_status("110") || has_status("303") => None,
            Kind::Presence(PresenceType::Available) if has_status("201") => Some(Self::Created),
            Kind::Presence(PresenceType::Available) => Some(Self::Joined),
            _ if has_status("332") || has_status("333") => Some(Self::Dropped),
            _ => Some(Self::Left),
        }
    }
}

fn is_unreachable(error: &StanzaError) -> bool {
    matches!(
        error.condition,
        Condition::RemoteServerNotFound | Condition::RemoteServerTimeout | Condition::InternalServerError
    )
}

impl JoinedRooms {
    /// Looks up a room by its JID, ignoring any nickname.
    pub(super) fn find(&mut self, jid: &Jid) -> Option<&mut JoinedRoom> {
        let mut rooms = self.0.iter_mut();
        rooms.find(|room| room.occupant.bare_str() == jid.bare_str())
    }

    /// Returns whether the room has confirmed that the session is an occupant.
    pub(super) fn is_occupant(&self, jid: &Jid) -> bool {
        let mut rooms = self.0.iter();
        rooms.any(|room| room.occupant.bare_str() == jid.bare_str() && room.standing == JoinState::Occupant)
    }

    fn remove(&mut self, jid: &Jid) {
        self.0.retain(|room| room.occupant.bare_str() != jid.bare_str());
    }

    /// Updates the room list for a presence sent by the client.
    fn on_presence_sent(&mut self, presence: &Stanza) {
        match (presence.kind, &presence.to) {
            (Kind::Presence(PresenceType::Unavailable), None) => self.0 = Vec::new(),
            (Kind::Presence(PresenceType::Unavailable), Some(to)) => self.remove(to),
            (Kind::Presence(PresenceType::Available), Some(to)) if !to.is_bare() => {
                let is_join = presence.has("x", ns::MUC);
                if is_join && self.find(to).is_none() && self.0.len() < MAX_ROOMS {
                    self.0.reserve_exact(1);
                    self.0.push(JoinedRoom::new(to.clone()));
                }
                let retained_children = self.0.iter().flat_map(|room| &room.presence);
                let has_space =
                    retained_children.map(|child| child.bytes().len()).sum::<usize>() < MAX_TOTAL_PRESENCE_BYTES;
                if has_space && let Some(room) = self.find(to) {
                    room.set_presence(presence);
                }
            }
            _ => {}
        }
    }

    /// Applies an event from a room. If a rejoin accidentally re-created the room, returns the occupant JID so that the
    /// caller can leave it.
    fn apply_event(&mut self, from: &Jid, event: &RoomEvent, is_hibernating: bool) -> Option<Jid> {
        let room = self.find(from)?;
        match (event, room.standing) {
            (RoomEvent::Created, JoinState::Occupant | JoinState::Dropped) if is_hibernating => {
                self.remove(from);
                return Some(from.clone());
            }
            (RoomEvent::Joined | RoomEvent::Created, _) if !from.is_bare() => {
                (room.occupant, room.standing) = (from.clone(), JoinState::Occupant);
                room.next_attempt_at = Some(Instant::now() + PING_INTERVAL);
            }
            (RoomEvent::Dropped, join_state) => {
                if !is_hibernating && join_state != JoinState::Dropped {
                    room.complete_until = SystemClock.now();
                }
                room.set_dropped();
            }
            // An error sent to a current occupant might just be a rejected nickname change. A departure that arrives
            // while the session is joining refers to an earlier visit, or to a previous session with the same full JID.
            (RoomEvent::Rejected, JoinState::Occupant)
            | (RoomEvent::Left, JoinState::Entering)
            | (RoomEvent::Joined | RoomEvent::Created, _) => {}
            (RoomEvent::Left | RoomEvent::Rejected, _) => self.remove(from),
        }
        None
    }

    /// Handles the response to a self-ping (XEP-0410 §3.2).
    pub(super) fn on_ping_response(&mut self, response: &Stanza) {
        let room = response.from.as_ref().and_then(|from| self.find(from));
        let Some(room) = room.filter(|room| room.standing == JoinState::Occupant) else {
            return;
        };
        // These errors mean that the room forwarded the ping to a client, so the session is still an occupant.
        let is_from_client = |error: &StanzaError| {
            matches!(
                error.condition,
                Condition::ServiceUnavailable | Condition::FeatureNotImplemented
            )
        };
        match StanzaError::from_stanza(response).filter(|error| !is_from_client(error)) {
            None => (room.attempts, room.next_attempt_at) = (0, Some(Instant::now() + PING_INTERVAL)),
            Some(error) if is_unreachable(&error) || error.kind == ErrorType::Wait => {}
            Some(_) => {
                room.attempts = 0;
                room.set_dropped();
            }
        }
    }

    /// Starts monitoring the rooms. The session is known to have all of their messages up to `complete_until`.
    pub(super) fn start_monitoring(&mut self, complete_until: Timestamp) {
        for room in &mut self.0 {
            (room.attempts, room.next_attempt_at) = (0, Some(Instant::now() + PING_INTERVAL));
            match room.standing {
                JoinState::Dropped => room.set_dropped(),
                JoinState::Occupant | JoinState::Entering => room.complete_until = complete_until,
            }
        }
    }

    /// Schedules rejoins to fetch the messages that the session missed between its previous node going down and this
    /// node restoring it.
    ///
    /// If the previous node shut down gracefully, remote rooms are only pinged. A room that tried to deliver a message
    /// in the meantime will have removed the session, which the ping reveals. For local rooms, history from before
    /// `local_since` is not requested, because the session cannot have missed any.
    pub(super) fn schedule_catch_up(
        &mut self,
        was_graceful: bool,
        is_local: impl Fn(&Jid) -> bool,
        local_since: Timestamp,
    ) {
        for room in self.0.iter_mut().filter(|room| room.standing == JoinState::Occupant) {
            room.next_attempt_at = Some(Instant::now());
            if is_local(&room.occupant) {
                room.complete_until = room.complete_until.max(local_since);
            }
            if !was_graceful || is_local(&room.occupant) {
                room.set_dropped();
            }
        }
    }

    /// Returns when the next ping or rejoin is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.iter().filter_map(|room| room.next_attempt_at).min()
    }

    /// Returns whether the session needs to rejoin any room.
    pub(super) fn needs_rejoin(&self) -> bool {
        self.0.iter().any(|room| room.standing == JoinState::Dropped)
    }

    /// Returns the pings and joins that are due, and schedules their retries. The caller sets `from`.
    pub(super) fn take_due(&mut self, is_local: impl Fn(&Jid) -> bool) -> Vec<Stanza> {
        let now = Instant::now();
        let mut stanzas = Vec::new();
        for room in &mut self.0 {
            if room.next_attempt_at.take_if(|due| *due <= now).is_none() {
                continue;
            }
            stanzas.push(match room.standing {
                JoinState::Dropped => room.join_presence(),
                JoinState::Occupant if !is_local(&room.occupant) => room.ping(),
                JoinState::Occupant | JoinState::Entering => continue,
            });
            room.is_rejoin_pending = room.standing == JoinState::Dropped;
            room.attempts = room.attempts.saturating_add(1);
            room.next_attempt_at = Some(now + room.retry_delay());
        }
        stanzas
    }
}

/// Extension methods for keeping a session joined to a room.
trait Rejoin {
    fn new(occupant: Jid) -> Self;
    fn set_presence(&mut self, presence: &Stanza);
    fn set_dropped(&mut self);
    fn retry_delay(&self) -> Duration;
    fn ping(&self) -> Stanza;
    fn join_presence(&self) -> Stanza;
}

impl Rejoin for JoinedRoom {
    fn new(occupant: Jid) -> Self {
        Self {
            occupant,
            presence: Box::default(),
            standing: JoinState::Entering,
            occupant_id: None,
            has_archive: None,
            is_non_anonymous: false,
            strangers: Box::default(),
            complete_until: Timestamp::UNIX_EPOCH,
            next_attempt_at: None,
            attempts: 0,
            is_rejoin_pending: false,
        }
    }

    fn set_presence(&mut self, presence: &Stanza) {
        let is_join = |child: &&Child| child.is("x", ns::MUC);
        let join = presence.children.iter().chain(&self.presence).find(is_join);
        let is_needed = |join: &Child| join.to_element().elements().any(is_repeated_on_rejoin);
        let join = join.filter(|join| join.bytes().len() <= MAX_PRESENCE_BYTES && is_needed(join));
        let is_small = presence.size() <= MAX_PRESENCE_BYTES;
        let others = presence.children.iter().filter(|child| is_small && !is_join(child));
        self.presence = others.chain(join).cloned().collect();
    }

    fn set_dropped(&mut self) {
        self.standing = JoinState::Dropped;
        self.next_attempt_at = Some(Instant::now() + self.retry_delay());
    }

    fn retry_delay(&self) -> Duration {
        match self.attempts.checked_sub(1) {
            None => Duration::ZERO,
            Some(doublings) => (RETRY_DELAY * 2_u32.pow(doublings.min(16).into())).min(PING_INTERVAL),
        }
    }

    fn ping(&self) -> Stanza {
        let ping = Stanza::iq(IqType::Get).id(PING_ID).to(self.occupant.clone());
        ping.child(&Element::new("ping", ns::PING))
    }

    /// Builds a presence that rejoins the room and requests the history that the session missed.
    fn join_presence(&self) -> Stanza {
        let mut join = Stanza::presence(PresenceType::Available).to(self.occupant.clone());
        let (muc_elements, others): (Vec<_>, Vec<_>) = self.presence.iter().partition(|child| child.is("x", ns::MUC));
        join.children.extend(others.into_iter().cloned());
        let muc = muc_elements.first().map(|x| x.to_element());
        let options = muc.iter().flat_map(Element::elements);
        let options = options.filter(|option| is_repeated_on_rejoin(option));
        // Drop the attributes, because the affiliations version that the client named is outdated by now.
        let options = options.map(|option| Element {
            attributes: Vec::new(),
            ..option.clone()
        });
        let history = Element::new("history", ns::MUC).attr("since", datetime::format(self.complete_until));
        join.child(&Element::new("x", ns::MUC).children_from(options).child(history))
    }
}

/// Returns whether a child of the MUC `<x/>` element is the password or a request for affiliation updates (XEP-0463).
fn is_repeated_on_rejoin(option: &Element) -> bool {
    option.is("password", ns::MUC) || option.is("mav", "urn:xmpp:muc:affiliations:1")
}

/// Tracks each session's rooms and delivers the room messages that were buffered for its device.
pub(crate) struct RoomTracker {
    pub(super) storage: Storage,
    cluster_state: Arc<ClusterState>,
    pub(super) trust_policy: Arc<TrustPolicy>,
    pub(super) records: Arc<Records>,
}

impl RoomTracker {
    pub(crate) fn new(core: &Core, records: &Arc<Records>) -> Self {
        Self {
            storage: core.storage.clone(),
            cluster_state: core.cluster_state.clone(),
            trust_policy: core.trust_policy.clone(),
            records: records.clone(),
        }
    }

    /// Tracks a client's outbound presence. Called before the presence is routed.
    pub(crate) fn on_presence_sending(&self, session: &Session, presence: &Stanza) {
        let mut state = hibernation_state(session).lock();
        update_rooms(session, &mut state.rooms, |rooms| rooms.on_presence_sent(presence));
    }

    /// Stops tracking a pending join whose presence was rejected.
    pub(crate) fn on_presence_rejected(&self, session: &Session, presence: &Stanza) {
        let rooms = &mut hibernation_state(session).lock().rooms;
        if let Some(to) = presence.to.as_ref().filter(|to| !rooms.is_occupant(to)) {
            update_rooms(session, rooms, |rooms| rooms.remove(to));
        }
    }

    /// Handles presence addressed to the session's full JID, which may report that it has joined or left a room.
    /// Returns `true` if this completes a join requested by the client.
    pub(crate) fn on_room_presence(&self, router: &Arc<Router>, session: &Arc<Session>, presence: &Stanza) -> bool {
        let (Some(from), Some(event)) = (&presence.from, RoomEvent::from_presence(presence)) else {
            return false;
        };

        let is_hibernating = session.is_hibernating();
        let mut state = hibernation_state(session).lock();
        let snapshot = |room: &mut JoinedRoom| (room.occupant.clone(), room.standing);
        let before = state.rooms.find(from).map(snapshot);
        let occupant_to_leave = update_rooms(session, &mut state.rooms, |rooms| {
            rooms.apply_event(from, &event, is_hibernating)
        });
        if matches!(event, RoomEvent::Joined | RoomEvent::Created)
            && let Some(room) = state.rooms.find(from)
        {
            room.occupant_id = occupant_id(presence);
            state.transferred_rooms.remove(&from.to_bare());
        }
        let is_first_attempt = state.rooms.find(from).is_some_and(|room| room.attempts == 0);
        let is_rejoin_response = (state.rooms.find(from)).is_some_and(|room| mem::take(&mut room.is_rejoin_pending));
        let after = state.rooms.find(from).map(snapshot);
        drop(state);

        // Write the session's database record only for certain transitions, so that a room cannot trigger an endless
        // series of writes.
        let (has_joined, must_write) = match (&before, &after) {
            _ if before == after => (false, false),
            (_, None) | (None, _) => (false, true),
            (Some((_, JoinState::Entering)), Some((_, join_state))) => (*join_state == JoinState::Occupant, true),
            (_, Some((_, JoinState::Dropped))) => (false, is_hibernating && is_first_attempt),
            (Some((_, JoinState::Dropped)), _) => (false, is_rejoin_response),
            (_, Some((occupant, _))) => (false, session.has_directed(occupant)),
        };

        if let Some(occupant) = occupant_to_leave {
            session.remove_directed_presence(&occupant);
            let leave_presence = Stanza::presence(PresenceType::Unavailable).from(session.jid.clone());
            let router = router.clone();
            self.cluster_state
                .spawn(async move { router.route(leave_presence.to(occupant)).await });
        }
        if must_write {
            self.records.update_record(router, session);
        }
        has_joined
    }

    /// Completes a join whose confirmation reached the session's old node during a transfer. Removals are deferred,
    /// because that node also forwards presence that it has already applied, such as the end of an earlier visit.
    pub(crate) fn on_transferred_presence(&self, router: &Arc<Router>, session: &Arc<Session>, presence: &Stanza) {
        let Some(from) = &presence.from else { return };
        if let Some(removal) = hibernation_state(session)
            .lock()
            .transferred_rooms
            .get_mut(&from.to_bare())
        {
            match RoomEvent::from_presence(presence) {
                Some(RoomEvent::Left | RoomEvent::Dropped) => *removal = Some(presence.clone()),
                Some(RoomEvent::Joined | RoomEvent::Created) => *removal = None,
                Some(RoomEvent::Rejected) | None => {}
            }
        }

        let join_state = hibernation_state(session)
            .lock()
            .rooms
            .find(from)
            .map(|room| room.standing);
        if join_state == Some(JoinState::Entering) && presence.kind == Kind::Presence(PresenceType::Available) {
            self.on_room_presence(router, session, presence);
        }
    }

    /// Applies the forwarded removals that no later join has superseded.
    pub(crate) fn apply_transferred_removals(&self, router: &Arc<Router>, session: &Arc<Session>) {
        let rooms = mem::take(&mut hibernation_state(session).lock().transferred_rooms);
        for removal in rooms.into_values().flatten() {
            self.on_room_presence(router, session, &removal);
        }
    }

    /// Returns whether to deliver a stanza that is not stored in the account's message log. Filters out a predecessor's
    /// room messages, duplicate room history and, if a push-enabled client has fallen behind, typing notifications and
    /// read markers from rooms.
    pub(crate) fn should_deliver(&self, session: &Session, stanza: &Stanza) -> bool {
        if self.is_for_predecessor(session, stanza) {
            return false;
        }

        self.track_room_viewers(session, stanza);
        // Judge by the inbox rather than the connection state, because a phone's connection may be dead long before the
        // server notices.
        let is_behind = session.has_push() && !session.inbox.is_nearly_empty(stanza.size());
        if is_behind && is_droppable(stanza) {
            return false;
        }
        admit_history(session, stanza)
    }

    /// Returns whether `stanza` is a local room's message for an earlier session with the same full JID.
    ///
    /// A room confirms a join before it sends any message (XEP-0045 §7.1). One that arrives earlier was routed for
    /// another session, so it can be out of order or follow a gap, and its stanza ID would mislead the client's catch-up.
    fn is_for_predecessor(&self, session: &Session, stanza: &Stanza) -> bool {
        let (Kind::Message(MessageType::Groupchat), Some(from)) = (stanza.kind, &stanza.from) else {
            return false;
        };
        // During a move, the confirmation may be on its way to the new node. Check this first, because the end of the
        // transfer implies that it has been applied.
        if !self.trust_policy.is_relay(from) || session.has_moved() || session.inbox.is_receiving_transfer() {
            return false;
        }

        let standing = hibernation_state(session)
            .lock()
            .rooms
            .find(from)
            .map(|room| room.standing);
        let may_have_joined = match standing {
            Some(JoinState::Occupant | JoinState::Dropped) => true,
            Some(JoinState::Entering) => false,
            // A join is not tracked if the list is full.
            None => session
                .directed_recipients()
                .iter()
                .any(|to| to.bare_str() == from.bare_str()),
        };
        !may_have_joined && !session.has_flag(UNTRACKED_JOINS_FLAG) && StanzaId::find(stanza, &from.to_bare()).is_some()
    }

    /// Restores the rooms of a session that has moved to this node.
    pub(crate) fn adopt_rooms(&self, session: &Session, rooms: Vec<JoinedRoom>) {
        let occupied = rooms.iter().filter(|room| room.standing == JoinState::Occupant);
        hibernation_state(session).lock().transferred_rooms =
            occupied.map(|room| (room.occupant.to_bare(), None)).collect();
        restore_rooms(session, JoinedRooms(rooms));
    }
}

/// Applies `change` to the session's `rooms`, and sets [`UNTRACKED_JOINS_FLAG`] if it removes one. The caller holds the
/// lock, so whoever misses the room also sees the flag.
fn update_rooms<T>(session: &Session, rooms: &mut JoinedRooms, change: impl FnOnce(&mut JoinedRooms) -> T) -> T {
    let room_count = rooms.0.len();
    let result = change(rooms);
    if rooms.0.len() < room_count {
        session.set_flag(UNTRACKED_JOINS_FLAG);
    }
    result
}

/// Hashes the occupant ID in a room's stanza, consistently across nodes.
fn occupant_id(stanza: &Stanza) -> Option<NonZeroU64> {
    let id = stanza.find("occupant-id", ns::OCCUPANT_ID)?.attr("id")?;
    NonZeroU64::new(BuildHasherDefault::<DefaultHasher>::default().hash_one(id))
}

/// Returns whether the session has joined or is joining the given room.
pub(crate) fn is_in_room(session: &Session, jid: &Jid) -> bool {
    hibernation_state(session).lock().rooms.find(jid).is_some()
}

/// Returns whether the session's user sent a room message, either under this session's nickname or under a different
/// one from another client.
pub(crate) fn is_author_of(session: &Session, message: &Stanza) -> bool {
    let Some(from) = &message.from else { return false };
    let mut state = hibernation_state(session).lock();
    state.rooms.find(from).is_some_and(|room| {
        room.occupant == *from || room.occupant_id.is_some() && room.occupant_id == occupant_id(message)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const OCCUPANT: &str = "team@muc.example/ben";

    fn parse(xml: &str) -> Stanza {
        Stanza::parse(xml.as_bytes()).unwrap()
    }

    fn error(name: &str, kind: &str, condition: &str) -> Stanza {
        let error = format!(
            "<error type='{kind}'><{condition} xmlns='{}'/></error>",
            ns::STANZA_ERRORS
        );
        parse(&format!(
            "<{name} id='1' type='error' from='{OCCUPANT}'>{error}</{name}>"
        ))
    }

    /// Returns the state of a hibernating session that has joined one remote room.
    fn joined_rooms() -> JoinedRooms {
        let mut rooms = JoinedRooms::default();
        let x = format!(
            "<x xmlns='{}'><password>p</password><history maxchars='0'/></x>",
            ns::MUC
        );
        rooms.on_presence_sent(&parse(&format!("<presence to='{OCCUPANT}'>{x}</presence>")));
        rooms.apply_event(&OCCUPANT.parse().unwrap(), &RoomEvent::Joined, false);
        rooms.start_monitoring(Timestamp::constant(1, 0));
        rooms
    }

    /// Waits until the next stanza is due, and returns it along with the elapsed seconds.
    async fn next_due_stanza(rooms: &mut JoinedRooms) -> (Stanza, u64) {
        let start = Instant::now();
        tokio::time::sleep_until(rooms.next_due().unwrap()).await;
        (rooms.take_due(|_| false).remove(0), start.elapsed().as_secs())
    }

    #[test]
    fn room_presence_maps_to_events() {
        for (kind, codes, expected) in [
            ("", "", None),
            ("", "110", Some(RoomEvent::Joined)),
            ("", "110 201", Some(RoomEvent::Created)),
            ("type='unavailable'", "333", None),
            ("type='unavailable'", "110 303", None),
            ("type='unavailable'", "110", Some(RoomEvent::Left)),
            ("type='unavailable'", "110 307", Some(RoomEvent::Left)),
            ("type='unavailable'", "110 307 333", Some(RoomEvent::Dropped)),
            ("type='unavailable'", "110 332", Some(RoomEvent::Dropped)),
        ] {
            let statuses: String = codes
                .split(' ')
                .map(|code| format!("<status code='{code}'/>"))
                .collect();
            let x = format!("<x xmlns='{}'><item nick='110'/>{statuses}</x>", ns::MUC_USER);
            let presence = parse(&format!("<presence {kind}>{x}</presence>"));
            assert_eq!(RoomEvent::from_presence(&presence), expected, "{kind} {codes}");
        }
        assert_eq!(
            RoomEvent::from_presence(&error("presence", "auth", "forbidden")),
            Some(RoomEvent::Rejected)
        );
        assert_eq!(
            RoomEvent::from_presence(&error("presence", "cancel", "remote-server-not-found")),
            None
        );
    }

    #[tokio::test(start_paused = true)]
    async fn pings_to_unreachable_room_back_off_exponentially() {
        let mut rooms = joined_rooms();
        let mut waits = Vec::new();
        for _ in 0..13 {
            let (ping, secs) = next_due_stanza(&mut rooms).await;
            assert!(ping.has("ping", ns::PING));
            rooms.on_ping_response(&error("iq", "cancel", "remote-server-not-found"));
            waits.push(secs);
        }
        assert_eq!(waits, [1800, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 1800, 1800]);
    }

    #[tokio::test(start_paused = true)]
    async fn dropped_session_rejoins_with_clients_presence() {
        let mut rooms = joined_rooms();
        rooms.on_presence_sent(&parse(&format!("<presence to='{OCCUPANT}'><show>xa</show></presence>")));
        next_due_stanza(&mut rooms).await;
        rooms.on_ping_response(&error("iq", "cancel", "service-unavailable"));
        assert_eq!(
            (next_due_stanza(&mut rooms).await.1, rooms.needs_rejoin()),
            (1800, false)
        );
        rooms.on_ping_response(&error("iq", "cancel", "not-acceptable"));

        let mut moved: JoinedRooms = postcard::from_bytes(&postcard::to_vec(&rooms).unwrap()).unwrap();
        moved.start_monitoring(Timestamp::constant(1, 0));
        let children = "<password>p</password><history since='1970-01-01T00:00:01Z'/>";
        let x = format!("<x xmlns='{}'>{children}</x>", ns::MUC);
        let expected = parse(&format!("<presence to='{OCCUPANT}'><show>xa</show>{x}</presence>"));
        for rooms in [&mut rooms, &mut moved] {
            let (join, secs) = next_due_stanza(rooms).await;
            assert_eq!((join.to_xml(), secs), (expected.to_xml(), 0));
        }
    }

    #[test]
    fn rejoin_requests_affiliation_updates_without_the_outdated_version() {
        let mav = "<mav xmlns='urn:xmpp:muc:affiliations:1'";
        let join = format!(
            "<presence to='{OCCUPANT}'><x xmlns='{}'>{mav} since='1'/></x></presence>",
            ns::MUC
        );
        let mut rooms = JoinedRooms::default();
        rooms.on_presence_sent(&parse(&join));
        let rejoin = rooms.0[0].join_presence().to_xml();
        assert!(rejoin.contains(&format!("{mav}/>")), "{rejoin}");
    }

    #[test]
    fn stale_departure_does_not_cancel_join() {
        let mut rooms = JoinedRooms::default();
        let occupant = OCCUPANT.parse().unwrap();
        let join = format!("<presence to='{OCCUPANT}'><x xmlns='{}'/></presence>", ns::MUC);
        rooms.on_presence_sent(&parse(&join));
        for (event, is_occupant) in [
            (RoomEvent::Left, false),
            (RoomEvent::Joined, true),
            (RoomEvent::Left, false),
        ] {
            rooms.apply_event(&occupant, &event, false);
            assert_eq!(rooms.is_occupant(&occupant), is_occupant, "{event:?}");
        }
    }

    #[test]
    fn session_does_not_rejoin_after_rejection_or_room_loss() {
        let occupant: Jid = OCCUPANT.parse().unwrap();
        for (event, must_hand_over) in [
            (RoomEvent::Rejected, false),
            (RoomEvent::Left, false),
            (RoomEvent::Created, true),
        ] {
            let mut rooms = joined_rooms();
            rooms.apply_event(&occupant, &RoomEvent::Dropped, true);
            assert_eq!(rooms.apply_event(&occupant, &event, true).is_some(), must_hand_over);
            assert_eq!(rooms.next_due(), None, "{event:?}");
        }
    }
}
