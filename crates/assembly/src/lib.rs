//! The wiring of an XMPP server and its cluster node.

mod node;

pub use node::{ClusterHost, FailedLogins, ForgetFailures, outage_logins, set_standalone};
