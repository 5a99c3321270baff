//! The *steps* (events) that make up a message's delivery trace, and their binary encoding.
//!
//! A step is encoded as a fixed-size header followed by three strings: the device's resource, its client software, and
//! a *detail* whose meaning depends on the kind of step. A *block* is a concatenation of encoded steps.

use jiff::Timestamp;
use protocol::Jid;
use storage::trace_hash;

use crate::Session;

/// Maximum sizes in bytes of a step's strings, most of which are controlled by the sender.
const MAX_RESOURCE_BYTES: usize = 48;
const MAX_SOFTWARE_BYTES: usize = 32;
const MAX_ID_BYTES: usize = 40;
const MAX_DETAIL_BYTES: usize = 160;
/// Size of a step's fixed header: the message key, timestamp, kind and three string lengths.
const HEADER_BYTES: usize = 32;
/// Flag in the kind byte that marks the device as the sender's. Step numbers must stay below it.
const SENDER_FLAG: u8 = 128;

macro_rules! steps {
    ($($(#[$doc:meta])+ $step:ident = $number:literal $name:literal,)+) => {
        /// An event in a message's delivery. The discriminants are stored, so they must never change.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Step {
            $($(#[$doc])+ $step = $number,)+
        }

        impl Step {
            /// Returns the machine-readable name, such as `stored-offline`.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$step => $name,)+
                }
            }

            /// Returns `None` for a step added in a later release.
            fn from_number(number: u8) -> Option<Self> {
                match number {
                    $($number => Some(Self::$step),)+
                    _ => None,
                }
            }
        }
    };
}

steps! {
    /// Received from a local client. For this and the next three steps, the detail is the message's `id`.
    FromClient = 1 "from-client",
    /// Received from a remote server.
    FromServer = 2 "from-server",
    /// Sent by this server, one of its rooms or a component.
    FromService = 3 "from-service",
    /// Received, but invalid or too large.
    Malformed = 4 "malformed",
    /// Added to the sender's archive.
    ArchivedForSender = 10 "archived-for-sender",
    /// Added to the recipient's archive.
    Archived = 11 "archived",
    /// Stored until a client acknowledges it.
    Stored = 12 "stored",
    /// Stored in the offline queue, because no session accepted it.
    StoredOffline = 13 "stored-offline",
    /// Withheld from the recipient because the sender is not a contact.
    Held = 14 "held",
    /// Released after being held.
    Released = 15 "released",
    /// Discarded as a resend of a message that is already stored for the recipient.
    Duplicate = 16 "duplicate",
    /// Queued for a disconnected session.
    Waiting = 20 "waiting",
    /// Written to a session's connection.
    Sent = 21 "sent",
    /// Written to a session's connection as a carbon.
    SentAsCarbon = 22 "sent-as-carbon",
    /// Acknowledged by the client (XEP-0198).
    Acknowledged = 23 "acknowledged",
    /// Flushed to the socket of a client that does not send acks.
    Written = 24 "written",
    /// Still unacknowledged when the session ended or discarded its queue.
    NotAcknowledged = 25 "not-acknowledged",
    /// Fetched from the archive by a client.
    Fetched = 26 "fetched",
    /// Dropped by a hibernating session. The device retrieves it from the log or the room after its next login.
    LeftForLogin = 27 "left-for-login",
    /// Queued for a remote server.
    QueuedForServer = 30 "queued-for-server",
    /// Written to an s2s stream that uses acks.
    SentToServer = 31 "sent-to-server",
    /// Written to an s2s stream that does not use acks.
    WrittenToServer = 32 "written-to-server",
    /// Acknowledged by the remote server.
    AcknowledgedByServer = 33 "acknowledged-by-server",
    /// Passed to a component's connection.
    SentToComponent = 34 "sent-to-component",
    /// Queued for a disconnected component.
    QueuedForComponent = 35 "queued-for-component",
    /// Sent to all occupants by a room. The detail is the number of occupants.
    Distributed = 40 "distributed",
    /// Added to a room's history or archive.
    StoredInRoom = 41 "stored-in-room",
    /// Relayed by a room to individual recipients, from one of the room's own JIDs.
    RelayedByRoom = 42 "passed-on-by-room",
    /// A push notification was triggered. The detail is the push service.
    Pushed = 50 "pushed",
    /// The push service accepted the notification. The detail is the service.
    PushAccepted = 51 "push-accepted",
    /// The push service did not accept the notification. The detail is the service and its response.
    PushFailed = 52 "push-failed",
    /// No push notification was sent, because no device is registered.
    NoPushService = 53 "no-push-service",
    /// No push notification was sent, because this kind of message does not wake devices.
    NoPushForKind = 54 "no-push-for-kind",
    /// No push notification was sent, because a notification limit was reached.
    NoPushAtLimit = 55 "no-push-at-limit",
    /// Rejected by this server. The detail is the error.
    Rejected = 60 "refused",
    /// Bounced by a client, component or remote server. The detail is the error condition.
    ErrorReturned = 61 "error-returned",
    /// The sender or recipient is on the server-wide blocklist.
    BlockedByServer = 62 "blocked-by-server",
    /// The recipient has blocked the sender.
    BlockedByRecipient = 63 "blocked-by-recipient",
    /// The recipient's account does not exist.
    UnknownAccount = 64 "unknown-account",
    /// The recipient's offline quota is full.
    QuotaFull = 65 "quota-full",
    /// A session's inbox is full.
    InboxFull = 66 "inbox-full",
    /// No session accepted the message, and its type or the settings do not allow storing it.
    NotStored = 67 "not-stored",
    /// The sender has reached a limit for strangers.
    RateExceeded = 68 "rate-exceeded",
}

impl Step {
    /// Returns whether the step records a rejected or dropped message, or the reason for it.
    #[must_use]
    pub fn is_rejection(self) -> bool {
        self as u8 >= Self::Rejected as u8
    }

    /// Returns whether this step starts a trace.
    #[must_use]
    pub fn is_first(self) -> bool {
        matches!(
            self,
            Self::FromClient | Self::FromServer | Self::FromService | Self::Malformed
        )
    }
}

/// Identifies a message by hashes of its bare JIDs and its `id`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct MessageKey {
    pub(super) from: i64,
    pub(super) to: i64,
    pub(super) id: [u8; 4],
}

impl MessageKey {
    pub(super) fn new(from: &Jid, to: &Jid, id: Option<&str>) -> Self {
        let [a, b, c, d, ..] = id.map_or(0, trace_hash).to_le_bytes();
        Self {
            from: trace_hash(from.bare_str()),
            to: trace_hash(to.bare_str()),
            id: [a, b, c, d],
        }
    }

    /// Returns a hash of both JIDs that is the same in either direction.
    pub(super) fn conversation(self) -> i64 {
        conversation(self.from, self.to)
    }
}

/// See [`MessageKey::conversation`].
pub(super) fn conversation(one: i64, other: i64) -> i64 {
    one.wrapping_add(other)
}

/// The device and detail recorded with a step. Any of the strings may be empty.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct StepDetails<'a> {
    /// Whether the device belongs to the sender rather than the recipient.
    pub(super) is_for_sender: bool,
    pub(super) resource: &'a str,
    pub(super) software: &'a str,
    pub(super) detail: &'a str,
}

impl<'a> StepDetails<'a> {
    pub(super) fn new(session: Option<&'a Session>, detail: &'a str) -> Self {
        Self {
            is_for_sender: false,
            resource: session.map_or("", Session::resource),
            software: session
                .and_then(|session| session.client.software.as_deref())
                .unwrap_or_default(),
            detail,
        }
    }
}

/// A borrowed view of one encoded step in a block.
pub(super) struct EncodedStep<'a> {
    pub(super) message: MessageKey,
    pub(super) at: Timestamp,
    /// `None` for a step added in a later release.
    pub(super) step: Option<Step>,
    pub(super) is_for_sender: bool,
    /// The resource, software and detail. Truncation may have split a UTF-8 sequence.
    pub(super) texts: [&'a [u8]; 3],
    /// The step's complete encoding.
    pub(super) bytes: &'a [u8],
}

/// Appends a step to a block, truncating long strings. Returns the encoded size.
pub(super) fn encode(
    block: &mut Vec<u8>,
    message: MessageKey,
    at: Timestamp,
    step: Step,
    details: StepDetails<'_>,
) -> usize {
    let kind = step as u8 | if details.is_for_sender { SENDER_FLAG } else { 0 };
    let max_detail_bytes = if step.is_first() {
        MAX_ID_BYTES
    } else {
        MAX_DETAIL_BYTES
    };
    let details = [
        (details.resource, MAX_RESOURCE_BYTES),
        (details.software, MAX_SOFTWARE_BYTES),
        (details.detail, max_detail_bytes),
    ];
    let details = details.map(|(text, max)| &text.as_bytes()[..text.len().min(max)]);

    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(&message.from.to_le_bytes());
    header[8..16].copy_from_slice(&message.to.to_le_bytes());
    header[16..24].copy_from_slice(&at.as_microsecond().to_le_bytes());
    header[24..28].copy_from_slice(&message.id);
    header[28] = kind;
    header[29..]
        .copy_from_slice(&details.map(|text| u8::try_from(text.len()).expect("the length limits fit in a byte")));

    let before = block.len();
    block.extend_from_slice(&header);
    for text in details {
        block.extend_from_slice(text);
    }
    block.len() - before
}

/// Iterates over the steps in a block.
pub(super) fn decode(mut block: &[u8]) -> impl Iterator<Item = EncodedStep<'_>> {
    std::iter::from_fn(move || {
        let (from, rest) = block.split_first_chunk()?;
        let (to, rest) = rest.split_first_chunk()?;
        let (at, rest) = rest.split_first_chunk()?;
        let (id, rest) = rest.split_first_chunk()?;
        let ([step, lengths @ ..], mut rest) = rest.split_first_chunk::<4>()?;
        let mut texts = [&[][..]; 3];
        for (text, length) in texts.iter_mut().zip(lengths) {
            (*text, rest) = rest.split_at_checked(usize::from(*length))?;
        }
        let bytes = &block[..block.len() - rest.len()];
        block = rest;
        Some(EncodedStep {
            message: MessageKey {
                from: i64::from_le_bytes(*from),
                to: i64::from_le_bytes(*to),
                id: *id,
            },
            at: storage::time(i64::from_le_bytes(*at)),
            step: Step::from_number(step & !SENDER_FLAG),
            is_for_sender: step & SENDER_FLAG != 0,
            texts,
            bytes,
        })
    })
}
