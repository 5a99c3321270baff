//! Infrastructure shared by all parts of the server, independent of XMPP and the database.
//!
//! - [`settings`]: typed settings and properties
//! - [`limits`]: rate limits, budgets and batching
//! - [`metrics`]: metric declarations and the Prometheus exporter
//! - [`jobs`]: scheduled jobs
//! - [`logging`]: log output, levels and queries
//! - [`random`]: cryptographically secure randomness
//! - [`rpc`]: typed, transport-independent requests between nodes
//! - [`blocking`], [`hash`] and [`failpoint`]: blocking work, hash tables and fault injection under simulation

pub mod aliases;
pub mod blocking;
pub mod failpoint;
pub mod hash;
pub mod jobs;
pub mod limits;
pub mod logging;
pub mod metrics;
pub mod random;
pub mod rpc;
pub mod settings;

// `#[derive(Properties)]` emits `::base` paths, which must also resolve in this crate.
extern crate self as base;
