//! Traffic generator for the chat scenario: schedules sends and matches them with deliveries.

use super::Chat;
use super::carbons::CarbonTracker;
use super::lane::Lane;
use super::stanza::{MarkerReader, RunId, Template};
use crate::client::{SessionHandler, Sessions, Target};
use crate::histogram::Histogram;
use crate::report::DeliveryCounts;
use crate::scenario::send_timer::SendTimer;
use crate::wire::Writers;
use std::time::Instant;

/// Cap on in-flight messages in fixed-rate mode. Beyond this, the server is considered overloaded and sending pauses.
const MAX_OUTSTANDING: u64 = 100_000;

/// State for all chat pairs. Account `n` sends to account `n ^ 1`, so 0 is paired with 1, 2 with 3, and so on.
#[derive(Debug)]
pub(super) struct Conversation {
    /// Delivery state of each account's outgoing messages.
    lanes: Vec<Lane>,
    carbons: CarbonTracker,
    templates: Vec<Template>,
    reader: MarkerReader,
    /// Maximum messages in flight per account when sending at full speed.
    window: u64,
    /// Per-session limit on unacked stanzas, which bounds how much work the server can defer.
    max_unacked: u32,
    epoch: Instant,
    send_timer: Option<SendTimer>,
    /// Round-robin cursor for fixed-rate mode.
    last_sender: usize,
    is_sending: bool,
    delivered: u64,
    sent: u64,
    /// End-to-end message latencies.
    pub(super) latency: Histogram,
}

impl Conversation {
    pub(super) fn new(chat: &Chat, target: &Target, run: &RunId) -> Self {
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
            carbons: CarbonTracker::new(if chat.carbons { chat.sessions } else { 0 }),
            templates: (0..chat.sessions).map(template).collect(),
            reader: MarkerReader::new(run),
            window: chat.window.into(),
            max_unacked: chat.unacknowledged,
            epoch: Instant::now(),
            send_timer: None,
            last_sender: 0,
            is_sending: false,
            delivered: 0,
            sent: 0,
            latency: Histogram::default(),
        }
    }

    /// Starts sending, paced by `send_timer` if given and at full speed otherwise. All sessions must be available.
    pub(super) fn start(&mut self, send_timer: Option<SendTimer>, sessions: &mut Sessions, out: &mut Writers) {
        self.is_sending = true;
        self.send_timer = send_timer;
        for account in 0..self.lanes.len() {
            self.fill_window(account, sessions, out);
        }
    }

    /// Stops sending and requests a final ack on every session.
    pub(super) fn stop(&mut self, sessions: &mut Sessions, out: &mut Writers) {
        self.is_sending = false;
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
        self.sent - self.delivered + self.carbons.outstanding()
    }

    /// Returns the number of stanzas that the server has not acked.
    pub(super) fn unacknowledged(&self, sessions: &Sessions) -> u64 {
        (0..self.lanes.len())
            .map(|account| u64::from(sessions.unacknowledged(account)))
            .sum()
    }

    /// Returns the delivery counts for messages and carbons combined.
    pub(super) fn deliveries(&self) -> DeliveryCounts {
        let lanes = self.lanes.iter().chain(self.carbons.lanes());
        DeliveryCounts {
            sent: self.sent,
            ..lanes.map(Lane::deliveries).sum()
        }
    }

    /// Sends until the account's window is full or it reaches the limit on unacked stanzas.
    fn fill_window(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) {
        if !self.is_sending || self.send_timer.is_some() {
            return;
        }
        while self.lanes[account].outstanding() < self.window && sessions.unacknowledged(account) < self.max_unacked {
            if !self.send(account, sessions, out) {
                return;
            }
        }
    }

    fn send(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) -> bool {
        let sent_at = self.now();
        let lane = &mut self.lanes[account];
        let template = &self.templates[account];
        let is_sent = sessions.send(account, out, |outbox| {
            template.write(outbox, lane.sent, sent_at);
        });
        if is_sent {
            lane.sent += 1;
            self.sent += 1;
            self.carbons.record_sent(account);
        }
        is_sent
    }

    fn now(&self) -> u64 {
        u64::try_from(self.epoch.elapsed().as_nanos()).expect("elapsed nanoseconds should fit in a u64")
    }
}

impl SessionHandler for Conversation {
    fn on_ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {}

    fn on_message(&mut self, account: usize, stanza: &[u8], sessions: &mut Sessions, out: &mut Writers) {
        let Some(marker) = self.reader.read(stanza) else {
            return;
        };
        // Higher indices are the accounts' second devices.
        if account >= self.lanes.len() {
            return self.carbons.record_received(account - self.lanes.len(), marker);
        }
        let sender = account ^ 1;
        // Ignore a message that was delivered to the wrong account.
        if marker.lane != sender as u64 || marker.seq >= self.lanes[sender].sent {
            return;
        }
        self.latency.record(self.now().saturating_sub(marker.sent_at));
        if self.lanes[sender].record_received(marker.seq) {
            self.delivered += 1;
        }
        self.fill_window(sender, sessions, out);
    }

    fn on_ack(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) {
        self.fill_window(account, sessions, out);
    }

    fn on_closed(&mut self, _account: usize, _was_ready: bool) {}

    fn on_tick(&mut self, sessions: &mut Sessions, out: &mut Writers) {
        let Some(send_timer) = &mut self.send_timer else {
            return;
        };
        let due = send_timer.take_due();
        if !self.is_sending || self.outstanding() > MAX_OUTSTANDING {
            return;
        }
        for _ in 0..due {
            self.last_sender = (self.last_sender + 1) % self.lanes.len();
            self.send(self.last_sender, sessions, out);
        }
    }
}
