//! Links between nodes. Each link consists of two TLS connections, so that bulk data never delays a heartbeat. The
//! control connection carries requests, notifications and pings, and the data connection carries the ordered message
//! stream.
//!
//! **Invariant:** as long as both processes are alive, the stream is delivered in order, without loss or duplication.
//! Missing messages are retransmitted after a reconnect. Senders never wait for a stalled peer: as its send window
//! fills, they are asked to pause. At a hard memory limit the stream *overflows*, and rejects all further messages.
//!
//! *Runtimes.* Control connections run on the cluster's own runtime, so a busy node is not mistaken for a dead one.
//! Data connections run on the runtime that handles their messages, which avoids a thread handoff per message.
//!
//! *Authentication.* A peer's public key must be registered in this node's database (see `server_keys`). The TLS
//! handshake proves that the peer holds the matching private key.
//!
//! *Groups.* Requests and notifications carry the ID of the sender's Raft group, if any, and are rejected by nodes in a
//! different group. When the group changes, the data connection is reestablished and the stream resumes where it left
//! off.

mod ca;
mod connection;
mod control;
mod core;
mod delivery;
mod dial;
mod frame;
mod handshake;
mod hello;
mod identity;
mod key_verifier;
mod links;
mod listener;
mod peer;
mod process_key;
mod receiver;
mod rejected;
mod server_keys;
mod settings;
mod socket;
mod window;

pub use self::core::Random;
pub use ca::{ClusterCa, IdentityError};
pub use control::CallError;
pub use frame::MAX_BODY_BYTES;
pub use handshake::HandshakeError;
pub use hello::{Hello, PROTOCOL, Protocol, Purpose, Rejection};
pub use identity::{Clock, Identity};
pub use links::{ExitProof, Links, PeerStats, SendError};
pub use listener::{Port, free_port};
pub use process_key::{KeyHash, ProcessKey};
pub use receiver::{HandlerError, LinkEvent, Origin, Receiver};
pub use rejected::RejectedPeer;
pub use server_keys::ServerKeys;
pub use settings::LinkSettings;
pub use window::{MAX_PAUSE, WINDOW_BYTES, WINDOW_MESSAGES};
