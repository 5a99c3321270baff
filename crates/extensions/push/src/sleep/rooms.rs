//! Tracks the local and remote rooms that a session has joined (XEP-0045).
//!
//! A connected client notices when it has been dropped from a room and rejoins. A hibernating session does this on the
//! client's behalf. It also self-pings remote rooms periodically (XEP-0410), in case the notification of its removal
//! was lost.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    mem,
    num::NonZeroU64,
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use protocol::{
    Child, Condition, Element, ErrorType, IqType, Jid, Kind, PresenceType, Stanza, StanzaError, ns, xep::datetime,
};
use router::{ClusterState, Core, EnteredRoom, Router, Session, Standing, TrustPolicy};
use serde::{Deserialize, Serialize};
use storage::{Clock, Storage, SystemClock};
use tokio::time::Instant;

use super::{backlog::is_of_no_use_later, kept::note_history, restore_rooms, sleep_state};
use crate::Records;

/// Maximum number of rooms per session, matching the limit on directed presence recipients.
const ROOMS_MAX: usize = 1000;
/// Maximum size of the presence retained for one room. For a larger presence, only the password is retained.
const PRESENCE_BYTES_MAX: usize = 1024;
/// Maximum total size of the presence retained for all rooms.
const ALL_PRESENCE_BYTES_MAX: usize = 128 << 10;
/// Interval between self-pings to a remote room.
const PING_INTERVAL: Duration = Duration::from_secs(30 * 60);
/// Initial backoff for retrying a room. Doubles with each attempt, up to [`PING_INTERVAL`].
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// IQ ID for self-pings. Responses with this ID are not forwarded to the client.
pub(super) const PING_ID: &str = "sleep-ping";

/// The rooms that one session has joined or is joining.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct EnteredRooms(pub(super) Vec<EnteredRoom>);

/// A change in the session's occupancy, as reported by presence from the room.
#[derive(Debug, PartialEq, Eq)]
enum News {
    Entered,
    /// The session created the room by joining it.
    Created,
    /// The session was removed due to a technical problem or a service shutdown (XEP-0045 §15.6).
    Dropped,
    /// The session left, was kicked or banned, or the room was destroyed.
    Left,
    /// The room permanently rejected the session's presence.
    Refused,
}

impl News {
    fn of(presence: &Stanza) -> Option<Self> {
        if let Some(error) = StanzaError::of(presence) {
            // `conflict` is temporary, because the occupant holding the nickname may leave.
            let may_pass = error.kind == ErrorType::Wait
                || is_unreachable(&error)
                || matches!(error.condition, Condition::ServiceUnavailable | Condition::Conflict);
            return (!may_pass).then_some(Self::Refused);
        }

        // Fast path: most presence is about other occupants, so look for status code 110 before parsing.
        let x = presence.find("x", ns::MUC_USER);
        let x = x.filter(|x| x.bytes().windows(3).any(|digits| digits == b"110"))?;
        let x = x.to_element();
        let has = |code| x.elements().any(|status| status.get("code") == Some(code));
        match presence.kind {
            _ if !has("110") || has("303") => None,
            Kind::Presence(PresenceType::Available) if has("201") => Some(Self::Created),
            Kind::Presence(PresenceType::Available) => Some(Self::Entered),
            _ if has("332") || has("333") => Some(Self::Dropped),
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

impl EnteredRooms {
    /// Looks up a room by its JID, ignoring any nickname.
    pub(super) fn find(&mut self, address: &Jid) -> Option<&mut EnteredRoom> {
        let mut rooms = self.0.iter_mut();
        rooms.find(|room| room.occupant.bare_str() == address.bare_str())
    }

    /// Returns whether the room has confirmed that the session is an occupant.
    pub(super) fn is_occupant(&self, address: &Jid) -> bool {
        let mut rooms = self.0.iter();
        rooms.any(|room| room.occupant.bare_str() == address.bare_str() && room.standing == Standing::Occupant)
    }

    fn remove(&mut self, address: &Jid) {
        self.0.retain(|room| room.occupant.bare_str() != address.bare_str());
    }

    /// Updates the room list for a presence sent by the client.
    fn note_sent(&mut self, presence: &Stanza) {
        match (presence.kind, &presence.to) {
            (Kind::Presence(PresenceType::Unavailable), None) => self.0 = Vec::new(),
            (Kind::Presence(PresenceType::Unavailable), Some(to)) => self.remove(to),
            (Kind::Presence(PresenceType::Available), Some(to)) if !to.is_bare() => {
                let is_entry = presence.has("x", ns::MUC);
                if is_entry && self.find(to).is_none() && self.0.len() < ROOMS_MAX {
                    self.0.reserve_exact(1);
                    self.0.push(EnteredRoom::new(to.clone()));
                }
                let remembered = self.0.iter().flat_map(|room| &room.presence);
                let has_space = remembered.map(|child| child.bytes().len()).sum::<usize>() < ALL_PRESENCE_BYTES_MAX;
                if has_space && let Some(room) = self.find(to) {
                    room.set_presence(presence);
                }
            }
            _ => {}
        }
    }

    /// Applies an event from a room. If a rejoin accidentally re-created the room, returns the occupant JID so that the
    /// caller can leave it.
    fn note_news(&mut self, from: &Jid, news: &News, is_asleep: bool) -> Option<Jid> {
        let room = self.find(from)?;
        match (news, room.standing) {
            (News::Created, Standing::Occupant | Standing::Dropped) if is_asleep => {
                self.remove(from);
                return Some(from.clone());
            }
            (News::Entered | News::Created, _) if !from.is_bare() => {
                (room.occupant, room.standing) = (from.clone(), Standing::Occupant);
                room.due = Some(Instant::now() + PING_INTERVAL);
            }
            (News::Dropped, standing) => {
                if !is_asleep && standing != Standing::Dropped {
                    room.complete_until = SystemClock.now();
                }
                room.set_dropped();
            }
            // A rejection for a current occupant may only concern a nickname change. A departure that arrives while
            // joining refers to an earlier visit, or to a previous session with the same full JID.
            (News::Refused, Standing::Occupant)
            | (News::Left, Standing::Entering)
            | (News::Entered | News::Created, _) => {}
            (News::Left | News::Refused, _) => self.remove(from),
        }
        None
    }

    /// Handles the response to a self-ping (XEP-0410 §3.2).
    pub(super) fn note_ping_answer(&mut self, answer: &Stanza) {
        let room = answer.from.as_ref().and_then(|from| self.find(from));
        let Some(room) = room.filter(|room| room.standing == Standing::Occupant) else {
            return;
        };
        let is_from_client = |error: &StanzaError| {
            matches!(
                error.condition,
                Condition::ServiceUnavailable | Condition::FeatureNotImplemented
            )
        };
        match StanzaError::of(answer).filter(|error| !is_from_client(error)) {
            None => (room.attempts, room.due) = (0, Some(Instant::now() + PING_INTERVAL)),
            Some(error) if is_unreachable(&error) || error.kind == ErrorType::Wait => {}
            Some(_) => {
                room.attempts = 0;
                room.set_dropped();
            }
        }
    }

    /// Starts monitoring the rooms. The session is known to have all of their messages up to `complete_until`.
    pub(super) fn watch(&mut self, complete_until: Timestamp) {
        for room in &mut self.0 {
            (room.attempts, room.due) = (0, Some(Instant::now() + PING_INTERVAL));
            match room.standing {
                Standing::Dropped => room.set_dropped(),
                Standing::Occupant | Standing::Entering => room.complete_until = complete_until,
            }
        }
    }

    /// Schedules rejoins to catch up after a period in which the session had no node.
    ///
    /// After a graceful shutdown, a ping is enough for a remote room, which would have removed the session had it tried
    /// to deliver anything. Local rooms have no missed messages from before `local_since`.
    pub(super) fn note_absence(&mut self, was_orderly: bool, is_local: impl Fn(&Jid) -> bool, local_since: Timestamp) {
        for room in self.0.iter_mut().filter(|room| room.standing == Standing::Occupant) {
            room.due = Some(Instant::now());
            if is_local(&room.occupant) {
                room.complete_until = room.complete_until.max(local_since);
            }
            if !was_orderly || is_local(&room.occupant) {
                room.set_dropped();
            }
        }
    }

    /// Returns when the next ping or rejoin is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.iter().filter_map(|room| room.due).min()
    }

    /// Returns whether the session needs to rejoin any room.
    pub(super) fn has_dropped(&self) -> bool {
        self.0.iter().any(|room| room.standing == Standing::Dropped)
    }

    /// Returns the pings and joins that are due, and schedules their retries. The caller sets `from`.
    pub(super) fn take_due(&mut self, is_local: impl Fn(&Jid) -> bool) -> Vec<Stanza> {
        let (now, mut stanzas) = (Instant::now(), Vec::new());
        for room in &mut self.0 {
            if room.due.take_if(|due| *due <= now).is_none() {
                continue;
            }
            stanzas.push(match room.standing {
                Standing::Dropped => room.entry(),
                Standing::Occupant if !is_local(&room.occupant) => room.ping(),
                Standing::Occupant | Standing::Entering => continue,
            });
            room.is_entry_open = room.standing == Standing::Dropped;
            room.attempts = room.attempts.saturating_add(1);
            room.due = Some(now + room.retry_delay());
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
    fn entry(&self) -> Stanza;
}

impl Rejoin for EnteredRoom {
    fn new(occupant: Jid) -> Self {
        Self {
            occupant,
            presence: Box::default(),
            standing: Standing::Entering,
            occupant_id: None,
            has_archive: None,
            is_non_anonymous: false,
            strangers: Box::default(),
            complete_until: Timestamp::UNIX_EPOCH,
            due: None,
            attempts: 0,
            is_entry_open: false,
        }
    }

    fn set_presence(&mut self, presence: &Stanza) {
        let is_entry = |child: &&Child| child.is("x", ns::MUC);
        let entry = presence.children.iter().chain(&self.presence).find(is_entry);
        let has_password = |entry: &Child| entry.to_element().find("password", ns::MUC).is_some();
        let entry = entry.filter(|entry| entry.bytes().len() <= PRESENCE_BYTES_MAX && has_password(entry));
        let is_small = presence.size() <= PRESENCE_BYTES_MAX;
        let others = presence.children.iter().filter(|child| is_small && !is_entry(child));
        self.presence = others.chain(entry).cloned().collect();
    }

    fn set_dropped(&mut self) {
        self.standing = Standing::Dropped;
        self.due = Some(Instant::now() + self.retry_delay());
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
    fn entry(&self) -> Stanza {
        let mut entry = Stanza::presence(PresenceType::Available).to(self.occupant.clone());
        let (first, others): (Vec<_>, Vec<_>) = self.presence.iter().partition(|child| child.is("x", ns::MUC));
        entry.children.extend(others.into_iter().cloned());
        let first = first.first().map(|x| x.to_element());
        let password = first.as_ref().and_then(|x| x.find("password", ns::MUC)).cloned();
        let history = Element::new("history", ns::MUC).attr("since", datetime::format(self.complete_until));
        entry.child(&Element::new("x", ns::MUC).children_from(password).child(history))
    }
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
    pub(crate) fn note_sent_presence(&self, session: &Session, presence: &Stanza) {
        sleep_state(session).lock().rooms.note_sent(presence);
    }

    /// Stops tracking a pending join whose presence was rejected.
    pub(crate) fn note_refused_presence(&self, session: &Session, presence: &Stanza) {
        let rooms = &mut sleep_state(session).lock().rooms;
        if let Some(to) = presence.to.as_ref().filter(|to| !rooms.is_occupant(to)) {
            rooms.remove(to);
        }
    }

    /// Handles presence addressed to the session's full JID, which may report that it has joined or left a room.
    /// Returns `true` if this completes a join requested by the client.
    pub(crate) fn note_room_presence(&self, router: &Arc<Router>, session: &Arc<Session>, presence: &Stanza) -> bool {
        let (Some(from), Some(news)) = (&presence.from, News::of(presence)) else {
            return false;
        };

        let is_asleep = session.is_asleep();
        let mut state = sleep_state(session).lock();
        let describe = |room: &mut EnteredRoom| (room.occupant.clone(), room.standing);
        let before = state.rooms.find(from).map(describe);
        let created = state.rooms.note_news(from, &news, is_asleep);
        if matches!(news, News::Entered | News::Created)
        && let Some(room) = state.rooms.find(from)
        {
            room.occupant_id = occupant_id(presence);
        }
        let is_first_attempt = state.rooms.find(from).is_some_and(|room| room.attempts == 0);
        let is_answer = (state.rooms.find(from)).is_some_and(|room| mem::take(&mut room.is_entry_open));
        let after = state.rooms.find(from).map(describe);
        drop(state);

        // Persist selectively, so that a room cannot trigger an endless series of writes.
        let (has_entered, must_write) = match (&before, &after) {
            _ if before == after => (false, false),
            (_, None) | (None, _) => (false, true),
            (Some((_, Standing::Entering)), Some((_, standing))) => (*standing == Standing::Occupant, true),
            (_, Some((_, Standing::Dropped))) => (false, is_asleep && is_first_attempt),
            (Some((_, Standing::Dropped)), _) => (false, is_answer),
            (_, Some((occupant, _))) => (false, session.has_directed(occupant)),
        };

        if let Some(occupant) = created {
            session.remove_directed(&occupant);
            let leaving = Stanza::presence(PresenceType::Unavailable).from(session.jid.clone());
            let router = router.clone();
            self.cluster_state
                .spawn(async move { router.route(leaving.to(occupant)).await });
        }
        if must_write {
            self.records.update_record(router, session);
        }
        has_entered
    }

    /// Returns whether an unstored stanza is worth delivering to the session.
    pub(crate) fn is_wanted(&self, session: &Session, stanza: &Stanza) -> bool {
        self.note_room_viewers(session, stanza);
        // A phone's connection may be dead long before the server notices.
        let is_behind = session.has_push() && !session.inbox.is_nearly_empty(stanza.size());
        if is_behind && is_of_no_use_later(stanza) {
            return false;
        }
        note_history(session, stanza)
    }

    /// Restores the rooms of a session that has moved to this node.
    pub(crate) fn adopt_rooms(&self, session: &Session, rooms: Vec<EnteredRoom>) {
        restore_rooms(session, EnteredRooms(rooms));
    }
}

/// Hashes the occupant ID in a room's stanza, consistently across nodes.
fn occupant_id(stanza: &Stanza) -> Option<NonZeroU64> {
    let id = stanza.find("occupant-id", ns::OCCUPANT_ID)?.attr("id")?;
    NonZeroU64::new(BuildHasherDefault::<DefaultHasher>::default().hash_one(id))
}

/// Returns whether the session has joined or is joining the given room.
pub(crate) fn is_in_room_of(session: &Session, address: &Jid) -> bool {
    sleep_state(session).lock().rooms.find(address).is_some()
}

/// Returns whether the session's user sent a room message, either under this session's nickname or under a different
/// one from another client.
pub(crate) fn is_author_of(session: &Session, message: &Stanza) -> bool {
    let Some(from) = &message.from else { return false };
    let mut state = sleep_state(session).lock();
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
    fn entered() -> EnteredRooms {
        let mut rooms = EnteredRooms::default();
        let x = format!(
            "<x xmlns='{}'><password>p</password><history maxchars='0'/></x>",
            ns::MUC
        );
        rooms.note_sent(&parse(&format!("<presence to='{OCCUPANT}'>{x}</presence>")));
        rooms.note_news(&OCCUPANT.parse().unwrap(), &News::Entered, false);
        rooms.watch(Timestamp::constant(1, 0));
        rooms
    }

    /// Waits until the next stanza is due, and returns it along with the elapsed seconds.
    async fn next(rooms: &mut EnteredRooms) -> (Stanza, u64) {
        let start = Instant::now();
        tokio::time::sleep_until(rooms.next_due().unwrap()).await;
        (rooms.take_due(|_| false).remove(0), start.elapsed().as_secs())
    }

    #[test]
    fn the_presence_of_a_room_says_whether_the_session_is_in_it() {
        for (kind, codes, expected) in [
            ("", "", None),
            ("", "110", Some(News::Entered)),
            ("", "110 201", Some(News::Created)),
            ("type='unavailable'", "333", None),
            ("type='unavailable'", "110 303", None),
            ("type='unavailable'", "110", Some(News::Left)),
            ("type='unavailable'", "110 307", Some(News::Left)),
            ("type='unavailable'", "110 307 333", Some(News::Dropped)),
            ("type='unavailable'", "110 332", Some(News::Dropped)),
        ] {
            let statuses: String = codes
                .split(' ')
                .map(|code| format!("<status code='{code}'/>"))
                .collect();
            let x = format!("<x xmlns='{}'><item nick='110'/>{statuses}</x>", ns::MUC_USER);
            let presence = parse(&format!("<presence {kind}>{x}</presence>"));
            assert_eq!(News::of(&presence), expected, "{kind} {codes}");
        }
        assert_eq!(News::of(&error("presence", "auth", "forbidden")), Some(News::Refused));
        assert_eq!(News::of(&error("presence", "cancel", "remote-server-not-found")), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_room_that_does_not_answer_is_asked_less_and_less_often() {
        let mut rooms = entered();
        let mut waits = Vec::new();
        for _ in 0..13 {
            let (ping, secs) = next(&mut rooms).await;
            assert!(ping.has("ping", ns::PING));
            rooms.note_ping_answer(&error("iq", "cancel", "remote-server-not-found"));
            waits.push(secs);
        }
        assert_eq!(waits, [1800, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 1800, 1800]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_that_a_room_has_forgotten_enters_again_as_its_client_did() {
        let mut rooms = entered();
        rooms.note_sent(&parse(&format!("<presence to='{OCCUPANT}'><show>xa</show></presence>")));
        next(&mut rooms).await;
        rooms.note_ping_answer(&error("iq", "cancel", "service-unavailable"));
        assert_eq!((next(&mut rooms).await.1, rooms.has_dropped()), (1800, false));
        rooms.note_ping_answer(&error("iq", "cancel", "not-acceptable"));

        let mut moved: EnteredRooms = postcard::from_bytes(&postcard::to_allocvec(&rooms).unwrap()).unwrap();
        moved.watch(Timestamp::constant(1, 0));
        let inside = "<password>p</password><history since='1970-01-01T00:00:01Z'/>";
        let x = format!("<x xmlns='{}'>{inside}</x>", ns::MUC);
        let expected = parse(&format!("<presence to='{OCCUPANT}'><show>xa</show>{x}</presence>"));
        for rooms in [&mut rooms, &mut moved] {
            let (entry, secs) = next(rooms).await;
            assert_eq!((entry.to_xml(), secs), (expected.to_xml(), 0));
        }
    }

    #[test]
    fn the_late_news_of_an_earlier_departure_does_not_cancel_an_entry() {
        let (mut rooms, occupant) = (EnteredRooms::default(), OCCUPANT.parse().unwrap());
        let entry = format!("<presence to='{OCCUPANT}'><x xmlns='{}'/></presence>", ns::MUC);
        rooms.note_sent(&parse(&entry));
        for (news, is_occupant) in [(News::Left, false), (News::Entered, true), (News::Left, false)] {
            rooms.note_news(&occupant, &news, false);
            assert_eq!(rooms.is_occupant(&occupant), is_occupant, "{news:?}");
        }
    }

    #[test]
    fn a_session_does_not_return_to_a_room_that_has_refused_it_or_is_gone() {
        let occupant: Jid = OCCUPANT.parse().unwrap();
        for (news, must_leave) in [(News::Refused, false), (News::Left, false), (News::Created, true)] {
            let mut rooms = entered();
            rooms.note_news(&occupant, &News::Dropped, true);
            assert_eq!(rooms.note_news(&occupant, &news, true).is_some(), must_leave);
            assert_eq!(rooms.next_due(), None, "{news:?}");
        }
    }
}
