//! Handles [durable occupants](crate::durable_occupancy), the remote users and stored local sessions that stay in a
//! room when their node goes down.
//!
//! This module restores them when a node takes over the room (see `takeover`), resends the stanzas that a failed node
//! did not deliver, and notifies them when the service shuts down.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use protocol::{Jid, PresenceType, xep::muc::Role};
use tokio::time::{Instant, timeout, timeout_at};

use super::Room;
use crate::{
    durable_occupancy::{DurableOccupants, is_remote, password_digest},
    merge::add_session,
    notification::{Cause, Notification, PresenceAnnouncement, status},
    occupants::Occupant,
    record::Record,
    wire::{Delivery, MoveCause, SessionRecord},
};

/// Time to wait for the shutdown presence to be sent to remote servers.
const SHUTDOWN_PRESENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time to wait for the final occupant write when this node stops.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of stanzas buffered between a node's failure and the room being notified of it.
const MAX_UNSENT: usize = 10_000;

/// Stanzas that failed nodes never received, each paired with its destination node.
#[derive(Default)]
pub(super) struct MissedDeliveries {
    /// Stanzas that were in flight when the node failed. The capacity of the link to that node bounds their number.
    undelivered: Vec<(u64, Delivery)>,
    /// Stanzas produced after the node failed.
    unsent: Vec<(u64, Delivery)>,
}

impl MissedDeliveries {
    pub(super) fn add_undelivered(&mut self, node: u64, deliveries: Vec<Delivery>) {
        self.undelivered
            .extend(deliveries.into_iter().map(|delivery| (node, delivery)));
    }

    pub(super) fn add_unsent(&mut self, node: u64, deliveries: impl Iterator<Item = Delivery>) {
        let free = MAX_UNSENT - self.unsent.len();
        self.unsent
            .extend(deliveries.take(free).map(|delivery| (node, delivery)));
    }
}

impl Room {
    /// Restores, from the database, the durable occupants that no live node is serving.
    ///
    /// `records` holds each node's report of its sessions and of what they have seen. This node serves the unreported
    /// sessions from now on, so they are added to its own record. When the caller later compares that record with the
    /// room, sessions that could not be restored are notified of their removal, and the others learn who has left.
    pub(super) fn restore_occupants(&mut self, records: &mut BTreeMap<u64, Record>) {
        let local_node = self.cx.node();
        let stored = mem::take(&mut self.stored_sessions);
        self.durable_occupants = DurableOccupants::resume(&self.cx, self.room_id, &stored);
        let is_visible =
            |session: &SessionRecord| Role::parse(&session.role).is_some_and(|role| self.state.is_visible(role));
        let visible = stored
            .iter()
            .map(|stored| &stored.session)
            .filter(|session| is_visible(session));
        let visible: BTreeMap<_, _> = visible.map(|session| (session.nick.clone(), session.version)).collect();
        // Determine which occupants the restored sessions last saw. The database lags slightly behind the nodes, so
        // prefer the most recent record if there is one.
        let non_empty_records = records.values().filter(|record| !record.sessions.is_empty());
        let latest = non_empty_records.max_by_key(|record| record.last_sequence);
        let last_message = latest.and_then(|record| record.last_message);
        let (seen_versions, last_sequence) = match latest {
            Some(record) => (record.visible_occupants.clone(), record.last_sequence),
            None => (visible.clone(), 0),
        };

        let mut unreported = Vec::new();
        let password = password_digest(&self.state);
        for mut session in stored.into_iter().filter(|row| row.is_durable).map(|row| row.session) {
            let is_reported = self.state.occupants.by_session(&session.jid).is_some();
            // A node that has just rejoined may report its sessions before it has republished them.
            let is_present = records
                .values()
                .filter_map(|record| record.sessions.get(&session.jid))
                .any(|reported| reported.is_present);
            if !is_reported || !is_present && self.shared.is_gone(&self.cx, &session.jid) {
                self.durable_occupants.await_adoption(&session.jid);
            }
            if is_reported {
                continue;
            }
            let version = seen_versions.get(&session.nick).copied();
            // The row is stale if the occupant should be visible but is missing from a more recent record.
            let has_left = version.is_none() && last_sequence > session.version && visible.contains_key(&session.nick);
            session.version = session.version.max(version.unwrap_or_default());
            // Rows may be outdated if the room last ran on an earlier version of Hearth, which does not update them
            // when occupants leave or the password changes. The presence ID holds a digest of the password at the time
            // of writing.
            let is_locked_out = password.is_some() && session.presence.id.as_deref() != password.as_deref();
            if !has_left && !is_locked_out && session.role != Role::None.as_str() {
                add_session(&mut self.state, local_node, &session, &self.shared.hmac_key);
            }
            unreported.push((session.jid.clone(), Box::new(session)));
        }

        let local_record = records.entry(local_node).or_default();
        if local_record.sessions.is_empty() {
            local_record.last_message = last_message;
            (local_record.visible_occupants, local_record.last_sequence) = (seen_versions, last_sequence);
        }
        local_record.sessions.extend(unreported);
    }

    /// Starts writing any changes to the durable occupants.
    pub(super) fn store_occupants(&mut self) {
        if self.takeover.is_none()
            && let Some(room_id) = self.room_id
        {
            self.durable_occupants
                .store(&self.cx, &self.shared.occupant_store, room_id, &self.state);
        }
    }

    /// Writes the durable occupants' current state for the next owner node, and waits briefly for completion.
    pub(super) async fn flush_occupants(&mut self) {
        self.durable_occupants.include_presence();
        let flush = async {
            self.store_occupants();
            while self.durable_occupants.is_writing() && self.durable_occupants.finish_write().await {
                self.store_occupants();
            }
        };
        let _ = timeout(STORE_TIMEOUT, flush).await;
    }

    /// Removes [detached](super::gaps) sessions that did not recover in time.
    pub(super) async fn remove_unadopted_sessions(&mut self) {
        let overdue = self.durable_occupants.take_overdue();
        if !overdue.is_empty() {
            self.remove_sessions(&overdue).await;
            self.delete_if_abandoned().await;
        }
    }

    /// Takes the stanzas that failed nodes did not forward to remote servers and components.
    ///
    /// Call this before moving those nodes' occupants to other nodes, because the recipients of a broadcast are found
    /// by their node.
    pub(super) fn take_missed_deliveries(&mut self) -> Vec<Notification> {
        let MissedDeliveries { undelivered, unsent } = mem::take(&mut self.missed_deliveries);
        let notifications = undelivered.into_iter().chain(unsent).filter_map(|(node, delivery)| {
            let mut to = delivery.to;
            if to.is_empty() {
                let sessions = self
                    .state
                    .occupants
                    .sessions()
                    .filter(|(_, session)| session.node == node);
                to.extend(sessions.map(|(_, session)| session.jid.clone()));
            }
            to.retain(|jid| is_remote(&self.cx, jid));
            (!to.is_empty()).then(|| Notification {
                initiator: delivery.initiator,
                ..Notification::directed(delivery.stanza, to)
            })
        });
        notifications.collect()
    }

    /// Removes the remote occupants because the last node is shutting down (XEP-0045 §11.2).
    ///
    /// If an occupant's unavailable presence cannot be sent in time, it is lost along with the outgoing queue. Such
    /// occupants are stored with the role `None`, so that the room notifies them after the next start.
    pub(super) async fn remove_remote_occupants(&mut self) {
        let cause = Cause::with_code(status::SHUTDOWN);
        let before = Arc::clone(&self.state.occupants);
        let remote = before.iter().filter(|occupant| is_remote(&self.cx, &occupant.user));
        let remote: Vec<&Arc<Occupant>> = remote.collect();
        for occupant in &remote {
            let announcement = PresenceAnnouncement {
                occupant,
                kind: PresenceType::Unavailable,
                cause: &cause,
            };
            let presence = announcement.for_self(&self.state, &[]);
            for session in occupant.jids() {
                self.cx.send(presence.clone().to(session)).await;
            }
        }

        let deadline = Instant::now() + SHUTDOWN_PRESENCE_TIMEOUT;
        for occupant in remote {
            let sending = self.cx.wait_until_sent(&self.state.jid, &occupant.user);
            let is_notified = timeout_at(deadline, sending).await == Ok(true);
            let occupants = Arc::make_mut(&mut self.state.occupants);
            if is_notified {
                occupants.remove(occupant.nick.as_str());
            } else {
                occupants.upsert(Occupant {
                    role: Role::None,
                    ..Occupant::clone(occupant)
                });
            }
        }
    }

    /// Moves a remote occupant's session to this node because the node `from` is shutting down.
    pub(super) fn adopt_remote_session(&mut self, session: &Jid, from: u64) {
        if from != self.cx.node() && self.state.occupants.session_node(session) == Some(from) {
            self.move_session(session, self.cx.node(), MoveCause::Reroute);
        }
    }
}
