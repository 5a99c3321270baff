//! The cluster engine, which ties this crate's components together behind its public interface.
//!
//! A single task, the driver, makes all decisions. It feeds input from the links, Raft and the database into the lease
//! state machine, executes the resulting effects, and starts and ends incarnations. Anything that has to wait runs in a
//! separate task and reports back to the driver.
//!
//! - `cluster`, `membership`, `handler` and `fence` form the public interface.
//! - `driver` runs the event loop, with the help of `input`, `effects`, `ticks` and `status`.
//! - `incarnation` and `leave` join and leave a group.
//! - `proposer` submits commands to the Raft leader.
//! - `finder` and `registry_view` track peers and their socket addresses.
//! - `heartbeat` maintains this node's row in the server registry.
//! - `link_handler` dispatches messages and events from the links.

mod cluster;
mod driver;
mod effects;
mod exclusion;
mod fence;
mod finder;
mod handler;
mod heartbeat;
mod incarnation;
mod input;
mod keys;
mod leave;
mod link_handler;
mod membership;
mod proposer;
mod registry_view;
mod status;
mod ticks;

pub use cluster::{Cluster, ClusterStatus, MemberInfo, MemberStatus, Options, StartError};
pub use fence::Fence;
pub use handler::{ClusterHandler, ClusterServices};
pub use membership::{LinkStats, Membership};
pub use proposer::ProposeError;
