//! Time-limited backpressure from client inboxes, which hold the stanzas waiting to be written to each client.
//!
//! A room sends its stanzas in batches called *updates* to the *relay* task on each node, which delivers them to that
//! node's clients. Joining a large room produces a burst of thousands of stanzas, more than an inbox can hold. The
//! relay therefore waits for the client to drain its inbox, but only briefly, since the other occupants have to wait as
//! well.

use std::time::Duration;

use protocol::Jid;
use router::Context;
use tokio::time::{Instant, timeout_at};

use crate::{fan_out::UPDATE_BYTES, wire::Delivery};

/// An update with at least this many stanzas is a bulk update, which is subject to backpressure.
const BULK_STANZAS: usize = 100;
/// An update of at least this size is also a bulk update. The threshold is below `UPDATE_BYTES` because larger bursts
/// are split across updates.
const BULK_BYTES: usize = UPDATE_BYTES / 2;
/// Maximum total wait per update.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// Time for which backpressure is disabled after a timeout. Otherwise a client that never reads would stall the room
/// for all occupants on this node.
const COOLDOWN: Duration = Duration::from_secs(5);

/// Tracks how long a relay may still wait for clients to read.
pub(crate) struct Backpressure {
    /// End of the waiting time for the current update.
    deadline: Instant,
    /// The relay does not wait for any client before this time.
    cooldown_until: Instant,
}

impl Backpressure {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            deadline: now,
            cooldown_until: now,
        }
    }

    /// Sets the deadline for an update. Only bulk updates outside the cooldown get any waiting time.
    pub(crate) fn begin(&mut self, deliveries: &[Delivery], now: Instant) {
        let may_wait = now >= self.cooldown_until && is_bulk(deliveries);
        self.deadline = if may_wait { now + MAX_WAIT } else { now };
    }

    /// Waits until the client's inbox is half empty or the deadline passes.
    pub(crate) async fn wait_for(&mut self, cx: &Context, client: &Jid) {
        if !self.has_time_left(Instant::now()) {
            return;
        }
        let sessions = cx.local_sessions(client);
        let Some(session) = sessions.iter().find(|session| session.jid == *client) else {
            return;
        };
        if timeout_at(self.deadline, session.inbox.until_half_empty())
            .await
            .is_err()
        {
            self.start_cooldown(Instant::now());
        }
    }

    fn has_time_left(&self, now: Instant) -> bool {
        now < self.deadline
    }

    fn start_cooldown(&mut self, now: Instant) {
        self.deadline = now;
        self.cooldown_until = now + COOLDOWN;
    }
}

fn is_bulk(deliveries: &[Delivery]) -> bool {
    let sizes = deliveries.iter().map(|delivery| delivery.stanza.size());
    deliveries.len() >= BULK_STANZAS || sizes.sum::<usize>() >= BULK_BYTES
}

#[cfg(test)]
mod tests {
    use protocol::Stanza;

    use super::*;

    fn deliveries(count: usize, bytes: usize) -> Vec<Delivery> {
        let body = "x".repeat(bytes);
        let xml = format!("<message xmlns='jabber:client'><body>{body}</body></message>");
        let stanza = Stanza::parse(xml.as_bytes());
        let delivery = Delivery {
            stanza: stanza.expect("valid message"),
            to: Vec::new(),
            initiator: None,
        };
        vec![delivery; count]
    }

    #[test]
    fn stalled_client_delays_others_only_once() {
        let start = Instant::now();
        let mut backpressure = Backpressure::new(start);
        backpressure.begin(&deliveries(BULK_STANZAS - 1, 1), start);
        assert!(!backpressure.has_time_left(start), "small updates should not wait");
        let end = start + MAX_WAIT;
        for many in [deliveries(BULK_STANZAS, 1), deliveries(2, BULK_BYTES / 2)] {
            backpressure.begin(&many, start);
            assert!(backpressure.has_time_left(start) && !backpressure.has_time_left(end));
        }
        backpressure.start_cooldown(end);
        for (at, expected) in [(end, false), (end + COOLDOWN, true)] {
            backpressure.begin(&deliveries(BULK_STANZAS, 1), at);
            assert_eq!(backpressure.has_time_left(at), expected);
        }
    }
}
