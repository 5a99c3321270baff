//! Time for clients to read. Somebody who enters a large room gets thousands of stanzas at once, more than an inbox
//! holds. So the relay waits for the client, but never for long.

use std::time::Duration;

use protocol::Jid;
use router::Context;
use tokio::time::{Instant, timeout_at};

use crate::{fan_out::UPDATE_BYTES, wire::Delivery};

/// Stanzas in one update from which the clients get time to read.
const BULK: usize = 100;
/// The same for their size in bytes. More of them are in several updates.
const BULK_BYTES: usize = UPDATE_BYTES / 2;
/// Longest time for one update.
const TIME_MAX: Duration = Duration::from_millis(500);
/// Time without such pauses after a client has not read enough. A client that never reads would stop the room for
/// everybody on this node.
const REST: Duration = Duration::from_secs(5);

/// Time that a relay gives the clients.
pub(crate) struct ReadingTime {
    /// End of the time for the present update.
    until: Instant,
    /// Nobody gets time before.
    rest_until: Instant,
}

impl ReadingTime {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            until: now,
            rest_until: now,
        }
    }

    /// Begins an update with these stanzas.
    pub(crate) fn begin(&mut self, deliveries: &[Delivery], now: Instant) {
        let is_given = now >= self.rest_until && is_bulk(deliveries);
        self.until = if is_given { now + TIME_MAX } else { now };
    }

    /// Waits while a client has much to read.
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
            stanza: stanza.expect("it is a message"),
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
        assert!(!time.is_left(start), "a usual update");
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
