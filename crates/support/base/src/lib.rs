//! Infrastructure that every part of the server uses. It depends on neither XMPP nor the database.
//!
//! | to find | look in |
//! |---|---|
//! | typed settings and system properties | [`settings`] |
//! | rate limits, budgets and batching | [`limits`] |
//! | metric declarations and the Prometheus exporter | [`metrics`] |
//! | periodic jobs | [`jobs`] |
//! | log output, levels and queries | [`logging`] |
//! | cryptographically secure randomness | [`random`] |
//! | typed requests between nodes, independent of the transport | [`rpc`] |

pub mod aliases;
pub mod jobs;
pub mod limits;
pub mod logging;
pub mod metrics;
pub mod random;
pub mod rpc;
pub mod settings;

// `#[derive(Properties)]` emits `::base` paths, which must also resolve in this crate.
extern crate self as base;
