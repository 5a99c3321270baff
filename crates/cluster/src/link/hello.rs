//! Handshake messages and protocol version negotiation.

use std::io;
use std::net::SocketAddr;

use bytes::BytesMut;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::frame::{HANDSHAKE_VERSION, Header, put_frame};
use crate::{Group, NodeId};

/// Link protocol versions supported by this build. Earlier ones, such as version 1 from Hearth 0.1.0, are rejected.
pub const PROTOCOL: Protocol = Protocol { lowest: 3, highest: 3 };
/// Maximum length of a node's name and version. Longer strings are truncated.
const MAX_TEXT_BYTES: usize = 255;

/// A range of protocol versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocol {
    /// Oldest supported version.
    pub lowest: u16,
    /// Newest supported version.
    pub highest: u16,
}

impl Protocol {
    /// Returns the newest version that both sides support.
    pub(crate) fn negotiate(self, other: Self) -> Option<u16> {
        let version = self.highest.min(other.highest);
        (version >= self.lowest.max(other.lowest)).then_some(version)
    }
}

/// Purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Purpose {
    /// Requests, notifications and keepalives.
    Control,
    /// Ordered stream of messages.
    Data,
    /// A handshake only, to identify the listening node.
    Probe,
}

/// The frame with which each side identifies itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Supported protocol versions.
    pub protocol: Protocol,
    /// The sender's node ID, which must match its certificate.
    pub node: NodeId,
    /// The sender's group, if any.
    pub group: Option<Group>,
    /// The sender's socket address, if known.
    pub address: Option<SocketAddr>,
    /// The sender's configured node name.
    pub name: String,
    /// The sender's Hearth version.
    pub version: String,
    /// Chosen by the initiator and echoed by the responder.
    pub purpose: Purpose,
    /// The intended recipient, or `None` to accept any node.
    pub to: Option<NodeId>,
    /// Sequence number of the last stream message that the sender has received from the recipient.
    pub received: u64,
}

impl Hello {
    /// Truncates the strings to keep the frame within its size limit.
    pub(crate) fn truncated(mut self) -> Self {
        for text in [&mut self.name, &mut self.version] {
            text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        }
        self
    }
}

/// Reasons for rejecting a connection. New variants must be appended, to preserve the wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The node has connected to itself.
    #[error("a node cannot connect to itself")]
    SelfConnection,
    /// The initiator expected a different node.
    #[error("a different node is now listening at this address")]
    WrongNode,
    /// The initiator has been declared dead.
    #[error("this node ID has been declared dead")]
    Dead,
    /// The nodes have no protocol version in common.
    #[error("no common protocol version; stop all nodes and upgrade them to the same release")]
    Protocol,
    /// Data connections exist only within one group.
    #[error("node is in another group")]
    OtherGroup,
    /// The nodes already have a connection that takes precedence.
    #[error("duplicate connection")]
    Duplicate,
    /// The peer limit has been reached.
    #[error("too many peers")]
    Full,
    /// The initiator is not registered in the responder's database.
    #[error("this node is not registered in the peer's database")]
    NotRegistered,
}

/// Writes and flushes a handshake frame.
pub(crate) async fn send_frame(writer: &mut (impl AsyncWrite + Unpin), header: &Header) -> io::Result<()> {
    let mut out = BytesMut::new();
    put_frame(&mut out, HANDSHAKE_VERSION, header, &[]);
    writer.write_all(&out).await?;
    writer.flush().await
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn negotiates_newest_common_version() {
        let check = |a: (u16, u16), b: (u16, u16), expected| {
            let range = |(lowest, highest)| Protocol { lowest, highest };
            assert_eq!(range(a).negotiate(range(b)), expected, "{a:?} {b:?}");
            assert_eq!(range(b).negotiate(range(a)), expected, "{b:?} {a:?}");
        };
        check((1, 1), (1, 1), Some(1));
        check((1, 1), (1, 2), Some(1));
        check((1, 2), (2, 3), Some(2));
        check((1, 1), (2, 3), None);
    }
}
