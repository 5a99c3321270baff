//! Traffic generator for the chat scenario: schedules sends and matches them with deliveries.

use super::Chat;
use super::copies::Copies;
use super::lane::Lane;
use super::stanza::{Reader, Run, Template};
use crate::client::{Sessions, Target, Traffic};
use crate::histogram::Histogram;
use crate::report::DeliveryCounts;
use crate::scenario::send_timer::SendTimer;
use crate::wire::Writers;
use std::time::Instant;

/// Cap on in-flight messages in fixed-rate mode. Beyond this, the server is considered overloaded and sending pauses.
const OUTSTANDING_MAX: u64 = 100_000;

/// State for all chat pairs. Account `n` sends to account `n ^ 1`, and lane `n` tracks those messages.
#[derive(Debug)]
pub(super) struct Conversation {
    lanes: Vec<Lane>,
    copies: Copies,
    templates: Vec<Template>,
    reader: Reader,
    window: u64,
    /// Per-session limit on unacked stanzas, which bounds how much work the server can defer.
    unacknowledged: u32,
    epoch: Instant,
    send_timer: Option<SendTimer>,
    /// Round-robin cursor for fixed-rate mode.
    turn: usize,
    is_on: bool,
    delivered: u64,
    sent: u64,
    /// End-to-end message latencies.
    pub(super) latency: Histogram,
}

impl Conversation {
    pub(super) fn new(chat: &Chat, target: &Target, run: &Run) -> Self {
        let template = |account: usize| {
            let mut to = target.bare_jid(account ^ 1);
            if chat.full {
                to.push('/');
                to.push_str(&target.accounts.resource);
            }
            Template::new(run, account, &to, chat.text, chat.store)
        };
        Self {
            lanes: (0..chat.sessions).map(|_| Lane::default()).collect(),
            copies: Copies::new(if chat.carbons { chat.sessions } else { 0 }),
            templates: (0..chat.sessions).map(template).collect(),
            reader: Reader::new(run),
            window: chat.window.into(),
            unacknowledged: chat.unacknowledged,
            epoch: Instant::now(),
            send_timer: None,
            turn: 0,
            is_on: false,
            delivered: 0,
            sent: 0,
            latency: Histogram::default(),
        }
    }

    /// Starts sending, paced by `send_timer` if given and at full speed otherwise. All sessions must be available.
    pub(super) fn begin(&mut self, send_timer: Option<SendTimer>, sessions: &mut Sessions, out: &mut Writers) {
        self.is_on = true;
        self.send_timer = send_timer;
        for account in 0..self.lanes.len() {
            self.fill(account, sessions, out);
        }
    }

    /// Stops sending and requests a final ack on every session.
    pub(super) fn end(&mut self, sessions: &mut Sessions, out: &mut Writers) {
        self.is_on = false;
        for account in 0..self.lanes.len() {
            sessions.request_ack(account, out);
        }
    }

    /// Returns the number of delivered messages, excluding duplicates.
    pub(super) fn delivered(&self) -> u64 {
        self.delivered
    }

    /// Returns the number of messages and carbons still in flight.
    pub(super) fn outstanding(&self) -> u64 {
        self.sent - self.delivered + self.copies.outstanding()
    }

    /// Returns the number of stanzas that the server has not acked.
    pub(super) fn unacknowledged(&self, sessions: &Sessions) -> u64 {
        (0..self.lanes.len())
            .map(|account| u64::from(sessions.unacknowledged(account)))
            .sum()
    }

    /// Returns the delivery counts for messages and carbons combined.
    pub(super) fn deliveries(&self) -> DeliveryCounts {
        let lanes = self.lanes.iter().chain(self.copies.lanes());
        DeliveryCounts {
            sent: self.sent,
            ..lanes.map(Lane::deliveries).sum()
        }
    }

    /// Sends until the account's window is full or it reaches the limit on unacked stanzas.
    fn fill(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) {
        if !self.is_on || self.send_timer.is_some() {
            return;
        }
        while self.lanes[account].outstanding() < self.window && sessions.unacknowledged(account) < self.unacknowledged
        {
            if !self.send(account, sessions, out) {
                return;
            }
        }
    }

    fn send(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) -> bool {
        let stamp = self.now();
        let lane = &mut self.lanes[account];
        let template = &self.templates[account];
        let is_sent = sessions.send(account, out, |outbox| {
            template.write(outbox, lane.sent, stamp);
        });
        if is_sent {
            lane.sent += 1;
            self.sent += 1;
            self.copies.sent(account);
        }
        is_sent
    }

    fn now(&self) -> u64 {
        u64::try_from(self.epoch.elapsed().as_nanos()).expect("elapsed nanoseconds should fit in a u64")
    }
}

impl Traffic for Conversation {
    fn ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {}

    fn message(&mut self, account: usize, stanza: &[u8], sessions: &mut Sessions, out: &mut Writers) {
        let Some(mark) = self.reader.read(stanza) else {
            return;
        };
        if account >= self.lanes.len() {
            return self.copies.arrived(account - self.lanes.len(), mark);
        }
        let sender = account ^ 1;
        // Ignore a message that was delivered to the wrong account.
        if mark.lane != sender as u64 || mark.number >= self.lanes[sender].sent {
            return;
        }
        self.latency.record(self.now().saturating_sub(mark.stamp));
        if self.lanes[sender].arrived(mark.number) {
            self.delivered += 1;
        }
        self.fill(sender, sessions, out);
    }

    fn acknowledged(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) {
        self.fill(account, sessions, out);
    }

    fn ended(&mut self, _account: usize, _reached: bool) {}

    fn tick(&mut self, sessions: &mut Sessions, out: &mut Writers) {
        let Some(send_timer) = &mut self.send_timer else {
            return;
        };
        let due = send_timer.due();
        if !self.is_on || self.outstanding() > OUTSTANDING_MAX {
            return;
        }
        for _ in 0..due {
            self.turn = (self.turn + 1) % self.lanes.len();
            self.send(self.turn, sessions, out);
        }
    }
}
