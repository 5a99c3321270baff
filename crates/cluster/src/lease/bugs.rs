//! Deliberate violations of the lease rules, used to verify that the simulation detects them.

/// A rule violation that tests can inject. The type exists in every build, but has no effect without the `planted-bugs`
/// feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Bug {
    /// The lease starts when the grant arrives, not when the request was sent.
    LeaseFromReceipt,
    /// A member is declared dead 3.5 s after its last confirmed grant, rather than the last one issued.
    DeadAfterConfirmation,
    /// During a database outage, grants count when issued rather than when confirmed.
    CountUnconfirmed,
    /// During a database outage, only members are considered rather than all registered servers.
    IgnoreNonMembers,
    /// During a database outage, a proof of death never expires.
    TrustStaleProof,
    /// During a database outage, a new leader treats all members as confirmed.
    ConfirmOnElection,
    /// A grant may last longer than the leader's own lease.
    UncappedGrant,
    /// A survivor takes over immediately once all voters are proven dead, rather than all listed members.
    IgnoreLearners,
    /// A node takes over based solely on the database clock, without watching the row.
    SkipRowWatch,
    /// A refused connection counts as a proof of death even if the attempt began before the last sign of life.
    TrustEarlyProbe,
    /// During a database outage, an expired lease can still be extended.
    ExtendExpired,
    /// During a database outage, joining counts as confirming a grant.
    ConfirmOnJoin,
    /// A node that was declared dead may join again.
    Rejoin,
    /// A node takes over without waiting after its last grant.
    SkipGrantWait,
    /// A renewal revives an expired lease even if a database failover may have lost a takeover.
    IgnoreLostTakeover,
}
