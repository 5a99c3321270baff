//! Kinds of steps, and their encoding in blocks.

use jiff::Timestamp;
use protocol::Jid;
use storage::trace_hash;

use crate::Session;

/// Maximum sizes of the texts of a step, in bytes. Senders choose most of them.
const RESOURCE_BYTES_MAX: usize = 48;
const SOFTWARE_BYTES_MAX: usize = 32;
const ID_BYTES_MAX: usize = 40;
const DETAIL_BYTES_MAX: usize = 160;
/// Size of an encoded step without its texts: the name of the message, the time, the kind, and three lengths.
const HEAD_BYTES: usize = 32;
/// Bit beside the kind of a step: the device is one of the sender. So kinds have numbers below it.
const OF_SENDER: u8 = 128;

macro_rules! steps {
    ($($(#[$doc:meta])+ $step:ident = $number:literal $name:literal,)+) => {
        /// Something that has happened to a message. The numbers are stored, so they never change.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Step {
            $($(#[$doc])+ $step = $number,)+
        }

        impl Step {
            /// Name for programs, such as `stored-offline`.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$step => $name,)+
                }
            }

            /// `None` for a step of a later version.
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
    /// A client of this server has sent it. The detail is its `id`, as in the next three steps.
    FromClient = 1 "from-client",
    /// Another server has sent it.
    FromServer = 2 "from-server",
    /// This server, one of its rooms or a component has sent it.
    FromService = 3 "from-service",
    /// It has arrived, but is too large or not valid.
    Malformed = 4 "malformed",
    /// It is in the archive of its sender.
    ArchivedForSender = 10 "archived-for-sender",
    /// It is in the archive of its recipient.
    Archived = 11 "archived",
    /// It is stored until a client acknowledges it.
    Stored = 12 "stored",
    /// No session takes it, and it is stored for the next one.
    StoredOffline = 13 "stored-offline",
    /// It is held as a message of a stranger.
    Held = 14 "held",
    /// It is no longer held.
    Released = 15 "released",
    /// It waits for a session that has no connection.
    Waiting = 20 "waiting",
    /// It is written to the connection of a session.
    Sent = 21 "sent",
    /// A carbon of it is written to the connection of a session.
    SentAsCarbon = 22 "sent-as-carbon",
    /// The client has acknowledged it (XEP-0198).
    Acknowledged = 23 "acknowledged",
    /// The socket has taken it, and the client sends no acknowledgements.
    Written = 24 "written",
    /// The session has ended or given up its queue before its client acknowledged it.
    NotAcknowledged = 25 "not-acknowledged",
    /// A client has fetched it from the archive.
    Fetched = 26 "fetched",
    /// A sleeping session has dropped it. The device finds it in the log or in its room after its next login.
    LeftForLogin = 27 "left-for-login",
    /// It waits for the stream to another server.
    QueuedForServer = 30 "queued-for-server",
    /// It is written to a stream with acknowledgements.
    SentToServer = 31 "sent-to-server",
    /// It is written to a stream without acknowledgements.
    WrittenToServer = 32 "written-to-server",
    /// The other server has acknowledged it.
    AcknowledgedByServer = 33 "acknowledged-by-server",
    /// It is handed to the connection of a component.
    SentToComponent = 34 "sent-to-component",
    /// It waits for a component that is not connected.
    QueuedForComponent = 35 "queued-for-component",
    /// A room has sent it to all occupants. The detail is their number.
    Distributed = 40 "distributed",
    /// It is in the history or the archive of a room.
    StoredInRoom = 41 "stored-in-room",
    /// A room has passed it on to single recipients, under an address of its own.
    PassedOnByRoom = 42 "passed-on-by-room",
    /// A notification is due. The detail is the push service.
    Pushed = 50 "pushed",
    /// The push service has accepted the notification. The detail is the service.
    PushAccepted = 51 "push-accepted",
    /// The push service has not accepted the notification. The detail is the service and its answer.
    PushFailed = 52 "push-failed",
    /// No notification is sent, because no device has registered for them.
    NoPushService = 53 "no-push-service",
    /// No notification is sent, because this kind of message wakes no device.
    NoPushForKind = 54 "no-push-for-kind",
    /// No notification is sent, because a limit for them is reached.
    NoPushAtLimit = 55 "no-push-at-limit",
    /// This server has refused it. The detail is the error.
    Refused = 60 "refused",
    /// A client, a component or another server has answered with an error. The detail is its condition.
    ErrorReturned = 61 "error-returned",
    /// Its sender or its recipient is on the block list of the server.
    BlockedByServer = 62 "blocked-by-server",
    /// Its recipient has blocked its sender.
    BlockedByRecipient = 63 "blocked-by-recipient",
    /// The account of its recipient does not exist.
    UnknownAccount = 64 "unknown-account",
    /// The quota of offline messages has no room for it.
    QuotaFull = 65 "quota-full",
    /// The inbox of a session has no room for it.
    InboxFull = 66 "inbox-full",
    /// No session takes it, and the settings or its kind forbid storing it.
    NotStored = 67 "not-stored",
    /// Its sender has reached a limit for strangers.
    RateExceeded = 68 "rate-exceeded",
}

impl Step {
    /// Whether the step says that the message is refused or dropped, or why.
    #[must_use]
    pub fn is_refusal(self) -> bool {
        self as u8 >= Self::Refused as u8
    }

    /// Whether the way of a message begins with this step.
    #[must_use]
    pub fn is_first(self) -> bool {
        matches!(
            self,
            Self::FromClient | Self::FromServer | Self::FromService | Self::Malformed
        )
    }
}

/// Hashes of the bare JIDs and of the `id` of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct MessageName {
    pub(super) from: i64,
    pub(super) to: i64,
    pub(super) id: [u8; 4],
}

impl MessageName {
    pub(super) fn new(from: &Jid, to: &Jid, id: Option<&str>) -> Self {
        let [a, b, c, d, ..] = id.map_or(0, trace_hash).to_le_bytes();
        Self {
            from: trace_hash(from.bare_str()),
            to: trace_hash(to.bare_str()),
            id: [a, b, c, d],
        }
    }

    /// A hash of both addresses, which is the same in both directions.
    pub(super) fn conversation(self) -> i64 {
        conversation(self.from, self.to)
    }
}

/// See [`MessageName::conversation`].
pub(super) fn conversation(one: i64, other: i64) -> i64 {
    one.wrapping_add(other)
}

/// Device and detail of a step. Each text may be empty.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Texts<'a> {
    /// Whether the device is one of the sender, and not of the recipient.
    pub(super) is_of_sender: bool,
    pub(super) resource: &'a str,
    pub(super) software: &'a str,
    pub(super) detail: &'a str,
}

impl<'a> Texts<'a> {
    pub(super) fn of(session: Option<&'a Session>, detail: &'a str) -> Self {
        Self {
            is_of_sender: false,
            resource: session.map_or("", Session::resource),
            software: session.and_then(|it| it.client.software.as_deref()).unwrap_or_default(),
            detail,
        }
    }
}

/// A step in a block.
pub(super) struct Encoded<'a> {
    pub(super) name: MessageName,
    pub(super) at: Timestamp,
    /// `None` for a step of a later version.
    pub(super) step: Option<Step>,
    pub(super) is_of_sender: bool,
    /// Resource, software and detail. They may end within a character.
    pub(super) texts: [&'a [u8]; 3],
    /// The whole step.
    pub(super) bytes: &'a [u8],
}

/// Appends a step to a block, and returns its size. Long texts are cut.
pub(super) fn encode(block: &mut Vec<u8>, name: MessageName, at: Timestamp, step: Step, texts: Texts<'_>) -> usize {
    let kind = step as u8 | if texts.is_of_sender { OF_SENDER } else { 0 };
    let detail_max = if step.is_first() {
        ID_BYTES_MAX
    } else {
        DETAIL_BYTES_MAX
    };
    let texts = [
        (texts.resource, RESOURCE_BYTES_MAX),
        (texts.software, SOFTWARE_BYTES_MAX),
        (texts.detail, detail_max),
    ];
    let texts = texts.map(|(text, max)| &text.as_bytes()[..text.len().min(max)]);
    let mut head = [0; HEAD_BYTES];
    head[..8].copy_from_slice(&name.from.to_le_bytes());
    head[8..16].copy_from_slice(&name.to.to_le_bytes());
    head[16..24].copy_from_slice(&at.as_microsecond().to_le_bytes());
    head[24..28].copy_from_slice(&name.id);
    head[28] = kind;
    head[29..].copy_from_slice(&texts.map(|text| u8::try_from(text.len()).expect("the limits fit into a byte")));
    let before = block.len();
    block.extend_from_slice(&head);
    for text in texts {
        block.extend_from_slice(text);
    }
    block.len() - before
}

/// The steps of a block.
pub(super) fn decode(mut block: &[u8]) -> impl Iterator<Item = Encoded<'_>> {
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
        Some(Encoded {
            name: MessageName {
                from: i64::from_le_bytes(*from),
                to: i64::from_le_bytes(*to),
                id: *id,
            },
            at: storage::time(i64::from_le_bytes(*at)),
            step: Step::from_number(step & !OF_SENDER),
            is_of_sender: step & OF_SENDER != 0,
            texts,
            bytes,
        })
    })
}
