//! Traffic of the chat scenario: decides which account sends when, and matches received messages.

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

/// Maximum number of messages in flight at a fixed rate. Above it the server is overloaded, and nothing more is sent.
const OUTSTANDING_MAX: u64 = 100_000;

/// All pairs. Account `n` sends to account `n ^ 1`, counted in lane `n`.
#[derive(Debug)]
pub(super) struct Conversation {
    lanes: Vec<Lane>,
    copies: Copies,
    templates: Vec<Template>,
    reader: Reader,
    window: u64,
    /// Maximum number of unacknowledged stanzas per session. It limits the work that a server can postpone.
    unacknowledged: u32,
    epoch: Instant,
    send_timer: Option<SendTimer>,
    /// Account that has sent last, at a fixed rate.
    turn: usize,
    is_on: bool,
    delivered: u64,
    sent: u64,
    /// Latencies from sending to receiving a message.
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

    /// Starts sending, at the rate of `send_timer` or as fast as possible. All sessions must be available.
    pub(super) fn begin(&mut self, send_timer: Option<SendTimer>, sessions: &mut Sessions, out: &mut Writers) {
        self.is_on = true;
        self.send_timer = send_timer;
        for account in 0..self.lanes.len() {
            self.fill(account, sessions, out);
        }
    }

    /// Stops sending, and requests the outstanding acknowledgements.
    pub(super) fn end(&mut self, sessions: &mut Sessions, out: &mut Writers) {
        self.is_on = false;
        for account in 0..self.lanes.len() {
            sessions.request_ack(account, out);
        }
    }

    /// Messages that have arrived, without duplicates.
    pub(super) fn delivered(&self) -> u64 {
        self.delivered
    }

    /// Messages sent but not arrived, and missing copies.
    pub(super) fn outstanding(&self) -> u64 {
        self.sent - self.delivered + self.copies.outstanding()
    }

    /// Stanzas that the server has not acknowledged.
    pub(super) fn unacknowledged(&self, sessions: &Sessions) -> u64 {
        (0..self.lanes.len())
            .map(|account| u64::from(sessions.unacknowledged(account)))
            .sum()
    }

    /// Delivery counts of the messages and of their copies.
    pub(super) fn deliveries(&self) -> DeliveryCounts {
        let lanes = self.lanes.iter().chain(self.copies.lanes());
        DeliveryCounts {
            sent: self.sent,
            ..lanes.map(Lane::deliveries).sum()
        }
    }

    /// Sends until the window of messages in flight is full, or the maximum of unacknowledged stanzas is reached.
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
        u64::try_from(self.epoch.elapsed().as_nanos()).expect("no benchmark runs for centuries")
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
