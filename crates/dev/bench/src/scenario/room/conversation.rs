//! Traffic generator for the room scenario: schedules sends and matches them with deliveries.

use super::Room;
use super::entrance::Entrance;
use crate::client::{Sessions, Target, Traffic};
use crate::histogram::Histogram;
use crate::report::DeliveryCounts;
use crate::scenario::chat::{Lane, Reader, Run, Template};
use crate::wire::Writers;
use std::time::Instant;

/// Send state for one room. Sequence numbers start at 0.
#[derive(Debug)]
struct Discussion {
    template: Template,
    sent: u64,
    /// Pending deliveries (one per message and recipient).
    outstanding: usize,
    /// Index of the occupant who sends next.
    turn: usize,
}

/// State for all rooms. Account `n` is in room `n / occupants`.
#[derive(Debug)]
pub(super) struct Conversation {
    pub(super) entrance: Entrance,
    discussions: Vec<Discussion>,
    /// Receive state, indexed by account.
    lanes: Vec<Lane>,
    occupants: usize,
    window: usize,
    reader: Reader,
    epoch: Instant,
    is_on: bool,
    /// Completed deliveries (one per message and recipient), excluding duplicates.
    pub(super) delivered: u64,
    /// End-to-end latency of every delivery.
    pub(super) latency: Histogram,
    /// End-to-end latency to each message's last recipient.
    pub(super) last_recipients: Histogram,
}

impl Conversation {
    pub(super) fn new(options: &Room, target: &Target, run: &Run) -> Self {
        let entrance = Entrance::new(options, target, run);
        let discussion = |number| Discussion {
            template: Template::of_type(
                "groupchat",
                run,
                number,
                entrance.room_of(number * options.occupants),
                options.text,
                options.store,
            ),
            sent: 0,
            outstanding: 0,
            turn: 0,
        };
        Self {
            discussions: (0..options.rooms).map(discussion).collect(),
            entrance,
            lanes: (0..options.accounts()).map(|_| Lane::default()).collect(),
            occupants: options.occupants,
            window: options.window,
            reader: Reader::new(run),
            epoch: Instant::now(),
            is_on: false,
            delivered: 0,
            latency: Histogram::default(),
            last_recipients: Histogram::default(),
        }
    }

    /// Fills the send window of every room.
    pub(super) fn begin(&mut self, sessions: &mut Sessions, out: &mut Writers) {
        self.is_on = true;
        for room in 0..self.discussions.len() {
            for _ in 0..self.window {
                self.write(room, sessions, out);
            }
        }
    }

    pub(super) fn end(&mut self) {
        self.is_on = false;
    }

    /// Returns the number of pending deliveries across all rooms.
    pub(super) fn outstanding(&self) -> usize {
        self.discussions.iter().map(|discussion| discussion.outstanding).sum()
    }

    pub(super) fn deliveries(&mut self) -> DeliveryCounts {
        for (account, lane) in self.lanes.iter_mut().enumerate() {
            lane.sent = self.discussions[account / self.occupants].sent;
        }
        self.lanes.iter().map(Lane::deliveries).sum()
    }

    fn write(&mut self, room: usize, sessions: &mut Sessions, out: &mut Writers) {
        if !self.is_on {
            return;
        }
        let stamp = self.now();
        let discussion = &mut self.discussions[room];
        let account = room * self.occupants + discussion.turn;
        let is_sent = sessions.send(account, out, |outbox| {
            discussion.template.write(outbox, discussion.sent, stamp);
        });
        if is_sent {
            discussion.sent += 1;
            discussion.outstanding += self.occupants;
            // Ordering is only guaranteed per sender, so larger windows stick to one.
            if self.window == 1 {
                discussion.turn = (discussion.turn + 1) % self.occupants;
            }
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.epoch.elapsed().as_nanos()).expect("elapsed nanoseconds should fit in a u64")
    }
}

impl Traffic for Conversation {
    fn ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {}

    fn message(&mut self, account: usize, stanza: &[u8], sessions: &mut Sessions, out: &mut Writers) {
        let room = account / self.occupants;
        let sent = self.discussions[room].sent;
        let mark = self.reader.read(stanza);
        // Ignore the subject, and messages that were delivered to the wrong room.
        let Some(mark) = mark.filter(|mark| mark.lane == room as u64 && mark.number < sent) else {
            return;
        };
        if !self.lanes[account].arrived(mark.number) {
            return;
        }
        let latency = self.now().saturating_sub(mark.stamp);
        self.latency.record(latency);
        self.delivered += 1;
        self.discussions[room].outstanding -= 1;
        if self.discussions[room].outstanding == (self.window - 1) * self.occupants {
            self.last_recipients.record(latency);
            self.write(room, sessions, out);
        }
    }

    fn presence(&mut self, account: usize, stanza: &[u8]) {
        self.entrance.presence(account, stanza);
    }

    fn iq(&mut self, _account: usize, stanza: &[u8]) {
        self.entrance.iq(stanza);
    }

    fn ended(&mut self, _account: usize, _reached: bool) {}
}
