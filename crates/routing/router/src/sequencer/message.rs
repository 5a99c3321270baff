//! The messages that origins and sequencers exchange.

use std::time::Duration;

use bytes::Bytes;
use protocol::{Condition, MessageType, Stanza, StanzaError};
use serde::{Deserialize, Serialize};
use storage::AccountId;

use super::locks::LockMessage;
use crate::{MessageIdentity, frame::encode_stanza};

/// A message about one account.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SequencerMessage {
    Lock(LockMessage),
    /// Asks the holder of the lock with this ticket to sequence a message. An origin's numbers increase, and a
    /// resubmission gets a new one.
    Submit {
        ticket: u64,
        number: u64,
        wants_progress: bool,
        submission: Submission,
    },
    /// Flow control: the submissions up to this one have been delivered, and its sender should pause.
    Progress {
        number: u64,
        pause: Duration,
    },
    Finished {
        number: u64,
        outcome: Outcome,
    },
}

/// A message that has passed the filters on its origin, and needs a position in one account's order.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Submission {
    /// Keeps the message from reaching a later account with the same name.
    pub(super) account: AccountId,
    pub(super) identity: MessageIdentity,
    pub(super) role: Role,
    pub(super) stanza: Bytes,
}

/// The account's part in a message.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Role {
    Sender(SentOptions),
    Recipient(ReceivedOptions),
}

/// The origin's decisions about the sender's copy of a message.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct SentOptions {
    pub(crate) is_archived: bool,
    pub(crate) needs_sent_event: bool,
}

/// The routing state that travels with the recipient's copy of a message.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ReceivedOptions {
    /// Whether the message may be one of several per-device copies (see `deliver::deduplication`).
    pub(crate) is_relayed: bool,
    pub(crate) is_quota_charged: bool,
    pub(crate) needs_sent_event: bool,
    pub(crate) hops: u8,
}

/// The result of a submission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// The message is committed, or need not be stored.
    Done,
    /// The message, or a duplicate of it, may or may not get committed. The origin must submit it again later.
    InDoubt,
    /// The message bounces with the error in this stanza.
    Rejected(Bytes),
}

impl Outcome {
    pub(super) fn rejected(error: &StanzaError) -> Self {
        let stanza = Stanza::message(MessageType::Error).child(&error.to_element());
        Self::Rejected(encode_stanza(&stanza).into())
    }
}

/// Decodes the content of [`Outcome::Rejected`].
pub(super) fn decode_error(bytes: &[u8]) -> StanzaError {
    let stanza = Stanza::parse(bytes).ok();
    let error = stanza.as_ref().and_then(StanzaError::from_stanza);
    error.unwrap_or_else(|| Condition::InternalServerError.into())
}
