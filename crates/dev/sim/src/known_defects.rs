//! The violations that the server is expected to have. Remove an entry together with its cause.

use crate::{Anomaly::*, Fault, Violation};

/// An expected failure.
pub struct KnownDefect {
    /// The name under which the crate's README describes it.
    pub name: &'static str,
    /// As narrow as the cause allows, so that it masks as few other bugs as possible.
    matches: fn(&Violation) -> bool,
}

/// All expected failures. Any other violation fails a run.
pub const KNOWN_DEFECTS: &[KnownDefect] = &[
    KnownDefect {
        name: "stream-gap",
        matches: |found| found.anomaly == MissedMessage && disturbs_links(found),
    },
    KnownDefect {
        name: "catch-up-gap",
        matches: |found| found.anomaly == SkippedByCatchUp && found.nodes > 1 && has_faults(found),
    },
    KnownDefect {
        name: "no-account-order",
        matches: |found| match found.anomaly {
            ReorderedSenders => found.nodes > 1 || has_faults(found),
            ReorderedMessages => has_faults(found),
            _ => false,
        },
    },
    KnownDefect {
        name: "room-order",
        matches: |found| found.anomaly == ReorderedRoomMessages && has_faults(found),
    },
    KnownDefect {
        name: "duplicate-resend",
        matches: |found| found.anomaly == DuplicatedResend && has_faults(found),
    },
    KnownDefect {
        name: "unfenced-write",
        matches: |found| found.anomaly == DuplicatedMessage && disturbs_links(found),
    },
    KnownDefect {
        name: "lost-notification",
        matches: |found| matches!(found.anomaly, DivergedPep | DivergedRoster | DivergedBlockList) && has_faults(found),
    },
    KnownDefect {
        name: "lost-broadcast",
        matches: |found| {
            matches!(found.anomaly, MissedRoomMessage | DivergedPresence | DivergedOccupants) && disturbs_links(found)
        },
    },
    KnownDefect {
        name: "stale-hibernation",
        matches: |found| found.anomaly == ProtocolError && found.detail.contains("invalid ack") && has_faults(found),
    },
    KnownDefect {
        name: "slow-link-fencing",
        matches: |found| found.anomaly == UnexplainedDisconnect && has(found, Fault::slows_links),
    },
    KnownDefect {
        name: "stale-resume",
        matches: |found| {
            found.anomaly == UnexplainedDisconnect
                && found.detail.contains("resumed on another connection")
                && has_faults(found)
        },
    },
    KnownDefect {
        name: "hibernation-gap",
        matches: |found| found.anomaly == MissedRoomMessage && found.detail.contains("Phone") && has_faults(found),
    },
    KnownDefect {
        name: "duplicate-carbon",
        matches: |found| {
            found.anomaly == DuplicatedDelivery
                && found.detail.contains("Phone")
                && found.detail.contains("Carbon")
                && found.nodes > 1
        },
    },
    KnownDefect {
        name: "zone-loss",
        matches: |found| {
            found.anomaly == UnexplainedDisconnect
                && has(found, Fault::stops_database)
                && has(found, Fault::silences_node)
        },
    },
];

/// Returns the name of the expected failure that covers `violation`.
#[must_use]
pub fn known_defect(violation: &Violation) -> Option<&'static str> {
    let defect = KNOWN_DEFECTS.iter().find(|defect| (defect.matches)(violation))?;
    Some(defect.name)
}

fn has_faults(violation: &Violation) -> bool {
    !violation.faults.is_empty()
}

fn has(violation: &Violation, predicate: fn(Fault) -> bool) -> bool {
    violation.faults.iter().copied().any(predicate)
}

fn disturbs_links(violation: &Violation) -> bool {
    violation.nodes > 1 && has(violation, Fault::disturbs_links)
}
