//! Message Carbons (XEP-0280): copies of messages for the account's other clients.
//!
//! A *row* is a message stored in the message log, the database table that holds offline queues and archives. A row
//! stays pending until a client acknowledges a stanza that is linked to it.
//!
//! Carbons of received messages are sent along with the original (see `deliver`) and are linked to the same row, so
//! that no client receives a message twice. This module sends the carbons that are not linked to a row:
//!
//! - Carbons of sent messages, since the archive has the original.
//! - Carbons of messages in the offline queue, since the original must still be delivered even if every carbon is
//!   acknowledged.

use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use protocol::{Jid, Kind, MessageType, Stanza, xep::carbons::Carbon};
use storage::LogId;

use crate::{
    Account, Admission, ClusterState, Core, Delivery, Forwarder, Router, RoutingState, Session, SessionDirectory,
    SessionEntry, SessionTable, Tracer,
    message_rules::should_carbon_copy,
    message_store,
    peers::{
        Entries,
        frame::{self, Frame, Target},
    },
    session_directory::Sessions,
};

/// Maximum number of carbon-copied messages tracked per session.
const MAX_COPIED_MESSAGES: usize = 32;

/// Fingerprints of the recent messages from a client that were carbon-copied. Error replies to them must be copied as
/// well (§6.1).
#[derive(Debug, Default)]
pub(crate) struct CopiedMessages(VecDeque<u64>);

impl CopiedMessages {
    /// Records a message, evicting the oldest one if the list is full.
    fn add(&mut self, to: &Jid, id: Option<&str>) {
        if self.0.len() >= MAX_COPIED_MESSAGES {
            self.0.pop_front();
        }
        self.0.push_back(fingerprint(to, id));
    }

    fn matches_error(&self, error: &Stanza) -> bool {
        let from = error.from.as_ref();
        !self.0.is_empty() && from.is_some_and(|from| self.0.contains(&fingerprint(from, error.id.as_deref())))
    }
}

fn fingerprint(other: &Jid, id: Option<&str>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (other.bare_str(), id).hash(&mut hasher);
    hasher.finish()
}

/// The row of a message that is being copied.
#[derive(Clone, Copy)]
struct CopiedRow {
    id: LogId,
    /// Whether the row may advance the sessions' positions.
    is_in_order: bool,
}

impl CopiedRow {
    fn new(router: &Arc<Router>, flow: &RoutingState<'_>, account: &Account, id: LogId) -> Self {
        let is_in_order = flow.confirm_turn(router, account);
        Self { id, is_in_order }
    }
}

/// The sessions that receive a carbon.
#[derive(Default)]
pub(crate) struct CarbonRecipients {
    pub(crate) local: Sessions,
    /// Sessions on peers, sorted by node.
    pub(crate) remote: Entries,
}

impl CarbonRecipients {
    /// Selects the sessions that have carbons enabled, except those whose full JID and priority match the predicate.
    pub(crate) fn select(
        sessions: &Sessions,
        entries: &Entries,
        is_excluded: impl Fn(&Jid, Option<i8>) -> bool,
    ) -> Self {
        let local = sessions
            .iter()
            .filter(|session| session.has_carbons() && !session.yields_to(entries));
        // A moving session can briefly be in both tables. Its local inbox forwards to the new node.
        let is_moving = |entry: &SessionEntry| {
            sessions
                .iter()
                .any(|session| entry.is_same_login(session) && !session.yields_to(entries))
        };
        let remote = entries.iter().filter(|entry| entry.has_carbons && !is_moving(entry));
        let mut recipients = Self {
            local: local
                .filter(|session| !is_excluded(&session.jid, session.priority()))
                .cloned()
                .collect(),
            remote: remote
                .filter(|entry| !is_excluded(&entry.jid, entry.priority))
                .cloned()
                .collect(),
        };
        recipients.remote.sort_by_key(|entry| entry.node);
        recipients
    }

    fn is_empty(&self) -> bool {
        self.local.is_empty() && self.remote.is_empty()
    }
}

/// Returns whether to carbon-copy a message addressed to `session`, or to the whole account if `session` is `None`.
pub(crate) fn should_copy_received(stanza: &Stanza, session: Option<&Session>) -> bool {
    match (stanza.kind, session) {
        (Kind::Message(MessageType::Error), Some(session)) => session.copied_messages.lock().matches_error(stanza),
        _ => should_carbon_copy(stanza, Carbon::Received),
    }
}

/// Prepares a stored message for `session`, wrapping it in a carbon if it was addressed to another resource and the
/// session has carbons enabled.
pub(crate) fn wrap_for_session(session: &Session, message: Stanza) -> Stanza {
    let is_for_other = message
        .to
        .as_ref()
        .is_some_and(|to| !to.is_bare() && *to != session.jid);
    match is_for_other && session.has_carbons() {
        true => Carbon::Received
            .wrap(&message, &session.account.jid)
            .to(session.jid.clone()),
        false => message,
    }
}

/// Sends carbons that do not share a row with their message.
pub(crate) struct Carbons {
    directory: Arc<SessionDirectory>,
    cluster_state: Arc<ClusterState>,
    session_table: Arc<SessionTable>,
    forwarder: Arc<Forwarder>,
    tracer: Arc<Tracer>,
    admission: Arc<Admission>,
}

impl Carbons {
    pub(crate) fn new(core: &Core, admission: &Arc<Admission>) -> Self {
        Self {
            directory: core.directory.clone(),
            cluster_state: core.cluster_state.clone(),
            session_table: core.session_table.clone(),
            forwarder: core.forwarder.clone(),
            tracer: core.tracer.clone(),
            admission: admission.clone(),
        }
    }

    /// Copies an outgoing message to the sender's other clients. `row` is the message's row in the sender's archive.
    pub(crate) fn copy_sent(
        &self,
        router: &Arc<Router>,
        flow: &RoutingState<'_>,
        account: &Account,
        row: Option<LogId>,
    ) {
        let message = &flow.stanza;
        if should_carbon_copy(message, Carbon::Sent) {
            let row = row.map(|id| CopiedRow::new(router, flow, account, id));
            self.copy_to_devices(router, account, Carbon::Sent, message, row, |jid, _| {
                message.from.as_ref() == Some(jid)
            });
        }
    }

    /// Remembers an outgoing message that other clients get a carbon of, so that they also get any error for it.
    pub(crate) fn expect_errors(&self, session: &Session, message: &Stanza) {
        let sessions = self.directory.sessions(session.jid.bare_str());
        let entries = self.session_table.remote_entries(&session.jid);
        if let Some(to) = &message.to
            && !CarbonRecipients::select(&sessions, &entries, |jid, _| *jid == session.jid).is_empty()
            && should_carbon_copy(message, Carbon::Sent)
        {
            session.copied_messages.lock().add(to, message.id.as_deref());
        }
    }

    /// Copies an error to the account's other clients if they received a carbon of the message that caused it.
    pub(crate) fn copy_error(&self, router: &Arc<Router>, session: &Session, error: &Stanza) {
        if should_copy_received(error, Some(session)) {
            self.copy_to_devices(router, &session.account, Carbon::Received, error, None, |jid, _| {
                *jid == session.jid
            });
        }
    }

    /// Sends carbons of a message that was not delivered because every client is unavailable or has a negative priority
    /// (§6.1). `row` is the message's row if it was stored offline.
    pub(crate) fn copy_undelivered(
        &self,
        router: &Arc<Router>,
        flow: &mut RoutingState<'_>,
        account: &Account,
        row: Option<LogId>,
    ) {
        let is_copied = flow.hops == 0 && should_carbon_copy(&flow.stanza, Carbon::Received);
        if !is_copied || !self.session_table.has_sessions(&account.jid) {
            return;
        }
        // A client that has just become available needs the carbon too, because another one may take the row.
        let sender = flow.stanza.from.as_ref();
        let row = row.map(|id| CopiedRow::new(router, flow, account, id));
        let carbons = self.copy_to_devices(router, account, Carbon::Received, &flow.stanza, row, |jid, priority| {
            sender == Some(jid) || row.is_none() && priority.is_some_and(|priority| priority >= 0)
        });
        carbons
            .local
            .iter()
            .for_each(|session| flow.record_reached(&session.jid));
        carbons.remote.iter().for_each(|entry| flow.record_reached(&entry.jid));
    }

    /// Sends carbons to the account's clients, except those matching the predicate, using one frame per peer. Returns
    /// the recipients.
    fn copy_to_devices(
        &self,
        router: &Arc<Router>,
        account: &Account,
        direction: Carbon,
        message: &Stanza,
        row: Option<CopiedRow>,
        is_excluded: impl Fn(&Jid, Option<i8>) -> bool,
    ) -> CarbonRecipients {
        let cluster_state = &self.cluster_state;
        let _guard = cluster_state.routing_guard(account.jid.as_str());
        let sessions = self.directory.sessions(account.jid.as_str());
        let entries = cluster_state.remote_sessions.sessions(account.jid.as_str());
        let recipients = CarbonRecipients::select(&sessions, &entries, is_excluded);
        let position = row.filter(|row| row.is_in_order).map(|row| row.id);
        let row = row.map(|row| row.id);
        if let Some(row) = position {
            recipients
                .local
                .iter()
                .for_each(|session| session.position.receive(row));
            let reached: Vec<_> = recipients.remote.iter().map(|entry| entry.node).collect();
            self.forwarder.announce_position(&account.jid, row, &reached);
        }
        if recipients.is_empty() {
            return recipients;
        }

        let copy = copy_with_id(account, direction, message, row);
        let trace = Some(self.tracer.trace_for_account(account, message));
        for session in &recipients.local {
            if !self.admission.admits_carbon(session, &copy, row.is_some()) {
                continue;
            }
            if direction == Carbon::Received && row.is_some_and(|row| !session.claim_for_carbon(row)) {
                continue;
            }
            let delivery = self.tracer.with_trace(
                session,
                Delivery::carbon(copy.clone().to(session.jid.clone()), row),
                trace,
            );
            if let Err(rejected) =
                router.enqueue_with_hooks(session, delivery, |delivery| session.inbox.push_remote(delivery))
            {
                // The session may have just moved to another node.
                self.forwarder
                    .send_to_session(session, *rejected.into_delivery().stanza);
            }
        }

        let stanza = frame::encode_stanza(&copy);
        for entries in recipients.remote.chunk_by(|one, other| one.node == other.node) {
            let to = targets(entries);
            let pause = cluster_state.send(
                entries[0].node,
                &Frame::Carbons {
                    to,
                    position: row,
                    preceding_row: row.and(account.preceding_row(entries)),
                    stanza: &stanza,
                },
            );
            self.forwarder.throttle_author(message, pause);
        }
        recipients
    }
}

/// Builds a carbon of `message`, including the stanza ID derived from `row`.
fn copy_with_id(account: &Account, direction: Carbon, message: &Stanza, row: Option<LogId>) -> Stanza {
    let Some(row) = row else {
        return direction.wrap(message, &account.jid);
    };
    let mut message = message.clone();
    message_store::add_stanza_id(account, &mut message, row);
    direction.wrap(&message, &account.jid)
}

/// Converts one node's session entries to frame targets.
pub(crate) fn targets(entries: &[Arc<SessionEntry>]) -> Vec<Target<'_>> {
    let targets = entries.iter().map(|entry| Target {
        jid: entry.jid.as_str(),
        generation: entry.generation,
    });
    targets.collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn error_matches_message_by_id_and_recipient() {
        let mut copied = CopiedMessages::default();
        copied.add(&"juliet@localhost".parse().unwrap(), Some("1"));
        for (from, id, expected) in [
            ("juliet@localhost", "1", true),
            ("juliet@localhost/balcony", "1", true),
            ("juliet@localhost", "2", false),
            ("nurse@localhost", "1", false),
        ] {
            let error = Stanza::message(MessageType::Error).from(from.parse().unwrap()).id(id);
            assert_eq!(copied.matches_error(&error), expected, "{from} {id}");
        }
        for number in 0..MAX_COPIED_MESSAGES {
            copied.add(&"nurse@localhost".parse().unwrap(), Some(&number.to_string()));
        }
        let late = Stanza::message(MessageType::Error).from("juliet@localhost".parse().unwrap());
        assert!(!copied.matches_error(&late.id("1")));
        assert_eq!(copied.0.len(), MAX_COPIED_MESSAGES);
    }
}
