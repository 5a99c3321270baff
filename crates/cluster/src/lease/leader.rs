//! The leader's side of the lease protocol: issuing grants, declaring members dead and maintaining the group lease.
//!
//! The leader holds the *group lease* by regularly renewing a row in the database. Out of that lease, it issues each
//! member short leases called *grants*. A member *confirms* a grant by citing its number in the next request. If the
//! group lease expires, another node may *take over* and start a new group.
//!
//! **Invariants:** a grant never outlasts the leader's own lease, and a member is declared dead only once its last
//! grant has expired or its death is proven.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::connectivity::Connectivity;
use super::lease::IntervalTimer;
use super::{Bug, Effect, Grant, Lease, LeaseRequest, Message, Micros, NEVER, ServerId};
use crate::NodeId;

/// Maximum number of unconfirmed grants tracked per member. At two grants per second, this covers 16 seconds, far more
/// than the two seconds after which the leader stops issuing grants without a confirmation.
const MAX_UNCONFIRMED: usize = 32;

/// Leader state for one term.
#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) term: u64,
    pub(super) started_at: Micros,
    /// Expiry of the group lease. Once it has passed, only a database renewal can revive the lease.
    pub(super) deadline: Micros,
    /// Expiry of the lease as last renewed in the database, excluding extensions during an outage.
    pub(super) database_lease_until: Micros,
    /// Start time of the latest refused connection attempt to each server.
    pub(super) refused_at: BTreeMap<ServerId, Micros>,
    /// Send time of the latest request to defer a takeover that each server has accepted.
    pub(super) deferred_at: BTreeMap<ServerId, Micros>,
    pub(super) connectivity: Connectivity,
    member_grants: BTreeMap<NodeId, MemberGrants>,
    marked_dead: BTreeSet<NodeId>,
    renewal_timer: IntervalTimer,
    /// The current unbroken series of renewals, as (start of series, start of latest renewal).
    renewal_streak: Option<(Micros, Micros)>,
}

impl Leadership {
    /// Records a renewal that began at `sent_at`, and returns whether renewals have succeeded for `duration`, with no
    /// interruption longer than `max_gap`.
    ///
    /// If so, no other group can be active. The interruptions were too short for another node to take over, and a group
    /// from before that period, whose takeover a database failover may have erased, has run out of lease.
    pub(super) fn record_renewal(&mut self, sent_at: Micros, now: Micros, max_gap: Micros, duration: Micros) -> bool {
        let (since, last) = match self.renewal_streak {
            Some((since, last)) if now - last <= max_gap => (since, last.max(sent_at)),
            _ => (now, sent_at),
        };
        self.renewal_streak = Some((since, last));
        now - since >= duration
    }
}

/// Tracks the grants issued to one member.
#[derive(Debug)]
struct MemberGrants {
    joined_at: Micros,
    /// Issue time of the latest grant with a nonzero duration.
    issued_at: Micros,
    /// Issue time of the latest grant that the member has confirmed.
    confirmed_issue_time: Micros,
    /// Number and issue time of each grant awaiting confirmation.
    unconfirmed: VecDeque<(u64, Micros)>,
    /// Number and issue time of recently confirmed grants.
    ///
    /// A member renews the group lease on behalf of a leader that cannot reach the database, and then cites a grant
    /// that it received beforehand. That grant's issue time is a lower bound for the renewal on the leader's own clock.
    confirmed_grants: VecDeque<(u64, Micros)>,
    /// Whether the latest grant followed a late confirmation, so that its own must be on time.
    is_on_probation: bool,
}

impl MemberGrants {
    fn new(joined_at: Micros) -> Self {
        Self {
            joined_at,
            issued_at: joined_at,
            confirmed_issue_time: NEVER,
            unconfirmed: VecDeque::new(),
            confirmed_grants: VecDeque::new(),
            is_on_probation: false,
        }
    }

    fn record(&mut self, number: u64, now: Micros) {
        if self.unconfirmed.len() == MAX_UNCONFIRMED {
            self.unconfirmed.pop_front();
        }
        self.unconfirmed.push_back((number, now));
    }

    /// Confirms a single grant. Confirmations are not cumulative, because earlier grants may have been lost.
    fn confirm(&mut self, newest_grant: u64) {
        let Some((_, at)) = self
            .unconfirmed
            .iter()
            .find(|(number, _)| *number == newest_grant)
            .copied()
        else {
            return;
        };
        self.confirmed_issue_time = self.confirmed_issue_time.max(at);
        self.unconfirmed.retain(|(number, _)| *number > newest_grant);
        if self.confirmed_grants.len() == MAX_UNCONFIRMED {
            self.confirmed_grants.pop_front();
        }
        self.confirmed_grants.push_back((newest_grant, at));
    }

    fn issue_time(&self, number: u64) -> Option<Micros> {
        self.confirmed_grants
            .iter()
            .find(|(grant_number, _)| *grant_number == number)
            .map(|(_, at)| *at)
    }
}

impl Lease {
    pub(super) fn become_leader(&mut self, now: Micros) {
        let inherited = self.member_state.lease_until;
        let database_lease_until = std::mem::replace(&mut self.initial_lease_until, NEVER);
        if database_lease_until > NEVER {
            self.row_watch.renewed_at = database_lease_until - self.usable_group_lease();
        }
        self.leadership = Some(Leadership {
            term: self.term().unwrap_or_default(),
            started_at: now,
            // A grant from the previous leader remains valid.
            deadline: inherited.max(database_lease_until),
            database_lease_until,
            refused_at: BTreeMap::new(),
            deferred_at: BTreeMap::new(),
            connectivity: Connectivity::default(),
            member_grants: BTreeMap::new(),
            marked_dead: BTreeSet::new(),
            renewal_timer: IntervalTimer::default(),
            renewal_streak: None,
        });
        self.track_new_members(now);
        if self.has_bug(Bug::ConfirmOnElection)
            && let Some(leadership) = &mut self.leadership
        {
            leadership
                .member_grants
                .values_mut()
                .for_each(|grants| grants.confirmed_issue_time = now);
        }
    }

    /// Starts tracking new members as if they had just received a grant, since a previous leader may have issued one.
    pub(super) fn track_new_members(&mut self, now: Micros) {
        let joining_confirms = self.has_bug(Bug::ConfirmOnJoin);
        let (Some(view), Some(leadership)) = (&self.view, &mut self.leadership) else {
            return;
        };
        leadership
            .member_grants
            .retain(|node, _| view.members.contains_key(node));
        leadership.marked_dead.retain(|node| view.members.contains_key(node));
        for node in view.members.keys().filter(|node| **node != self.me) {
            leadership.member_grants.entry(*node).or_insert_with(|| {
                let mut grants = MemberGrants::new(now);
                if joining_confirms && now > leadership.started_at {
                    grants.confirmed_issue_time = now;
                }
                grants
            });
        }
    }

    pub(super) fn on_lease_request(&mut self, from: NodeId, request: &LeaseRequest, now: Micros) {
        self.on_heard(from, now);
        if self.leadership.is_none() {
            return;
        }
        let Some(group) = self.group() else {
            return;
        };
        if !self.members().contains_key(&from) {
            if self.is_departed(from) {
                self.send(from, Message::DeclaredDead { group });
            }
            return;
        }

        let is_connected = self.update_connectivity(from, request, now);
        let renewed_at = self.confirm(from, request);
        if let Some(at) = renewed_at {
            self.apply_renewal(at, now);
        }
        if is_connected && self.approve_grant(from, now) {
            self.grant(from, request.number, now);
        }
    }

    /// Records a grant confirmation. If the member has renewed the row on this leader's behalf, returns a lower bound
    /// on the time of that renewal.
    fn confirm(&mut self, from: NodeId, request: &LeaseRequest) -> Option<Micros> {
        let grants = self.leadership.as_mut()?.member_grants.get_mut(&from)?;
        grants.confirm(request.newest_grant);
        grants.issue_time(request.grant_before_renewal)
    }

    /// Decides whether a member gets a grant. A member that keeps requesting grants but never confirms one stops
    /// receiving them, so that its lease expires and it can be declared dead.
    fn approve_grant(&mut self, to: NodeId, now: Micros) -> bool {
        let Some(leadership) = &mut self.leadership else {
            return false;
        };
        let Some(grants) = leadership.member_grants.get_mut(&to) else {
            return false;
        };
        if leadership.marked_dead.contains(&to) {
            return false;
        }

        let last_confirmation = grants
            .confirmed_issue_time
            .max(grants.joined_at)
            .max(leadership.started_at);
        if now - last_confirmation <= self.settings.confirm_within {
            grants.is_on_probation = false;
            return true;
        }

        // After an interruption, even the latest grant is too old, and the member needs a new one to confirm.
        grants.unconfirmed.is_empty() && !std::mem::replace(&mut grants.is_on_probation, true)
    }

    fn grant(&mut self, to: NodeId, number: u64, now: Micros) {
        let remaining = self.active_until(now) - now;
        let cap = if self.has_bug(Bug::UncappedGrant) {
            self.settings.member_lease
        } else {
            remaining
        };
        let ttl = self.settings.member_lease.min(cap).max(0);
        let since_renewal = now.saturating_sub(self.row_watch.renewed_at);
        let needs_renewal = self.needs_renewal(now);
        let (Some(group), Some(leadership)) = (self.group(), &mut self.leadership) else {
            return;
        };
        let Some(grants) = leadership.member_grants.get_mut(&to) else {
            return;
        };
        // A new leader without a lease issues zero-length grants, which serve only to collect confirmations.
        grants.record(number, now);
        if ttl > 0 {
            grants.issued_at = now;
        }
        self.send(
            to,
            Message::Grant(Grant {
                group,
                number,
                ttl,
                since_renewal,
                needs_renewal,
            }),
        );
    }

    /// Returns whether this leader has less than half a lease left in the database, or none yet. Without a quorum it
    /// could not use a renewal, which would only delay a takeover.
    fn needs_renewal(&self, now: Micros) -> bool {
        let is_running_out = self
            .leadership
            .as_ref()
            .is_some_and(|leadership| leadership.database_lease_until < now + self.settings.group_lease / 2);
        is_running_out && now < self.quorum_deadline()
    }

    pub(super) fn leader_tick(&mut self, now: Micros) {
        if now >= self.quorum_deadline() {
            return;
        }
        self.renew(now);
        for node in self.dead_members(now) {
            if let Some(leadership) = &mut self.leadership {
                leadership.marked_dead.insert(node);
            }
            self.emit(Effect::DeclareDead(node));
        }
    }

    fn renew(&mut self, now: Micros) {
        // The whole group is waiting for the renewal that revives its lease.
        let interval = if !self.is_active(now) && self.has_watched_own_group(now) {
            self.settings.request_interval
        } else {
            self.settings.renew_interval
        };
        let (Some(view), Some(leadership)) = (&self.view, &mut self.leadership) else {
            return;
        };
        if !leadership.renewal_timer.restart_if_due(now, interval) {
            return;
        }
        let listed = self.row_watch.members.keys().copied();
        let unlist = listed
            .filter(|node| view.departed.contains(*node) && !view.members.contains_key(node))
            .collect();
        let effect = Effect::RenewRow {
            group: view.group,
            list: view.members.clone(),
            unlist,
        };
        self.emit(effect);
    }

    fn dead_members(&self, now: Micros) -> Vec<NodeId> {
        let Some(leadership) = &self.leadership else {
            return Vec::new();
        };
        let counts_from_issue = !self.has_bug(Bug::DeadAfterConfirmation);
        let is_expired = |grants: &MemberGrants| {
            let last = if counts_from_issue {
                // While the group lease is expired, members confirm zero-length grants. These must count, or the leader
                // would declare every member dead as soon as it revived the lease.
                grants.issued_at.max(grants.confirmed_issue_time)
            } else {
                grants.confirmed_issue_time
            };
            now - last.max(leadership.started_at) >= self.settings.dead_after && now < leadership.database_lease_until
        };
        let grants = leadership.member_grants.iter();
        let dead = grants.filter(|(node, grants)| {
            leadership.marked_dead.contains(node) || self.liveness.is_dead(**node) || is_expired(grants)
        });
        dead.map(|(node, _)| *node).collect()
    }

    /// Returns the time until which the last quorum acknowledgment allows this leader to act.
    pub(super) fn quorum_deadline(&self) -> Micros {
        self.view
            .as_ref()
            .map_or(NEVER, |view| view.quorum_acked_at + self.settings.member_lease)
    }

    pub(super) fn store_deadline(&mut self, now: Micros) {
        let until = self
            .leadership
            .as_ref()
            .map_or(NEVER, |leadership| self.group_lease_deadline(leadership, now));
        if let Some(leadership) = &mut self.leadership {
            leadership.deadline = until;
        }
    }

    /// Returns the expiry of the group lease. Once it has passed, only a database renewal can revive the lease.
    pub(super) fn group_lease_deadline(&self, leadership: &Leadership, now: Micros) -> Micros {
        let deadline = leadership.deadline.max(leadership.database_lease_until);
        if now < deadline || self.has_bug(Bug::ExtendExpired) {
            deadline.max(self.outage_deadline(leadership, now))
        } else {
            deadline
        }
    }

    /// Returns the time until which the lease can be extended during a database outage.
    ///
    /// Another node might still reach the database and take over. The leader can rule that out only while every
    /// registered server has recently confirmed a grant, deferred its takeover or refused a connection.
    fn outage_deadline(&self, leadership: &Leadership, now: Micros) -> Micros {
        if self.servers.len() > super::MAX_SERVERS || self.servers.is_empty() {
            return NEVER;
        }
        let limit = self.row_watch.renewed_at + self.settings.max_database_outage;
        let members: BTreeSet<ServerId> = self.members().values().copied().collect();
        let only_members = self.has_bug(Bug::IgnoreNonMembers);
        let all = self
            .servers
            .union(&members)
            .filter(|server| !only_members || members.contains(server));
        let others = all.filter(|server| **server != self.server);
        let deadlines =
            others.map(|server| self.last_accounted_for_at(leadership, *server, now) + self.settings.dead_after);
        deadlines
            .min()
            .unwrap_or(Micros::MAX)
            .min(now + self.settings.member_lease)
            .min(limit)
    }

    /// Returns the latest time at which `server` was known to be in no position to take over, because it held a
    /// confirmed grant, deferred its takeover or refused a connection.
    fn last_accounted_for_at(&self, leadership: &Leadership, server: ServerId, now: Micros) -> Micros {
        let proven = match leadership.refused_at.get(&server) {
            Some(_) if self.has_bug(Bug::TrustStaleProof) => now,
            Some(at) => *at,
            None => NEVER,
        };
        let nodes = self.members().iter().filter(|(_, at)| **at == server);
        let grants = nodes.filter_map(|(node, _)| leadership.member_grants.get(node));
        let counts_unconfirmed = self.has_bug(Bug::CountUnconfirmed);
        let confirmed = grants.map(|grants| {
            if counts_unconfirmed {
                grants.issued_at
            } else {
                grants.confirmed_issue_time
            }
        });
        let deferred = leadership.deferred_at.get(&server).copied();
        confirmed.chain(deferred).fold(proven, Micros::max)
    }
}
