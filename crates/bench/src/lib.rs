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
//! | the cost of phones that sleep | [`sleep`] |
//! | the move from Openfire | [`import`] |
//! | logins with tokens, and during a comparison with a source of accounts | [`sources`] |
//! | the cost of a webhook and of rules | [`integrations`] |
//! | response times of the console's pages | [`console`] |

pub mod archive;
pub mod child;
pub mod client;
pub mod cluster;
pub mod command;
pub mod compare;
pub mod console;
pub mod descriptors;
mod hearth;
pub mod histogram;
pub mod import;
pub mod integrations;
mod machine;
mod ports;
mod postgres;
pub mod process;
pub mod relay;
pub mod report;
pub mod scan;
pub mod scenario;
pub mod scram;
pub mod sleep;
pub mod sources;
pub mod wire;
