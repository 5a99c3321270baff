//! Clustering: membership, the clustered cache, RPC and ordered message delivery between nodes. This crate knows
//! nothing about XMPP.
//!
//! The rest of the server uses it through these types:
//!
//! - [`Cluster`], [`Membership`] and the [`ClusterHandler`] callbacks are the main interface.
//! - [`ClusteredCache`] holds the replicated [`tables`], accessed as a [`Directory`], [`Entries`] or [`Claims`].
//! - [`Event`] reports that a node has joined, left or become the leader.
//! - [`Cluster::call`] sends a [`base::rpc`] request to one, some or all nodes.
//!
//! Internally, `engine` combines these modules:
//!
//! - `state`: the replicated state machine, which holds members and cache entries.
//! - `raft` and `voters`: consensus and voter selection.
//! - `lease`: decides which nodes may be active, and until when. The crate's README states the rules.
//! - `link`: encrypted, ordered connections between nodes.
//! - `discovery`: peer discovery.
//!
//! `secrets` encrypts stored secrets and manages the shared encryption key.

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

// Public async functions return boxed futures, so that they are not compiled again in every calling crate.
use async_recursion::async_recursion as boxed;

pub use cache::{
    CacheDescription, CacheQuery, CacheSearchResults, CachedValue, Claim, ClaimOutcome, Claims, ClearError,
    ClusteredCache, Definition, Directory, DirectoryChange, DirectoryEntry, DirectoryWriter, Entries, EntryText,
    InsertError, Table, TableInfo, TableKind, Ttl, WriteResult, tables,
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
