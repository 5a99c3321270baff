//! The cluster engine, which ties this crate's components together behind its public interface.
//!
//! A single task, the *driver*, makes all decisions. It feeds input from the peer links, Raft and the database into the
//! lease state machine and executes the effects that it requests. Anything that has to wait runs in a separate task and
//! reports back to the driver.
//!
//! The driver also starts and ends *incarnations*. An incarnation is the lifetime of one node ID: a node that was
//! declared dead can only rejoin under a new one. The crate's README defines the other terms used here.
//!
//! - `cluster`, `membership`, `handler` and `fence` form the public interface.
//! - `driver` runs the event loop, with the help of `input`, `effects`, `ticks` and `status`.
//! - `incarnation` and `leave` join and leave a group.
//! - `eviction` and `withdrawal` send clients elsewhere when this node is cut off from its peers or the database.
//! - `proposer` submits commands to the Raft leader.
//! - `prober` and `registry_view` track peers and their socket addresses.
//! - `heartbeat` maintains this node's row in the server registry.
//! - `link_handler` dispatches messages and events from the links.
//! - `streams` keeps an ordered stream open to each member.

mod cluster;
mod driver;
mod effects;
mod eviction;
mod fence;
mod handler;
mod heartbeat;
mod incarnation;
mod input;
mod keys;
mod leave;
mod link_handler;
mod membership;
mod prober;
mod proposer;
mod registry_view;
mod status;
mod streams;
mod ticks;
mod withdrawal;

pub use cluster::{Cluster, ClusterStatus, MemberInfo, MemberStatus, Options, StartError};
pub use fence::Fence;
pub use handler::{ClusterHandler, ClusterServices};
pub use membership::{LinkStats, Membership};
pub use proposer::ProposeError;
