//! Benchmarks of XMPP servers, compared with the minimum cost of the same work.
//!
//! | to find | look in |
//! |---|---|
//! | the baseline, a relay that only forwards stanzas | [`relay`] |
//! | the load generator, an XMPP client for any server | [`client`] |
//! | the workloads: logins, idle sessions, chat, rooms, files | [`scenario`] |
//! | the baseline, Hearth and other servers in one table | [`compare`] |
//! | one server and a cluster in one table | [`cluster`] |
//! | the cost of pages from a large archive | [`archive`] |

pub mod archive;
pub mod child;
pub mod client;
pub mod cluster;
pub mod command;
pub mod compare;
pub mod descriptors;
mod hearth;
pub mod histogram;
mod machine;
mod ports;
mod postgres;
pub mod process;
pub mod relay;
pub mod report;
pub mod scan;
pub mod scenario;
pub mod scram;
pub mod wire;
