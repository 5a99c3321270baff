//! Room failover and recovery from node loss.
//!
//! **Invariant:** a change of owner removes an occupant whose node is alive only if its [gap](super::gaps) cannot be
//! filled.
//!
//! One node owns a room, and every node with occupants keeps a [`Record`] of what they have seen. When the owner fails:
//!
//! 1. The new owner asks every node to *report* its record, and queues incoming requests (`begin_takeover`).
//! 2. Once all live nodes have reported, it waits until the failed owner is fenced, reads the end of the archive and
//!    rebuilds the room from the records (`finish_takeover`).
//! 3. It sends each node whatever its occupants have missed (`synchronize`).
//! 4. It removes each session of a failed node exactly once, unless the session has moved to another node or is
//!    [durable](crate::durable_occupancy) (`reassign_orphaned_sessions`).
//!
//! A node that fell behind, or that was declared dead and has returned, reports later and goes through step 3 again
//! (`on_late_report`).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use protocol::Jid;
use storage::LogId;

use super::{Room, gaps::RECOVERY_TIMEOUT, memory::OlderMessages};
use crate::{
    affiliation_versions,
    durable_occupancy::is_remote,
    fan_out::{FanOut, full_updates},
    merge::{add_session, announce_new_occupants, catch_up_notifications},
    notification::{Notification, Recipients},
    record::{Record, keep_recent},
    session_id::SessionId,
    wire::{self, Delivery, MoveCause, Payload, Report, SessionMove, SessionRecord},
};

/// State of a takeover in progress.
pub(super) struct Takeover {
    /// Nodes that have not finished reporting.
    pending_nodes: BTreeSet<u64>,
    records: BTreeMap<u64, Record>,
    /// Requests deferred until the takeover completes, each with its source node.
    pub(super) requests: Vec<(u64, wire::Request)>,
}

impl Room {
    /// Requests a report from every peer. This node's own record arrives without a request.
    pub(super) fn begin_takeover(&mut self) {
        let peers = self.cx.nodes();
        let token = self.claim.token();
        for node in &peers {
            self.send(*node, Payload::Claimed { token, is_retry: false });
        }
        self.takeover = Some(Takeover {
            pending_nodes: peers.into_iter().chain([self.cx.node()]).collect(),
            records: BTreeMap::new(),
            requests: Vec::new(),
        });
    }

    /// Repeats the report request to nodes that have not responded or are lagging.
    pub(super) async fn retry_report_requests(&mut self) {
        let nodes = self.cx.nodes();
        self.lagging_nodes.retain(|node| nodes.contains(node));
        let pending = self.takeover.as_ref().map(|takeover| takeover.pending_nodes.clone());
        let overdue_nodes = pending.into_iter().flatten().chain(self.lagging_nodes.iter().copied());
        let token = self.claim.token();
        for node in overdue_nodes.filter(|node| nodes.contains(node)).collect::<Vec<_>>() {
            self.send(node, Payload::Claimed { token, is_retry: true });
        }
        self.finish_takeover().await;
    }

    pub(super) async fn on_report(&mut self, node: u64, report: Report) {
        let Report {
            delta,
            is_last_part,
            oldest_unacked,
            forwarded_sessions,
        } = report;
        let Some(takeover) = &mut self.takeover else {
            let record = self.late_reports.entry(node).or_default();
            record.apply(delta);
            if is_last_part {
                self.on_late_report(node).await;
            }
            return;
        };
        for session in &forwarded_sessions {
            self.recent_routes.record(session, node);
        }
        takeover.records.entry(node).or_default().apply(delta);
        if is_last_part {
            // If earlier requests arrived before this task started, wait for the relay to resend them all. Acks are
            // cumulative, so handling the later ones first would lose them.
            let first = takeover.requests.iter().find(|(source, _)| *source == node);
            if first
                .zip(oldest_unacked)
                .is_some_and(|((_, first), oldest)| first.request_id.number > oldest)
            {
                takeover.requests.retain(|(source, _)| *source != node);
            }
            takeover.pending_nodes.remove(&node);
            self.finish_takeover().await;
        }
    }

    /// Rebuilds the room and handles the deferred requests, provided that all live nodes have reported.
    async fn finish_takeover(&mut self) {
        let local_node = self.cx.node();
        let nodes = self.cx.nodes();
        let is_alive = |node: &u64| *node == local_node || nodes.contains(node);
        let is_ready = |takeover: &mut Takeover| !takeover.pending_nodes.iter().any(is_alive);
        let Some(mut takeover) = self.takeover.take_if(is_ready) else {
            return;
        };

        if let Err(error) = self.load_archive_tail().await {
            tracing::warn!(target: "muc", room = %self.state.jid, %error, "failed to take over room; retrying");
            self.takeover = Some(takeover);
            return;
        }
        self.refill_history().await;
        let older_messages = self
            .load_missed_messages(&Vec::from_iter(takeover.records.values()))
            .await;
        if !self.wait_until_active().await {
            self.has_lost_claim = true;
            self.takeover = Some(takeover);
            return;
        }

        let mut records = Vec::from_iter(&takeover.records);
        // Occupants of a room that is no longer in the database are skipped here and notified of their removal below.
        records.retain(|(node, record)| is_alive(node) && self.matches_record(record));
        let detached = self.add_reported_sessions(&records);
        for (_, record) in records {
            // Keep sequence numbers monotonic even if the previous owner's clock was ahead of this node's.
            self.cx.storage().log().observe(LogId::from_raw(record.last_sequence));
            self.recent_request_ids.extend(&record.recent_request_ids);
        }
        self.recent_request_ids
            .extend(older_messages.messages.iter().filter_map(|message| message.request_id));
        keep_recent(&mut self.recent_request_ids);

        self.restore_occupants(&mut takeover.records);
        for session in &detached {
            if !self.shared.is_gone(&self.cx, session) || !self.durable_occupants.await_adoption(session) {
                self.durable_occupants.detach(session, RECOVERY_TIMEOUT);
            }
        }
        for (node, record) in &takeover.records {
            self.synchronize(*node, record, &older_messages);
        }
        self.start_grace_period();
        self.reassign_orphaned_sessions().await;
        self.remove_unadopted_sessions().await;
        self.remove_blocked().await;
        self.delete_if_abandoned().await;

        for (node, request) in takeover.requests {
            // There may be thousands, so recheck the claim each time. The relays resend the rest to the next owner.
            if !self.wait_until_active().await {
                return;
            }
            if self.is_alive(node) {
                self.handle_request(node, request).await;
            }
        }
        self.flush_pending().await;
    }

    /// Adds each session from the record that describes what it has seen. Returns the sessions without such a record,
    /// which must stay detached.
    fn add_reported_sessions(&mut self, records: &[(&u64, &Record)]) -> Vec<Jid> {
        let mut reported = Vec::new();
        for &(node, record) in records {
            for session in record.sessions.values() {
                reported.push((*node, record.last_sequence, session));
            }
        }
        // A session that was moving may be in two records. The older one has the position that it really reached.
        reported.sort_by_key(|(_, sequence, session)| (session.is_detached, *sequence));

        let mut detached = Vec::new();
        for (node, _, session) in reported {
            add_session(&mut self.state, node, session, &self.shared.hmac_key);
            self.check_for_rival(node, session);
            if session.is_detached && self.state.occupants.session_node(&session.jid) == Some(node) {
                detached.push(session.jid.clone());
            }
        }
        detached
    }

    /// Handles a report received outside a takeover, either unsolicited or requested from a lagging node.
    async fn on_late_report(&mut self, node: u64) {
        let Some(record) = self.late_reports.remove(&node) else {
            return;
        };
        // A node reports twice if it discovers the new owner by itself and then also receives the owner's request for a
        // report. Ignore the second report to avoid sending duplicate stanzas.
        if self.up_to_date_nodes.contains(&node) {
            return;
        }
        self.check_for_orphans().await;
        self.cx.storage().log().observe(LogId::from_raw(record.last_sequence));
        self.refill_history().await;
        let older_messages = self.load_missed_messages(&[&record]).await;
        // If the room has no state for this node, the node was declared dead and has returned. Its occupants were
        // removed at that time, so add them back.
        if self.matches_record(&record)
            && !self.last_request_numbers.contains_key(&node)
            && !self.lagging_nodes.contains(&node)
        {
            self.readmit_sessions(node, &record);
        }
        if node == self.cx.node() {
            for session in std::mem::take(&mut self.renumbered_sessions) {
                if record.sessions.contains_key(&session) {
                    self.durable_occupants.mark_adopted(&session);
                }
            }
        }
        self.synchronize(node, &record, &older_messages);
        self.remove_unadopted_sessions().await;
    }

    /// Restores the sessions of a node that has returned: adds those that were removed, and reattaches the detached.
    fn readmit_sessions(&mut self, node: u64, record: &Record) {
        let sessions: Vec<&SessionRecord> = record
            .sessions
            .values()
            .map(Box::as_ref)
            .filter(|session| session.is_present || is_remote(&self.cx, &session.jid))
            .collect();
        // The node's record must not advance before it has been sent what it missed.
        self.lagging_nodes.push(node);

        // Announce the occupants before reattaching anyone. A detached session that has resumed elsewhere saw them
        // leave, which `record` does not show, so the same relay has to tell it that they are back.
        let before = self.state.clone();
        for session in &sessions {
            if !session.is_detached && !self.demotions.is_outdated(session) {
                add_session(&mut self.state, node, session, &self.shared.hmac_key);
            }
        }
        let notifications = announce_new_occupants(&before, &self.state);
        self.publish(&before, self.cx.storage().log().next_id(), notifications, &[], &[]);

        let before = self.state.clone();
        for session in sessions {
            if !session.is_detached {
                self.reattach(node, session);
            } else if self.durable_occupants.is_detached(&session.jid) {
                self.durable_occupants.detach(&session.jid, RECOVERY_TIMEOUT);
            }
            self.check_for_rival(node, session);
        }
        self.rival_sessions
            .retain(|session, _| self.state.occupants.by_session(session).is_some());
        self.publish(&before, self.cx.storage().log().next_id(), Vec::new(), &[], &[]);
    }

    /// Routes a detached session through `node` again, whose record describes what it has seen.
    fn reattach(&mut self, node: u64, session: &SessionRecord) {
        // Only this node's record describes a renumbered session.
        if !self.renumbered_sessions.contains(&session.jid)
            && !self.is_held_by_other(&session.jid, session.id)
            && self.durable_occupants.mark_adopted(&session.jid)
        {
            let occupants = Arc::make_mut(&mut self.state.occupants);
            occupants.set_node(&session.jid, node);
            occupants.set_session_id(&session.jid, session.id);
        }
    }

    pub(super) fn is_alive(&self, node: u64) -> bool {
        node == self.cx.node() || self.cx.nodes().contains(&node)
    }

    /// Reassigns sessions that are still on a failed node, for example because their join was handled after it failed.
    pub(super) async fn check_for_orphans(&mut self) {
        if !self.state.occupants.nodes().into_iter().all(|node| self.is_alive(node)) {
            self.reassign_orphaned_sessions().await;
        }
    }

    /// Returns whether `record` belongs to this room rather than to a destroyed or lost room with the same name.
    fn matches_record(&self, record: &Record) -> bool {
        self.room_id.is_some_and(|room_id| record.room == Some(room_id.get()))
    }

    /// Sends a node a fresh record along with all the stanzas that its occupants have missed. `older_messages`
    /// holds missed messages that are no longer in the history cache.
    fn synchronize(&mut self, node: u64, record: &Record, older_messages: &OlderMessages) {
        self.lagging_nodes.retain(|lagging| *lagging != node);
        self.up_to_date_nodes.insert(node);
        self.last_request_numbers.entry(node).or_insert(i64::MIN);
        let has_sessions = self.state.occupants.sessions().any(|(_, session)| session.node == node);
        if record.sessions.is_empty() && !has_sessions {
            return;
        }

        let oldest = older_messages
            .messages
            .first()
            .or_else(|| self.state.messages.iter().next());
        if older_messages.is_truncated && oldest.is_none_or(|oldest| record.has_missed(oldest)) {
            for session in record.sessions.keys() {
                if !is_remote(&self.cx, session) && self.state.occupants.session_node(session) == Some(node) {
                    self.durable_occupants.detach(session, Duration::ZERO);
                }
            }
        }

        self.record_removal_routes(node, record);
        let sessions = self
            .state
            .occupants
            .sessions()
            .filter(|(_, session)| session.node == node);
        let mut notifications = affiliation_versions::refresh(&self.state, sessions, &self.shared.hmac_key);
        notifications.extend(catch_up_notifications(
            &self.state,
            node,
            record,
            &older_messages.messages,
        ));
        let deliveries = notifications
            .into_iter()
            .map(|Notification { stanza, to, initiator }| Delivery {
                stanza,
                initiator,
                to: match to {
                    Recipients::All => Vec::new(),
                    Recipients::Only(to) => to,
                },
            });
        let fan_out = FanOut {
            before: &self.state,
            after: &self.state,
            sequence: self.cx.storage().log().next_id().raw(),
            recent_request_ids: &self.recent_request_ids,
            new_request_ids: &[],
            fallback_node: node,
        };
        let updates = full_updates(&fan_out.full_record(node), deliveries.collect());
        self.send_updates(node, updates);
    }

    /// Drops the state kept for failed nodes and locates their sessions, which may have moved before the failure.
    pub(super) async fn on_nodes_changed(&mut self) {
        let nodes = self.cx.nodes();
        let local_node = self.cx.node();
        self.last_request_numbers
            .retain(|node, _| *node == local_node || nodes.contains(node));
        self.late_reports
            .retain(|node, _| *node == local_node || nodes.contains(node));
        self.up_to_date_nodes
            .retain(|node| *node == local_node || nodes.contains(node));
        self.lagging_nodes.retain(|node| nodes.contains(node));
        self.reassign_orphaned_sessions().await;
        self.finish_takeover().await;
    }

    /// Moves the sessions of failed nodes to this one, and removes those that are gone and not durable.
    async fn reassign_orphaned_sessions(&mut self) {
        if self.takeover.is_some() {
            return;
        }
        let local_node = self.cx.node();
        let nodes = self.cx.nodes();
        let sessions = self.state.occupants.sessions();
        let orphaned = sessions.filter(|(_, session)| session.node != local_node && !nodes.contains(&session.node));
        let orphaned: Vec<Jid> = orphaned.map(|(_, session)| session.jid.clone()).collect();
        let missed = self.take_missed_deliveries();
        let mut lost = Vec::new();
        for session in orphaned {
            if self.shared.is_gone(&self.cx, &session) && !self.durable_occupants.await_adoption(&session) {
                lost.push(session);
            } else {
                // The session's node may have rejoined, and an update would overwrite the record that it must report.
                self.move_session(&session, local_node, MoveCause::Reroute);
            }
        }
        if !missed.is_empty() {
            self.publish(&self.state.clone(), self.cx.storage().log().next_id(), missed, &[], &[]);
        }
        self.remove_sessions(&lost).await;
    }

    /// Reassigns this node's sessions before the room stops. Local sessions that have moved go to their new node, and
    /// on shutdown remote occupants go to a peer.
    pub(super) fn hand_over(&mut self) {
        let local_node = self.cx.node();
        let sessions = self
            .state
            .occupants
            .sessions()
            .filter(|(_, session)| session.node == local_node);
        let peer = if self.shared.is_stopping() {
            self.cx.nodes().first().copied()
        } else {
            None
        };
        let new_node = |session: &Jid| match is_remote(&self.cx, session) {
            true => peer,
            false if self.is_held_by_other(session, SessionId::current(&self.cx, session)) => None,
            false => self.cx.session_node(session).filter(|node| *node != local_node),
        };
        let moved = sessions.filter_map(|(_, session)| Some((session.jid.clone(), new_node(&session.jid)?)));
        for (session, node) in moved.collect::<Vec<_>>() {
            self.move_session(&session, node, MoveCause::Reroute);
        }
    }

    /// Routes the session's stanzas through `node` from now on.
    pub(super) fn move_session(&mut self, session: &Jid, node: u64, cause: MoveCause) {
        let Some(from) = self.state.occupants.session_node(session) else {
            return;
        };
        let moved = SessionMove {
            id: self.cx.storage().log().next_id(),
            session: session.clone(),
            from,
            to: node,
            cause,
            has_gap: false,
        };
        let is_orderly = self.is_alive(from);
        if is_orderly {
            self.send(node, Payload::Moved(moved.clone()));
        } else if !is_remote(&self.cx, session) && !self.durable_occupants.is_detached(session) {
            self.durable_occupants.detach(session, RECOVERY_TIMEOUT);
            if from == self.initial_node && node == self.cx.node() {
                self.renumbered_sessions.push(session.clone());
            }
        }

        let before = self.state.clone();
        Arc::make_mut(&mut self.state.occupants).set_node(session, node);
        self.publish(&before, moved.id, Vec::new(), &[], &[]);
        if is_orderly {
            self.send(from, Payload::MovedAway(moved));
        }
    }
}
