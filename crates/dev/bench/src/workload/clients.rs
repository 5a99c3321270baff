//! The behavior of the workload's clients.
//!
//! After SCRAM, resource binding and enabling stream management, a client
//!
//! 1. sends two disco queries, enables carbons, and fetches its roster, blocklist and bookmarks;
//! 2. once all are answered, sends presence with its capabilities and catches up on its archive;
//! 3. for each room, sends a disco query, then joins, then catches up on the room's archive.

use super::population::{Population, ROOMS_PER_ACCOUNT};
use super::stanzas::{self, Capabilities, PEP_NODES, Sender};
use super::tally::{Kind, Tally};
use super::view::{Fact, View};
use crate::client::{SessionHandler, Sessions};
use crate::scan;
use crate::wire::Writers;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Delay between a chat state and the body, and between a receipt and the displayed marker. It only has to keep them in
/// separate reads on the server, as they are when a person types.
const THINK_TIME: Duration = Duration::from_millis(25);

/// All clients of one load generator.
#[derive(Debug)]
pub(super) struct Clients {
    population: Population,
    capabilities: Capabilities,
    /// Indexed by session.
    clients: Vec<Client>,
    /// Messages that are waiting for their think time, in the order in which they become due.
    delayed: VecDeque<DelayedMessage>,
    next_message_id: u64,
    /// Sessions that are connecting, or have not caught up on all of their archives.
    pub(super) logins_in_flight: usize,
    /// The number of facts that connected sessions have yet to learn.
    pub(super) missing_facts: usize,
    /// Archive queries sent by [`Self::catch_up`] or [`Self::read_history`] that have not been answered.
    pub(super) queries_in_flight: usize,
    pub(super) tally: Tally,
    /// The first stanza that was an error or had no place in the workload.
    pub(super) first_unexpected: Option<String>,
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
}

#[derive(Debug)]
struct DelayedMessage {
    due: Instant,
    session: usize,
    stanza: String,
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
            delayed: VecDeque::new(),
            next_message_id: 0,
            logins_in_flight: 0,
            missing_facts: 0,
            queries_in_flight: 0,
            tally: Tally::default(),
            first_unexpected: None,
        }
    }

    /// Records that `session`, which must be disconnected, has started to connect.
    pub(super) fn on_connecting(&mut self, session: usize) {
        let view = View::new(self.population);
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

    pub(super) fn is_connected(&self, session: usize) -> bool {
        self.clients[session].view.is_some()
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
        self.delay(session, stanzas::body(partner, &id));
    }

    /// Sends a message to the session's room in `slot`.
    pub(super) fn post(&mut self, session: usize, slot: usize, sessions: &mut Sessions, out: &mut Writers) {
        let room = self.population.room(self.population.account_of(session), slot);
        let id = self.message_id(session);
        Link { session, sessions, out }.send_message(&stanzas::room_message(room, &id));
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

    /// Sends the delayed messages that are due, and returns when the next one will be.
    pub(super) fn send_due(&mut self, sessions: &mut Sessions, out: &mut Writers) -> Option<Instant> {
        let now = Instant::now();
        while let Some(message) = self.delayed.pop_front_if(|message| message.due <= now) {
            let session = message.session;
            Link { session, sessions, out }.send_message(&message.stanza);
        }
        self.delayed.front().map(|message| message.due)
    }

    fn message_id(&mut self, session: usize) -> String {
        self.next_message_id += 1;
        format!("{session}-{}", self.next_message_id)
    }

    fn delay(&mut self, session: usize, stanza: String) {
        let due = Instant::now() + THINK_TIME;
        self.delayed.push_back(DelayedMessage { due, session, stanza });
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
        if std::mem::replace(&mut archive.is_current, true) {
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
        if scan::element(message, b"result").is_some() {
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
            return Some(Kind::RoomMessage);
        }
        // The subject completes a join (XEP-0045 §7.2.15).
        scan::element(message, b"subject")?;
        if !self.archive(link.session, Some(room)).is_current {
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

        // Only an account's first device responds, so that the traffic does not depend on which gets the original.
        let sender = text_attribute(original, b"from")?;
        let Sender::User { account, .. } = Sender::parse(sender.as_bytes())? else {
            return None;
        };
        if link.session == self.population.partner(account) {
            let id = text_attribute(original, b"id")?;
            link.send_message(&stanzas::receipt(sender, id));
            self.delay(link.session, stanzas::marker(sender, id));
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
            _ if scan::attribute(stanza, b"type") == Some(b"error") => Some(Kind::Error),
            Some(b'i') => self.handle_iq(stanza, link),
            Some(b'p') => self.handle_presence(stanza, session),
            _ => self.handle_message(stanza, link),
        };

        let kind = kind.unwrap_or(Kind::Other);
        self.tally.add(kind);
        if matches!(kind, Kind::Error | Kind::Other) && self.first_unexpected.is_none() {
            self.first_unexpected = Some(format!(
                "session {session} received {}",
                String::from_utf8_lossy(stanza)
            ));
        }
    }

    fn on_closed(&mut self, session: usize, _was_ready: bool) {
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
