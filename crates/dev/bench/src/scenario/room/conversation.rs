//! Traffic generator for the room scenario: schedules sends and matches them with deliveries.

use super::Room;
use super::joins::JoinTracker;
use crate::client::{SessionHandler, Sessions, Target};
use crate::histogram::Histogram;
use crate::report::DeliveryCounts;
use crate::scenario::chat::{Lane, MarkerReader, RunId, Template};
use crate::wire::Writers;
use std::time::Instant;

/// Send state for one room. Sequence numbers start at 0.
#[derive(Debug)]
struct RoomState {
    template: Template,
    sent: u64,
    /// Pending deliveries (one per message and recipient).
    outstanding: usize,
    /// Index of the occupant who sends next.
    next_sender: usize,
}

/// State for all rooms. Account `n` is in room `n / occupants`.
#[derive(Debug)]
pub(super) struct Conversation {
    pub(super) joins: JoinTracker,
    rooms: Vec<RoomState>,
    /// Receive state, indexed by account.
    lanes: Vec<Lane>,
    occupants: usize,
    window: usize,
    reader: MarkerReader,
    epoch: Instant,
    is_sending: bool,
    /// Completed deliveries (one per message and recipient), excluding duplicates.
    pub(super) delivered: u64,
    /// End-to-end latency of every delivery.
    pub(super) latency: Histogram,
    /// End-to-end latency to each message's last recipient.
    pub(super) last_recipient_latency: Histogram,
}

impl Conversation {
    pub(super) fn new(options: &Room, target: &Target, run: &RunId) -> Self {
        let joins = JoinTracker::new(options, target, run);
        let room_state = |number| RoomState {
            template: Template::with_type(
                "groupchat",
                run,
                number,
                joins.room_jid(number * options.occupants),
                options.text,
                options.store,
            ),
            sent: 0,
            outstanding: 0,
            next_sender: 0,
        };
        Self {
            rooms: (0..options.rooms).map(room_state).collect(),
            joins,
            lanes: (0..options.accounts()).map(|_| Lane::default()).collect(),
            occupants: options.occupants,
            window: options.window,
            reader: MarkerReader::new(run),
            epoch: Instant::now(),
            is_sending: false,
            delivered: 0,
            latency: Histogram::default(),
            last_recipient_latency: Histogram::default(),
        }
    }

    /// Fills the send window of every room.
    pub(super) fn start(&mut self, sessions: &mut Sessions, out: &mut Writers) {
        self.is_sending = true;
        for room in 0..self.rooms.len() {
            for _ in 0..self.window {
                self.send(room, sessions, out);
            }
        }
    }

    pub(super) fn stop(&mut self) {
        self.is_sending = false;
    }

    /// Returns the number of pending deliveries across all rooms.
    pub(super) fn outstanding(&self) -> usize {
        self.rooms.iter().map(|room| room.outstanding).sum()
    }

    pub(super) fn deliveries(&mut self) -> DeliveryCounts {
        for (account, lane) in self.lanes.iter_mut().enumerate() {
            lane.sent = self.rooms[account / self.occupants].sent;
        }
        self.lanes.iter().map(Lane::deliveries).sum()
    }

    fn send(&mut self, room: usize, sessions: &mut Sessions, out: &mut Writers) {
        if !self.is_sending {
            return;
        }
        let sent_at = self.now();
        let state = &mut self.rooms[room];
        let account = room * self.occupants + state.next_sender;
        let is_sent = sessions.send(account, out, |outbox| {
            state.template.write(outbox, state.sent, sent_at);
        });
        if is_sent {
            state.sent += 1;
            state.outstanding += self.occupants;
            // Message order is only guaranteed per sender, so rotate senders only if there is a single message in
            // flight.
            if self.window == 1 {
                state.next_sender = (state.next_sender + 1) % self.occupants;
            }
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.epoch.elapsed().as_nanos()).expect("elapsed nanoseconds should fit in a u64")
    }
}

impl SessionHandler for Conversation {
    fn on_ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {}

    fn on_message(&mut self, account: usize, stanza: &[u8], sessions: &mut Sessions, out: &mut Writers) {
        let room = account / self.occupants;
        let sent = self.rooms[room].sent;
        let marker = self.reader.read(stanza);
        // Ignore the subject, and messages that were delivered to the wrong room.
        let Some(marker) = marker.filter(|marker| marker.lane == room as u64 && marker.seq < sent) else {
            return;
        };
        if !self.lanes[account].record_received(marker.seq) {
            return;
        }
        let latency = self.now().saturating_sub(marker.sent_at);
        self.latency.record(latency);
        self.delivered += 1;
        self.rooms[room].outstanding -= 1;
        // Send the next message as soon as one message's worth of deliveries has completed.
        if self.rooms[room].outstanding == (self.window - 1) * self.occupants {
            self.last_recipient_latency.record(latency);
            self.send(room, sessions, out);
        }
    }

    fn on_presence(&mut self, account: usize, stanza: &[u8]) {
        self.joins.on_presence(account, stanza);
    }

    fn on_iq(&mut self, _account: usize, stanza: &[u8]) {
        self.joins.on_iq(stanza);
    }

    fn on_closed(&mut self, _account: usize, _was_ready: bool) {}
}
