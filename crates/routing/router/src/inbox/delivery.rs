//! Stanzas as an inbox takes them.

use jiff::Timestamp;
use protocol::Stanza;
use storage::{Clock, LogId, ServerClock, SystemClock};

use crate::pending_acks::StanzaNumber;

/// Stanza for a session, with its row in the account's message log if it has one.
#[derive(Debug)]
pub struct Delivery {
    /// Addressed and ready to be written.
    pub stanza: Box<Stanza>,
    /// Row in the message log. It is deleted when the session has acknowledged the stanza.
    pub log_id: Option<LogId>,
    /// ID that tells when the stanza was sent. A message without a row gets it if it must be stored later. So it keeps
    /// its place among the others.
    pub sent_id: LogId,
    /// Whether `sent_id` is a plain reading of the system clock, rather than an ID from the log.
    pub(crate) has_system_time: bool,
    /// Whether it is a stored message of a stranger for a busy inbox. It then waits in the log early, and the session does
    /// without it if its row is gone by then.
    pub is_of_stranger: bool,
    /// The trace of the stanza, once it is known.
    pub(crate) trace: Option<crate::Trace>,
    /// The client's message that this stanza bounces.
    pub(crate) bounced: Option<StanzaNumber>,
}

impl Delivery {
    /// Delivery of a stanza that is sent now and will never be stored.
    #[must_use]
    pub fn new(stanza: Stanza) -> Self {
        Self {
            has_system_time: true,
            ..Self::storable(stanza, LogId::first_at(SystemClock.now()))
        }
    }

    /// Delivery of a message that has no row. `sent_id` is a new ID of the message log.
    #[must_use]
    pub fn storable(stanza: Stanza, sent_id: LogId) -> Self {
        Self {
            stanza: Box::new(stanza),
            log_id: None,
            sent_id,
            has_system_time: false,
            is_of_stranger: false,
            trace: None,
            bounced: None,
        }
    }

    /// Delivery of a message that has this row.
    #[must_use]
    pub fn stored(stanza: Stanza, row: LogId) -> Self {
        Self {
            log_id: Some(row),
            ..Self::storable(stanza, row)
        }
    }

    /// Whether this is a bounce that an acknowledgement waits for. Discarding it would stall the stream's count.
    #[must_use]
    pub fn holds_ack(&self) -> bool {
        self.bounced.is_some()
    }

    /// The time at which the stanza was sent.
    #[must_use]
    pub fn sent_at(&self, clock: &ServerClock) -> Timestamp {
        if self.has_system_time {
            clock.adjust(self.sent_id.timestamp())
        } else {
            clock.time_of(self.sent_id)
        }
    }

    /// The ID that keeps the stanza's time and position if it is stored later.
    pub fn storable_id(&self, clock: &ServerClock) -> LogId {
        if self.has_system_time {
            clock.end_id_at(self.sent_at(clock))
        } else {
            self.sent_id
        }
    }
}

impl AsRef<Stanza> for Delivery {
    fn as_ref(&self) -> &Stanza {
        &self.stanza
    }
}

/// Reason why an inbox did not take a stanza. Contains the stanza.
#[derive(Debug)]
pub enum Refused {
    /// The session has ended.
    Closed(Delivery),
    /// The session reads too slowly and is being closed.
    Full(Delivery),
}

impl Refused {
    /// Returns the refused stanza.
    #[must_use]
    pub fn into_delivery(self) -> Delivery {
        match self {
            Self::Closed(delivery) | Self::Full(delivery) => delivery,
        }
    }
}
