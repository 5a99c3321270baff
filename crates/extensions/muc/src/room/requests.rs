//! Processes one stanza that a node has forwarded to the room: deduplication, rate limiting, lookups, dispatch and
//! commit.
//!
//! The forwarding node resends a stanza until the room acks it, so every path through this module ends in an ack,
//! unless this node has lost the room.

use std::{sync::Arc, time::Duration};

use protocol::{Condition, Jid, Kind, StanzaError};
use router::catch_panic;
use tokio::time::Instant;

use super::{Room, UNLOCK_TIMEOUT, gaps::RECOVERY_TIMEOUT};
use crate::{
    administration::is_service,
    creation::{self, NewRoom},
    durable_occupancy::is_remote,
    handlers::needs_older_history,
    list_quota, lookups, merge,
    notification::{Recipients, status},
    persist, policy_hooks,
    rate_limits::{Traffic, TrafficClass},
    request::{IqRequest, MessageRequest, PresenceRequest, Request},
    room_request::{Output, RoomRequest},
    session_transfer::{expected_nick, is_arrival, is_departure, is_yield, marks_persisted},
    throttle,
    trust_level::TrustLevel,
    unloaded::is_join,
    wire::{self, MoveCause},
};

impl Room {
    /// Handles a request unless it is a duplicate, and acks it either way.
    pub(super) async fn handle_request(&mut self, node: u64, request: wire::Request) {
        let request_id = request.request_id;
        let stanza = &request.stanza;
        if request.is_node_closing {
            self.start_grace_period();
        }
        if !self.can_pipeline(node, request_id, stanza) {
            self.flush_pending().await;
        }
        if self.has_lost_claim {
            return;
        }

        let is_duplicate = self
            .last_request_numbers
            .get(&node)
            .is_some_and(|last| request_id.number <= *last);
        let sender = match &stanza.from {
            Some(sender) if !is_duplicate && !self.recent_request_ids.contains(&request_id) => sender.clone(),
            _ => {
                self.flush_pending().await;
                // The previous owner's row may be visible but not yet replicated. The lookup waits for that.
                if !is_duplicate && let Err(error) = self.find_original(node, &request).await {
                    return self.reject(stanza, &error, (node, request_id.number));
                }
                return self.send_ack(node, request_id.number);
            }
        };

        // Departures and arrivals are internal stanzas that move a session between nodes; see the `session_transfer`
        // module.
        if is_departure(stanza) {
            self.adopt_remote_session(&sender, node);
            return self.send_ack(node, request_id.number);
        }
        if is_yield(stanza) {
            self.on_session_yielded(&sender, node, request.session_id).await;
            return self.send_ack(node, request_id.number);
        }
        if self.update_place(&sender, node, &request).await {
            return self.send_ack(node, request_id.number);
        }
        let recorded_node = self.state.occupants.session_node(&sender);
        if is_arrival(stanza) {
            if recorded_node.is_none()
                && let Some(nick) = expected_nick(stanza)
            {
                // The room lost the session along with its previous node, and the client does not know.
                let codes = [status::SELF, status::TECHNICAL_PROBLEM];
                let removal = merge::unavailable(&self.state, &nick, &codes, vec![sender]);
                return self.respond(Vec::from_iter(removal), (node, request_id.number));
            }
            if self.durable_occupants.is_detached(&sender) {
                self.durable_occupants.detach(&sender, RECOVERY_TIMEOUT);
            }
            if recorded_node.is_some() && marks_persisted(stanza) && !is_remote(&self.cx, &sender) {
                self.durable_occupants.add_session(&sender);
            }
            return self.send_ack(node, request_id.number);
        }

        // A relay withholds the traffic of a session that ended on its node, so a successor need not wait for it.
        let is_drained =
            request.is_session_end && recorded_node == Some(node) && self.recent_routes.last_node(&sender).is_none();

        // Respond even after a panic, or the stanza would be resent to the next node that runs the room.
        if let Err(error) = catch_panic(self.try_handle(node, &sender, &request)).await {
            self.flush_pending().await;
            // Clean up first: the sender may retry immediately and must not find a half-created room.
            self.delete_if_abandoned().await;
            self.reject(stanza, &error, (node, request_id.number));
        }
        if is_drained {
            self.recent_routes.forget(&sender);
        }
        self.refresh_groups().await;
        self.delete_if_abandoned().await;
    }

    /// Updates which session and node hold the sender's place in the room. Returns `true` if `request` needs no further
    /// handling.
    async fn update_place(&mut self, sender: &Jid, node: u64, request: &wire::Request) -> bool {
        let stanza = &request.stanza;
        let recorded_node = self.state.occupants.session_node(sender);
        let is_elsewhere = recorded_node.is_some_and(|recorded_node| recorded_node != node);
        let current_node = self.cx.session_node(sender);
        let is_other = self.is_held_by_other(sender, request.session_id);
        if request.is_session_end && self.end_contested_session(sender, node, request.session_id).await {
            return true;
        }
        if request.is_session_end && is_elsewhere && (is_other || current_node == recorded_node) {
            // A new session with the same full JID has taken this one's place in the room.
            return true;
        }

        // Trust a fresh arrival over the local session table: the new node may learn of a move before this node does.
        // One that only marks the session as stored announces no move, and may come from a node that it has since left.
        let may_be_stale = (request.is_retry || marks_persisted(stanza)) && current_node == recorded_node;
        if is_other && !request.is_session_end {
            if self.contest_place(sender, node, request).await {
                return true;
            }
        } else if is_elsewhere && (current_node == Some(node) || is_arrival(stanza) && !may_be_stale) {
            let cause = if is_arrival(stanza) {
                MoveCause::Arrival
            } else {
                MoveCause::Reroute
            };
            self.yield_to_rival(sender, node, request);
            self.move_session(sender, node, cause);
        }

        if is_join(stanza) {
            self.check_for_joining_rival(sender, node);
            self.durable_occupants.mark_adopted(sender);
            match recorded_node {
                Some(_) => self.identify_session(sender, request.session_id),
                None => self.order_after_previous_visit(sender, node),
            }
            self.forget_rejoining_rival(sender, node);
        }
        false
    }

    async fn try_handle(&mut self, node: u64, sender: &Jid, forwarded: &wire::Request) -> Result<(), StanzaError> {
        let request_id = forwarded.request_id;
        let stanza = &forwarded.stanza;
        let cx = self.cx.clone();
        let shared = Arc::clone(&self.shared);
        let room = self.state.jid.clone();
        let settings = shared.settings.load_full();
        let is_from_service = is_service(sender, &room);
        let request = Request::decode(stanza, &room);
        let class = request
            .as_ref()
            .map(|request| TrafficClass::classify(request, &self.state, sender));
        let charged_jid = match &request {
            Ok(request) => policy_hooks::charged_jid(request, sender).clone(),
            Err(_) => sender.clone(),
        };
        let is_failed_lookup = request
            .as_ref()
            .is_ok_and(|request| policy_hooks::is_failed_lookup(&self.state, request));
        let traffic = Traffic {
            cx: &cx,
            settings: &settings,
            room: &room,
            sender: &charged_jid,
            trust_level: TrustLevel::for_sender(&cx, &self.state, &charged_jid),
            class: class.unwrap_or(TrafficClass::Room),
            is_iq: matches!(stanza.kind, Kind::Iq(_)),
            is_throttled: throttle::is_throttled(&cx, &charged_jid) && !is_failed_lookup,
            bytes: stanza.size(),
        };
        if !is_service(&charged_jid, &room) && !traffic.is_throttled {
            shared.rate_limiters.sending_costs(&traffic).charge(&cx, &charged_jid)?;
        }

        let request = request?;
        if let Some(id) = self.find_original(node, forwarded).await? {
            self.reflect_original(node, sender, forwarded, id).await;
            return Ok(());
        }
        policy_hooks::check_recipient(&self.state, stanza, &forwarded.screened_recipients)?;
        let may_pipeline = matches!(request, Request::Message(MessageRequest::Groupchat)) && !self.has_stale_groups;
        if !may_pipeline {
            self.flush_pending().await;
        }
        if self.has_lost_claim {
            return Ok(());
        }
        // Fail early to avoid wasted work. The tokens are charged only after the permission checks pass.
        let costs = shared.rate_limiters.forwarding_costs(&traffic, &request);
        costs.check(&cx, sender)?;
        // The sender may have been blocked while the stanza was queued.
        if matches!(request, Request::Presence(PresenceRequest::Join(_))) && cx.blocklist().blocks(sender) {
            return Err(Condition::Forbidden.into());
        }

        let sequence = self.cx.storage().log().next_id();
        if let Request::Presence(PresenceRequest::Join(join)) = &request
            && needs_older_history(&self.state, join.history, sequence, self.cx.storage().clock())
        {
            self.refill_history().await;
        }
        let mut inputs = lookups::fetch_inputs(
            &self.cx,
            &self.shared,
            (&self.state, self.room_id),
            (sender, stanza),
            &request,
        )
        .await?;
        (inputs.node, inputs.request_id) = (node, Some(request_id));
        inputs.session_id = forwarded.session_id;

        match (&request, self.room_id) {
            // This server rejects only private messages with these errors, so they can be passed on to the author. A
            // remote server might also use them for groupchat messages, so its errors are treated as ordinary bounces.
            (Request::Rejection(_), _) if cx.hosts().contains(sender.domain()) => {}
            (Request::Bounce | Request::Rejection(_), _) => {
                self.check_ghost(sender, stanza, (node, request_id.number)).await;
                return Ok(());
            }
            (Request::Iq(IqRequest::QueryArchive), Some(room_id)) => {
                let grant = lookups::authorize_query(&self.shared, &self.state, room_id, stanza)?;
                self.grant_query(node, request_id.number, grant);
                return Ok(());
            }
            (Request::Presence(PresenceRequest::Join(_)), None) => {
                let new_room = creation::create(&self.cx, &self.shared, &self.state.jid, sender).await?;
                self.install(new_room);
                self.unlock_at = Instant::now() + Duration::from_secs(settings.lock_secs.into());
                inputs.is_new_room = true;
            }
            (Request::Iq(IqRequest::Create { owner, .. }), None) => {
                let new_room = creation::create_for(&self.cx, &self.shared, &self.state.jid, owner).await?;
                self.install(new_room);
            }
            (Request::Iq(IqRequest::Create { .. }), Some(_)) => {
                return Err(StanzaError::with_text(Condition::Conflict, "the room already exists"));
            }
            // Clients detect that they are not in a room by pinging their own nickname (XEP-0410). A nonexistent room
            // must return the same error as one that they have not joined.
            (Request::Iq(IqRequest::ToOccupant(_) | IqRequest::ResponseToOccupant(_)), None) => {}
            (Request::Iq(_) | Request::Message(MessageRequest::Post(_)), None) => return Err(no_such_room()),
            _ => {}
        }

        let is_reload = matches!(request, Request::Iq(IqRequest::Reload));
        let is_form_request = matches!(request, Request::Iq(IqRequest::ReadConfiguration));
        let mut after = self.state.clone();
        let room_request = RoomRequest {
            room: &mut after,
            sender,
            stanza,
            sequence,
            inputs: &inputs,
            output: Output::default(),
        };
        let output = room_request.run(request);
        if let Some(limit) = inputs.exceeded_limit.get().copied() {
            cx.record_limit_hit(sender, limit);
        }
        let mut output = output?;
        output.provenance = Some(forwarded.provenance);
        if is_form_request {
            self.unlock_at = self.unlock_at.max(Instant::now() + UNLOCK_TIMEOUT);
        }

        // Attribute a stranger's response to that stranger, so that it counts against the space that the stranger may
        // use in the local recipient's inbox. A response bound for a remote server counts against the requester
        // instead.
        let is_for_local = recipient(&output).is_some_and(|to| cx.hosts().contains(to.domain()));
        if traffic.class == TrafficClass::Response && traffic.trust_level == TrustLevel::Stranger && is_for_local {
            for notification in &mut output.notifications {
                notification.initiator = Some(sender.clone());
            }
        }
        costs.charge(&cx, sender)?;
        match (recipient(&output), traffic.class, stanza.kind) {
            (Some(requester), TrafficClass::Response, _) => {
                shared.rate_limiters.charge_response(&traffic, requester)?;
            }
            (Some(target), TrafficClass::Directed, Kind::Iq(_)) => shared.rate_limiters.count_query(sender, target),
            _ => {}
        }

        let Some(room_id) = self.room_id else {
            // The sender is unaware that the room no longer exists.
            self.respond(output.notifications, (node, request_id.number));
            return Ok(());
        };
        if may_pipeline
            && output.broadcast_request_id.is_some()
            && persist::is_only_message(&self.state, &after, &output)
        {
            return self.add_pending(room_id, (after, output), (stanza, sequence), (node, request_id.number));
        }

        // `after` was cloned while messages were still pending, so remove any that fail to commit.
        for failed_id in self.flush_pending().await {
            Arc::make_mut(&mut after.messages).remove(failed_id);
        }
        let _quota = match is_from_service {
            true => None,
            false => list_quota::check(&self.cx, &shared, room_id, (&self.state, &after)).await?,
        };
        let is_broadcast = output.broadcast_request_id.is_some();
        let is_stored = output.message.is_some();
        let is_forwarded = output
            .notifications
            .iter()
            .any(|notification| notification.initiator.is_some());
        let follow_ups = std::mem::take(&mut output.follow_ups);
        self.commit(after, sequence, output, Some((node, request_id.number)))
            .await?;
        self.commit_follow_ups(sender, follow_ups).await;
        if is_reload {
            self.flush_occupants().await;
            self.is_stopped = true;
        } else if is_broadcast {
            cx.tracer()
                .trace_distribution(stanza, self.state.occupants.len(), is_stored);
        } else if inputs.is_blocked {
            cx.tracer().trace(stanza, router::Step::BlockedByRecipient);
        } else if is_forwarded {
            cx.tracer().trace(stanza, router::Step::RelayedByRoom);
        }
        Ok(())
    }

    /// Makes a newly created room the current state. The affiliations inherited from host-wide administrator groups
    /// have not been loaded yet, so the groups are marked as stale.
    fn install(&mut self, new_room: NewRoom) {
        (self.room_id, self.state) = (Some(new_room.id), new_room.state);
        self.has_stale_groups = true;
        self.grace_since = None;
    }
}

/// Returns the recipient of a forwarded request or response.
fn recipient(output: &Output) -> Option<&Jid> {
    match &output.notifications.first()?.to {
        Recipients::Only(to) => to.first(),
        Recipients::All => None,
    }
}

/// Returns the error for a request to a nonexistent room. A join creates the room instead.
pub(crate) fn no_such_room() -> StanzaError {
    StanzaError::with_text(Condition::ItemNotFound, "room not found")
}
