//! Checks whether the other hosts of the database could take over.

use i18n::{StaticText, text};
use storage::{FailoverRisk, Options, Storage};

use crate::Finding;

const SUBJECT: StaticText = StaticText("failover");

pub(super) async fn check(options: &Options) -> Vec<Finding> {
    if options.addresses().len() < 2 {
        return Vec::new();
    }
    match Storage::inspect_standbys(options).await {
        Ok(risks) if risks.is_empty() => vec![Finding::ok(
            SUBJECT,
            text!("all database hosts accept connections from this server"),
        )],
        Ok(risks) => risks.iter().map(finding).collect(),
        // The check of the database reports that.
        Err(_) => Vec::new(),
    }
}

pub(super) fn finding(risk: &FailoverRisk) -> Finding {
    let (message, advice) = match risk {
        FailoverRisk::Unusable { host, reason } => (
            text!("the database host {host} cannot take over: {reason}"),
            text!("start that database host and allow this server to connect, or correct database.url"),
        ),
        FailoverRisk::FormerPrimary(host) => (
            text!("the former primary {host} is accepting writes again"),
            text!("stop the former primary and make it a standby of the new one"),
        ),
        FailoverRisk::Asynchronous => (
            text!("the database does not wait for its standby, so a failover can lose acknowledged messages"),
            text!(
                "make replication synchronous: set synchronous_standby_names on the primary, and leave \
                 synchronous_commit on"
            ),
        ),
    };
    Finding::warning(SUBJECT, message, advice)
}
