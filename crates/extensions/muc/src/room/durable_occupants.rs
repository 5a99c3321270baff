//! Handles [durable occupants](crate::durable), the remote users and stored local sessions that stay in a room when
//! their node goes down.
//!
//! This module restores them when a node takes over the room (see `takeover`), resends the stanzas that a failed node
//! did not deliver, and notifies them when the service shuts down.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use protocol::{Jid, PresenceType, xep::muc::Role};
use tokio::time::{Instant, timeout, timeout_at};

use super::Room;
use crate::{
    durable::{DurableOccupants, is_remote, password_digest},
    merge::add_session,
    notification::{Announcement, Cause, Notification, status},
    occupants::Occupant,
    record::Record,
    wire::{Delivery, SessionRecord},
};

/// Time to wait for the shutdown presence to be sent to remote servers.
const SHUTDOWN_PRESENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time to wait for the final occupant write when this node stops.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of stanzas buffered between a node's failure and the room being notified of it.
const UNSENT_MAX: usize = 10_000;

/// Stanzas that failed nodes never received, each paired with its destination node.
#[derive(Default)]
pub(super) struct Missed {
    /// Stanzas that were in flight when the node failed. The capacity of the link to that node bounds their number.
    undelivered: Vec<(u64, Delivery)>,
    /// Stanzas produced after the node failed.
    unsent: Vec<(u64, Delivery)>,
}

impl Missed {
    pub(super) fn add_undelivered(&mut self, node: u64, deliveries: Vec<Delivery>) {
        self.undelivered.extend(deliveries.into_iter().map(|it| (node, it)));
    }

    pub(super) fn add_unsent(&mut self, node: u64, deliveries: impl Iterator<Item = Delivery>) {
        let free = UNSENT_MAX - self.unsent.len();
        self.unsent.extend(deliveries.take(free).map(|it| (node, it)));
    }
}

impl Room {
    /// Restores, from the database, the durable occupants that no live node is serving.
    ///
    /// `records` holds each node's report of its sessions and of what they have seen. This node serves the unreported
    /// sessions from now on, so they are added to its own record. When the caller later compares that record with the
    /// room, sessions that could not be restored are notified of their removal, and the others learn who has left.
    pub(super) fn restore_occupants(&mut self, records: &mut BTreeMap<u64, Record>) {
        let me = self.cx.node();
        let stored = mem::take(&mut self.stored_sessions);
        self.durable = DurableOccupants::resume(&self.cx, self.number, &stored);
        let is_visible =
            |session: &SessionRecord| Role::parse(&session.role).is_some_and(|role| self.state.is_visible(role));
        let visible = stored.iter().map(|stored| &stored.session).filter(|session| is_visible(session));
        let visible: BTreeMap<_, _> = visible.map(|session| (session.nick.clone(), session.version)).collect();
        // Determine which occupants the restored sessions last saw. The database lags slightly behind the nodes, so
        // prefer the most recent record if there is one.
        let known = records.values().filter(|record| !record.sessions.is_empty());
        let (seen, last_sequence) = match known.max_by_key(|record| record.last_sequence) {
            Some(record) => (record.visible.clone(), record.last_sequence),
            None => (visible.clone(), 0),
        };

        let mut unreported = Vec::new();
        let password = password_digest(&self.state);
        for mut session in stored.into_iter().filter(|it| it.is_durable).map(|it| it.session) {
            let is_reported = self.state.occupants.by_session(&session.jid).is_some();
            if !is_reported || self.shared.is_gone(&self.cx, &session.jid) {
                self.durable.await_adoption(&session.jid);
            }
            if is_reported {
                continue;
            }
            let version = seen.get(&session.nick).copied();
            // The row is stale if the occupant should be visible but is missing from a more recent record.
            let has_left = version.is_none() && last_sequence > session.version && visible.contains_key(&session.nick);
            session.version = session.version.max(version.unwrap_or_default());
            // Rows may be outdated if the room last ran on an earlier version of Hearth, which does not update them
            // when occupants leave or the password changes. The presence ID holds a digest of the password at the time
            // of writing.
            let is_locked_out = password.is_some() && session.presence.id.as_deref() != password.as_deref();
            if !has_left && !is_locked_out && session.role != Role::None.as_str() {
                add_session(&mut self.state, me, &session, &self.shared.key);
            }
            unreported.push((session.jid.clone(), session));
        }

        let own = records.entry(me).or_default();
        if own.sessions.is_empty() {
            (own.visible, own.last_sequence) = (seen, last_sequence);
        }
        own.sessions.extend(unreported);
    }

    /// Starts writing any changes to the durable occupants.
    pub(super) fn store_occupants(&mut self) {
        if self.takeover.is_none()
            && let Some(number) = self.number
        {
            self.durable
                .store(&self.cx, &self.shared.occupants, number, &self.state);
        }
    }

    /// Writes the durable occupants' current state for the next owner node, and waits briefly for completion.
    pub(super) async fn flush_occupants(&mut self) {
        self.durable.include_presence();
        let writing = async {
            self.store_occupants();
            while self.durable.is_writing() && self.durable.finish_write().await {
                self.store_occupants();
            }
        };
        let _ = timeout(STORE_TIMEOUT, writing).await;
    }

    /// Removes sessions whose node failed and that no other node restored in time.
    pub(super) async fn remove_overdue(&mut self) {
        let overdue = self.durable.take_overdue();
        if !overdue.is_empty() {
            self.remove_sessions(&overdue).await;
            self.delete_if_abandoned().await;
        }
    }

    /// Takes the stanzas that failed nodes did not forward to remote servers and components.
    ///
    /// Call this before moving those nodes' occupants to other nodes, because the recipients of a broadcast are found
    /// by their node.
    pub(super) fn take_missed(&mut self) -> Vec<Notification> {
        let Missed { undelivered, unsent } = mem::take(&mut self.missed);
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
    pub(super) async fn dismiss_remote(&mut self) {
        let cause = Cause::code(status::SHUTDOWN);
        let before = Arc::clone(&self.state.occupants);
        let remote = before.iter().filter(|occupant| is_remote(&self.cx, &occupant.user));
        let remote: Vec<&Arc<Occupant>> = remote.collect();
        for occupant in &remote {
            let announcement = Announcement {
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
                occupants.put(Occupant {
                    role: Role::None,
                    ..Occupant::clone(occupant)
                });
            }
        }
    }

    /// Moves a remote occupant's session to this node because the node `from` is shutting down.
    pub(super) fn adopt_remote_session(&mut self, session: &Jid, from: u64) {
        if from != self.cx.node() && self.state.occupants.node_of(session) == Some(from) {
            self.move_session(session, self.cx.node());
        }
    }
}
