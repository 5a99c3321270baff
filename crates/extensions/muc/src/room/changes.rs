//! Commits the effects of a request: they are persisted first and only then sent to the nodes that have occupants in
//! the room.
//!
//! A node numbers the requests that it forwards to the room, and resends them until they are acked. Throughout this
//! module, a `(u64, i64)` pair is the node ID and request number to ack.

use protocol::{Children, Condition, Jid, PresenceType, Stanza, StanzaError};
use storage::{Invalidation, LogId, RoomId, StorageError};

use super::{Room, requests::no_such_room};
use crate::{
    affiliation_versions,
    fan_out::FanOut,
    ghosts::{self, Liveness},
    handlers::{announce_retraction, remove_session},
    message_log::RequestId,
    notification::{Cause, Notification, status},
    persist,
    record::push_recent,
    relay_registry::RelayEvent,
    room_events,
    room_request::{Output, RequestInputs, RoomRequest},
    slow_readers,
    state::RoomState,
    wire::{ArchiveGrant, Payload, Update},
};

impl Room {
    /// Persists a change, makes `after` the current state, and sends the notifications.
    ///
    /// `request` is the node and number of the request to ack, if any.
    pub(super) async fn commit(
        &mut self,
        after: RoomState,
        sequence: LogId,
        output: Output,
        request: Option<(u64, i64)>,
    ) -> Result<(), StanzaError> {
        let room_id = self.room_id.ok_or_else(no_such_room)?;
        let settings = self.shared.settings.load_full();
        self.pin_writer();
        let stranger_domain = persist::stranger_origin(&self.cx, &after, &output);
        let saved = persist::save(
            &self.cx,
            room_id,
            (&self.state, &after),
            &output,
            &settings,
            stranger_domain,
            self.writer,
        )
        .await;
        saved.map_err(|error| self.storage_error(error))?;
        if let Some((archive, message)) = self.shared.archive.get().zip(output.message.as_ref()) {
            archive.message_archived(&self.cx, room_id, message.stanza.size(), stranger_domain.is_some());
        }

        if let Some(message) = &output.message {
            self.last_message = message.id;
        }
        self.demotions.record(&output.demoted_sessions, sequence);
        let before = std::mem::replace(&mut self.state, after);
        if output.destruction.is_some() {
            self.room_id = None;
            self.spawn_cleanup(room_id);
        }
        (self.absent_queue).send(&self.cx, &self.shared.absent_budget, &self.state, &output.notifications);
        self.publish(
            &before,
            sequence,
            output.notifications,
            output.broadcast_request_id.as_slice(),
            request.as_slice(),
        );
        Ok(())
    }

    /// Commits [`Output::follow_ups`] on behalf of `sender`, whose request has already been acked.
    pub(super) async fn commit_follow_ups(&mut self, sender: &Jid, follow_ups: Vec<Stanza>) {
        for follow_up in follow_ups {
            let inputs = RequestInputs::new(&self.shared, &self.cx);
            let sequence = self.cx.storage().log().next_id();
            let stanza = Stanza::presence(PresenceType::Available).from(sender.clone());
            let mut after = self.state.clone();
            let mut request = RoomRequest::internal(&mut after, &stanza, sequence, &inputs);
            announce_retraction(&mut request, follow_up);
            let output = request.output;
            if let Err(error) = self.commit(after, sequence, output, None).await {
                tracing::warn!(target: "muc", room = %self.state.jid, ?error, "failed to complete a retraction");
                return;
            }
        }
    }

    /// Maps a storage failure to the stanza error returned to the sender.
    ///
    /// A fenced write silences and stops the room instead, so the relay resends the request to the next owner.
    pub(super) fn storage_error(&mut self, error: StorageError) -> StanzaError {
        match error {
            StorageError::Fenced => {
                self.has_lost_claim = true;
                Condition::ServiceUnavailable.into()
            }
            StorageError::Full | StorageError::Closed => StanzaError::with_text(
                Condition::ResourceConstraint,
                "the server's database is overloaded; try again later",
            ),
            error => {
                // Part of the change may have been stored.
                if let Some(room_id) = self.room_id {
                    self.cx.resync().request(Invalidation::Room(room_id));
                }
                self.cx.unavailable("storing a room change", &error)
            }
        }
    }

    /// Bounces a request with `error` and acks it.
    pub(super) fn reject(&mut self, stanza: &Stanza, error: &StanzaError, request: (u64, i64)) {
        self.respond(self.bounce(stanza, error), request);
    }

    /// Records a rejection in the delivery trace and builds the bounce for the sender.
    pub(super) fn bounce(&self, stanza: &Stanza, error: &StanzaError) -> Vec<Notification> {
        self.cx.tracer().trace_rejection(stanza, error);
        let error = error.clone().generated_by(self.state.jid.clone());
        let response = stanza.bounce(&error).zip(stanza.from.clone());
        let notifications = response.map(|(response, sender)| Notification::directed(response, vec![sender]));
        notifications.into_iter().collect()
    }

    /// Deletes a destroyed room's messages in the background, since there may be millions.
    fn spawn_cleanup(&mut self, room_id: RoomId) {
        let storage = self.cx.storage().clone();
        let visits_written = self.visits.end(&self.cx, room_id);
        self.cx.spawn(async move {
            // Queued entries for the visit log (joins and leaves) must be written while the room's row still exists.
            visits_written.await;
            if let Err(error) = storage.rooms().clear(room_id).await {
                tracing::warn!(
                    target: "muc", %error,
                    "failed to delete messages of destroyed room; they will be cleaned up later"
                );
            }
        });
    }

    /// Responds to and acks a request that did not change the room.
    pub(super) fn respond(&mut self, notifications: Vec<Notification>, request: (u64, i64)) {
        let before = self.state.clone();
        let sequence = self.cx.storage().log().next_id();
        self.publish(&before, sequence, notifications, &[], &[request]);
    }

    /// Sends the effects of a change to the nodes.
    ///
    /// `new_request_ids` identifies the messages being broadcast, and `acks` holds the node and number of each request to
    /// ack.
    pub(super) fn publish(
        &mut self,
        before: &RoomState,
        sequence: LogId,
        mut notifications: Vec<Notification>,
        new_request_ids: &[RequestId],
        acks: &[(u64, i64)],
    ) {
        for request_id in new_request_ids {
            push_recent(&mut self.recent_request_ids, *request_id);
        }
        self.record_routes(before);
        // A destroyed room's leave events were already written when it was destroyed.
        if self.room_id.is_some() {
            let visits = room_events::joins_and_leaves(&self.cx, before, &self.state);
            visits
                .into_iter()
                .for_each(|event| self.cx.storage().log().publish(Some(event)));
        }

        notifications.extend(affiliation_versions::changes(
            before,
            &self.state,
            &self.shared.hmac_key,
        ));
        let fan_out = FanOut {
            before,
            after: &self.state,
            sequence: sequence.raw(),
            recent_request_ids: &self.recent_request_ids,
            new_request_ids,
            fallback_node: acks.first().map_or_else(|| self.cx.node(), |(node, _)| *node),
        };
        let mut updates = fan_out.updates(notifications);
        for (node, request_number) in acks.iter().copied() {
            let updates = updates.entry(node).or_insert_with(|| vec![Update::default()]);
            if let Some(last) = updates.last_mut() {
                last.acked_up_to = Some(request_number);
            }
            self.last_request_numbers.insert(node, request_number);
        }
        for (node, updates) in updates {
            self.send_updates(node, updates);
        }
    }

    /// Sends updates to a node.
    ///
    /// A node that cannot keep up is marked as lagging. It receives no more updates until it has reported what its
    /// occupants last saw, which lets the room work out what they missed.
    pub(super) fn send_updates(&mut self, node: u64, mut updates: Vec<Update>) {
        if self.has_lost_claim {
            return;
        }
        if node != self.cx.node() && !self.cx.nodes().contains(&node) {
            let deliveries = updates.iter().flat_map(|update| &update.deliveries);
            self.missed_deliveries.add_unsent(node, deliveries.cloned());
        }
        for update in &mut updates {
            update.token = self.claim.token();
            update.delta.room = self.room_id.map(RoomId::get);
        }
        self.stamp_positions(&mut updates);
        self.withhold_from_detached(node, &mut updates);

        let was_lagging = self.lagging_nodes.contains(&node);
        let mut updates = updates.into_iter();
        if was_lagging || !updates.all(|update| self.send(node, Payload::Update(update))) {
            // The node resends all unacked requests after it reports.
            self.last_request_numbers.remove(&node);
            self.up_to_date_nodes.remove(&node);
            if !was_lagging {
                self.lagging_nodes.push(node);
            }
        } else {
            // Register the node as known, with no requests handled yet.
            self.last_request_numbers.entry(node).or_insert(i64::MIN);
        }
    }

    /// Sends `payload` to the relay on `node`, which may be this node. Returns `false` if it could not be sent.
    pub(super) fn send(&self, node: u64, payload: Payload) -> bool {
        let jid = &self.state.jid;
        if node != self.cx.node() {
            return self.shared.send(&self.cx, node, jid, payload);
        }
        let event = RelayEvent::Packet { node: None, payload };
        self.shared.relays.notify(&self.cx, jid, event)
    }

    /// Acks a request that had no effect.
    pub(super) fn send_ack(&mut self, node: u64, request_number: i64) {
        let acked_up_to = self
            .last_request_numbers
            .get(&node)
            .map_or(request_number, |last| request_number.max(*last));
        let update = Update {
            acked_up_to: Some(acked_up_to),
            ..Update::default()
        };
        self.last_request_numbers.insert(node, acked_up_to);
        self.send_updates(node, vec![update]);
    }

    /// Acks an archive query and has its relay run it, so that this node's failure cannot leave it acked but unanswered.
    pub(super) fn grant_query(&mut self, node: u64, request_number: i64, mut grant: ArchiveGrant) {
        grant.last_message = self.archive_end();
        let update = Update {
            acked_up_to: Some(request_number),
            archive_grant: Some(grant),
            ..Update::default()
        };
        self.last_request_numbers.insert(node, request_number);
        self.send_updates(node, vec![update]);
    }

    /// Handles a bounce from `client`, removing the session if it is really gone (XEP-0045 §18.1.2, "ghost users").
    ///
    /// `request` is the node and number of the request that carried the bounce.
    pub(super) async fn check_ghost(&mut self, client: &Jid, error: &Stanza, request: (u64, i64)) {
        let liveness = match self.cx.hosts().contains(client.domain()) {
            _ if self.state.occupants.by_session(client).is_none() => Liveness::Present,
            true if slow_readers::is_removal_request(error) => Liveness::Gone,
            true if self.shared.is_gone(&self.cx, client) && !self.durable_occupants.await_adoption(client) => {
                Liveness::Gone
            }
            true => Liveness::Present,
            false => ghosts::classify_bounce(&self.shared.hmac_key, &self.state.jid, client, error),
        };
        match liveness {
            Liveness::Present => {}
            Liveness::Gone => self.remove_sessions(std::slice::from_ref(client)).await,
            Liveness::Unknown => {
                let probe = ghosts::probe(&self.shared.hmac_key, &self.state.jid, client);
                return self.respond(vec![Notification::directed(probe, vec![client.clone()])], request);
            }
        }
        self.send_ack(request.0, request.1);
    }

    /// Forgets a deleted account or domain, whose rows the database has already removed.
    pub(super) fn purge(&mut self, jid: &Jid) {
        let before = self.state.clone();
        self.state.purge(jid);
        // A takeover ends by refreshing every subscriber's lists anyway.
        if self.takeover.is_none() && before.affiliations != self.state.affiliations {
            self.publish(&before, self.cx.storage().log().next_id(), Vec::new(), &[], &[]);
        }
    }

    /// Removes sessions that disappeared without leaving the room.
    pub(super) async fn remove_sessions(&mut self, sessions: &[Jid]) {
        let inputs = RequestInputs::new(&self.shared, &self.cx);
        for session in sessions {
            self.start_grace_period();
            let sequence = self.cx.storage().log().next_id();
            let stanza = Stanza::presence(PresenceType::Unavailable).from(session.clone());
            let mut after = self.state.clone();
            let mut removal = RoomRequest::internal(&mut after, &stanza, sequence, &inputs);
            let cause = Cause::with_code(status::TECHNICAL_PROBLEM);
            remove_session(&mut removal, session, &Children::new(), &cause);
            let output = removal.output;
            if let Err(error) = self.commit(after, sequence, output, None).await {
                tracing::warn!(target: "muc", room = %self.state.jid, ?error, "failed to remove occupant");
            }
        }
    }

    /// Deletes the room if it is empty and either temporary or still locked. Does nothing during a [grace
    /// period](super::grace).
    pub(super) async fn delete_if_abandoned(&mut self) {
        let is_persistent = self.state.config.is_persistent && !self.state.is_locked;
        let is_abandoned = self.state.occupants.is_empty() && !is_persistent && self.grace_since.is_none();
        if !is_abandoned {
            return;
        }
        let Some(room_id) = self.room_id else { return };

        let event = room_events::room_destroyed(&self.cx, &self.state.jid);
        match self
            .cx
            .storage()
            .rooms()
            .with_events(event)
            .destroy(room_id, false, None)
            .await
        {
            Ok(()) => {
                self.room_id = None;
                self.spawn_cleanup(room_id);
            }
            // The deletion is retried the next time the room is loaded.
            Err(error) => tracing::warn!(target: "muc", %error, "failed to delete temporary room"),
        }
    }
}
