//! XEP-0280: Message Carbons. Copies of messages for the account's other clients.
//!
//! Copies of received messages go with the messages (`deliver`). They share the row in the message log, so that no
//! client gets a message twice. Copies of sent messages have no row: the archive has the message. Copies of messages that
//! wait for another client have none either: that client gets the message even if all others have acknowledged a copy.

use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use protocol::{
    Jid, Kind, MessageType, Stanza, ns,
    xep::{
        carbons::{self, Carbon},
        stanza_id::StanzaId,
    },
};
use storage::LogId;

use crate::{
    Account, Admission, ClusterState, Core, Delivery, Directory, Flow, Forwarder, Router, Session, SessionEntry,
    SessionTable, Tracer,
    directory::Sessions,
    message_rules::should_copy,
    message_store,
    peers::{
        Entries,
        frame::{self, Frame, Target},
    },
};

/// Maximum number of messages that one session remembers.
const COPIED_MAX: usize = 32;

/// Messages of a client of which others have copies. An error that answers one of them is copied, too (§6.1).
#[derive(Debug, Default)]
pub(crate) struct CopiedMessages(VecDeque<u64>);

impl CopiedMessages {
    /// Remembers a message, and forgets the oldest one if there are too many.
    fn add(&mut self, to: &Jid, id: Option<&str>) {
        if self.0.len() >= COPIED_MAX {
            self.0.pop_front();
        }
        self.0.push_back(fingerprint(to, id));
    }

    fn is_answered_by(&self, error: &Stanza) -> bool {
        let from = error.from.as_ref();
        !self.0.is_empty() && from.is_some_and(|from| self.0.contains(&fingerprint(from, error.id.as_deref())))
    }
}

fn fingerprint(other: &Jid, id: Option<&str>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (other.bare_str(), id).hash(&mut hasher);
    hasher.finish()
}

/// Clients that get a copy.
#[derive(Default)]
pub(crate) struct CarbonRecipients {
    pub(crate) local: Sessions,
    /// Those on other nodes, sorted by node.
    pub(crate) remote: Entries,
}

impl CarbonRecipients {
    /// Those of an account's sessions that want copies and for which `is_left_out` is false. It gets the full JID and
    /// the priority.
    pub(crate) fn among(
        sessions: &Sessions,
        entries: &Entries,
        is_left_out: impl Fn(&Jid, Option<i8>) -> bool,
    ) -> Self {
        let local = sessions.iter().filter(|session| session.has_carbons());
        let remote = entries.iter().filter(|entry| entry.has_carbons);
        let mut recipients = Self {
            local: local
                .filter(|session| !is_left_out(&session.jid, session.priority()))
                .cloned()
                .collect(),
            remote: remote
                .filter(|entry| !is_left_out(&entry.jid, entry.priority))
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

/// Whether the account's other clients get copies of a message that was sent to `session`, or to the whole account.
pub(crate) fn is_copied(stanza: &Stanza, session: Option<&Session>) -> bool {
    match (stanza.kind, session) {
        (Kind::Message(MessageType::Error), Some(session)) => session.copied.lock().is_answered_by(stanza),
        _ => should_copy(stanza, Carbon::Received),
    }
}

/// Row of the message of which this is a copy, if that message waits in the log.
pub(crate) fn waiting_row(copy: &Stanza) -> Option<LogId> {
    if !copy.has("received", ns::CARBONS) {
        return None;
    }
    let (_, message) = carbons::copied(copy)?;
    StanzaId::find(&message, copy.from.as_ref()?)?.id.parse().ok()
}

/// The form in which a session gets a message from the log: a copy, if the message was sent to another client.
pub(crate) fn for_session(session: &Session, message: Stanza) -> Stanza {
    let is_for_other = message
        .to
        .as_ref()
        .is_some_and(|to| !to.is_bare() && *to != session.jid);
    match is_for_other && session.has_carbons() {
        true => Carbon::Received
            .of(&message, &session.account.jid)
            .to(session.jid.clone()),
        false => message,
    }
}

/// Sends carbons that do not share a row with their message.
pub(crate) struct Carbons {
    directory: Arc<Directory>,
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

    /// Sends copies of a message from a client to the account's other clients. `row` is that of the account's archive.
    pub(crate) fn copy_sent(&self, router: &Arc<Router>, session: &Session, message: &Stanza, row: Option<LogId>) {
        if let Some(to) = &message.to
            && should_copy(message, Carbon::Sent)
            && self.copy_to_others(router, session, Carbon::Sent, message, row)
        {
            session.copied.lock().add(to, message.id.as_deref());
        }
    }

    /// Sends copies of an error to the account's other clients, if they have a copy of the message that it answers.
    pub(crate) fn copy_error(&self, router: &Arc<Router>, session: &Session, error: &Stanza) {
        if is_copied(error, Some(session)) {
            self.copy_to_others(router, session, Carbon::Received, error, None);
        }
    }

    /// Sends copies of a message that no client takes, because all have a negative priority or none (§6.1). `row` is that
    /// of the message, if it waits in the log.
    pub(crate) async fn copy_waiting(
        &self,
        router: &Arc<Router>,
        flow: &mut Flow<'_>,
        account: &Account,
        row: Option<LogId>,
    ) {
        let is_copied = flow.hops == 0 && should_copy(&flow.stanza, Carbon::Received);
        if !is_copied || !self.session_table.has_sessions(&account.jid) {
            return;
        }
        // A client that has become available meanwhile has got the message itself.
        let _lock = account.delivery_lock().await;
        let sender = flow.sender.map(|sender| &sender.jid);
        let carbons = self.copy_to_devices(router, account, Carbon::Received, &flow.stanza, row, |jid, priority| {
            sender == Some(jid) || priority.is_some_and(|priority| priority >= 0)
        });
        carbons.local.iter().for_each(|session| flow.note_reached(&session.jid));
        carbons.remote.iter().for_each(|entry| flow.note_reached(&entry.jid));
    }

    /// Sends copies to the account's other clients. Returns whether there are any.
    fn copy_to_others(
        &self,
        router: &Arc<Router>,
        session: &Session,
        direction: Carbon,
        message: &Stanza,
        row: Option<LogId>,
    ) -> bool {
        let carbons = self.copy_to_devices(router, &session.account, direction, message, row, |jid, _| {
            *jid == session.jid
        });
        !carbons.is_empty()
    }

    /// Sends copies to the account's clients for which `is_left_out` is false; each other node gets one. Returns these
    /// clients.
    fn copy_to_devices(
        &self,
        router: &Arc<Router>,
        account: &Account,
        direction: Carbon,
        message: &Stanza,
        row: Option<LogId>,
        is_left_out: impl Fn(&Jid, Option<i8>) -> bool,
    ) -> CarbonRecipients {
        let cluster_state = &self.cluster_state;
        let _guard = cluster_state.routing_guard(account.jid.as_str());
        let sessions = self.directory.sessions(account.jid.as_str());
        let entries = cluster_state.remote_sessions.of(account.jid.as_str());
        let recipients = CarbonRecipients::among(&sessions, &entries, is_left_out);
        if recipients.is_empty() {
            return recipients;
        }
        let copy = copy_with_id(account, direction, message, row);
        let trace = Some(self.tracer.trace_for(account, message));
        for session in &recipients.local {
            if !self.admission.admit(session, &copy).is_continue() {
                continue;
            }
            if direction == Carbon::Received {
                session.note_archive_read(row);
            }
            let delivery = self
                .tracer
                .with_trace(session, Delivery::new(copy.clone().to(session.jid.clone())), trace);
            if let Err(refused) = router.queue_watched(session, delivery, |delivery| session.inbox.push(delivery)) {
                // The session may just have moved to another node.
                self.forwarder.send_to_session(session, *refused.into_delivery().stanza);
            }
        }
        let stanza = frame::bytes(&copy);
        for entries in recipients.remote.chunk_by(|one, other| one.node == other.node) {
            let to = targets(entries);
            let pause = cluster_state.send(entries[0].node, &Frame::Carbons { to, stanza: &stanza });
            self.forwarder.throttle_author(message, pause);
        }
        recipients
    }
}

/// Copy of a message, with the stanza ID that its row gives it.
fn copy_with_id(account: &Account, direction: Carbon, message: &Stanza, row: Option<LogId>) -> Stanza {
    let Some(row) = row else {
        return direction.of(message, &account.jid);
    };
    let mut message = message.clone();
    message_store::add_stanza_id(account, &mut message, row);
    direction.of(&message, &account.jid)
}

/// Sessions of one node as a frame names them.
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
    fn an_error_answers_the_message_with_its_id_and_recipient() {
        let mut copied = CopiedMessages::default();
        copied.add(&"juliet@localhost".parse().unwrap(), Some("1"));
        for (from, id, expected) in [
            ("juliet@localhost", "1", true),
            ("juliet@localhost/balcony", "1", true),
            ("juliet@localhost", "2", false),
            ("nurse@localhost", "1", false),
        ] {
            let error = Stanza::message(MessageType::Error).from(from.parse().unwrap()).id(id);
            assert_eq!(copied.is_answered_by(&error), expected, "{from} {id}");
        }
        for number in 0..COPIED_MAX {
            copied.add(&"nurse@localhost".parse().unwrap(), Some(&number.to_string()));
        }
        let late = Stanza::message(MessageType::Error).from("juliet@localhost".parse().unwrap());
        assert!(!copied.is_answered_by(&late.id("1")));
        assert_eq!(copied.0.len(), COPIED_MAX);
    }
}
