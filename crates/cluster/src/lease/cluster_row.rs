//! Lease decisions based on the *cluster row*, the database row that records the current Raft group, its lease and its
//! members. This covers renewing the lease, admitting members, leaving for a newer group, and *taking over* (writing a
//! new group to the row). The parent module introduces the other terms.
//!
//! **Invariant:** a node takes over only when no other node can be active.
//!
//! The hard case is a *lost takeover*: a database failover discards the commit that recorded a new group, so the row
//! shows the old group while the new one, the *lost group*, is still running. A node can rule this out in two ways:
//!
//! - It has read the row without a gap for the duration of a lease. A failover always interrupts reads, so any lost
//!   group dates from before that period, and its lease has expired.
//! - All other registered servers are *idle*: their process is not running or belongs to no group.

use std::collections::BTreeMap;

use super::lease::IntervalTimer;
use super::{Bug, Effect, Lease, Message, Micros, NEVER, Row, RowVersion, ServerId, TakeoverReason};
use crate::{Group, NodeId};

/// Tracks what successive reads of the cluster row have shown.
#[derive(Debug, Clone)]
pub(super) struct RowWatch {
    pub(super) read_timer: IntervalTimer,
    /// The members listed in the row at the last read.
    pub(super) members: BTreeMap<NodeId, ServerId>,
    /// Time of the last known renewal of this group's lease.
    pub(super) renewed_at: Micros,
    /// The row's current version, and since when it has been observed without a gap.
    observed_version: Option<(RowVersion, Micros)>,
    /// The current unbroken run of reads showing one group, as (group, end of first read, start of latest read).
    group_streak: Option<(Option<Group>, Micros, Micros)>,
    /// Start of the current unbroken series of reads, regardless of group.
    gapless_since: Micros,
}

impl Default for RowWatch {
    fn default() -> Self {
        Self {
            read_timer: IntervalTimer::default(),
            members: BTreeMap::new(),
            renewed_at: NEVER,
            observed_version: None,
            group_streak: None,
            gapless_since: NEVER,
        }
    }
}

impl RowWatch {
    /// Records a read that ran from `started_at` to `now`. An interruption longer than `max_gap` restarts all
    /// observation periods.
    fn record(&mut self, row: &Row, version: RowVersion, started_at: Micros, max_gap: Micros, now: Micros) {
        self.members.clone_from(&row.members);
        let last = self.group_streak.map_or(NEVER, |(_, _, last)| last);
        let has_gap = now - last > max_gap;
        if has_gap {
            self.gapless_since = now;
        }
        if has_gap || self.observed_version.is_none_or(|(seen, _)| seen != version) {
            self.observed_version = Some((version, now));
        }
        // A read that completes out of order must not move this time backward and create a false gap.
        let last = last.max(started_at);
        self.group_streak = match self.group_streak {
            Some((group, since, _)) if group == row.group && !has_gap => Some((group, since, last)),
            _ => Some((row.group, now, last)),
        };
    }

    /// Returns `true` if the row has shown this group, unchanged, for at least `duration`.
    pub(super) fn is_unchanged_for(&self, group: Group, now: Micros, duration: Micros) -> bool {
        self.observed_version
            .is_some_and(|(version, since)| version.group == Some(group) && now - since >= duration)
    }

    /// Returns the time since which the current group has been observed without a gap.
    pub(super) fn group_seen_at(&self) -> Micros {
        self.group_streak.map_or(Micros::MAX, |(_, since, _)| since)
    }

    /// Returns `true` if reads have succeeded without a gap for at least `duration`.
    fn has_read_without_gap_for(&self, now: Micros, duration: Micros, max_gap: Micros) -> bool {
        self.group_streak
            .is_some_and(|(_, _, last)| now - self.gapless_since >= duration && now - last <= max_gap)
    }

    /// Returns `true` if reads have shown `group` for at least `duration`, with no gap that could hide another group.
    pub(super) fn has_shown_group_for(&self, group: Group, now: Micros, duration: Micros, max_gap: Micros) -> bool {
        self.group_streak
            .is_some_and(|(seen, since, last)| seen == Some(group) && now - since >= duration && now - last <= max_gap)
    }
}

impl Lease {
    /// Handles a read of the cluster row that began at `started_at`.
    pub fn on_row(&mut self, row: &Row, started_at: Micros, now: Micros) {
        if self.has_left() {
            return;
        }
        self.refresh_deadline(now);
        let version = RowVersion {
            group: row.group,
            lease_seq: row.lease_seq,
        };
        self.row_watch
            .record(row, version, started_at, self.settings.max_read_gap, now);
        if let Some(group) = row.group
            && self.group().is_some_and(|mine| mine.epoch < group.epoch)
        {
            return self.leave();
        }
        if let Some(reason) = self.takeover_reason(row, now) {
            self.member_state.takeover_tried_at = now;
            self.emit(Effect::TakeOver {
                expected: version,
                reason,
                requested_at: now,
            });
        }
    }

    /// Handles evidence that `group` exists. A fenced member of an older group leaves in order to join it.
    pub fn on_group_seen(&mut self, group: Group, now: Micros) {
        if self.group().is_some_and(|mine| mine.epoch < group.epoch) && !self.is_active(now) && !self.has_left() {
            self.leave();
        }
    }

    /// Handles the result of an [`Effect::RenewRow`] that began at `sent_at`. `is_ours` is `false` if the row now
    /// belongs to another group.
    pub fn on_renewed(&mut self, group: Group, is_ours: bool, sent_at: Micros, now: Micros) {
        if self.has_left() || self.group() != Some(group) {
            return;
        }
        self.refresh_deadline(now);
        match (is_ours, self.leadership.is_some()) {
            (false, _) => self.leave(),
            (true, true) => self.apply_renewal(sent_at, now),
            (true, false) => self.on_renewed_for_leader(sent_at),
        }
    }

    /// Handles the result of [`Effect::ListMember`].
    pub fn on_listed(&mut self, group: Group, node: NodeId, server: ServerId, is_listed: bool, now: Micros) {
        let may_add = self.group() == Some(group) && self.may_admit(node, now);
        if is_listed && may_add {
            self.emit(Effect::AddMember(node, server));
        }
    }

    /// Extends the group lease after a renewal that began at `sent_at`.
    ///
    /// An expired lease is revived only if an intervening takeover can be ruled out, because the group created by a
    /// lost takeover stays active until its own lease expires.
    pub(super) fn apply_renewal(&mut self, sent_at: Micros, now: Micros) {
        let until = sent_at + self.usable_group_lease();
        let may_revive = self.has_watched_own_group(now) || self.has_bug(Bug::IgnoreLostTakeover);
        let watch_time = self.settings.watch_time;
        let gap = self.settings.max_renewal_gap;
        let Some(leadership) = &mut self.leadership else { return };
        let is_continuous = leadership.record_renewal(sent_at, now, gap, watch_time);
        if now < leadership.deadline || may_revive || is_continuous {
            leadership.database_lease_until = leadership.database_lease_until.max(until);
            self.row_watch.renewed_at = self.row_watch.renewed_at.max(sent_at);
        }
    }

    /// Returns `true` if the row has shown this node's group for long enough to rule out a lost takeover.
    pub(super) fn has_watched_own_group(&self, now: Micros) -> bool {
        self.group().is_some_and(|group| {
            self.row_watch
                .has_shown_group_for(group, now, self.settings.watch_time, self.settings.max_read_gap)
        })
    }

    /// Returns `true` if this node has been able to read the row throughout `watch_time`, and has seen no renewal.
    pub(super) fn has_watched_unchanged_row(&self, now: Micros) -> bool {
        let watch = &self.row_watch;
        let watch_time = self.settings.watch_time;
        watch.has_read_without_gap_for(now, watch_time, self.settings.max_read_gap)
            && watch
                .observed_version
                .is_some_and(|(_, since)| now - since >= watch_time)
    }

    /// Returns the remaining wait if `row` is abandoned, but this server registered too recently to take over (rule 3).
    pub(crate) fn registration_wait(&self, row: &Row, now: Micros) -> Option<Micros> {
        let is_abandoned = row.is_expired
            && !row.is_released
            && self
                .row_watch
                .is_unchanged_for(row.group?, now, self.settings.watch_time);
        let must_wait = now < self.unknown_to_group_until && !self.is_member_of(row);
        (is_abandoned && must_wait).then_some(self.unknown_to_group_until - now)
    }

    pub(super) fn on_join(&mut self, from: NodeId, server: ServerId, now: Micros) {
        if self.leadership.is_none() {
            return;
        }
        let Some(group) = self.group() else {
            return;
        };
        if self.is_departed(from) {
            self.send(from, Message::DeclaredDead { group });
        } else if self.may_admit(from, now) {
            // Add the node to the cluster row before it receives its first grant. Otherwise, a member that has not
            // heard of it could conclude that all other members are dead, and take over while the new node is active.
            self.emit(Effect::ListMember(group, from, server));
        }
    }

    fn may_admit(&self, node: NodeId, now: Micros) -> bool {
        let holds_database_lease = self
            .leadership
            .as_ref()
            .is_some_and(|leadership| now < leadership.database_lease_until);
        let is_new = !self.members().contains_key(&node) && !self.is_departed(node);
        holds_database_lease && is_new && self.is_active(now) && self.members().len() < super::MAX_SERVERS
    }

    /// Returns `true` if `node` is a former member. Admission checks this again after listing a node, which may have
    /// joined and died in the meantime.
    pub(super) fn is_departed(&self, node: NodeId) -> bool {
        let departed = self.view.as_ref().is_some_and(|view| view.departed.contains(node));
        departed && !self.members().contains_key(&node) && !self.has_bug(Bug::Rejoin)
    }

    fn takeover_reason(&self, row: &Row, now: Micros) -> Option<TakeoverReason> {
        if now < self.member_state.takeover_deferred_until {
            return None;
        }
        if self.leadership.is_none() && self.may_take_over_immediately(row, now) {
            Some(TakeoverReason::AllDead)
        } else if self.is_active(now) {
            None
        } else if row.is_released && self.may_take_released(now) {
            Some(TakeoverReason::Released)
        } else {
            (row.is_expired && self.may_take_expired(row, now)).then_some(TakeoverReason::Expired)
        }
    }

    /// Returns `true` if this node may take over a lease that the previous group has released.
    ///
    /// No other node can be active unless a takeover was lost. To rule that out, either all other servers must be idle,
    /// or reads must have been unbroken for long enough that a lost group's lease has expired.
    fn may_take_released(&self, now: Micros) -> bool {
        let is_quiet = now - self.member_state.peer_active_at > self.settings.quiet_time;
        let watch_time = self.settings.watch_time;
        let gap = self.settings.max_read_gap;
        self.all_others_idle(now) || is_quiet && self.row_watch.has_read_without_gap_for(now, watch_time, gap)
    }

    /// Returns `true` if this node may take over without waiting for the lease to expire.
    ///
    /// This node must be listed in the row, and all other members must be proven dead. That includes members that
    /// appear in this node's Raft state but are missing from the row, as can happen after a database failover.
    ///
    /// A dead member's server could also have restarted and be active in a lost group. Either all other servers must
    /// therefore be idle, or reads must have been unbroken for as long as such a group can last.
    fn may_take_over_immediately(&self, row: &Row, now: Micros) -> bool {
        let watch_time = self.settings.watch_time;
        let gap = self.settings.max_read_gap;
        let is_safe = self.all_others_idle(now) || self.row_watch.has_read_without_gap_for(now, watch_time, gap);
        if !is_safe && !self.has_bug(Bug::IgnoreLostTakeover) {
            return false;
        }

        let is_listed = self.group().is_some() && self.group() == row.group && row.members.contains_key(&self.me);
        let is_dead = |node: &NodeId| *node == self.me || self.liveness.is_dead(*node);
        if let (true, true, Some(view)) = (is_listed, self.has_bug(Bug::IgnoreLearners), &self.view) {
            return view.voters.iter().all(is_dead);
        }
        // Other entries for this server are earlier incarnations of this process.
        let listed = row.members.iter().chain(self.members());
        let mut others = listed.filter(|(_, server)| **server != self.server).peekable();
        is_listed && others.peek().is_some() && others.all(|(node, _)| is_dead(node))
    }

    /// Returns `true` if this node is a member of the row's group, which then knows about it no matter how recently it
    /// registered.
    fn is_member_of(&self, row: &Row) -> bool {
        self.group().is_some() && self.group() == row.group && self.members().contains_key(&self.me)
    }

    /// Returns `true` if this node may take over an expired lease. All waiting periods must have elapsed, unless every
    /// other server is idle.
    fn may_take_expired(&self, row: &Row, now: Micros) -> bool {
        let settings = &self.settings;
        let is_unchanged = self
            .row_watch
            .observed_version
            .is_some_and(|(_, since)| now - since >= settings.watch_time)
            || self.has_bug(Bug::SkipRowWatch);
        let has_grant_expired =
            now - self.member_state.last_grant_received >= settings.grant_wait || self.has_bug(Bug::SkipGrantWait);
        let is_quiet = now - self.member_state.peer_active_at > settings.quiet_time;
        // A group that is running without the database does not know about recently registered servers, so it may still
        // be active although its lease in the row has expired. A new server must wait until any such group has stopped,
        // unless there has never been a group, no other server exists, or it is itself a member.
        let is_known_to_group = row.group.is_none()
            || self.other_servers().is_empty()
            || now >= self.unknown_to_group_until
            || self.is_member_of(row);
        self.all_others_idle(now) || is_unchanged && has_grant_expired && is_quiet && is_known_to_group
    }
}

#[cfg(test)]
#[path = "cluster_row_tests.rs"]
mod tests;
