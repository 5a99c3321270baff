//! The items in a session's inbox, which is the queue of stanzas waiting to be sent to its client.
//!
//! A *row* is a message stored in the message log, the database table that holds offline queues and archives.

use jiff::Timestamp;
use protocol::Stanza;
use storage::{Clock, LogId, ServerClock, SystemClock};

use crate::pending_acks::StanzaNumber;

/// A stanza bound for a session, with its row in the account's message log if it has one.
#[derive(Debug)]
pub struct Delivery {
    /// The stanza, fully addressed and ready to be written.
    pub stanza: Box<Stanza>,
    /// The row in the message log, which is deleted once the session acknowledges the stanza.
    pub log_id: Option<LogId>,
    /// An ID that encodes the send time. If the message has to be stored later, this becomes its row ID, which
    /// preserves ordering.
    pub sent_id: LogId,
    /// Whether `sent_id` is a plain reading of the system clock, rather than an ID from the log.
    pub(crate) has_system_time: bool,
    /// Whether `sent_id` is the stanza ID of the message in this carbon.
    pub(crate) is_sequenced_carbon: bool,
    /// Whether this is a stored message from a stranger (a sender who is not a contact) that arrived while the inbox
    /// was busy. Such messages are the first to be evicted from memory and reread from the log, and are skipped if
    /// their row is gone by then.
    pub is_from_stranger: bool,
    /// Handle for recording the stanza's path through the server (see `trace`), or `None` if not computed yet.
    pub(crate) trace: Option<crate::Trace>,
    /// If this is a bounce, the sequence number of the client's original message.
    pub(crate) bounced_seq: Option<StanzaNumber>,
}

impl Delivery {
    /// Creates a delivery, timestamped now, for a stanza that will never be stored.
    #[must_use]
    pub fn new(stanza: Stanza) -> Self {
        Self {
            has_system_time: true,
            ..Self::storable(stanza, LogId::first_at(SystemClock.now()))
        }
    }

    /// Creates a delivery for a message that has no row yet. `sent_id` must be a fresh ID from the message log.
    #[must_use]
    pub fn storable(stanza: Stanza, sent_id: LogId) -> Self {
        Self {
            stanza: Box::new(stanza),
            log_id: None,
            sent_id,
            has_system_time: false,
            is_sequenced_carbon: false,
            is_from_stranger: false,
            trace: None,
            bounced_seq: None,
        }
    }

    /// Creates a delivery for a carbon that has no row of its own. `id` is the copied message's stanza ID.
    pub(crate) fn carbon(stanza: Stanza, id: Option<LogId>) -> Self {
        Self {
            is_sequenced_carbon: id.is_some(),
            ..match id {
                Some(id) => Self::storable(stanza, id),
                None => Self::new(stanza),
            }
        }
    }

    /// Creates a delivery for a message that is stored as `row`.
    #[must_use]
    pub fn stored(stanza: Stanza, row: LogId) -> Self {
        Self {
            log_id: Some(row),
            ..Self::storable(stanza, row)
        }
    }

    /// Returns whether this is the bounce for one of the client's own messages. The server does not acknowledge that
    /// message until the bounce is sent, so discarding the bounce would stall the stream's ack counter (see
    /// `pending_acks`).
    #[must_use]
    pub fn blocks_ack(&self) -> bool {
        self.bounced_seq.is_some()
    }

    /// Returns the time at which the stanza was sent.
    #[must_use]
    pub fn sent_at(&self, clock: &ServerClock) -> Timestamp {
        if self.has_system_time {
            clock.adjust(self.sent_id.timestamp())
        } else {
            clock.id_to_time(self.sent_id)
        }
    }

    /// Returns the row ID that preserves the stanza's timestamp and order if it is stored later.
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

/// The error returned when an inbox rejects a stanza. It hands the stanza back to the caller.
#[derive(Debug)]
pub enum EnqueueError {
    /// The session has ended.
    Closed(Delivery),
    /// The session is being closed for reading too slowly.
    Full(Delivery),
}

impl EnqueueError {
    /// Returns the rejected delivery.
    #[must_use]
    pub fn into_delivery(self) -> Delivery {
        match self {
            Self::Closed(delivery) | Self::Full(delivery) => delivery,
        }
    }
}
