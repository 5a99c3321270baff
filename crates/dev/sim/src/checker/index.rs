//! Lookup tables over a recorded history. See the parent module for the terms *round*, *checkpoint* and *revocation*.
//!
//! Times are offsets from the start of the run. An interval that is still open when the history ends, such as a fault
//! that was never healed, extends to [`Duration::MAX`].

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use crate::{
    Fault, History, Node,
    cast::{Device, Entity, Revocation},
    history::{Delivery, Event},
};

/// Time allowed for a revocation to take effect on every node (guarantee G4).
const PROPAGATION_TIME: Duration = Duration::from_secs(5);
/// Time for which a real database process may keep committing after the fault was recorded.
const KILL_TIME: Duration = Duration::from_millis(100);
/// Upper bound on a lease, with a margin for data in transit.
const LEASE_TIME: Duration = Duration::from_secs(6);
/// Time that a restarted node may take to register as a server.
const STARTUP_TIME: Duration = Duration::from_secs(5);
/// Time allowed for a fenced cluster to find the database again and revive its lease.
const REVIVAL_TIME: Duration = Duration::from_secs(12);
/// Time allowed for a resumed stream to deliver the stanzas that were queued for it.
const RETRANSMISSION_TIME: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Index<'a> {
    pub(super) events: &'a [(Duration, Event)],
    pub(super) nodes: usize,
    pub(super) messages: BTreeMap<&'a str, Message<'a>>,
    pub(super) first_deliveries: BTreeMap<(Device, &'a str), Duration>,
    pub(super) revocations: Vec<RevocationPeriod>,
    archives: BTreeMap<Entity, BTreeMap<&'a str, Vec<Entry<'a>>>>,
    faults: Vec<(Fault, Range<Duration>)>,
    outages: Vec<Range<Duration>>,
    logins: BTreeSet<(Device, Duration)>,
    recoveries: Vec<Duration>,
    checkpoints: Vec<Duration>,
}

pub(super) struct Message<'a> {
    pub(super) from: Device,
    pub(super) to: Entity,
    /// Time of the first transmission.
    pub(super) sent_at: Duration,
    pub(super) acknowledged_at: Option<Duration>,
    pub(super) is_resent: bool,
    /// Position of the first transmission in the history.
    pub(super) first_transmission: usize,
    /// Position of the latest transmission in the history.
    last_transmission: usize,
    /// Position of the ack in the history.
    ack: Option<usize>,
    bounces: Vec<Bounce>,
    /// Whether a node reported a rejection, which the sender may not have received.
    is_rejected: bool,
    pub(super) event_ids: BTreeSet<&'a str>,
}

struct Bounce {
    /// Position in the history.
    position: usize,
    /// Whether the error reports a failure or an overload, as opposed to a refusal.
    is_temporary: bool,
}

pub(super) struct Entry<'a> {
    /// Increases in archive order.
    pub(super) position: usize,
    stanza_id: &'a str,
}

/// One revocation, from the request until access is restored.
pub(super) struct RevocationPeriod {
    pub(super) revocation: Revocation,
    requested_at: Duration,
    confirmed_at: Option<Duration>,
    restore_requested_at: Duration,
    restored_at: Duration,
}

impl<'a> Index<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let mut index = Self {
            events: &history.events,
            ..Self::default()
        };
        for (position, (at, event)) in history.events.iter().enumerate() {
            index.add(position, *at, event);
        }
        index
    }

    /// Indexes one event. Returns `None` if it refers to a message, revocation or fault from before this history.
    fn add(&mut self, position: usize, at: Duration, event: &'a Event) -> Option<()> {
        match event {
            Event::Sent { message, from, to } => {
                let entry = self.messages.entry(message).and_modify(|message| {
                    message.is_resent = true;
                    message.last_transmission = position;
                });
                entry.or_insert(Message {
                    from: *from,
                    to: *to,
                    sent_at: at,
                    acknowledged_at: None,
                    is_resent: false,
                    first_transmission: position,
                    last_transmission: position,
                    ack: None,
                    bounces: Vec::new(),
                    is_rejected: false,
                    event_ids: BTreeSet::new(),
                });
            }
            Event::Acknowledged(id) => {
                let message = self.messages.get_mut(id.as_str())?;
                message.acknowledged_at = Some(at);
                message.ack = Some(position);
            }
            Event::Bounced(id, error) => self.messages.get_mut(id.as_str())?.bounces.push(Bounce {
                position,
                is_temporary: error.starts_with("internal-server-error") || error.starts_with("resource-constraint"),
            }),
            Event::Rejected(id, sender) => {
                let message = self.messages.get_mut(id.as_str())?;
                message.is_rejected |= message.from.user == *sender;
            }
            Event::Emitted { event_id, message } => {
                self.messages.get_mut(message.as_str())?.event_ids.insert(event_id);
            }
            Event::Received(delivery) => {
                self.first_deliveries
                    .entry((delivery.device, &delivery.message))
                    .or_insert(at);
            }
            Event::Archived {
                archive,
                stanza_id,
                message,
            } => {
                let archive = self.archives.entry(*archive).or_default();
                archive.entry(message).or_default().push(Entry { position, stanza_id });
            }
            Event::Revoking(revocation) => self.revocations.push(RevocationPeriod {
                revocation: *revocation,
                requested_at: at,
                confirmed_at: None,
                restore_requested_at: Duration::MAX,
                restored_at: Duration::MAX,
            }),
            Event::Revoked(revocation) => self.latest_period(*revocation)?.confirmed_at = Some(at),
            Event::Restoring(revocation) => self.latest_period(*revocation)?.restore_requested_at = at,
            Event::Restored(revocation) => self.latest_period(*revocation)?.restored_at = at,
            Event::Injected(fault) => self.faults.push((*fault, at..Duration::MAX)),
            Event::Healed(fault) => self.faults.iter_mut().rfind(|(other, _)| other == fault)?.1.end = at,
            Event::DatabaseStopped => self.outages.push(at..Duration::MAX),
            Event::DatabaseStarting => self.outages.last_mut()?.end = at,
            Event::Recovered => self.recoveries.push(at),
            Event::Checkpoint => self.checkpoints.push(at),
            Event::Started { nodes } => self.nodes = *nodes,
            Event::LoggedIn(device, _) => _ = self.logins.insert((*device, at)),
            Event::Logged(..)
            | Event::Resumed(..)
            | Event::RoundStarted
            | Event::CatchingUp(..)
            | Event::WentOffline(_)
            | Event::Disconnected(..)
            | Event::LoginFailed(..)
            | Event::RequestFailed(..)
            | Event::Observed { .. } => {}
        }
        Some(())
    }

    fn latest_period(&mut self, revocation: Revocation) -> Option<&mut RevocationPeriod> {
        self.revocations
            .iter_mut()
            .rfind(|period| period.revocation == revocation)
    }

    /// Iterates over all deliveries of known messages.
    pub(super) fn deliveries(&self) -> impl Iterator<Item = (Duration, &Delivery, &Message<'a>)> {
        self.events.iter().filter_map(|(at, event)| match event {
            Event::Received(delivery) => Some((*at, delivery, self.messages.get(&*delivery.message)?)),
            _ => None,
        })
    }

    pub(super) fn entries(&self, archive: Entity, message: &str) -> &[Entry<'a>] {
        let entries = self.archives.get(&archive).and_then(|archive| archive.get(message));
        entries.map_or(&[], Vec::as_slice)
    }

    /// Returns the position of the archive entry that matches both the message and its stanza ID.
    pub(super) fn position(&self, delivery: &Delivery) -> Option<usize> {
        let stanza_id = delivery.stanza_id.as_deref()?;
        let entries = self.entries(delivery.archive, &delivery.message);
        Some(entries.iter().find(|entry| entry.stanza_id == stanza_id)?.position)
    }

    pub(super) fn round_number(&self, at: Duration) -> usize {
        self.checkpoints.partition_point(|checkpoint| *checkpoint < at)
    }

    /// Returns the interval between the checkpoints on either side of `at`.
    pub(super) fn round(&self, at: Duration) -> Range<Duration> {
        let (before, after) = self.checkpoints.split_at(self.round_number(at));
        before.last().copied().unwrap_or_default()..after.first().copied().unwrap_or(Duration::MAX)
    }

    /// Returns the faults injected during `interval`.
    pub(super) fn faults(&self, interval: Range<Duration>) -> Vec<Fault> {
        let injected = self
            .faults
            .iter()
            .filter(|(_, active)| interval.contains(&active.start));
        injected.map(|(fault, _)| *fault).collect()
    }

    /// Returns the faults that can explain a failure at `at`. A fault counts from its injection until shortly after the
    /// cluster recovers.
    pub(super) fn recent_faults(&self, at: Duration) -> Vec<Fault> {
        let recovered = self
            .recoveries
            .iter()
            .rfind(|recovered| **recovered + PROPAGATION_TIME < at);
        self.faults(self.round(at).start.max(recovered.copied().unwrap_or_default())..at)
    }

    /// Returns whether a login at `login` may have waited for a slow or silent peer until the database became unavailable.
    pub(super) fn is_delayed_into_outage(&self, login: Duration) -> bool {
        let mut delays = self
            .faults
            .iter()
            .filter(|(fault, active)| (fault.slows_links() || fault.silences_node()) && active.contains(&login));
        delays.any(|(_, delay)| self.faults(login..delay.end).into_iter().any(Fault::blocks_writes))
    }

    /// Returns whether the database was down throughout `interval`.
    pub(super) fn is_database_down(&self, interval: Range<Duration>) -> bool {
        self.outages
            .iter()
            .any(|outage| outage.start + KILL_TIME < interval.start && interval.end < outage.end)
    }

    /// Returns whether the lease rules may fence every node at `at`, because one was silent during a database outage.
    pub(super) fn may_all_be_fenced(&self, at: Duration) -> bool {
        let mut outages = self.faults.iter().filter(|(fault, _)| fault.stops_database());
        outages.any(|(_, outage)| {
            self.faults.iter().any(|(fault, silence)| {
                let onset = outage.start.max(silence.start);
                let overlaps = onset < outage.end.min(silence.end);
                fault.silences_node() && overlaps && (onset..outage.end + REVIVAL_TIME).contains(&at)
            })
        })
    }

    /// Returns whether `node` has been isolated for so long that its lease must have expired.
    pub(super) fn must_be_fenced(&self, node: Node, at: Duration) -> bool {
        let has_outlasted_lease = |active: &Range<Duration>| (active.start + LEASE_TIME..active.end).contains(&at);
        self.faults.iter().any(|(fault, active)| {
            *fault == Fault::Isolation(node) && has_outlasted_lease(active) && !self.is_only_server(node, active)
        })
    }

    /// Returns whether all other nodes were down or starting when `isolation` began, and served no client until it ended.
    /// A node that is the only registered server has nobody to take over from it, so it keeps its lease without the
    /// database.
    fn is_only_server(&self, node: Node, isolation: &Range<Duration>) -> bool {
        let earlier = self.round(isolation.start).start..isolation.start;
        let has_served = |other: Node, since: Duration| {
            self.events.iter().any(|(at, event)| {
                matches!(event, Event::LoggedIn(_, server) | Event::Resumed(_, server) if *server == other)
                    && (since..isolation.end).contains(at)
            })
        };
        (1..=self.nodes).filter(|other| *other != node).all(|other| {
            self.faults.iter().any(|(fault, active)| {
                let restarted_at = active.end.saturating_add(STARTUP_TIME);
                let is_down = earlier.contains(&active.start) && isolation.start < restarted_at;
                *fault == Fault::Shutdown(other) && is_down && !has_served(other, active.start)
            })
        })
    }

    /// Returns whether `device` started a new session during `interval`.
    pub(super) fn has_logged_in(&self, device: Device, interval: Range<Duration>) -> bool {
        self.logins
            .range((device, interval.start)..(device, interval.end))
            .next()
            .is_some()
    }

    /// Returns whether the message may have been committed while the standby lagged, and then lost in a failover.
    pub(super) fn may_be_lost(&self, message: &Message<'_>) -> bool {
        self.may_lose_commit(message.sent_at..message.acknowledged_at.unwrap_or(Duration::MAX))
    }

    /// Returns whether a failover may have lost a commit made during `in_flight`.
    pub(super) fn may_lose_commit(&self, in_flight: Range<Duration>) -> bool {
        let intervals = |kind| {
            self.faults
                .iter()
                .filter(move |(fault, _)| *fault == kind)
                .map(|(_, active)| active)
        };
        intervals(Fault::ReplicationLag).any(|lag| {
            intervals(Fault::DatabaseFailover).any(|failover| {
                lag.contains(&failover.start)
                    && in_flight.start <= failover.start + KILL_TIME
                    && lag.start <= in_flight.end
            })
        })
    }

    /// Returns whether clustering was disabled in the round containing `at`. Standalone nodes do not route to each
    /// other, so complete and ordered delivery (guarantee G2) is not required.
    pub(super) fn is_unclustered(&self, at: Duration) -> bool {
        self.faults(self.round(at)).contains(&Fault::ClusteringDisabled)
    }

    /// Returns whether `later` may be archived ahead of `earlier`, which the same device sent first.
    pub(super) fn may_overtake(&self, later: &Message<'_>, earlier: &Message<'_>) -> bool {
        // A client that misses a bounce resends the message, by which time its later ones may have been stored.
        let is_sent_in_between = later.first_transmission < earlier.last_transmission;
        let has_bounced = !earlier.bounces.is_empty() || earlier.is_rejected && is_sent_in_between;
        if has_bounced || self.is_unclustered(earlier.sent_at) || self.may_be_lost(earlier) {
            return true;
        }

        // One-to-one chat continues while no sequencer can commit. If one fault causes that, and another ends the
        // incarnation that has queued `earlier`, it is stored again. A failover can do both.
        let in_flight = later.sent_at..later.acknowledged_at.unwrap_or(Duration::MAX);
        let round = self.faults(self.round(earlier.sent_at));
        let outages = self.faults.iter().filter(|(fault, active)| {
            (fault.blocks_writes() || *fault == Fault::UnknownCommits)
                && active.start <= in_flight.end
                && in_flight.start <= active.end.saturating_add(PROPAGATION_TIME)
        });
        let is_lost = |outage: Fault| match outage {
            Fault::DatabaseFailover => true,
            Fault::DatabasePartition(_) => round
                .iter()
                .any(|other| *other != outage && matches!(other, Fault::DatabasePartition(_) | Fault::Isolation(_))),
            _ => round.iter().any(|other| other.disturbs_links()),
        };
        matches!(later.to, Entity::User(_)) && outages.map(|(fault, _)| *fault).any(is_lost)
    }

    /// Counts the sessions that resent a message on a standalone node after their resumption had failed on another.
    /// Standalone nodes do not report broken streams to each other, so such a resend looks like a deliberate repeat.
    pub(super) fn undetectable_resends(&self, id: &str, sender: Device) -> usize {
        let mut count = 0;
        let mut is_standalone = false;
        let mut is_sent = false;
        // Only the first login after a transmission is certain to follow a failed resumption.
        let mut informed_node = None;
        let mut is_undetectable = false;
        for (_, event) in self.events {
            match event {
                Event::Injected(Fault::ClusteringDisabled) => is_standalone = true,
                Event::Recovered => is_standalone = false,
                Event::LoggedIn(device, node) if is_sent && *device == sender => {
                    let informed = *informed_node.get_or_insert(*node);
                    is_undetectable = is_standalone && informed != *node;
                }
                Event::Sent { message, .. } if message.as_str() == id => {
                    count += usize::from(is_undetectable);
                    is_sent = true;
                    informed_node = None;
                    is_undetectable = false;
                }
                _ => {}
            }
        }
        count
    }

    /// Returns the revocations that may have been in force on any node during `interval`.
    pub(super) fn possible_revocations(&self, interval: Range<Duration>) -> impl Iterator<Item = Revocation> {
        self.revocations
            .iter()
            .filter(move |period| {
                period.requested_at <= interval.end
                    && interval.start <= period.restored_at.saturating_add(PROPAGATION_TIME)
            })
            .map(|period| period.revocation)
    }

    /// Returns the interval in which every node must enforce the revocation, or `None` if it was never confirmed.
    pub(super) fn enforcement_interval(&self, period: &RevocationPeriod) -> Option<Range<Duration>> {
        let mut start = period.confirmed_at? + PROPAGATION_TIME;
        for (fault, active) in &self.faults {
            // If a node is cut off before it learns of the revocation, the deadline restarts when the fault heals.
            let reaches_peers = matches!(self.faults(self.round(active.start))[..], [Fault::DatabasePartition(_)]);
            if fault.cuts_database() && !reaches_peers && active.start < start {
                start = start.max(active.end.saturating_add(PROPAGATION_TIME));
            }
        }
        Some(start..period.restore_requested_at)
    }

    /// Returns whether a bounce may be the server's final answer to this message. The ack covers the latest
    /// transmission, so the bounce of an earlier one does not count.
    pub(super) fn may_be_bounced(&self, message: &Message<'_>) -> bool {
        // A round does not wait for a bounced message, so a resend in a later round has no deadline to meet.
        let resent_at = self.events[message.last_transmission].0;
        if !message.is_resent || self.round_number(resent_at) != self.round_number(message.sent_at) {
            return !message.bounces.is_empty();
        }
        message
            .bounces
            .iter()
            .any(|bounce| self.may_reject_resend(message, bounce))
    }

    /// Returns whether the bounce may answer the latest transmission. All copies share an ID, so only timing can tell.
    fn may_reject_resend(&self, message: &Message<'_>, bounce: &Bounce) -> bool {
        if bounce.position < message.last_transmission {
            return false;
        }
        // Only `<resumed/>` acknowledges a message ahead of its bounce.
        if let Some(ack) = message.ack
            && ack < bounce.position
            && !self.is_resuming(message.from, ack)
        {
            return false;
        }

        // A temporary error needs a fault. A refusal can outlast one, for example if a room has removed the sender.
        let resent_at = self.events[message.last_transmission].0;
        let bounced_at = self.events[bounce.position].0;
        !bounce.is_temporary
            || !self.recent_faults(resent_at).is_empty()
            || !self.faults(resent_at..bounced_at).is_empty()
    }

    /// Returns whether `device` is between connections at `position` in the history, and goes on to resume its stream.
    fn is_resuming(&self, device: Device, position: usize) -> bool {
        let next = self.events[position..].iter().find(|(_, event)| match event {
            Event::Resumed(other, _)
            | Event::LoggedIn(other, _)
            | Event::WentOffline(other)
            | Event::Disconnected(other, ..) => *other == device,
            _ => false,
        });
        matches!(next, Some((_, Event::Resumed(..))))
    }

    /// Returns whether the server was entitled to reject this message. The sender may have missed the bounce.
    pub(super) fn may_reject(&self, message: &Message<'_>) -> bool {
        if Entity::DOOMED.contains(&message.to) {
            return true;
        }
        let in_flight = message.sent_at..message.acknowledged_at.unwrap_or(self.round(message.sent_at).end);
        self.possible_revocations(in_flight).any(|revocation| {
            let has_no_recipient = matches!(message.to, Entity::User(user) if revocation == Revocation::Deletion(user));
            has_no_recipient || revocation.forbids_sending(message.from.user, message.to)
        })
    }

    /// Returns whether the original of a resent message may have bounced by `at`, even after the resend's ack. A node that
    /// was cut off resubmits it on rejoining, and cannot find the resend if the recipient has been deleted since.
    pub(super) fn may_reject_original(&self, message: &Message<'_>, at: Duration) -> bool {
        let Entity::User(recipient) = message.to else {
            return false;
        };
        let round = self.round(message.sent_at);
        message.is_resent
            && round.contains(&at)
            && self.faults(round).into_iter().any(Fault::disturbs_links)
            && self
                .possible_revocations(message.sent_at..at)
                .any(|revocation| revocation == Revocation::Deletion(recipient))
    }

    /// Returns whether the bounce at `position` in the history may date from a fault, and have been queued until its sender
    /// resumed. Only the message's first bounce on that connection qualifies, because a second one rejects the resend.
    pub(super) fn may_be_queued_bounce(&self, id: &str, position: usize) -> bool {
        let Some(message) = self.messages.get(id) else {
            return false;
        };
        let at = self.events[position].0;
        let previous = self.events[..position].iter().rfind(|(_, event)| match event {
            Event::Resumed(device, _) | Event::LoggedIn(device, _) => *device == message.from,
            Event::Bounced(other, _) => other.as_str() == id,
            _ => false,
        });
        let Some((resumed_at, Event::Resumed(..))) = previous else {
            return false;
        };

        // `<resumed/>` acknowledges a permanently rejected message just ahead of its bounce.
        let is_recent = |time: Duration| at <= time + RETRANSMISSION_TIME;
        let overlaps_fault =
            !self.recent_faults(message.sent_at).is_empty() || !self.faults(message.sent_at..*resumed_at).is_empty();
        overlaps_fault
            && message.sent_at < *resumed_at
            && is_recent(*resumed_at)
            && message.acknowledged_at.is_none_or(is_recent)
    }

    /// Returns whether the bounce at `position` in the history may come from a room that lost the sender when its node shut
    /// down during a database outage. The message must date from those faults, and the sender must not have rejoined yet.
    pub(super) fn may_follow_removal(&self, id: &str, error: &str, position: usize) -> bool {
        let Some(message) = self.messages.get(id) else {
            return false;
        };
        if !matches!(message.to, Entity::Room(_)) || !error.starts_with("not-acceptable") {
            return false;
        }

        let at = self.events[position].0;
        let round_start = self.round(at).start;
        if !self.faults(round_start..at).into_iter().any(Fault::stops_database) {
            return false;
        }

        let mut faults_when_sent = None;
        let mut lost_nodes = Vec::new();
        let earlier = self.events[..position].iter().rev();
        for (time, event) in earlier.take_while(|(time, _)| *time > round_start) {
            match event {
                Event::Sent { message: other, .. } if other.as_str() == id && faults_when_sent.is_none() => {
                    faults_when_sent = Some(self.recent_faults(*time));
                }
                Event::Disconnected(device, node, _) if *device == message.from => lost_nodes.push(*node),
                Event::LoggedIn(device, _) if *device == message.from => break,
                Event::CatchingUp(device, archive, _) if *device == message.from && *archive == message.to => break,
                _ => {}
            }
        }
        faults_when_sent.is_some_and(|faults| lost_nodes.iter().any(|node| faults.contains(&Fault::Shutdown(*node))))
    }

    /// Returns whether the archive's owner blocked the sender later in the round, which discards undelivered messages.
    pub(super) fn may_discard(&self, message: &Message<'_>, archive: Entity) -> bool {
        self.may_block_sender(message, archive, self.round(message.sent_at).end)
    }

    /// Returns whether a failover may have lost the message's delivery mark, and the recipient then blocked the sender.
    /// Such a message is back in the offline queue, where it can outlast its round.
    pub(super) fn may_discard_after_failover(&self, message: &Message<'_>, archive: Entity) -> bool {
        self.may_lose_commit(message.sent_at..self.round(message.sent_at).end)
            && self.may_block_sender(message, archive, Duration::MAX)
    }

    fn may_block_sender(&self, message: &Message<'_>, archive: Entity, until: Duration) -> bool {
        let Entity::User(by) = archive else { return false };
        let block = Revocation::Block {
            user: message.from.user,
            by,
        };
        self.possible_revocations(message.sent_at..until)
            .any(|revocation| revocation == block)
    }

    /// Returns whether the archive's account was recreated during `interval`.
    pub(super) fn is_recreated(&self, archive: Entity, interval: Range<Duration>) -> bool {
        let Entity::User(user) = archive else { return false };
        let mut deletions = self
            .revocations
            .iter()
            .filter(|period| period.revocation == Revocation::Deletion(user));
        deletions.any(|deletion| interval.contains(&deletion.restore_requested_at))
    }
}

impl Message<'_> {
    /// Returns the archives that should hold this message.
    pub(super) fn archives(&self) -> Vec<Entity> {
        match self.to {
            Entity::User(_) => vec![Entity::User(self.from.user), self.to],
            Entity::Room(_) => vec![self.to],
        }
    }
}
