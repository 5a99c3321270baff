//! Detects lost messages when sender and recipients are in different load generators.
//!
//! A message is *due* once the server has acknowledged it (XEP-0198) without bouncing it. Each generator reports the
//! acks and receptions that it sees as [`Event`]s, which may reach the [`Ledger`] in any order.

use crate::histogram::Histogram;
use nix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

/// Something that happened to the message `id`. Times are from [`now`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Acknowledged {
        id: String,
        recipients: usize,
        sent_at: Duration,
    },
    Received {
        id: String,
        session: usize,
        /// `None` if the client fetched the message, or was sent it while logging in.
        live_at: Option<Duration>,
    },
}

impl Event {
    pub(crate) fn to_json(&self) -> Value {
        let micros = |time: &Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        match self {
            Self::Acknowledged {
                id,
                recipients,
                sent_at,
            } => json!(["acknowledged", id, recipients, micros(sent_at)]),
            Self::Received { id, session, live_at } => json!(["received", id, session, live_at.as_ref().map(micros)]),
        }
    }

    pub(crate) fn from_json(value: &Value) -> Option<Self> {
        let id = value[1].as_str()?.to_owned();
        let number = usize::try_from(value[2].as_u64()?).ok()?;
        let time = value[3].as_u64().map(Duration::from_micros);
        match value[0].as_str()? {
            "acknowledged" => Some(Self::Acknowledged {
                id,
                recipients: number,
                sent_at: time?,
            }),
            "received" => Some(Self::Received {
                id,
                session: number,
                live_at: time,
            }),
            _ => None,
        }
    }
}

/// Reads a clock that all processes on the machine share.
pub(super) fn now() -> Duration {
    let time = clock_gettime(ClockId::CLOCK_MONOTONIC);
    time.expect("the monotonic clock should be available").into()
}

/// Matches acknowledged messages with their receptions.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    messages: HashMap<String, Message>,
}

#[derive(Debug, Default)]
struct Message {
    /// The number of sessions that must receive the message: 0 until it is acknowledged.
    recipients: usize,
    sent_at: Option<Duration>,
    /// Each recipient's first reception. G3 allows a message to arrive again after a fault.
    received: BTreeMap<usize, Option<Duration>>,
}

impl Ledger {
    pub(crate) fn record(&mut self, event: Event) {
        match event {
            Event::Acknowledged {
                id,
                recipients,
                sent_at,
            } => {
                let message = self.messages.entry(id).or_default();
                message.recipients = recipients;
                message.sent_at = Some(sent_at);
            }
            Event::Received { id, session, live_at } => {
                let message = self.messages.entry(id).or_default();
                message.received.entry(session).or_insert(live_at);
            }
        }
    }

    /// Returns the number of acknowledged messages.
    pub(crate) fn acknowledged(&self) -> usize {
        self.messages.values().filter(|message| message.recipients > 0).count()
    }

    /// Returns the IDs of the acknowledged messages that some recipient has not received.
    pub(crate) fn undelivered(&self) -> impl Iterator<Item = &str> {
        let messages = self.messages.iter();
        messages
            .filter(|(_, message)| message.received.len() < message.recipients)
            .map(|(id, _)| id.as_str())
    }

    /// Returns the latencies of all live deliveries.
    pub(crate) fn latency(&self) -> Histogram {
        let mut latency = Histogram::default();
        for message in self.messages.values() {
            let Some(sent_at) = message.sent_at else { continue };
            for received_at in message.received.values().flatten() {
                latency.record_time(received_at.saturating_sub(sent_at));
            }
        }
        latency
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledged_message_is_undelivered_until_every_recipient_has_it() {
        let received = |session| Event::Received {
            id: "1-1".to_owned(),
            session,
            live_at: None,
        };
        let acknowledged = Event::Acknowledged {
            id: "1-1".to_owned(),
            recipients: 2,
            sent_at: Duration::from_micros(5),
        };

        let mut ledger = Ledger::default();
        for (event, undelivered) in [(received(7), 0), (acknowledged, 1), (received(7), 1), (received(8), 0)] {
            ledger.record(Event::from_json(&event.to_json()).expect("events should round-trip"));
            assert_eq!(ledger.undelivered().count(), undelivered, "{event:?}");
        }
    }
}
