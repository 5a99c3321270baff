//! Connects the cluster to the router.

mod entry;
mod failed_logins;
mod host;
pub mod outage_logins;
mod peers;

pub use failed_logins::{FailedLogins, ForgetFailures};
pub use host::{ClusterHost, set_standalone};
