//! Benchmarks that compare XMPP servers against a minimal-cost baseline.
//!
//! - [`mod@reference`][]: the main benchmark, which runs what a modern client does
//! - [`peers`][]: the same workload on Hearth, ejabberd and Prosody
//! - [`scale`][]: the same clients on a large cluster, through a crash and a rolling restart
//! - [`endurance`][]: an hour of churn, which shows leaks
//! - [`instructions`][]: the reference workload's instruction counts
//! - [`relay`][]: the baseline, a null relay that only forwards stanzas
//! - [`client`][]: the load generator, which works with any XMPP server
//! - [`scenario`][]: workloads (logins, idle sessions, chat, rooms, file transfers)
//! - [`compare`][]: Hearth and third-party servers versus the baseline
//! - [`cluster`][]: a cluster versus a standalone node
//! - [`archive`][]: pagination through a large archive

pub mod archive;
mod callgrind;
pub mod child;
pub mod client;
pub mod cluster;
pub mod command;
pub mod compare;
pub mod descriptors;
pub mod endurance;
mod hearth;
pub mod histogram;
pub mod instructions;
mod machine;
pub mod peers;
mod ports;
mod postgres;
pub mod process;
pub mod reference;
pub mod relay;
pub mod report;
pub mod scale;
pub mod scan;
pub mod scenario;
pub mod scram;
pub mod wire;
mod workload;
