//! The router's node-to-node wire format: postcard-encoded frames that carry stanzas as XML.
//!
//! The receiver parses all JIDs and stanzas again, so malformed input is rejected whichever version the sender runs.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.

pub(crate) use base::rpc::{decode, encode};
use bytes::Bytes;
use protocol::{Jid, Stanza};
use serde::{Deserialize, Serialize, Serializer};
use storage::{AccountId, LogId, LogOwner, Provenance};

use super::{
    FlushStatus, SessionEntry,
    database_probe::DatabaseState,
    in_flight_query::InFlightReply,
    profile::ProfileReply,
    transfer::{TransferReply, TransferredSession},
};
use crate::{
    ConflictPolicy,
    inbox::{OpenQuery, QueryKey},
    resend::StreamNotice,
    sequencer::{GapRisk, SequencerMessage},
    suspended_sessions::SuspendedSession,
};

/// Maximum number of times a stanza is rerouted after missing its session. After that, peers are no longer tried.
pub(crate) const MAX_HOPS: u8 = 3;
/// Maximum number of JIDs per frame. Longer lists are split, so that no single frame blocks the link for long.
pub(crate) const MAX_JIDS_PER_FRAME: usize = 1000;

/// A one-way message to a peer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Frame<'a> {
    /// A stanza for one account's sessions.
    Deliver {
        #[serde(borrow)]
        to: Vec<Target<'a>>,
        /// The account's other sessions, which receive carbons (XEP-0280).
        #[serde(borrow)]
        carbons: Vec<Target<'a>>,
        /// The stanza's row, which stays in flight on the sender until it receives [`Frame::RowsReleased`].
        log_id: Option<i64>,
        /// The latest row that the sender left waiting in this account's log. It must be delivered first.
        preceding_row: Option<i64>,
        /// Number of times the stanza has been rerouted after missing its session.
        hops: u8,
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// A carbon (XEP-0280) that has no row. The receiver addresses it to each target.
    Carbons {
        #[serde(borrow)]
        to: Vec<Target<'a>>,
        /// The stanza ID of the copied message.
        position: Option<LogId>,
        /// As in [`Frame::Deliver`].
        preceding_row: Option<LogId>,
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// Presence for the JIDs in `to` that have sessions on the receiver.
    Presence {
        #[serde(borrow)]
        to: Vec<&'a str>,
        /// Whether the sending session has become unavailable, as opposed to hiding from these recipients.
        is_sender_unavailable: bool,
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// A message from a feature to its counterpart on the receiver, concerning accounts with sessions there.
    FeatureMessage {
        feature: &'a str,
        #[serde(borrow)]
        accounts: Vec<&'a str>,
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// The sender no longer holds these rows, which the receiver had forwarded to it. `generation` identifies the
    /// transferred session that brought them, or is 0 if they came in a [`Frame::Deliver`].
    RowsReleased {
        account: &'a str,
        rows: Vec<i64>,
        generation: u64,
        outcome: MessageOutcome,
    },
    /// The account's message log has new rows that no session holds.
    MessagesWaiting { account: &'a str },
    /// The account's roster or blocklist has changed in the database.
    ProfileChanged { account: &'a str },
    /// Like [`Frame::ProfileChanged`], but lets a node without the database enforce a block. Unblocking has no such
    /// frame, because a late one could lift a newer block.
    Blocked { account: &'a str, jids: Vec<String> },
    /// The session with this full JID may have missed some state.
    Gap {
        session: &'a str,
        account: AccountId,
        gap: crate::Gap,
    },
    /// The sender has joined with sessions, and could not announce their PEP changes until now.
    JoinedWithSessions,
    /// The account was created or deleted, so any cached data about it is invalid.
    EvictAccount { account: &'a str },
    /// Updates to the accounts whose clients may resend messages in a new session.
    StreamNotices(Vec<StreamNotice>),
    /// Closes the sessions that match a bare or full JID. If `is_account_deleted` is set, the account is also evicted
    /// from the cache.
    CloseSessions {
        account: &'a str,
        condition: &'a str,
        text: &'a str,
        is_account_deleted: bool,
    },
    /// The sender now owns the session with this generation. The receiver must forward the stanzas queued for it.
    SessionMoved { generation: u64, entry: SessionEntry },
    /// The sender has seen this session move, and will send no more stanzas for it to the receiver.
    Flushed { jid: &'a str, generation: u64 },
    /// A stanza that the old node forwards to a transferred session. An empty `stanza` must be read from the log.
    /// `is_held` marks a message that must wait until the stored ones are replayed.
    Transferred {
        #[serde(borrow)]
        to: Target<'a>,
        log_id: Option<i64>,
        /// The message's place in the account's order, which a carbon has even without a row.
        stanza_id: Option<LogId>,
        is_held: bool,
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// The old node will forward nothing more.
    TransferComplete {
        #[serde(borrow)]
        to: Target<'a>,
        /// Whether it has forwarded every stanza that was sent to the session there.
        is_intact: bool,
        /// Set if archived messages may have been lost on their way to the old node.
        gap: Option<GapRisk>,
    },
    /// The response to an IQ request that the receiver sent.
    IqResponse {
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// An IQ request from a stranger. It is only delivered if the stranger cannot have guessed the session's full JID.
    StrangerRequest {
        #[serde(borrow)]
        to: Target<'a>,
        hops: u8,
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// A message from a service to its counterpart on the receiver.
    ServiceMessage {
        service: &'a str,
        #[serde(serialize_with = "write")]
        message: &'a [u8],
    },
    /// Access to the account was partly or fully revoked. `access` is the new state, or `None` if the account was
    /// deleted.
    AccessChanged {
        account: &'a str,
        id: AccountId,
        access: Option<storage::AccountAccess>,
    },
    /// The sender has joined the cluster, and needs to know which accounts the receiver sequences or is queued for.
    Hello,
    /// Concludes the response to [`Frame::Hello`]. `clock` exceeds every ID that the sender has assigned.
    Welcome { clock: LogId },
    /// A step in ordering an account's messages. `clock` exceeds every ID that the sender has assigned.
    Sequencer {
        #[serde(serialize_with = "super::entry::write", deserialize_with = "super::entry::read")]
        account: Jid,
        clock: LogId,
        message: SequencerMessage,
    },
    /// The account has a new message that is not due to any session on the receiver.
    Position { account: &'a str, id: LogId },
    /// The sender has dropped an archive result for this session.
    ResultLost {
        #[serde(borrow)]
        to: Target<'a>,
        results: QueryKey,
    },
    /// A transferred session's unanswered archive queries. Precedes [`Frame::TransferComplete`].
    OpenQueries {
        #[serde(borrow)]
        to: Target<'a>,
        queries: Vec<OpenQuery>,
    },
    /// The sender is stopping and has handed over its resync gaps, so its departure is not a fault.
    GapsHandedOver {
        /// Whether the sender can still publish PEP or PubSub items, whose notifications it may fail to deliver.
        may_publish: bool,
    },
    /// Frames from the sender's previous incarnation may have been lost. Precedes all stanzas from the new one.
    Rejoined,
}

/// The reason a row was released.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MessageOutcome {
    /// A client has acknowledged the row.
    Acknowledged,
    /// The session ended or moved without acknowledging the row, which can now go to another session.
    GivenBack,
    /// The session has taken the row back to a node that the row came from.
    MovedBack,
    /// The session lost its connection and keeps a copy. Another session can receive the row in a replay.
    Disconnected,
}

/// A session on the receiving node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Target<'a> {
    pub(crate) jid: &'a str,
    pub(crate) generation: u64,
}

base::rpc::requests! {
    "router.displace": Displace => DisplaceReply;
    "router.rows-in-flight": RowsInFlight => InFlightReply;
    "router.flush-notice": RequestFlushNotice => bool;
    "router.confirm-resume": ConfirmResume => Option<u64>;
    "router.take-session": TakeSession => TransferReply;
    "router.take-sleeping": OfferHibernated => bool;
    "router.take-gaps": TakeGaps => ();
    "router.flush-log": FlushLog => FlushStatus;
    "router.flush-archive": FlushArchive => bool;
    "router.clock-step": ClockStep => ();
    "router.find-queued": FindQueued => Vec<bool>;
    "router.probe-database": ProbeDatabase => DatabaseState;
    "router.profile": FindProfile => Option<ProfileReply>;
    "router.longest-suspended": LongestSuspended => Option<SuspendedSession>;
}

/// Requests that a session be closed because a new one is binding its full JID.
#[derive(Serialize, Deserialize)]
pub(crate) struct Displace {
    #[serde(serialize_with = "super::entry::write", deserialize_with = "super::entry::read")]
    pub(crate) jid: Jid,
    pub(crate) generation: u64,
    pub(crate) policy: Policy,
}

/// Queries which of these rows are in flight on the node.
#[derive(Serialize, Deserialize)]
pub(crate) struct RowsInFlight {
    pub(crate) account: String,
    pub(crate) rows: Vec<i64>,
}

/// Requests a [`Frame::Flushed`] for a session that has left the sender. The response indicates whether it was sent.
#[derive(Serialize, Deserialize)]
pub(crate) struct RequestFlushNotice(pub(crate) SessionEntry);

/// Queries whether a client is still waiting for the outcome of the [`TakeSession`] request with this payload. If so,
/// the response is the request's age in milliseconds.
#[derive(Serialize, Deserialize)]
pub(crate) struct ConfirmResume(pub(crate) Bytes);

/// Passes a stopping node's unfilled gaps to the node that has their sessions.
#[derive(Serialize, Deserialize)]
pub(crate) struct TakeGaps(pub(crate) Vec<(String, AccountId, crate::Gap)>);

/// Requests the session whose stream a client is resuming. The payload is encoded by [`Streams`](super::Streams).
#[derive(Serialize, Deserialize)]
pub(crate) struct TakeSession(pub(crate) Bytes);

/// Offers a hibernating session from a node that is stopping. The response indicates whether it was accepted.
#[derive(Serialize, Deserialize)]
pub(crate) struct OfferHibernated(pub(crate) Box<TransferredSession>);

/// Requests a flush of the node's message log writes. Any rows that it writes later get IDs greater than `id`.
#[derive(Serialize, Deserialize)]
pub(crate) struct FlushLog {
    pub(crate) id: i64,
}

/// Like [`FlushLog`], but for one archive. The response is `false` if rows are still queued, or if the node does not route
/// to `readers` yet.
#[derive(Serialize, Deserialize)]
pub(crate) struct FlushArchive {
    pub(crate) owner: LogOwner,
    pub(crate) clock: LogId,
    pub(crate) readers: Vec<SessionEntry>,
}

/// Announces that the sender's IDs are about to jump ahead to this one.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClockStep(pub(crate) LogId);

/// Queries which of an account's messages have a duplicate in the node's write queue.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindQueued {
    pub(crate) account: AccountId,
    pub(crate) messages: Vec<Provenance>,
}

/// Queries whether the node can use the database.
#[derive(Serialize, Deserialize)]
pub(crate) struct ProbeDatabase;

/// Requests the cached profile of an account that has sessions on the node.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindProfile {
    pub(crate) account: String,
    pub(crate) account_id: i64,
}

/// Queries which of a bare JID's sessions has been disconnected the longest.
#[derive(Serialize, Deserialize)]
pub(crate) struct LongestSuspended {
    pub(crate) account: String,
}

/// The response to a `Displace` request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DisplaceReply {
    /// The session has ended, and its contacts were notified.
    Ended,
    /// The conflict policy keeps the session.
    Rejected,
    /// The session did not end in time.
    TimedOut,
    /// The session is kept until it has sent its throttled stanzas.
    SendingBacklog,
}

/// The wire representation of [`ConflictPolicy`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Policy {
    Kick,
    Reject,
    KickAfter(u32),
}

impl From<ConflictPolicy> for Policy {
    fn from(policy: ConflictPolicy) -> Self {
        match policy {
            ConflictPolicy::Kick => Self::Kick,
            ConflictPolicy::Reject => Self::Reject,
            ConflictPolicy::KickAfter(rejections) => Self::KickAfter(rejections),
        }
    }
}

impl From<Policy> for ConflictPolicy {
    fn from(policy: Policy) -> Self {
        match policy {
            Policy::Kick => Self::Kick,
            Policy::Reject => Self::Reject,
            Policy::KickAfter(rejections) => Self::KickAfter(rejections),
        }
    }
}

/// Encodes a stanza for a frame.
pub fn encode_stanza(stanza: &Stanza) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(stanza.size());
    stanza.write(&mut bytes);
    bytes
}

/// Parses a stanza received from `node`. Logs a warning and returns `None` if it is malformed.
pub(crate) fn decode_stanza(node: u64, bytes: &[u8]) -> Option<Stanza> {
    Stanza::parse(bytes)
        .inspect_err(|error| {
            base::metrics::CLUSTER_FRAMES_UNREADABLE.increment();
            tracing::warn!(target: "router", server = storage::node_name(node), ?error, "failed to parse stanza from peer");
        })
        .ok()
}

/// Serializes a byte slice in bulk. By default, serde would write it one byte at a time.
fn write<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_match_wire_snapshots() {
        testkit::node_wire::check::<Frame<'_>>("router.frame");
    }
}
