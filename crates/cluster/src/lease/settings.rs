//! Timing parameters for the lease protocol.
//!
//! The Raft group holds the *group lease* in a database row, the *cluster row*. Its leader issues shorter leases,
//! called *grants*, to the members. A node *takes over* by writing a new group to the row.

use super::Micros;

/// One second in [`Micros`].
pub const SECOND: Micros = 1_000_000;

/// Timing parameters for the lease protocol, in microseconds. The defaults are validated by the simulation. Constraints
/// between values are documented on the fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Duration of a grant, measured from when the request was sent.
    pub member_lease: Micros,
    /// Time from a silent member's last issued grant until it is declared dead. Must exceed `member_lease` by more than
    /// the possible clock drift, and be less than `grant_wait`.
    pub dead_after: Micros,
    /// A member that confirms no grant for this long stops receiving them. The sum with `dead_after` must stay below the
    /// 6 s failure detection target. A member that then confirms the latest grant after all gets one more, which delays
    /// its expulsion by up to another `dead_after`.
    pub confirm_within: Micros,
    /// Duration of the group lease after each renewal.
    pub group_lease: Micros,
    /// Part of `group_lease` (2%) that the holder leaves unused, in case its clock runs slow and the database's runs
    /// fast.
    pub group_lease_margin: Micros,
    /// Interval between group lease renewals.
    pub renew_interval: Micros,
    /// Time for which a node must see the row unchanged before taking over.
    pub watch_time: Micros,
    /// Minimum time between a node's last grant (or its start, or its last deferral) and a takeover.
    pub grant_wait: Micros,
    /// Interval between lease requests.
    pub request_interval: Micros,
    /// Interval at which members read the cluster row. A node without a group reads half as often.
    pub read_interval: Micros,
    /// Maximum gap between reads of the cluster row for them to count as continuous. During a longer gap, another node
    /// could have taken over and a database failover could have erased that commit, without this node seeing either.
    pub max_read_gap: Micros,
    /// Maximum gap between renewals for them to count as continuous. During a longer gap, another node could have taken
    /// over. Must be less than `watch_time` by more than the possible clock drift.
    pub max_renewal_gap: Micros,
    /// Interval between the connection attempts that check whether each peer's process is still running.
    pub probe_interval: Micros,
    /// Interval at which a fenced node pings all registered servers.
    pub ping_interval: Micros,
    /// Minimum time between a peer reporting itself active and a takeover.
    pub quiet_time: Micros,
    /// Time without contact after which a fenced member leaves its group.
    pub leave_after: Micros,
    /// Time for which two members may be disconnected before one stops receiving grants. The sum with `dead_after` must
    /// stay below the 6 s failure detection target.
    pub broken_link_timeout: Micros,
    /// Maximum time a group may stay active without the database.
    pub max_database_outage: Micros,
    /// Whether a refused connection counts as proof of death. Must be `false` if a firewall refuses connections on
    /// behalf of unreachable machines.
    pub trust_refused: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            member_lease: 3_200_000,
            dead_after: 3_500_000,
            confirm_within: 2 * SECOND,
            group_lease: 5 * SECOND,
            group_lease_margin: 100_000,
            renew_interval: 1_500_000,
            watch_time: 5 * SECOND,
            grant_wait: 5 * SECOND,
            request_interval: 500_000,
            read_interval: 500_000,
            max_read_gap: 2_400_000,
            max_renewal_gap: 4 * SECOND,
            probe_interval: 500_000,
            ping_interval: 350_000,
            quiet_time: 3 * SECOND,
            leave_after: 15 * SECOND,
            broken_link_timeout: 1_900_000,
            max_database_outage: 600 * SECOND,
            trust_refused: true,
        }
    }
}
