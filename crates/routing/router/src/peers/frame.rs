//! Messages between nodes: a postcard header, and stanzas as the XML of a stream.
//!
//! The receiving node parses addresses and stanzas again. So a malformed one is rejected, whatever version the sending
//! node has.

pub(crate) use base::rpc::{decode, encode};
use bytes::Bytes;
use protocol::{Jid, Stanza};
use serde::{Deserialize, Serialize, Serializer};

use super::{
    FlushStatus, SessionEntry,
    in_flight_query::InFlightReply,
    profile::ProfileReply,
    transfer::{TransferReply, TransferredSession},
};
use crate::{ConflictPolicy, suspended::SuspendedSession};

/// Maximum number of reroutes of a stanza whose session has gone. After that, other nodes are no longer tried.
pub(crate) const HOPS_MAX: u8 = 3;
/// Maximum number of addresses in one frame. More addresses are split over several frames, so that no frame blocks the
/// link for long.
pub(crate) const ADDRESSES_MAX: usize = 1000;

/// Message to another node that expects no answer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Frame<'a> {
    /// Stanza for sessions of one account.
    Deliver {
        #[serde(borrow)]
        to: Vec<Target<'a>>,
        /// Other clients of the account, which get copies (XEP-0280).
        #[serde(borrow)]
        carbons: Vec<Target<'a>>,
        /// Row of the stanza. It stays in flight on the sending node until that receives [`Frame::RowsReleased`].
        log_id: Option<i64>,
        /// Last row that the sending node left in the log for this account. It must be delivered first.
        behind: Option<i64>,
        hops: u8,
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// Copy of a message that another client of these has sent (XEP-0280). It has no recipient yet.
    Carbons {
        #[serde(borrow)]
        to: Vec<Target<'a>>,
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// Presence for those of these addresses that have sessions on the receiving node.
    Presence {
        #[serde(borrow)]
        to: Vec<&'a str>,
        /// Whether the sending session has become unavailable, as opposed to hiding from these recipients.
        is_sender_unavailable: bool,
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// Message of a feature to the same feature on the receiving node, for accounts with sessions there.
    FeatureMessage {
        feature: &'a str,
        #[serde(borrow)]
        accounts: Vec<&'a str>,
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// Release of rows that the receiving node had sent here. `generation` is that of the transferred session which
    /// brought them; 0 for rows of [`Frame::Deliver`].
    RowsReleased {
        account: &'a str,
        rows: Vec<i64>,
        generation: u64,
        outcome: MessageOutcome,
    },
    /// The account's message log has new rows that no session has.
    MessagesWaiting { account: &'a str },
    /// The account's contacts or block list have changed in the database.
    ProfileChanged { account: &'a str },
    /// The account was created or deleted: cached data about it is invalid.
    ForgetAccount { account: &'a str },
    /// Closes the sessions of a bare JID, or the one of a full JID. With `is_removed`, cached data about the account is
    /// dropped too.
    CloseSessions {
        account: &'a str,
        condition: &'a str,
        text: &'a str,
        is_removed: bool,
    },
    /// The sending node has taken over the session with this generation. The receiving node must forward what waits for
    /// it.
    SessionMoved { generation: u64, entry: SessionEntry },
    /// The sending node sends nothing more to this session of the receiving node, because it has moved.
    Flushed { jid: &'a str, generation: u64 },
    /// Stanza that the old node forwards to a session that has moved. If `stanza` is empty, it is read from the log. With
    /// `is_held`, it is a message that waits until the session has all stored ones.
    Transferred {
        #[serde(borrow)]
        to: Target<'a>,
        log_id: Option<i64>,
        is_held: bool,
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// The old node has forwarded everything.
    TransferComplete {
        #[serde(borrow)]
        to: Target<'a>,
    },
    /// Answer to an IQ request that the receiving node has sent.
    Answer {
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// IQ request for a session from a stranger. The session gets it only if the sender cannot have guessed its full
    /// JID.
    StrangerRequest {
        #[serde(borrow)]
        to: Target<'a>,
        hops: u8,
        #[serde(serialize_with = "write")]
        stanza: &'a [u8],
    },
    /// Message of a service to the same service on the receiving node.
    ServiceMessage {
        service: &'a str,
        #[serde(serialize_with = "write")]
        message: &'a [u8],
    },
    /// Some of the account's access was revoked. `access` is its state afterwards; `None` if it was deleted.
    AccessChanged {
        account: &'a str,
        id: storage::AccountId,
        access: Option<storage::AccountAccess>,
    },
}

/// Reason for the release of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MessageOutcome {
    /// A client has acknowledged the row.
    Acknowledged,
    /// The session has ended or moved without an acknowledgement. The row can go to another session.
    GivenBack,
    /// The session has moved with the row to a node that the row came from.
    MovedBack,
    /// The session has lost its connection and keeps a copy. The row can go to another session that asks for it.
    Disconnected,
}

/// Session on the receiving node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Target<'a> {
    pub(crate) jid: &'a str,
    pub(crate) generation: u64,
}

base::rpc::requests! {
    "router.displace": Displace => DisplaceReply;
    "router.rows-in-flight": RowsInFlight => InFlightReply;
    "router.take-session": TakeSession => TransferReply;
    "router.take-sleeping": TakeSleeping => bool;
    "router.flush-log": FlushLog => FlushStatus;
    "router.profile": FindProfile => Option<ProfileReply>;
    "router.longest-suspended": LongestSuspended => Option<SuspendedSession>;
}

/// Asks to end a session, because a new one wants its full JID.
#[derive(Serialize, Deserialize)]
pub(crate) struct Displace {
    #[serde(serialize_with = "super::entry::write", deserialize_with = "super::entry::read")]
    pub(crate) jid: Jid,
    pub(crate) generation: u64,
    pub(crate) policy: Policy,
}

/// Asks which of these rows are in flight on the node.
#[derive(Serialize, Deserialize)]
pub(crate) struct RowsInFlight {
    pub(crate) account: String,
    pub(crate) rows: Vec<i64>,
}

/// Asks for the session whose stream a client wants to resume. [`Streams`](super::Streams) encodes the payload.
#[derive(Serialize, Deserialize)]
pub(crate) struct TakeSession(pub(crate) Bytes);

/// Offers a sleeping session, because its own node stops. The response says whether the node has taken it.
#[derive(Serialize, Deserialize)]
pub(crate) struct TakeSleeping(pub(crate) Box<TransferredSession>);

/// Asks whether the node has written everything to the message log. All its later rows get IDs greater than `id`.
#[derive(Serialize, Deserialize)]
pub(crate) struct FlushLog {
    pub(crate) id: i64,
}

/// Asks for the roster and block list of an account with sessions on the node.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindProfile {
    pub(crate) account: String,
    pub(crate) account_id: i64,
}

/// Asks for the session of a bare JID that has been disconnected longest.
#[derive(Serialize, Deserialize)]
pub(crate) struct LongestSuspended {
    pub(crate) account: String,
}

/// Result of a request to end a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DisplaceReply {
    /// The session has ended, and its contacts were notified.
    Ended,
    /// The conflict policy keeps the session.
    Refused,
    /// The session did not end in time.
    TimedOut,
}

/// [`ConflictPolicy`] in serialised form.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Policy {
    Kick,
    Refuse,
    KickAfter(u32),
}

impl From<ConflictPolicy> for Policy {
    fn from(policy: ConflictPolicy) -> Self {
        match policy {
            ConflictPolicy::Kick => Self::Kick,
            ConflictPolicy::Refuse => Self::Refuse,
            ConflictPolicy::KickAfter(refusals) => Self::KickAfter(refusals),
        }
    }
}

impl From<Policy> for ConflictPolicy {
    fn from(policy: Policy) -> Self {
        match policy {
            Policy::Kick => Self::Kick,
            Policy::Refuse => Self::Refuse,
            Policy::KickAfter(refusals) => Self::KickAfter(refusals),
        }
    }
}

/// Encodes a stanza for a frame.
pub fn bytes(stanza: &Stanza) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(stanza.size());
    stanza.write(&mut bytes);
    bytes
}

/// Parses the stanza of a frame.
pub(crate) fn stanza(node: u64, bytes: &[u8]) -> Option<Stanza> {
    Stanza::parse(bytes)
        .inspect_err(|error| {
            base::metrics::CLUSTER_FRAMES_UNREADABLE.increment();
            tracing::warn!(target: "router", server = storage::server_name(node), ?error, "could not parse a stanza from another node");
        })
        .ok()
}

/// Serialises all bytes at once; the default would write them one by one.
fn write<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_match_their_wire_snapshots() {
        testkit::node_wire::check::<Frame<'_>>("router.frame");
    }
}
