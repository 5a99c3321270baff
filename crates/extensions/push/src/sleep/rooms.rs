//! The rooms that a session is in (XEP-0045), here and at other servers.
//!
//! A client notices when it is out of a room, and enters again. A sleeping session does that in its place. It asks remote
//! rooms now and then whether it is still an occupant (XEP-0410), because the news of its removal may have been lost.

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

/// Maximum number of rooms. A session sends presence to no more addresses.
const ROOMS_MAX: usize = 1000;
/// Size up to which the presence for a room is remembered, in bytes. Of a larger one only the password stays.
const PRESENCE_BYTES_MAX: usize = 1024;
/// Size up to which the presence for all rooms is remembered, in bytes.
const ALL_PRESENCE_BYTES_MAX: usize = 128 << 10;
/// Time between two pings to a remote room.
const PING_INTERVAL: Duration = Duration::from_secs(30 * 60);
/// Time before the second attempt to reach a room. It doubles with each attempt, up to [`PING_INTERVAL`].
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// ID of the pings. Their answers are not for the client.
pub(super) const PING_ID: &str = "sleep-ping";

/// The rooms of one session.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct EnteredRooms(pub(super) Vec<EnteredRoom>);

/// What a room's presence says about the session.
#[derive(Debug, PartialEq, Eq)]
enum News {
    Entered,
    /// It has created the room by entering.
    Created,
    /// For a technical reason, or because the service stops (XEP-0045 §15.6).
    Dropped,
    /// It has left, or was kicked or banned, or the room is destroyed.
    Left,
    /// The room has refused its presence for good.
    Refused,
}

impl News {
    fn of(presence: &Stanza) -> Option<Self> {
        if let Some(error) = StanzaError::of(presence) {
            // With `conflict`, somebody has taken the nickname and may leave again.
            let may_pass = error.kind == ErrorType::Wait
                || is_unreachable(&error)
                || matches!(error.condition, Condition::ServiceUnavailable | Condition::Conflict);
            return (!may_pass).then_some(Self::Refused);
        }
        // Most presence is about others, and need not be parsed.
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
    /// The room of this address, which may have any nickname.
    pub(super) fn find(&mut self, address: &Jid) -> Option<&mut EnteredRoom> {
        let mut rooms = self.0.iter_mut();
        rooms.find(|room| room.occupant.bare_str() == address.bare_str())
    }

    /// Whether the room of this address has confirmed that the session is in it.
    pub(super) fn is_occupant(&self, address: &Jid) -> bool {
        let mut rooms = self.0.iter();
        rooms.any(|room| room.occupant.bare_str() == address.bare_str() && room.standing == Standing::Occupant)
    }

    fn remove(&mut self, address: &Jid) {
        self.0.retain(|room| room.occupant.bare_str() != address.bare_str());
    }

    /// Notes presence of the client.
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
                if let Some(room) = self.find(to).filter(|_| has_space) {
                    room.set_presence(presence);
                }
            }
            _ => {}
        }
    }

    /// Notes what a room has said about the session. Returns the occupant if the session has created a room that it only
    /// wanted to return to.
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
            // An occupant may have asked for a nickname that it cannot have. And a departure before the entry is that of an
            // earlier visit, or of the session that had this full JID before.
            (News::Refused, Standing::Occupant)
            | (News::Left, Standing::Entering)
            | (News::Entered | News::Created, _) => {}
            (News::Left | News::Refused, _) => self.remove(from),
        }
        None
    }

    /// Handles the answer to a ping (XEP-0410 §3.2).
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

    /// Begins to watch the rooms. The session has their messages up to this time.
    pub(super) fn watch(&mut self, complete_until: Timestamp) {
        for room in &mut self.0 {
            (room.attempts, room.due) = (0, Some(Instant::now() + PING_INTERVAL));
            match room.standing {
                Standing::Dropped => room.set_dropped(),
                Standing::Occupant | Standing::Entering => room.complete_until = complete_until,
            }
        }
    }

    /// Notes that the session was on no node for a while. It enters its rooms again, to get what it has missed. After an
    /// orderly stop a ping is enough for a remote room: that has removed the session if it had something for it. The rooms
    /// of this server have had no messages before `local_since`.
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

    /// Time of the next ping or entry.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.iter().filter_map(|room| room.due).min()
    }

    /// Whether the session has to enter a room again.
    pub(super) fn has_dropped(&self) -> bool {
        self.0.iter().any(|room| room.standing == Standing::Dropped)
    }

    /// Returns the pings and entries that are due, without their sender.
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

/// Keeps a session in one room.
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

    /// Presence that enters the room again, and asks for the messages that the session has missed.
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

/// Tracks the rooms that each session is in, and delivers the room messages that were kept for its device.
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

    /// Notes presence that a client sends, before it is sent.
    pub(crate) fn note_sent_presence(&self, session: &Session, presence: &Stanza) {
        sleep_state(session).lock().rooms.note_sent(presence);
    }

    /// Forgets a room that a client has asked to enter, because its presence was refused.
    pub(crate) fn note_refused_presence(&self, session: &Session, presence: &Stanza) {
        let rooms = &mut sleep_state(session).lock().rooms;
        if let Some(to) = presence.to.as_ref().filter(|to| !rooms.is_occupant(to)) {
            rooms.remove(to);
        }
    }

    /// Notes presence for the full JID of a session. A room may tell it that it has entered or left. Returns whether its
    /// client has entered.
    pub(crate) fn note_room_presence(&self, router: &Arc<Router>, session: &Arc<Session>, presence: &Stanza) -> bool {
        let (Some(from), Some(news)) = (&presence.from, News::of(presence)) else {
            return false;
        };
        let is_asleep = session.is_asleep();
        let mut state = sleep_state(session).lock();
        let describe = |room: &mut EnteredRoom| (room.occupant.clone(), room.standing);
        let before = state.rooms.find(from).map(describe);
        let created = state.rooms.note_news(from, &news, is_asleep);
        if let Some(room) = state
            .rooms
            .find(from)
            .filter(|_| matches!(news, News::Entered | News::Created))
        {
            room.occupant_id = occupant_id(presence);
        }
        let is_first_attempt = state.rooms.find(from).is_some_and(|room| room.attempts == 0);
        let is_answer = (state.rooms.find(from)).is_some_and(|room| mem::take(&mut room.is_entry_open));
        let after = state.rooms.find(from).map(describe);
        drop(state);
        // A room must not be able to cause one write after another.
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

    /// Whether a session has a use for a stanza that is not stored.
    pub(crate) fn is_wanted(&self, session: &Session, stanza: &Stanza) -> bool {
        self.note_room_viewers(session, stanza);
        // The connection of a phone may be dead long before that is noticed.
        let is_behind = session.has_push() && !session.inbox.is_nearly_empty(stanza.size());
        if is_behind && is_of_no_use_later(stanza) {
            return false;
        }
        note_history(session, stanza)
    }

    /// Restores the rooms of a session that has moved here.
    pub(crate) fn adopt_rooms(&self, session: &Session, rooms: Vec<EnteredRoom>) {
        restore_rooms(session, EnteredRooms(rooms));
    }
}

/// Hash of the occupant ID in a stanza of a room. It is the same on all nodes.
fn occupant_id(stanza: &Stanza) -> Option<NonZeroU64> {
    let id = stanza.find("occupant-id", ns::OCCUPANT_ID)?.attr("id")?;
    NonZeroU64::new(BuildHasherDefault::<DefaultHasher>::default().hash_one(id))
}

/// Whether the session is in the room of this address, or has asked to enter it.
pub(crate) fn is_in_room_of(session: &Session, address: &Jid) -> bool {
    sleep_state(session).lock().rooms.find(address).is_some()
}

/// Whether the user has written a message of a room: under the session's nickname, or with another client under
/// another one.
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

    /// A session that has entered a remote room, and sleeps.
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

    /// Waits for the next stanza. Returns it, and the time in seconds.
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
