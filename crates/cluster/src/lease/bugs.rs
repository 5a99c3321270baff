//! Deliberate violations of the lease rules, used to verify that the simulation detects them.

/// A rule violation that tests can inject. The type exists in every build, but has no effect without the `planted-bugs`
/// feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Bug {
    /// The lease starts when the grant arrives, not when the request was sent.
    Sending,
    /// A member is declared dead 3.5 s after its last confirmed grant, rather than the last one issued.
    Given,
    /// During a database outage, grants count when issued rather than when confirmed.
    Confirmed,
    /// During a database outage, only members are considered rather than all registered servers.
    Registered,
    /// During a database outage, a proof of death never expires.
    Fresh,
    /// During a database outage, a new leader treats all members as confirmed.
    Newleader,
    /// A grant may last longer than the leader's own lease.
    Cut,
    /// A survivor takes over immediately once all voters are proven dead, rather than all listed members.
    Listed,
    /// A node takes over based solely on the database clock, without watching the row.
    Still,
    /// A refused connection counts as a proof of death even if the attempt began before the last sign of life.
    Early,
    /// During a database outage, an expired lease can still be extended.
    Lapsed,
    /// During a database outage, joining counts as confirming a grant.
    Joining,
    /// A node that was declared dead may join again.
    Rejoin,
    /// A node takes over without waiting after its last grant.
    Grantwait,
    /// A renewal revives an expired lease even if a database failover may have lost a takeover.
    Forgotten,
}
