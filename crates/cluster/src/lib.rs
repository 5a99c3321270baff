//! Clustering: membership, the clustered cache, RPC, and ordered delivery of bytes between nodes. This crate knows
//! nothing about XMPP.
//!
//! | to find | look in |
//! |---|---|
//! | the interface for the rest of the server, and its callbacks | `engine` ([`Cluster`], [`Membership`], [`ClusterHandler`]) |
//! | the clustered cache and its [`tables`] | `cache` ([`ClusteredCache`], [`Directory`], [`Entries`]) |
//! | one owner for each key, such as a chat room | `cache` ([`Claims`], [`Claim`]) |
//! | events: a node has joined, left, or become the leader | `events` ([`Event`]) |
//! | requests to one, some or all nodes | `calls` ([`Cluster::call`]), and the module [`base::rpc`] |
//! | replicated state: members and cache entries | `state` |
//! | Raft consensus | `raft` |
//! | leases: which nodes may act, and until when | `lease`, and this crate's README |
//! | choice of the Raft voters | `voters` |
//! | encrypted, ordered connections between nodes | `link` |
//! | discovery of other nodes | `discovery` |
//! | encryption of stored secrets, and the shared key | `secrets/` |

mod cache;
mod calls;
mod clock;
pub mod discovery;
mod engine;
mod events;
mod ids;
pub mod lease;
pub mod link;
mod message_kind;
mod raft;
pub mod secrets;
mod settings;
pub mod state;
pub mod voters;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;

pub use cache::{
    CacheDescription, CachedValue, Claim, Claims, ClearError, ClusteredCache, Definition, Directory, DirectoryChange,
    DirectoryEntry, DirectoryWriter, Entries, EntryText, FoundEntries, Info, InsertError, Placed, Search, Table,
    TableKind, Ttl, WriteResult, tables,
};
pub use calls::Targets;
pub use clock::substitute_lease_clock;
pub use engine::{
    Cluster, ClusterHandler, ClusterServices, ClusterStatus, Fence, LinkStats, MemberInfo, MemberStatus, Membership,
    Options, ProposeError, StartError,
};
pub use events::{Event, ListenerResult};
pub use ids::{Group, NodeId};
pub use settings::Settings;
