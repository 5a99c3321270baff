//! Time-limited backpressure from client inboxes.
//!
//! Joining a large room produces a burst of thousands of stanzas, more than an inbox can hold. The relay therefore
//! waits for the client to drain its inbox, but only briefly.

use std::time::Duration;

use protocol::Jid;
use router::Context;
use tokio::time::{Instant, timeout_at};

use crate::{fan_out::UPDATE_BYTES, wire::Delivery};

/// Number of stanzas at which an update becomes subject to backpressure.
const BULK: usize = 100;
/// Size at which an update becomes subject to backpressure. Larger bursts are split across updates.
const BULK_BYTES: usize = UPDATE_BYTES / 2;
/// Maximum total wait per update.
const TIME_MAX: Duration = Duration::from_millis(500);
/// Time for which backpressure is disabled after a timeout. Otherwise a client that never reads would stall the room
/// for all occupants on this node.
const REST: Duration = Duration::from_secs(5);

/// Tracks how long a relay may still wait for clients to read.
pub(crate) struct ReadingTime {
    /// End of the waiting time for the current update.
    until: Instant,
    /// The relay does not wait for any client before this time.
    rest_until: Instant,
}

impl ReadingTime {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            until: now,
            rest_until: now,
        }
    }

    /// Sets the deadline for an update. Only bulk updates outside the cooldown get any waiting time.
    pub(crate) fn begin(&mut self, deliveries: &[Delivery], now: Instant) {
        let is_given = now >= self.rest_until && is_bulk(deliveries);
        self.until = if is_given { now + TIME_MAX } else { now };
    }

    /// Waits until the client's inbox is half empty or the deadline passes.
    pub(crate) async fn wait_for(&mut self, cx: &Context, client: &Jid) {
        if !self.is_left(Instant::now()) {
            return;
        }
        let sessions = cx.local_sessions(client);
        let Some(session) = sessions.iter().find(|session| session.jid == *client) else {
            return;
        };
        if timeout_at(self.until, session.inbox.until_half_empty()).await.is_err() {
            self.rest(Instant::now());
        }
    }

    fn is_left(&self, now: Instant) -> bool {
        now < self.until
    }

    fn rest(&mut self, now: Instant) {
        self.until = now;
        self.rest_until = now + REST;
    }
}

fn is_bulk(deliveries: &[Delivery]) -> bool {
    let sizes = deliveries.iter().map(|delivery| delivery.stanza.size());
    deliveries.len() >= BULK || sizes.sum::<usize>() >= BULK_BYTES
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
    fn a_client_that_does_not_read_delays_the_others_once() {
        let start = Instant::now();
        let mut time = ReadingTime::new(start);
        time.begin(&deliveries(BULK - 1, 1), start);
        assert!(!time.is_left(start), "small updates should not wait");
        let end = start + TIME_MAX;
        for many in [deliveries(BULK, 1), deliveries(2, BULK_BYTES / 2)] {
            time.begin(&many, start);
            assert!(time.is_left(start) && !time.is_left(end));
        }
        time.rest(end);
        for (at, expected) in [(end, false), (end + REST, true)] {
            time.begin(&deliveries(BULK, 1), at);
            assert_eq!(time.is_left(at), expected);
        }
    }
}
