//! Turns the effects of a request into updates for the nodes that have occupants in the room.
//!
//! An update carries the stanzas that the node must deliver, and a delta for the node's *record*, the partial replica
//! of the room that is used for failover (see the `record` module).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use protocol::{Jid, PresenceType, Stanza};

use crate::{
    message_log::RequestId,
    notification::{Notification, Recipients},
    occupants::{Occupant, OccupantChange, OccupantSession},
    record::Record,
    state::RoomState,
    wire::{Delivery, RecordDelta, SessionRecord, Update},
};

/// Size at which an update is split.
pub(crate) const UPDATE_BYTES: usize = 200_000;

/// A room state transition that must be propagated to the nodes.
pub(crate) struct FanOut<'a> {
    pub(crate) before: &'a RoomState,
    pub(crate) after: &'a RoomState,
    /// Sequence number of the change.
    pub(crate) sequence: i64,
    /// Request IDs of recent groupchat messages, for nodes that need a full record.
    pub(crate) recent_request_ids: &'a VecDeque<RequestId>,
    /// Request IDs of the groupchat messages broadcast by this change.
    pub(crate) new_request_ids: &'a [RequestId],
    /// Node that delivers to recipients who are not in the room.
    pub(crate) fallback_node: u64,
}

impl FanOut<'_> {
    /// Returns the updates for each node, in the order in which they must be sent.
    pub(crate) fn updates(&self, notifications: Vec<Notification>) -> BTreeMap<u64, Vec<Update>> {
        let nodes_before = self.before.occupants.nodes();
        let nodes_after = self.after.occupants.nodes();
        let changed = self.after.occupants.changes_since(&self.before.occupants);
        let visibility_changed = self.before.config.visible_roles != self.after.config.visible_roles;
        let mut deliveries = self.deliveries(notifications, &nodes_after);

        let mut updates = BTreeMap::new();
        for node in &nodes_before | &nodes_after {
            let stanzas = deliveries.remove(&node).unwrap_or_default();
            let changes = (nodes_before.contains(&node) && !visibility_changed).then(|| self.delta_for(node, &changed));
            // If the delta is too large for one update, send the full record instead, which can be split.
            let node_updates = match changes.filter(|changes| changes.size() <= UPDATE_BYTES) {
                Some(changes) => pack(changes, stanzas),
                None => full_updates(&self.full_record(node), stanzas),
            };
            updates.insert(node, node_updates);
        }
        let others = deliveries.into_iter();
        updates.extend(others.map(|(node, stanzas)| (node, pack(RecordDelta::default(), stanzas))));
        updates
    }

    /// Groups notifications by the node that delivers them.
    fn deliveries(&self, notifications: Vec<Notification>, nodes: &BTreeSet<u64>) -> BTreeMap<u64, Vec<Delivery>> {
        let mut deliveries: BTreeMap<u64, Vec<Delivery>> = BTreeMap::new();
        for Notification { stanza, to, initiator } in notifications {
            let mut by_node: BTreeMap<u64, Vec<Jid>> = BTreeMap::new();
            match to {
                // An empty recipient list addresses all occupants on the node.
                Recipients::All => by_node.extend(nodes.iter().map(|node| (*node, Vec::new()))),
                // Route all copies of a private message through one node, so that the account stores it only once.
                Recipients::Only(to) if initiator.is_some() && self.spans_nodes(&to) => {
                    by_node.insert(self.fallback_node, to);
                }
                Recipients::Only(to) => {
                    for jid in to {
                        by_node.entry(self.delivery_node(&jid)).or_default().push(jid);
                    }
                }
            }
            for (node, to) in by_node {
                let stanza = stanza.clone();
                let initiator = initiator.clone();
                deliveries
                    .entry(node)
                    .or_default()
                    .push(Delivery { stanza, to, initiator });
            }
        }
        deliveries
    }

    fn spans_nodes(&self, to: &[Jid]) -> bool {
        to.windows(2)
            .any(|pair| self.delivery_node(&pair[0]) != self.delivery_node(&pair[1]))
    }

    /// Returns the node that delivers to `jid`, which may have just left the room or never joined it.
    fn delivery_node(&self, jid: &Jid) -> u64 {
        let node = self.after.occupants.session_node(jid);
        node.or_else(|| self.before.occupants.session_node(jid))
            .unwrap_or(self.fallback_node)
    }

    /// Computes the delta for a node that already has a record, given the occupants that changed.
    fn delta_for(&self, node: u64, changed: &[OccupantChange<'_>]) -> RecordDelta {
        let mut changes = RecordDelta {
            request_ids: self.new_request_ids.to_vec(),
            last_sequence: self.sequence,
            ..RecordDelta::default()
        };
        for (before, after) in changed {
            let is_visible = after.is_some_and(|occupant| self.after.is_visible(occupant.role));
            if let Some(occupant) = after.or(*before) {
                let nick = occupant.nick.as_str().to_owned();
                match is_visible {
                    true => changes.visible_occupants.push((nick, occupant.version)),
                    false => changes.removed_nicks.push(nick),
                }
            }
            let records = after.map(|occupant| self.session_records(occupant, node));
            changes.sessions.extend(records.into_iter().flatten());
            let sessions = before.iter().flat_map(|occupant| &occupant.sessions);
            let left = sessions.filter(|session| session.node == node && !self.is_on_node(session, node));
            changes.removed_sessions.extend(left.map(|session| session.jid.clone()));
        }
        changes
    }

    /// Returns whether `session` is still in the room and on `node` after the change.
    fn is_on_node(&self, session: &OccupantSession, node: u64) -> bool {
        self.after.occupants.session_node(&session.jid) == Some(node)
    }

    /// Builds the full record for `node`.
    pub(crate) fn full_record(&self, node: u64) -> Record {
        let occupants = &self.after.occupants;
        let visible = occupants.iter().filter(|occupant| self.after.is_visible(occupant.role));
        let sessions = occupants
            .iter()
            .flat_map(|occupant| self.session_records(occupant, node));
        Record {
            room: None,
            sessions: sessions
                .map(|session| (session.jid.clone(), Box::new(session)))
                .collect(),
            visible_occupants: visible
                .map(|occupant| (occupant.nick.as_str().to_owned(), occupant.version))
                .collect(),
            recent_request_ids: self.recent_request_ids.clone(),
            last_message: None,
            last_sequence: self.sequence,
        }
    }

    /// Returns records for the occupant's sessions on `node`.
    fn session_records(&self, occupant: &Occupant, node: u64) -> Vec<SessionRecord> {
        let sessions = occupant.sessions.iter().filter(|session| session.node == node);
        let affiliation = self.after.affiliations.effective(&occupant.user);
        let record = |session: &OccupantSession| SessionRecord {
            jid: session.jid.clone(),
            id: session.id,
            nick: occupant.nick.as_str().to_owned(),
            role: occupant.role.as_str().to_owned(),
            affiliation: affiliation.as_str().to_owned(),
            version: occupant.version,
            is_present: false,
            is_detached: false,
            presence: Stanza {
                children: session.presence.clone(),
                ..Stanza::presence(PresenceType::Available)
            },
        };
        sessions.map(record).collect()
    }
}

/// Builds updates that replace a node's record entirely.
pub(crate) fn full_updates(record: &Record, deliveries: Vec<Delivery>) -> Vec<Update> {
    let mut parts: Vec<RecordDelta> = record.to_report().into_iter().map(|part| part.delta).collect();
    let last = parts.pop().unwrap_or_default();
    let parts = parts.into_iter().map(|delta| pack(delta, Vec::new()));
    let mut updates: Vec<Update> = parts.chain([pack(last, deliveries)]).flatten().collect();
    if let Some(first) = updates.first_mut() {
        first.resets_record = true;
    }
    updates
}

/// Packs deliveries into one or more updates of bounded size. The first update carries the record delta.
fn pack(delta: RecordDelta, deliveries: Vec<Delivery>) -> Vec<Update> {
    let mut bytes = delta.size();
    let mut updates = vec![Update {
        delta,
        ..Update::default()
    }];
    for delivery in deliveries.into_iter().flat_map(split) {
        let jids = delivery.to.iter().chain(&delivery.initiator);
        let size = delivery.stanza.size() + jids.map(|jid| jid.as_str().len()).sum::<usize>();
        if bytes > 0 && bytes + size > UPDATE_BYTES {
            updates.push(Update::default());
            bytes = 0;
        }
        bytes += size;
        if let Some(last) = updates.last_mut() {
            last.deliveries.push(delivery);
        }
    }
    updates
}

/// Splits a delivery whose recipient list is too large for one update.
fn split(Delivery { stanza, to, initiator }: Delivery) -> Vec<Delivery> {
    let mut parts = vec![Vec::new()];
    let mut bytes = 0;
    for jid in to {
        bytes += jid.as_str().len();
        if bytes > UPDATE_BYTES {
            bytes = jid.as_str().len();
            parts.push(Vec::new());
        }
        parts.last_mut().expect("parts is never empty").push(jid);
    }
    let part = |to| Delivery {
        stanza: stanza.clone(),
        to,
        initiator: initiator.clone(),
    };
    parts.into_iter().map(part).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use router::MAX_SERVICE_MESSAGE;

    use super::*;
    use crate::wire::{Message, Packet, Payload};

    #[test]
    fn large_recipient_list_is_split_to_fit_message_limit() {
        let resource = "x".repeat(100);
        let to: Vec<Jid> = (0..20_000)
            .map(|number| format!("user{number}@localhost/{resource}").parse().unwrap())
            .collect();
        let delivery = Delivery {
            stanza: Stanza::presence(PresenceType::Available),
            to: to.clone(),
            initiator: None,
        };
        let mut recipients = Vec::new();
        for update in pack(RecordDelta::default(), vec![delivery]) {
            recipients.extend(update.deliveries.iter().flat_map(|delivery| delivery.to.clone()));
            let message = Message::Room(Packet {
                room: "coven@chat.shakespeare.lit".parse().unwrap(),
                payload: Payload::Update(update),
            });
            assert!(base::rpc::encode(&message).len() <= MAX_SERVICE_MESSAGE);
        }
        assert_eq!(recipients, to);
    }
}
