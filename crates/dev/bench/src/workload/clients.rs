//! The behavior of the workload's clients.
//!
//! After SCRAM, resource binding and enabling stream management, a client
//!
//! 1. sends two disco queries, enables carbons, and fetches its roster, blocklist and bookmarks;
//! 2. once all are answered, sends presence with its capabilities and catches up on its archive;
//! 3. for each room, sends a disco query, then joins, then catches up on the room's archive.
//!
//! If a room removes the client, or a step fails because a node did, the client repeats that step.

use super::ledger::{self, Event};
use super::population::{Population, ROOM_SIZE, ROOMS_PER_ACCOUNT};
use super::stanzas::{self, Capabilities, PEP_NODES, Sender};
use super::tally::{Kind, Tally};
use super::view::{Fact, View};
use crate::client::{SessionHandler, Sessions};
use crate::scan;
use crate::wire::Writers;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::time::{Duration, Instant};

/// Delay between a chat state and the body, and between a receipt and the displayed marker. It only has to keep them in
/// separate reads on the server, as they are when a person types.
const THINK_TIME: Duration = Duration::from_millis(25);
/// Delay before a failed step is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// All clients of one load generator.
#[derive(Debug)]
pub(super) struct Clients {
    population: Population,
    capabilities: Capabilities,
    /// Indexed by session.
    clients: Vec<Client>,
    /// Stanzas that are waiting for their think time or for a retry.
    delayed: BinaryHeap<Reverse<DelayedStanza>>,
    /// Messages with a body that the server has not acknowledged, by sending session.
    unacknowledged: HashMap<usize, Vec<SentMessage>>,
    next_message_id: u64,
    /// Sessions that are connecting, or have not caught up on all of their archives.
    pub(super) logins_in_flight: usize,
    /// The number of facts that connected sessions have yet to learn.
    pub(super) missing_facts: usize,
    /// Archive queries sent by [`Self::catch_up`] or [`Self::read_history`] that have not been answered.
    pub(super) queries_in_flight: usize,
    pub(super) tally: Tally,
    /// The first stanza that was an error or a removal from a room, or had no place in the workload.
    pub(super) first_unexpected: Option<String>,
    /// Times that a client was removed from a room.
    pub(super) rejoins: usize,
    /// Sessions that have been disconnected, and whether each had bound its resource and enabled stream management.
    pub(super) closed: Vec<(usize, bool)>,
    /// Collects acks and receptions for a ledger, unless it is `None`.
    pub(super) events: Option<Vec<Event>>,
}

#[derive(Debug, Default)]
struct Client {
    /// `None` while the session is disconnected.
    view: Option<View>,
    is_logging_in: bool,
    /// Unanswered requests from step 1.
    opening_requests: usize,
    own_archive: Archive,
    /// Indexed by slot.
    room_archives: [Archive; ROOMS_PER_ACCOUNT],
}

/// A client's position in an archive.
#[derive(Debug, Default)]
struct Archive {
    /// The ID up to which the client has every message. It survives a reconnect.
    anchor: Option<String>,
    /// Whether the catch-up has finished. Until then, a live message must not move the anchor past a gap.
    is_current: bool,
    /// Whether the client is joining the room again, after a removal or an error.
    is_rejoining: bool,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DelayedStanza {
    due: Instant,
    session: usize,
    stanza: String,
    /// The message's ID, if it is a one-to-one message with a body.
    body_id: Option<String>,
}

#[derive(Debug)]
struct SentMessage {
    id: String,
    recipients: usize,
    /// The stream management counter that acknowledges the message.
    sequence: u32,
    sent_at: Duration,
}

/// One session's connection, for the duration of a callback.
struct Link<'a> {
    session: usize,
    sessions: &'a mut Sessions,
    out: &'a mut Writers,
}

impl Link<'_> {
    fn send(&mut self, stanza: &str) {
        self.sessions.send_text(self.session, stanza, self.out);
    }

    /// Sends a message and requests an ack for it, as mobile clients do.
    fn send_message(&mut self, stanza: &str) {
        self.send(stanza);
        self.sessions.request_ack(self.session, self.out);
    }
}

impl Clients {
    pub(super) fn new(population: Population) -> Self {
        Self {
            population,
            capabilities: Capabilities::new(population.pep_nodes),
            clients: (0..population.sessions()).map(|_| Client::default()).collect(),
            delayed: BinaryHeap::new(),
            unacknowledged: HashMap::new(),
            next_message_id: 0,
            logins_in_flight: 0,
            missing_facts: 0,
            queries_in_flight: 0,
            tally: Tally::default(),
            first_unexpected: None,
            rejoins: 0,
            closed: Vec::new(),
            events: None,
        }
    }

    /// Records that `session`, which must be disconnected, has started to connect. Its view counts PEP items as missing
    /// only if it `expects_pep`.
    pub(super) fn on_connecting(&mut self, session: usize, expects_pep: bool) {
        let view = View::new(self.population, expects_pep);
        self.missing_facts += view.missing();
        self.logins_in_flight += 1;

        let client = &mut self.clients[session];
        client.view = Some(view);
        client.is_logging_in = true;
        client.own_archive.is_current = false;
        for archive in &mut client.room_archives {
            archive.is_current = false;
        }
    }

    /// Stops counting the PEP items that `session` has not received as missing.
    pub(super) fn stop_expecting_pep(&mut self, session: usize) {
        if let Some(view) = &mut self.clients[session].view {
            self.missing_facts -= view.missing();
            view.stop_expecting_pep();
            self.missing_facts += view.missing();
        }
    }

    pub(super) fn is_connected(&self, session: usize) -> bool {
        self.clients[session].view.is_some()
    }

    /// Returns whether the session is connected and has finished logging in.
    pub(super) fn is_online(&self, session: usize) -> bool {
        self.is_connected(session) && !self.clients[session].is_logging_in
    }

    /// Returns the number of messages with a body that are waiting to be sent or acknowledged.
    pub(super) fn unacknowledged(&self) -> usize {
        let unsent = self.delayed.iter().filter(|delayed| delayed.0.body_id.is_some());
        unsent.count() + self.unacknowledged.values().map(Vec::len).sum::<usize>()
    }

    /// Returns a session whose view is incomplete, and the first fact that it lacks.
    pub(super) fn first_missing_fact(&self) -> Option<(usize, Fact)> {
        let mut clients = self.clients.iter().enumerate();
        clients.find_map(|(session, client)| Some((session, client.view.as_ref()?.missing_facts().next()?)))
    }

    /// Starts an exchange with the session's partner: chat state and body, answered by receipt and displayed marker.
    pub(super) fn chat(&mut self, session: usize, sessions: &mut Sessions, out: &mut Writers) {
        let partner = self.population.partner(self.population.account_of(session));
        sessions.send_text(session, &stanzas::composing(partner), out);
        let id = self.message_id(session);
        self.delay(session, THINK_TIME, stanzas::body(partner, &id), Some(id));
    }

    /// Sends a message to the session's room in `slot`.
    pub(super) fn post(&mut self, session: usize, slot: usize, sessions: &mut Sessions, out: &mut Writers) {
        let room = self.population.room(self.population.account_of(session), slot);
        let id = self.message_id(session);
        Link { session, sessions, out }.send_message(&stanzas::room_message(room, &id));
        self.await_ack(session, id, ROOM_SIZE, sessions);
    }

    /// Fetches what the session's own archive holds beyond its anchor. A client is not told the archive IDs of the
    /// messages that it sends, so this is how it gets past them.
    pub(super) fn catch_up(&mut self, session: usize, sessions: &mut Sessions, out: &mut Writers) {
        self.queries_in_flight += 1;
        self.request_catch_up(None, &mut Link { session, sessions, out });
    }

    /// Fetches the newest page of the session's own archive and of one room's.
    pub(super) fn read_history(&mut self, session: usize, sessions: &mut Sessions, out: &mut Writers) {
        let account = self.population.account_of(session);
        let room = self.population.room(account, account % ROOMS_PER_ACCOUNT);
        for archive in [None, Some(room)] {
            self.queries_in_flight += 1;
            sessions.send_text(session, &stanzas::last_page(archive), out);
        }
    }

    /// Sends the delayed stanzas that are due, and returns when the next one will be.
    pub(super) fn send_due(&mut self, sessions: &mut Sessions, out: &mut Writers) -> Option<Instant> {
        let now = Instant::now();
        while self.delayed.peek()?.0.due <= now {
            let Reverse(delayed) = self.delayed.pop()?;
            let session = delayed.session;
            Link { session, sessions, out }.send_message(&delayed.stanza);
            if let Some(id) = delayed.body_id {
                self.await_ack(session, id, 1, sessions);
            }
        }
        self.delayed.peek().map(|delayed| delayed.0.due)
    }

    /// Tracks the message that `session` has just sent.
    fn await_ack(&mut self, session: usize, id: String, recipients: usize, sessions: &Sessions) {
        self.unacknowledged.entry(session).or_default().push(SentMessage {
            id,
            recipients,
            sequence: sessions.sent(session),
            sent_at: ledger::now(),
        });
    }

    /// Reports a message with a body to the ledger, unless it is a one-to-one message for another session, such as a
    /// copy of one that we sent.
    fn record_reception(&mut self, session: usize, message: &[u8], is_live: bool) -> Option<()> {
        let is_live = is_live && self.is_online(session);
        let events = self.events.as_mut()?;
        let id = text_attribute(scan::element(message, b"origin-id")?, b"id")?;
        let sender = Sender::parse(scan::attribute(message, b"from")?)?;
        let is_recipient = match sender {
            Sender::User { account, .. } => self.population.partner(account) == session,
            Sender::Room { .. } => true,
        };
        if is_recipient {
            events.push(Event::Received {
                id: id.to_owned(),
                session,
                live_at: is_live.then(ledger::now),
            });
        }
        Some(())
    }

    fn message_id(&mut self, session: usize) -> String {
        self.next_message_id += 1;
        format!("{session}-{}", self.next_message_id)
    }

    fn delay(&mut self, session: usize, delay: Duration, stanza: String, body_id: Option<String>) {
        self.delayed.push(Reverse(DelayedStanza {
            due: Instant::now() + delay,
            session,
            stanza,
            body_id,
        }));
    }

    fn archive(&mut self, session: usize, room: Option<usize>) -> &mut Archive {
        let client = &mut self.clients[session];
        match room {
            Some(room) => &mut client.room_archives[Population::slot_of(room)],
            None => &mut client.own_archive,
        }
    }

    fn request_catch_up(&mut self, room: Option<usize>, link: &mut Link<'_>) {
        let anchor = self.archive(link.session, room).anchor.as_deref();
        link.send(&stanzas::catch_up(room, anchor));
    }

    /// Updates the session's view, and returns whether that changed it.
    fn learn(&mut self, session: usize, fact: Fact, holds: bool) -> bool {
        let Some(view) = &mut self.clients[session].view else {
            return false;
        };
        self.missing_facts -= view.missing();
        let is_news = view.update(fact, holds);
        self.missing_facts += view.missing();
        is_news
    }

    fn note_unexpected(&mut self, session: usize, stanza: &[u8]) {
        self.first_unexpected
            .get_or_insert_with(|| format!("session {session} received {}", String::from_utf8_lossy(stanza)));
    }

    /// Forgets a room's occupants and joins it again.
    fn rejoin(&mut self, session: usize, room: usize) {
        let slot = Population::slot_of(room);
        for seat in 0..ROOM_SIZE {
            self.learn(session, Fact::Occupant { slot, seat }, false);
        }
        let archive = self.archive(session, Some(room));
        (archive.is_current, archive.is_rejoining) = (false, true);
        let join = self.capabilities.join(room, self.population.account_of(session));
        self.delay(session, RETRY_DELAY, join, None);
    }

    /// Repeats the step that an error refers to. A bounced message is not resent, and is no longer due.
    fn recover(&mut self, error: &[u8], session: usize) -> Option<()> {
        let room = match scan::attribute(error, b"from").and_then(Sender::parse) {
            Some(Sender::Room { room, .. }) => Some(room),
            _ => None,
        };
        if error.starts_with(b"<presence") {
            return room.map(|room| self.rejoin(session, room));
        }

        let id = text_attribute(error, b"id")?;
        let request = match id.split_once('-')?.0 {
            "start" => stanzas::opening_requests(self.population.account_of(session))
                .into_iter()
                .find(|request| text_attribute(request.as_bytes(), b"id") == Some(id))?,
            "disco" => stanzas::room_disco(room?),
            "catchup" => stanzas::catch_up(room, self.archive(session, room).anchor.as_deref()),
            _ => {
                self.unacknowledged
                    .get_mut(&session)?
                    .retain(|message| message.id != id);
                return Some(());
            }
        };
        self.delay(session, RETRY_DELAY, request, None);
        Some(())
    }

    // Each of the following handlers returns `None` for a stanza that has no place in the workload.

    fn handle_iq(&mut self, iq: &[u8], link: &mut Link<'_>) -> Option<Kind> {
        let id = text_attribute(iq, b"id")?;
        if scan::attribute(iq, b"type")? != b"result" {
            let query = scan::element(iq, b"query").filter(|query| scan::contains(query, b"disco#info"));
            let payload = query.map(|query| self.capabilities.info(text_attribute(query, b"node")));
            let requester = text_attribute(iq, b"from");
            link.send(&stanzas::iq_result(id, requester, &payload.unwrap_or_default()));
            return Some(Kind::Request);
        }

        let (purpose, subject) = id.split_once('-')?;
        let room = subject.parse().ok();
        let account = self.population.account_of(link.session);
        match purpose {
            "start" => self.on_opening_response(link),
            "disco" => link.send(&self.capabilities.join(room?, account)),
            "catchup" => self.on_catch_up_page(room, iq, link),
            "page" => self.queries_in_flight -= 1,
            _ => return None,
        }
        Some(Kind::IqResult)
    }

    fn on_opening_response(&mut self, link: &mut Link<'_>) {
        let client = &mut self.clients[link.session];
        client.opening_requests -= 1;
        if client.opening_requests > 0 {
            return;
        }

        link.send(&self.capabilities.presence());
        self.request_catch_up(None, link);
        let account = self.population.account_of(link.session);
        for slot in 0..ROOMS_PER_ACCOUNT {
            link.send(&stanzas::room_disco(self.population.room(account, slot)));
        }
    }

    fn on_catch_up_page(&mut self, room: Option<usize>, iq: &[u8], link: &mut Link<'_>) {
        let complete = scan::element(iq, b"fin").and_then(|fin| scan::attribute(fin, b"complete"));
        let last = scan::text(iq, b"last").filter(|last| !last.is_empty());
        let archive = self.archive(link.session, room);
        if let Some(last) = last {
            archive.anchor = Some(String::from_utf8_lossy(last).into_owned());
            if !matches!(complete, Some(b"true" | b"1")) {
                return self.request_catch_up(room, link);
            }
        }
        if std::mem::replace(&mut archive.is_current, true) && room.is_none() {
            self.queries_in_flight -= 1;
            return;
        }

        let client = &mut self.clients[link.session];
        let is_caught_up = client.own_archive.is_current && client.room_archives.iter().all(|room| room.is_current);
        if is_caught_up && std::mem::take(&mut client.is_logging_in) {
            self.logins_in_flight -= 1;
            link.sessions.request_ack(link.session, link.out);
        }
    }

    fn handle_presence(&mut self, presence: &[u8], session: usize) -> Option<Kind> {
        let is_available = match scan::attribute(presence, b"type") {
            None => true,
            Some(b"unavailable") => false,
            Some(_) => return None,
        };
        let own_account = self.population.account_of(session);
        let (fact, arrival, departure) = match Sender::parse(scan::attribute(presence, b"from")?)? {
            Sender::User { account, device } => {
                let contact = self.population.circle_index(own_account, account)?;
                let fact = Fact::Online { contact, device };
                (fact, Kind::ContactOnline, Kind::ContactOffline)
            }
            // A room's own presence carries its avatar hash (XEP-0486).
            Sender::Room { occupant: None, .. } => return Some(Kind::RepeatedPresence),
            Sender::Room {
                room,
                occupant: Some(occupant),
            } => {
                if occupant == own_account && !is_available && self.population.devices == 1 {
                    self.rejoins += 1;
                    self.note_unexpected(session, presence);
                    self.rejoin(session, room);
                    return Some(Kind::OccupantLeft);
                }
                let slot = Population::slot_of(room);
                let seat = self.population.seat(occupant, slot);
                (Fact::Occupant { slot, seat }, Kind::OccupantJoined, Kind::OccupantLeft)
            }
        };

        if !self.learn(session, fact, is_available) {
            return Some(Kind::RepeatedPresence);
        }
        Some(if is_available { arrival } else { departure })
    }

    fn handle_message(&mut self, message: &[u8], link: &mut Link<'_>) -> Option<Kind> {
        if let Some(result) = scan::element(message, b"result") {
            self.record_reception(link.session, scan::element(result, b"message")?, false);
            return Some(Kind::ArchiveResult);
        }
        match Sender::parse(scan::attribute(message, b"from")?)? {
            Sender::Room { room, .. } => self.handle_room_message(room, message, link),
            Sender::User { account, .. } => match scan::element(message, b"items") {
                Some(items) => self.handle_pep_item(account, items, link.session),
                None => self.handle_chat(message, link),
            },
        }
    }

    fn handle_room_message(&mut self, room: usize, message: &[u8], link: &mut Link<'_>) -> Option<Kind> {
        if scan::element(message, b"body").is_some() {
            self.advance_anchor(link.session, Some(room), message);
            self.record_reception(link.session, message, true);
            return Some(Kind::RoomMessage);
        }
        // The subject completes a join (XEP-0045 §7.2.15).
        scan::element(message, b"subject")?;
        let archive = self.archive(link.session, Some(room));
        if std::mem::take(&mut archive.is_rejoining) {
            // A catch-up that finished after the removal does not cover the time since.
            archive.is_current = false;
        }
        if !archive.is_current {
            self.request_catch_up(Some(room), link);
        }
        Some(Kind::RoomSubject)
    }

    fn handle_pep_item(&mut self, publisher: usize, items: &[u8], session: usize) -> Option<Kind> {
        let name = text_attribute(items, b"node")?;
        let nodes = &PEP_NODES[..self.population.pep_nodes];
        let node = nodes.iter().position(|node| *node == name)?;
        let account = self.population.account_of(session);
        let contact = self.population.circle_index(account, publisher)?;

        let is_news = self.learn(session, Fact::PepItem { contact, node }, true);
        Some(if is_news { Kind::PepItem } else { Kind::RepeatedPepItem })
    }

    fn handle_chat(&mut self, message: &[u8], link: &mut Link<'_>) -> Option<Kind> {
        let forwarded = scan::element(message, b"forwarded");
        let original = forwarded.map_or(Some(message), |carbon| scan::element(carbon, b"message"))?;
        self.advance_anchor(link.session, None, original);

        if scan::element(original, b"body").is_none() {
            let kinds = [
                (&b"composing"[..], Kind::ChatState),
                (b"received", Kind::Receipt),
                (b"displayed", Kind::Marker),
            ];
            let found = kinds
                .into_iter()
                .find(|(name, _)| scan::element(original, name).is_some());
            return found.map(|(_, kind)| kind);
        }

        self.record_reception(link.session, original, true);

        // Only an account's first device responds, so that the traffic does not depend on which gets the original.
        let sender = text_attribute(original, b"from")?;
        let Sender::User { account, .. } = Sender::parse(sender.as_bytes())? else {
            return None;
        };
        if link.session == self.population.partner(account) {
            let id = text_attribute(original, b"id")?;
            link.send_message(&stanzas::receipt(sender, id));
            self.delay(link.session, THINK_TIME, stanzas::marker(sender, id), None);
        }
        Some(Kind::Body)
    }

    fn advance_anchor(&mut self, session: usize, room: Option<usize>, message: &[u8]) {
        let id = scan::element(message, b"stanza-id").and_then(|element| text_attribute(element, b"id"));
        let archive = self.archive(session, room);
        if archive.is_current && id.is_some() {
            archive.anchor = id.map(str::to_owned);
        }
    }
}

impl SessionHandler for Clients {
    fn on_ready(&mut self, session: usize, sessions: &mut Sessions, out: &mut Writers) {
        let requests = stanzas::opening_requests(self.population.account_of(session));
        self.clients[session].opening_requests = requests.len();
        for request in requests {
            sessions.send_text(session, &request, out);
        }
    }

    fn on_stanza(&mut self, session: usize, stanza: &[u8], sessions: &mut Sessions, out: &mut Writers) {
        let link = &mut Link { session, sessions, out };
        let kind = match stanza.get(1) {
            _ if scan::attribute(stanza, b"type") == Some(b"error") => {
                self.recover(stanza, session);
                Some(Kind::Error)
            }
            Some(b'i') => self.handle_iq(stanza, link),
            Some(b'p') => self.handle_presence(stanza, session),
            _ => self.handle_message(stanza, link),
        };

        let kind = kind.unwrap_or(Kind::Other);
        self.tally.add(kind);
        if matches!(kind, Kind::Error | Kind::Other) {
            self.note_unexpected(session, stanza);
        }
    }

    fn on_ack(&mut self, session: usize, sessions: &mut Sessions, _out: &mut Writers) {
        let Some(messages) = self.unacknowledged.get_mut(&session) else {
            return;
        };
        let acknowledged = sessions.sent(session) - sessions.unacknowledged(session);
        for message in messages.extract_if(.., |message| message.sequence <= acknowledged) {
            if let Some(events) = &mut self.events {
                events.push(Event::Acknowledged {
                    id: message.id,
                    recipients: message.recipients,
                    sent_at: message.sent_at,
                });
            }
        }
        if messages.is_empty() {
            self.unacknowledged.remove(&session);
        }
    }

    fn on_closed(&mut self, session: usize, was_ready: bool) {
        self.closed.push((session, was_ready));
        self.delayed.retain(|delayed| delayed.0.session != session);
        self.unacknowledged.remove(&session);

        let client = &mut self.clients[session];
        if let Some(view) = client.view.take() {
            self.missing_facts -= view.missing();
        }
        if std::mem::take(&mut client.is_logging_in) {
            self.logins_in_flight -= 1;
        }
    }
}

fn text_attribute<'a>(element: &'a [u8], name: &[u8]) -> Option<&'a str> {
    std::str::from_utf8(scan::attribute(element, name)?).ok()
}
