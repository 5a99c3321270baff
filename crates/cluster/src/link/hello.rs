//! The `Hello` frame of the handshake: node, purpose of the connection, protocol versions.

use std::io;
use std::net::SocketAddr;

use bytes::BytesMut;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::frame::{HANDSHAKE_VERSION, Header, put};
use crate::{Group, NodeId};

/// Link protocol versions of this build. Earlier ones, such as version 1 of Hearth 0.1.0, are rejected.
pub const PROTOCOL: Protocol = Protocol { lowest: 3, highest: 3 };
/// Limit for a node's name and version. Longer texts are cut.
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
    pub(crate) fn agree(self, other: Self) -> Option<u16> {
        let version = self.highest.min(other.highest);
        (version >= self.lowest.max(other.lowest)).then_some(version)
    }
}

/// Purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Purpose {
    /// Requests, notifications and signs of life.
    Control,
    /// Ordered stream of messages.
    Data,
    /// Only the handshake, to find out which node is there.
    Probe,
}

/// Introduction of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Supported protocol versions.
    pub protocol: Protocol,
    /// Node id.
    pub node: NodeId,
    /// Group of the node, if it has one.
    pub group: Option<Group>,
    /// Address of the node, if it knows it.
    pub address: Option<SocketAddr>,
    /// Name of the node, set by the operator.
    pub name: String,
    /// Version of the server.
    pub version: String,
    /// Purpose of the connection.
    pub purpose: Purpose,
    /// Node that the caller wants to reach. Empty in the answer.
    pub to: Option<NodeId>,
    /// Last message number of the other node's ordered stream that this node has received.
    pub received: u64,
}

impl Hello {
    /// Cuts the texts so that the frame stays within its limit.
    pub(crate) fn trimmed(mut self) -> Self {
        for text in [&mut self.name, &mut self.version] {
            text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        }
        self
    }
}

/// Reason for refusing a node. Variants are only ever appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The node has reached itself.
    #[error("a node cannot connect to itself")]
    Myself,
    /// The caller expected another node at this address.
    #[error("another node runs at this address now")]
    NotMe,
    /// The node was declared dead.
    #[error("this node id was declared dead")]
    Dead,
    /// The nodes have no protocol version in common.
    #[error("no common protocol version; stop all nodes and upgrade them to the same release")]
    Protocol,
    /// Data connections exist only within one group.
    #[error("the node is in another group")]
    OtherGroup,
    /// The nodes already have a connection that takes precedence.
    #[error("there is a connection already")]
    Superfluous,
    /// The limit for the number of peers is reached.
    #[error("too many peers")]
    Full,
    /// The database of the answering side does not contain the caller.
    #[error("this server is not in the database of the other one")]
    NotRegistered,
}

/// Writes one frame of the handshake.
pub(crate) async fn send_frame(to: &mut (impl AsyncWrite + Unpin), header: &Header) -> io::Result<()> {
    let mut out = BytesMut::new();
    put(&mut out, HANDSHAKE_VERSION, header, &[]);
    to.write_all(&out).await?;
    to.flush().await
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn two_nodes_agree_on_the_newest_common_version() {
        let check = |a: (u16, u16), b: (u16, u16), expected| {
            let range = |(lowest, highest)| Protocol { lowest, highest };
            assert_eq!(range(a).agree(range(b)), expected, "{a:?} {b:?}");
            assert_eq!(range(b).agree(range(a)), expected, "{b:?} {a:?}");
        };
        check((1, 1), (1, 1), Some(1));
        check((1, 1), (1, 2), Some(1));
        check((1, 2), (2, 3), Some(2));
        check((1, 1), (2, 3), None);
    }
}
