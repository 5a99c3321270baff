//! Checks that the standby databases are ready for failover.

use i18n::{StaticText, text};
use storage::{FailoverRisk, Options, Storage};

use crate::Finding;

const CHECK_NAME: StaticText = StaticText("failover");

pub(super) async fn check(options: &Options) -> Vec<Finding> {
    if options.addresses().len() < 2 {
        return Vec::new();
    }
    match Storage::inspect_standbys(options).await {
        Ok(risks) if risks.is_empty() => vec![Finding::ok(
            CHECK_NAME,
            text!("all database servers accept connections from this node"),
        )],
        Ok(risks) => risks.iter().map(finding).collect(),
        // The database check already reports this error.
        Err(_) => Vec::new(),
    }
}

pub(super) fn finding(risk: &FailoverRisk) -> Finding {
    let (message, advice) = match risk {
        FailoverRisk::Unusable { host, reason } => (
            text!("cannot fail over to database server {host}: {reason}"),
            text!("start that database server and allow this node to connect, or correct database.url"),
        ),
        FailoverRisk::FormerPrimary(host) => (
            text!("the former primary {host} is accepting writes again"),
            text!("stop the former primary and make it a standby of the new one"),
        ),
        FailoverRisk::Asynchronous => (
            text!("database replication is asynchronous, so a failover can lose acknowledged messages"),
            text!(
                "make replication synchronous: set synchronous_standby_names on the primary, and leave \
                 synchronous_commit on"
            ),
        ),
    };
    Finding::warning(CHECK_NAME, message, advice)
}
