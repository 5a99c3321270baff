//! A chat workload, a fault schedule and a checker for Hearth's delivery guarantees.
//!
//! [`run`] drives model clients against any [`Deployment`] and records a [`History`]; [`check`] finds the violations
//! in it. The crate opens no sockets and starts no processes. Its README defines the guarantees.

mod cast;
mod checker;
mod client;
mod deployment;
mod fault;
mod history;
mod known_defects;
mod schedule;
mod workload;

pub use cast::{DOMAIN, PASSWORD, Room, User};
pub use checker::{Anomaly, Guarantee, Violation, check};
pub use client::Churn;
pub use deployment::{Command, Connector, Deployment, FeedEvent};
pub use fault::{Fault, Node};
pub use history::{History, Recorder};
pub use known_defects::{KNOWN_DEFECTS, KnownDefect, known_defect};
pub use schedule::{Incident, Round};
pub use workload::run;
