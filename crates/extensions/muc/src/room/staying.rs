//! [Lasting occupants](crate::lasting) when nodes end: they are restored, get what a lost node has not sent them, or are
//! told that the service stops.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use protocol::{Jid, PresenceType, xep::muc::Role};
use tokio::time::{Instant, timeout, timeout_at};

use super::Room;
use crate::{
    lasting::{Lasting, is_remote, password_digest},
    merge::add_session,
    notification::{Announcement, Cause, Notification, status},
    occupants::Occupant,
    record::Record,
    wire::{Delivery, SessionRecord},
};

/// Timeout for the last presence to leave for other servers, when the service stops.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the last write of the occupants, when this node stops.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of stanzas that are kept after a node is gone. The room learns of the loss a moment later.
const UNSENT_MAX: usize = 10_000;

/// Stanzas that nodes which are gone have not got, each with its node.
#[derive(Default)]
pub(super) struct Missed {
    /// Those that were on their way. The connection to the node has limited them.
    undelivered: Vec<(u64, Delivery)>,
    /// Later ones.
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
    /// Adds the lasting occupants that no node has reported. This node serves them from now on, so they are added to its
    /// record. By that record, those who cannot stay are told so, and the others learn who has gone.
    pub(super) fn restore_occupants(&mut self, records: &mut BTreeMap<u64, Record>) {
        let (me, stored) = (self.cx.node(), mem::take(&mut self.stored_sessions));
        self.lasting = Lasting::resume(&self.cx, self.number, &stored);
        let is_visible =
            |session: &SessionRecord| Role::parse(&session.role).is_some_and(|it| self.state.is_visible(it));
        let visible = stored.iter().map(|stored| &stored.session).filter(|it| is_visible(it));
        let visible: BTreeMap<_, _> = visible.map(|session| (session.nick.clone(), session.version)).collect();
        // The rows are written a moment after the nodes are told. So a node with occupants of the room knows more.
        let known = records.values().filter(|record| !record.sessions.is_empty());
        let (seen, last_sequence) = match known.max_by_key(|record| record.last_sequence) {
            Some(record) => (record.visible.clone(), record.last_sequence),
            None => (visible.clone(), 0),
        };
        let (mut unreported, password) = (Vec::new(), password_digest(&self.state));
        for mut session in stored.into_iter().filter(|it| it.is_lasting).map(|it| it.session) {
            let is_reported = self.state.occupants.of(&session.jid).is_some();
            if !is_reported || self.shared.is_gone(&self.cx, &session.jid) {
                self.lasting.begin_waiting(&session.jid);
            }
            if is_reported {
                continue;
            }
            let version = seen.get(&session.nick).copied();
            let has_left = version.is_none() && last_sequence > session.version && visible.contains_key(&session.nick);
            session.version = session.version.max(version.unwrap_or_default());
            // An owner of an earlier version leaves the rows as they are, whoever leaves and whatever password is set.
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

    /// Begins to write the changes of the lasting occupants.
    pub(super) fn store_occupants(&mut self) {
        if let Some(number) = self.number.filter(|_| self.takeover.is_none()) {
            self.lasting
                .store(&self.cx, &self.shared.occupants, number, &self.state);
        }
    }

    /// Writes the lasting occupants as they are, for the next owner.
    pub(super) async fn flush_occupants(&mut self) {
        self.lasting.include_presence();
        let writing = async {
            self.store_occupants();
            while self.lasting.is_writing() && self.lasting.finish_write().await {
                self.store_occupants();
            }
        };
        let _ = timeout(STORE_TIMEOUT, writing).await;
    }

    /// Removes the sessions that were lost with their node, and that no other node has adopted.
    pub(super) async fn remove_overdue(&mut self) {
        let overdue = self.lasting.take_overdue();
        if !overdue.is_empty() {
            self.remove_sessions(&overdue).await;
            self.delete_if_abandoned().await;
        }
    }

    /// Takes the stanzas that lost nodes have not passed on to other servers and components. Their remote occupants must
    /// not have been moved yet.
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
                ..Notification::to_these(delivery.stanza, to)
            })
        });
        notifications.collect()
    }

    /// The last node stops, so the remote occupants leave (XEP-0045 §11.2). Those who cannot be told so lose what waits for
    /// them. They are stored without a role, and are told after the next start.
    pub(super) async fn dismiss_remote(&mut self) {
        let (cause, before) = (Cause::code(status::SHUTDOWN), Arc::clone(&self.state.occupants));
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
        let deadline = Instant::now() + FAREWELL_TIMEOUT;
        for occupant in remote {
            let sending = self.cx.wait_until_sent(&self.state.address, &occupant.user);
            let is_told = timeout_at(deadline, sending).await == Ok(true);
            let occupants = Arc::make_mut(&mut self.state.occupants);
            if is_told {
                occupants.remove(occupant.nick.as_str());
            } else {
                occupants.put(Occupant {
                    role: Role::None,
                    ..Occupant::clone(occupant)
                });
            }
        }
    }

    /// The node of a remote occupant stops. This one sends the occupant's stanzas from now on.
    pub(super) fn take_session(&mut self, session: &Jid, from: u64) {
        if from != self.cx.node() && self.state.occupants.node_of(session) == Some(from) {
            self.move_session(session, self.cx.node());
        }
    }
}
