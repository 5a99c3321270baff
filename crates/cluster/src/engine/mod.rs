//! The engine: combines the parts of this crate into a cluster, and is the interface for the rest of the server.
//!
//! One task, the driver, takes all decisions. It passes input from the links, the Raft log and the database to the
//! lease, carries out the effects of the lease, and starts and ends incarnations. Everything that waits runs in a task
//! of its own and reports back.
//!
//! | to find | look in |
//! |---|---|
//! | starting and stopping, status for the console | `cluster` |
//! | this node as a member: commands, messages, requests | `membership` |
//! | callbacks into the rest of the server | `handler` |
//! | the driver; its inputs, effects and timers; joining, leaving, status | `driver`; `input`, `effects`, `ticks`; `incarnation`, `leave`, `status` |
//! | the fence: whether this node may act | `fence` |
//! | proposing commands to the Raft leader | `proposer` |
//! | nodes and their addresses | `finder`, `registry_view` |
//! | this server's row in the server registry | `heartbeat` |
//! | messages and events from the links | `link_handler` |

mod cluster;
mod driver;
mod effects;
mod fence;
mod finder;
mod handler;
mod heartbeat;
mod incarnation;
mod input;
mod keys;
mod leave;
mod left_out;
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
