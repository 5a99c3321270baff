//! Verifies Hearth's delivery guarantees, G1 to G6 (see `Guarantee`), on a recorded history.
//!
//! A run consists of *rounds*. Each round injects faults under load, heals them and ends with a *checkpoint*, by which
//! time every message must have been delivered. A *revocation* withdraws a user's access through a lock, deletion,
//! block or ban. A *feed event* is the notification that the server emits to integrations for each message.

mod index;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use crate::{
    Fault, History, Node,
    cast::Entity,
    history::{Delivery, DeliveryPath, Event, Observer, Subject},
};
use index::Index;

/// Time allowed between a login and the processing of its initial presence.
const LOGIN_TIME: Duration = Duration::from_secs(5);
/// Time for which one-to-one chat may pause across the whole cluster, provided that no node is silent.
const MAX_INTERRUPTION: Duration = Duration::from_secs(7);
/// Fewer undelivered messages than this may all be due to offline or blocking recipients.
const MIN_INTERRUPTED_MESSAGES: usize = 20;

/// Returns all violations in the history of a finished run, in chronological order.
#[must_use]
pub fn check(history: &History) -> Vec<Violation> {
    let mut checker = Checker {
        index: &Index::new(history),
        violations: Vec::new(),
    };
    checker.check_durability();
    checker.check_completeness();
    checker.check_ordering();
    checker.check_send_order();
    checker.check_exactly_once();
    checker.check_redeliveries();
    checker.check_fencing();
    checker.check_revocations();
    checker.check_privacy();
    checker.check_convergence();
    checker.check_availability();
    checker.check_continuity();

    checker.violations.sort_by_key(|violation| violation.at);
    checker.violations
}

/// Returns whether every message has been delivered and all views agree, so that the round can end early.
pub(crate) fn is_settled(round: &History) -> bool {
    let mut checker = Checker {
        index: &Index::new(round),
        violations: Vec::new(),
    };
    checker.check_completeness();
    checker.check_convergence();
    checker.violations.is_empty()
}

/// A single violation of a guarantee.
#[derive(Debug, Clone)]
pub struct Violation {
    /// The kind of violation.
    pub anomaly: Anomaly,
    /// Timestamp of the relevant event in the timeline.
    pub at: Duration,
    /// The round number. Round 0 is the setup, in which the users subscribe to each other.
    pub round: usize,
    /// The cluster size.
    pub nodes: usize,
    /// The faults injected in that round.
    pub faults: Vec<Fault>,
    /// The messages, devices and archives involved.
    pub detail: String,
}

/// A property that must hold under any fault schedule. The crate's README has the definitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guarantee {
    /// G1: acknowledged messages are archived.
    Durable,
    /// G2: devices receive their messages in order and without gaps.
    Complete,
    /// G3: messages are not duplicated, even when resent.
    Once,
    /// G4: locks, deletions, blocks and bans take effect promptly.
    Revoked,
    /// G5: messages never reach the wrong account or room.
    Private,
    /// G6: devices and nodes agree on shared state after recovery.
    Convergent,
    /// Liveness: the server may not satisfy the other guarantees by stalling, bouncing or disconnecting.
    Available,
}

/// A kind of violation. The kinds are deliberately narrow, so that a test can tolerate one known defect without masking
/// others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Anomaly {
    /// An acknowledged direct message is missing from an archive.
    LostMessage,
    /// An acknowledged room message is missing from the room's archive.
    LostRoomMessage,
    /// A message was acknowledged although the database had been down since it was sent.
    PrematureAck,
    /// A device had not received a direct message or carbon by the checkpoint, although its session continued.
    MissedMessage,
    /// Like `MissedMessage`, but the device started a new session, whose catch-up did not return the message.
    SkippedByCatchUp,
    /// A device that ignores the archive had not received a message by the checkpoint.
    MissedOfflineMessage,
    /// A device had not received a room message by the checkpoint.
    MissedRoomMessage,
    /// A session received direct messages from different devices out of archive order.
    ReorderedSenders,
    /// A session received direct messages from one device out of archive order.
    ReorderedMessages,
    /// A session received room messages out of archive order.
    ReorderedRoomMessages,
    /// An archive has two messages from one device to one recipient in the opposite order to that in which they were sent.
    ReorderedArchive,
    /// A message that the client resent has several archive entries or feed events.
    DuplicatedResend,
    /// A message that the client sent only once has several archive entries or feed events.
    DuplicatedMessage,
    /// A session received a message live twice, without a fault that justifies a redelivery.
    DuplicatedDelivery,
    /// A delivery has no stanza ID, or one that does not match the archive.
    WrongStanzaId,
    /// An archived message has no feed event.
    MissingEvent,
    /// A user logged in, sent or read after a revocation should have taken effect.
    AccessAfterRevocation,
    /// A message reached a device or archive that it was not meant for.
    Leak,
    /// A delivered or archived message was never sent.
    PhantomMessage,
    /// A device has the wrong presence for a contact.
    DivergedPresence,
    /// A device has a stale roster.
    DivergedRoster,
    /// A device has a stale blocklist.
    DivergedBlockList,
    /// A device has a stale PEP item.
    DivergedPep,
    /// A device has the wrong occupant list for a room.
    DivergedOccupants,
    /// Two nodes respond differently to the same query.
    DivergedNodes,
    /// An isolated node served a client after its lease had expired.
    SplitBrain,
    /// A message was still unacknowledged at the checkpoint.
    Stall,
    /// One-to-one chat stopped everywhere, although a majority was running and every other node had exited.
    Interruption,
    /// A message bounced without a fault or revocation.
    UnexplainedBounce,
    /// A stream ended without a revocation or a fault that affects its node.
    UnexplainedDisconnect,
    /// The server sent invalid XML or an impossible ack count, which no fault excuses.
    ProtocolError,
}

impl Anomaly {
    /// Returns the guarantee that this anomaly violates.
    #[must_use]
    pub fn guarantee(self) -> Guarantee {
        match self {
            Self::LostMessage | Self::LostRoomMessage | Self::PrematureAck => Guarantee::Durable,
            Self::MissedMessage
            | Self::SkippedByCatchUp
            | Self::MissedOfflineMessage
            | Self::MissedRoomMessage
            | Self::ReorderedSenders
            | Self::ReorderedMessages
            | Self::ReorderedRoomMessages
            | Self::ReorderedArchive => Guarantee::Complete,
            Self::DuplicatedResend
            | Self::DuplicatedMessage
            | Self::DuplicatedDelivery
            | Self::WrongStanzaId
            | Self::MissingEvent => Guarantee::Once,
            Self::AccessAfterRevocation => Guarantee::Revoked,
            Self::Leak | Self::PhantomMessage => Guarantee::Private,
            Self::DivergedPresence
            | Self::DivergedRoster
            | Self::DivergedBlockList
            | Self::DivergedPep
            | Self::DivergedOccupants
            | Self::DivergedNodes
            | Self::SplitBrain => Guarantee::Convergent,
            Self::Stall
            | Self::Interruption
            | Self::UnexplainedBounce
            | Self::UnexplainedDisconnect
            | Self::ProtocolError => Guarantee::Available,
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            anomaly,
            at,
            round,
            nodes,
            faults,
            detail,
        } = self;
        write!(
            formatter,
            "{:9.3} {anomaly:?} (violates {:?}) in round {round} on {nodes} nodes with faults {faults:?}: {detail}",
            at.as_secs_f64(),
            anomaly.guarantee()
        )
    }
}

struct Checker<'a> {
    index: &'a Index<'a>,
    violations: Vec<Violation>,
}

impl Checker<'_> {
    /// G1: an acknowledged message is in every archive that should hold it.
    fn check_durability(&mut self) {
        let index = self.index;
        for (id, message) in &index.messages {
            if message.acknowledged_at.is_none()
                || index.may_be_bounced(message)
                || index.may_reject(message)
                || index.may_be_lost(message)
            {
                continue;
            }
            if message
                .acknowledged_at
                .is_some_and(|at| index.is_database_down(message.sent_at..at))
            {
                self.report(
                    Anomaly::PrematureAck,
                    message.sent_at,
                    format!("{id} cannot have been committed"),
                );
            }
            for archive in message.archives() {
                let may_be_gone = index.is_recreated(archive, message.sent_at..Duration::MAX)
                    || index.may_discard(message, archive)
                    || index.may_discard_after_failover(message, archive);
                if index.entries(archive, id).is_empty() && !may_be_gone {
                    let anomaly = match archive {
                        Entity::User(_) => Anomaly::LostMessage,
                        Entity::Room(_) => Anomaly::LostRoomMessage,
                    };
                    self.report(
                        anomaly,
                        message.sent_at,
                        format!("{id} is not archived for {archive:?}"),
                    );
                }
            }
        }
    }

    /// G2, first half: by the checkpoint, each device has all its messages, whether live or through catch-up.
    fn check_completeness(&mut self) {
        let index = self.index;
        for (&id, message) in &index.messages {
            if index.may_be_bounced(message) || index.may_reject(message) {
                continue;
            }
            let deadline = index.round(message.sent_at).end;
            if message.acknowledged_at.is_none_or(|at| at > deadline) {
                self.report(Anomaly::Stall, message.sent_at, format!("{id} was not acknowledged"));
                continue;
            }

            for archive in message.archives() {
                if index.is_recreated(archive, message.sent_at..deadline)
                    || index.may_discard(message, archive)
                    || index.may_be_lost(message)
                    || index.is_unclustered(message.sent_at)
                {
                    continue;
                }
                for device in archive.readers().into_iter().flat_map(crate::User::devices) {
                    let anomaly = match archive {
                        Entity::User(_) if device == message.from => continue,
                        Entity::User(user) if !user.catches_up() => Anomaly::MissedOfflineMessage,
                        Entity::User(_) if index.has_logged_in(device, message.sent_at..deadline) => {
                            Anomaly::SkippedByCatchUp
                        }
                        Entity::User(_) => Anomaly::MissedMessage,
                        Entity::Room(_) => Anomaly::MissedRoomMessage,
                    };
                    if index
                        .first_deliveries
                        .get(&(device, id))
                        .is_none_or(|at| *at > deadline)
                    {
                        self.report(anomaly, message.sent_at, format!("{device:?} missed {id}"));
                    }
                }
            }
        }
    }

    /// G2, second half: a session receives new messages in archive order. Messages fetched from the archive (catch-up)
    /// are exempt, because they arrive concurrently with live ones.
    fn check_ordering(&mut self) {
        let index = self.index;
        let mut seen = BTreeSet::new();
        // Per session and archive: the highest position received from each sending device.
        let mut sessions = BTreeMap::<_, BTreeMap<_, usize>>::new();
        let mut logins = BTreeMap::new();
        // Devices whose sessions have received nothing but carbons, and so may not be available yet.
        let mut starting = BTreeSet::new();
        for (at, event) in index.events {
            if let Event::LoggedIn(device, _) = event {
                sessions.retain(|(receiver, _), _| receiver != device);
                logins.insert(*device, *at);
                starting.insert(*device);
            }
            let Event::Received(delivery) = event else { continue };
            if !seen.insert((delivery.device, &delivery.message)) || delivery.path == DeliveryPath::CatchUp {
                continue;
            }
            let Some((message, position)) = index.messages.get(&*delivery.message).zip(index.position(delivery)) else {
                continue;
            };

            let highest = sessions.entry((delivery.device, delivery.archive)).or_default();
            let is_offline_message = delivery.path == DeliveryPath::Delayed
                && logins
                    .get(&delivery.device)
                    .is_some_and(|login| message.sent_at < *login + LOGIN_TIME);
            // Room messages that were buffered for a device's previous session are part of its catch-up.
            if is_offline_message
                && matches!(delivery.archive, Entity::Room(_))
                && message.sent_at < logins[&delivery.device]
            {
                continue;
            }
            if matches!(delivery.archive, Entity::User(_)) && delivery.path != DeliveryPath::Carbon {
                let is_first = starting.remove(&delivery.device);
                // XEP-0160 delivers offline messages at initial presence, whereas carbons start as soon as they are enabled.
                if is_offline_message && is_first {
                    highest.clear();
                }
                // Chat continues after a login while the offline messages cannot be read.
                let is_outage = |at| index.recent_faults(at).into_iter().any(Fault::blocks_writes);
                if is_offline_message && (is_outage(*at) || is_outage(logins[&delivery.device])) {
                    continue;
                }
                // A login waits for all peers before it reads them.
                if is_offline_message && index.is_delayed_into_outage(logins[&delivery.device]) {
                    continue;
                }
                // A login skips the messages that are in flight to another device, and inherits them if that one leaves.
                if is_offline_message
                    && message.sent_at <= logins[&delivery.device]
                    && self.has_other_device_left(delivery, logins[&delivery.device], *at)
                {
                    continue;
                }
            }

            let is_overtaken = highest.values().any(|other| *other > position);
            let from_same_device = highest.entry(message.from).or_default();
            *from_same_device = position.max(*from_same_device);
            // If a failover loses a fence, the expelled node can still commit its queued rows under their old IDs.
            let is_exempt = index.is_unclustered(message.sent_at) || index.may_be_lost(message);
            if is_overtaken && !self.is_reflection_of_resend(delivery) && !is_exempt {
                let anomaly = match delivery.archive {
                    Entity::Room(_) => Anomaly::ReorderedRoomMessages,
                    Entity::User(_) if *from_same_device > position => Anomaly::ReorderedMessages,
                    Entity::User(_) => Anomaly::ReorderedSenders,
                };
                self.report(anomaly, *at, format!("overtaken: {delivery}"));
            }
        }
    }

    /// RFC 6120 §10.1: each archive has a device's messages to one recipient in the order in which it sent them.
    fn check_send_order(&mut self) {
        let index = self.index;
        let mut messages: Vec<_> = index.messages.iter().collect();
        messages.sort_by_key(|(_, message)| message.first_transmission);

        // Per conversation and archive: the earlier messages, by their position in the archive.
        let mut conversations = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (&id, message) in messages {
            for archive in message.archives() {
                let Some(entry) = index.entries(archive, id).first() else {
                    continue;
                };
                let earlier = conversations.entry((message.from, message.to, archive)).or_default();
                let overtaken = earlier
                    .range(entry.position..)
                    .map(|(_, other)| *other)
                    .find(|other| !index.may_overtake(message, &index.messages[other]));
                earlier.insert(entry.position, id);

                if let Some(other) = overtaken {
                    let detail = format!("{other} is archived after {id} for {archive:?}");
                    self.report(Anomaly::ReorderedArchive, message.sent_at, detail);
                }
            }
        }
    }

    /// Returns whether another of the recipient's devices was connected at `login`, and had disconnected by `now`.
    fn has_other_device_left(&self, delivery: &Delivery, login: Duration, now: Duration) -> bool {
        let mut connected = BTreeSet::new();
        for (at, event) in self.index.events.iter().take_while(|(at, _)| *at <= now) {
            match event {
                Event::LoggedIn(device, _) | Event::Resumed(device, _)
                    if *at <= login && *device != delivery.device && device.user == delivery.device.user =>
                {
                    connected.insert(*device);
                }
                Event::WentOffline(device) | Event::Disconnected(device, ..) => {
                    let was_connected = connected.remove(device);
                    if was_connected && *at >= login {
                        return true;
                    }
                }
                _ => {}
            }
        }
        false
    }

    /// G3: each message has one entry per archive, one feed event and a consistent stanza ID.
    fn check_exactly_once(&mut self) {
        let index = self.index;
        for (id, message) in &index.messages {
            let copies = message
                .archives()
                .into_iter()
                .map(|archive| index.entries(archive, id).len());
            let copies = copies.max().unwrap_or_default();
            // Deleting an account starts by purging its archive. From then on, a resend or resubmission has no original.
            let round = index.round(message.sent_at);
            let may_be_purged = index.is_recreated(message.to, message.sent_at..round.end)
                && (message.is_resent || index.faults(round.clone()).into_iter().any(Fault::disturbs_links));
            // The same goes for a recipient that a failover has lost. Its replacement is a different account or room.
            let may_be_replaced =
                message.is_resent && Entity::DOOMED.contains(&message.to) && index.may_lose_commit(round);
            let events = message.event_ids.len();
            let events = if may_be_purged || may_be_replaced {
                events.min(1)
            } else {
                events
            };
            let anomaly = match (copies, events) {
                (2.., _) | (_, 2..) if message.is_resent => {
                    let allowed = 1 + index.undetectable_resends(id, message.from);
                    if copies.max(events) <= allowed {
                        continue;
                    }
                    Anomaly::DuplicatedResend
                }
                (2.., _) | (_, 2..) => Anomaly::DuplicatedMessage,
                (1, 0) if !index.entries(message.to, id).is_empty() => Anomaly::MissingEvent,
                _ => continue,
            };
            self.report(
                anomaly,
                message.sent_at,
                format!("{id} has {copies} archive entries and {events} events"),
            );
        }

        for (at, delivery, message) in index.deliveries() {
            // The entry for this delivery was deleted with its account, and the resend went to the new account.
            if message.is_resent
                && delivery.stanza_id.is_some()
                && index.is_recreated(delivery.archive, at..Duration::MAX)
            {
                continue;
            }

            // During a fault, a message may be delivered without being committed to the archive. When its sender resends it, or
            // the sender's node resubmits it after a node failure, it is archived under a different stanza ID.
            let faults = index.faults(index.round(message.sent_at));
            let may_be_uncommitted = faults.iter().any(|fault| message.is_resent || fault.disturbs_links())
                && delivery.path != DeliveryPath::CatchUp
                && delivery.stanza_id.is_some();
            let is_archived = !index.entries(delivery.archive, &delivery.message).is_empty();
            if is_archived && index.position(delivery).is_none() && !may_be_uncommitted && !index.may_be_lost(message) {
                self.report(Anomaly::WrongStanzaId, at, format!("{delivery}"));
            }
        }
    }

    /// G3 permits redelivery under the same stanza ID, but only a failed node or link makes it necessary.
    fn check_redeliveries(&mut self) {
        let index = self.index;
        let mut sessions = BTreeMap::<_, BTreeSet<_>>::new();
        for (at, event) in index.events {
            match event {
                Event::LoggedIn(device, _) => _ = sessions.remove(device),
                Event::Received(delivery) if matches!(delivery.path, DeliveryPath::Live | DeliveryPath::Carbon) => {
                    let is_new = sessions
                        .entry(delivery.device)
                        .or_default()
                        .insert((&delivery.message, &delivery.stanza_id));
                    if !is_new
                        && !self.is_reflection_of_resend(delivery)
                        && !index.faults(index.round(*at)).into_iter().any(Fault::disturbs_links)
                    {
                        self.report(Anomaly::DuplicatedDelivery, *at, format!("again: {delivery}"));
                    }
                }
                _ => {}
            }
        }
    }

    /// Returns whether a device is receiving a room message that it resent itself. The room answers each resend with
    /// the stored message, which may therefore arrive late or twice.
    fn is_reflection_of_resend(&self, delivery: &Delivery) -> bool {
        let message = self.index.messages.get(&*delivery.message);
        matches!(delivery.archive, Entity::Room(_))
            && message.is_some_and(|message| message.is_resent && message.from == delivery.device)
    }

    /// No split-brain: a node that reaches neither its peers nor the database stops serving.
    fn check_fencing(&mut self) {
        let index = self.index;
        let mut nodes = BTreeMap::new();
        for (at, event) in index.events {
            match event {
                Event::LoggedIn(device, node) | Event::Resumed(device, node) => _ = nodes.insert(*device, *node),
                Event::Received(delivery) => {
                    if let Some(node) = nodes.get(&delivery.device)
                        && index.must_be_fenced(*node, *at)
                    {
                        self.report(Anomaly::SplitBrain, *at, format!("{delivery} from node {node}"));
                    }
                }
                _ => {}
            }
        }
    }

    /// G4: while a revocation is in force, the logins, sends and reads that it forbids must fail.
    fn check_revocations(&mut self) {
        let index = self.index;
        for period in &index.revocations {
            let revocation = period.revocation;
            let Some(enforcement) = index.enforcement_interval(period) else {
                continue;
            };

            for (at, event) in index.events {
                if let Event::LoggedIn(device, _) | Event::Resumed(device, _) = event
                    && enforcement.contains(at)
                    && revocation.forbids_login(device.user)
                {
                    self.report(
                        Anomaly::AccessAfterRevocation,
                        *at,
                        format!("{event:?} despite {revocation:?}"),
                    );
                }
            }

            for (id, message) in &index.messages {
                if revocation.forbids_sending(message.from.user, message.to)
                    && enforcement.contains(&message.sent_at)
                    && message.acknowledged_at.is_some_and(|at| enforcement.contains(&at))
                    && !index.entries(message.to, id).is_empty()
                {
                    let detail = format!("{id} was archived despite {revocation:?}");
                    self.report(Anomaly::AccessAfterRevocation, message.sent_at, detail);
                }
            }

            for (at, delivery, message) in index.deliveries() {
                let reader = delivery.device.user;
                let got_through =
                    reader != message.from.user && revocation.forbids_sending(message.from.user, message.to);
                let is_forbidden = got_through || revocation.forbids_reading(reader, delivery.archive);
                if is_forbidden && enforcement.contains(&message.sent_at) && enforcement.contains(&at) {
                    self.report(
                        Anomaly::AccessAfterRevocation,
                        at,
                        format!("{delivery} despite {revocation:?}"),
                    );
                }
            }
        }
    }

    /// G5: a message reaches only the devices and archives it was meant for. An account that was deleted and recreated
    /// must not see its predecessor's messages.
    fn check_privacy(&mut self) {
        let index = self.index;
        for (at, event) in index.events {
            let (id, archive, may_read) = match event {
                Event::Received(delivery) => {
                    let may_read = delivery.archive.readers().contains(&delivery.device.user);
                    (&delivery.message, delivery.archive, may_read)
                }
                Event::Archived { archive, message, .. } => (message, *archive, true),
                _ => continue,
            };
            let Some(message) = index.messages.get(id.as_str()) else {
                self.report(Anomaly::PhantomMessage, *at, format!("{event:?}"));
                continue;
            };

            let is_inherited = message
                .acknowledged_at
                .is_some_and(|acknowledged| index.is_recreated(archive, acknowledged..*at));
            if !may_read || !message.archives().contains(&archive) || is_inherited {
                self.report(Anomaly::Leak, message.sent_at, format!("{event:?}"));
            }
        }
    }

    /// G6: at each checkpoint, all devices and nodes agree on each piece of shared state, such as a roster.
    fn check_convergence(&mut self) {
        let mut references = BTreeMap::new();
        for (at, event) in self.index.events {
            if *event == Event::Checkpoint {
                references.clear();
            }
            let Event::Observed {
                subject,
                observer,
                view,
            } = event
            else {
                continue;
            };
            let (first_observer, expected) = *references.entry(subject).or_insert((observer, view));
            if view == expected {
                continue;
            }

            let anomaly = match subject {
                _ if matches!(observer, Observer::NodeOf(_)) => Anomaly::DivergedNodes,
                Subject::Presence(_) => Anomaly::DivergedPresence,
                Subject::Roster(_) => Anomaly::DivergedRoster,
                Subject::BlockList(_) => Anomaly::DivergedBlockList,
                Subject::Pep(_) => Anomaly::DivergedPep,
                Subject::Occupants(_) => Anomaly::DivergedOccupants,
            };
            let detail = format!("{subject:?}: {observer:?} has {view:?}, but {first_observer:?} has {expected:?}");
            self.report(anomaly, *at, detail);
        }
    }

    /// Availability: every disconnect and bounce must be explained by a fault or a revocation.
    fn check_availability(&mut self) {
        let index = self.index;
        for (position, (at, event)) in index.events.iter().enumerate() {
            match event {
                Event::Disconnected(.., reason) | Event::LoginFailed(.., reason) if reason.starts_with("invalid ") => {
                    self.report(Anomaly::ProtocolError, *at, format!("{event:?}"));
                }
                // The client gave up on a node that was holding its stream but was not allowed to write to it.
                Event::Disconnected(.., reason)
                    if reason == crate::client::READ_TIMEOUT_REASON && index.may_all_be_fenced(*at) => {}
                Event::Disconnected(device, node, _) => {
                    let faults = index.recent_faults(*at);
                    let is_revoked = index
                        .possible_revocations(*at..*at)
                        .any(|revocation| revocation.forbids_login(device.user));
                    // When clustering is re-enabled, sessions on different nodes that have the same full JID conflict
                    // and are closed.
                    if !may_take_down(&faults, *node, index.nodes)
                        && !is_revoked
                        && faults != [Fault::ClusteringDisabled]
                    {
                        self.report(Anomaly::UnexplainedDisconnect, *at, format!("{event:?}"));
                    }
                }
                Event::Bounced(id, error) => {
                    let is_revoked = index
                        .messages
                        .get(id.as_str())
                        .is_some_and(|message| index.may_reject(message) || index.may_reject_original(message, *at));
                    let is_delayed =
                        index.may_be_queued_bounce(id, position) || index.may_follow_removal(id, error, position);
                    if !is_revoked && index.recent_faults(*at).is_empty() && !is_delayed {
                        self.report(Anomaly::UnexplainedBounce, *at, format!("{event:?}"));
                    }
                }
                _ => {}
            }
        }
    }

    /// One-to-one chat continues without the database, and without a minority of nodes that have exited.
    fn check_continuity(&mut self) {
        let index = self.index;
        let mut disconnected = BTreeSet::new();
        // Number of messages since the last delivery, and when the first of them was sent to a connected user.
        let mut waiting = 0;
        let mut due_since = None;
        for (at, event) in index.events {
            match event {
                Event::LoggedIn(device, _) | Event::Resumed(device, _) => _ = disconnected.remove(device),
                Event::WentOffline(device) | Event::Disconnected(device, ..) => _ = disconnected.insert(*device),
                Event::Sent {
                    to: Entity::User(user), ..
                } => {
                    waiting += 1;
                    if user.devices().iter().any(|device| !disconnected.contains(device)) {
                        due_since.get_or_insert(*at);
                    }
                }
                Event::Received(Delivery {
                    archive: Entity::User(_),
                    ..
                }) => {
                    if let Some(since) = due_since.take()
                        && waiting >= MIN_INTERRUPTED_MESSAGES
                        && *at > since + MAX_INTERRUPTION
                        && must_keep_chatting(&index.faults(index.round(since).start..*at), index.nodes)
                    {
                        let detail = format!("{waiting} messages were sent without any delivery");
                        self.report(Anomaly::Interruption, since, detail);
                    }
                    waiting = 0;
                }
                _ => {}
            }
        }
    }

    fn report(&mut self, anomaly: Anomaly, at: Duration, detail: String) {
        let round = self.index.round_number(at);
        let faults = self.index.faults(self.index.round(at));
        self.violations.push(Violation {
            anomaly,
            at,
            round,
            nodes: self.index.nodes,
            faults,
            detail,
        });
    }
}

/// Returns whether a cluster of `size` nodes has to continue one-to-one chat despite `faults`.
fn must_keep_chatting(faults: &[Fault], size: usize) -> bool {
    let is_tolerated = |fault: &Fault| {
        fault.stops_node()
            || matches!(
                fault,
                Fault::DatabaseOutage | Fault::DatabaseStall | Fault::ClockJump { .. }
            )
    };
    let stopped = faults.iter().filter(|fault| fault.stops_node()).count();
    faults.iter().all(is_tolerated) && 2 * stopped < size
}

/// Returns whether `faults` may take `node` out of service in a cluster of `size` nodes.
fn may_take_down(faults: &[Fault], node: Node, size: usize) -> bool {
    let is_victim = faults.iter().any(|fault| fault.victims().contains(&node));

    let absences = faults
        .iter()
        .filter(|fault| fault.stops_node() || fault.silences_node());
    let absent: usize = absences
        .map(|fault| if let Fault::Split(last) = fault { *last } else { 1 })
        .sum();
    // Survivors that can prove the others dead take over at once, provided that the database works.
    let can_take_over = faults
        .iter()
        .all(|fault| fault.stops_node() || matches!(fault, Fault::ClockJump { .. }));
    let lacks_quorum = 2 * absent >= size && !can_take_over;
    is_victim || lacks_quorum
}
