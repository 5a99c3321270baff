//! Deliberate violations of the lease rules, used to verify that the simulation detects them.
//!
//! Each variant describes the faulty behavior that it enables. A *grant* is the short lease that the leader issues to a
//! member, and to *take over* is to start a new Raft group by recording it in the database. The crate's README states
//! the rules and names the bugs that violate each one.

/// A rule violation that tests can inject. The type exists in every build, but has no effect without the `planted-bugs`
/// feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Bug {
    /// The lease starts when the grant arrives, not when the request was sent.
    LeaseFromReceipt,
    /// A member is declared dead 3.5 s after its last confirmed grant, rather than the last one issued.
    DeadAfterConfirmation,
    /// During a database outage, the leader assumes that a member holds every grant issued to it, even without a
    /// confirmation.
    CountUnconfirmed,
    /// During a database outage, the leader extends its lease without accounting for registered servers that are not
    /// members.
    IgnoreNonMembers,
    /// During a database outage, a proof of death never expires.
    TrustStaleProof,
    /// During a database outage, a new leader assumes that all members have just confirmed a grant.
    ConfirmOnElection,
    /// A grant may last longer than the leader's own lease.
    UncappedGrant,
    /// A survivor takes over immediately once all voters are proven dead, rather than all listed members.
    IgnoreLearners,
    /// A node takes over as soon as the lease has expired by the database clock, without first observing that renewals
    /// have stopped.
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
