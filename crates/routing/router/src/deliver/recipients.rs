//! Selects the sessions that receive a message (RFC 6121 §8.5).

use std::sync::Arc;

use protocol::{Jid, Kind, MessageType, Stanza};
use smallvec::SmallVec;

use super::MessageDelivery;
use crate::{
    FilterResult, Router, RoutingState,
    carbons::{self, CarbonRecipients},
    message_rules::is_carbon_or_query_result,
    peers::Entries,
    session_directory::Sessions,
};

/// The sessions that receive one message.
#[derive(Default)]
pub(super) struct Recipients {
    pub(super) local: Sessions,
    /// Sessions on peers, sorted by node.
    pub(super) remote: Entries,
    /// Sessions that receive a carbon (XEP-0280).
    pub(super) carbons: CarbonRecipients,
    /// Whether the account has sessions that receive neither.
    pub(super) has_bystanders: bool,
}

/// The routing decision for a message.
pub(super) enum Route {
    /// Deliver to these sessions.
    Sessions(Recipients),
    /// Pass to offline storage.
    Offline,
    /// Return an error to the sender.
    Bounce,
    Drop,
}

impl MessageDelivery {
    /// Determines a message's route. In a cluster, the lookup is retried once if it finds no session, because a session
    /// that is moving between nodes can briefly be missing from both the local and the remote session table.
    pub(super) fn find_route(&self, flow: &RoutingState<'_>, to: &Jid) -> Route {
        match self.find_route_once(flow, to) {
            Route::Sessions(recipients) => Route::Sessions(recipients),
            other if self.cluster_state.is_standalone() => other,
            _ => self.find_route_once(flow, to),
        }
    }

    fn find_route_once(&self, flow: &RoutingState<'_>, to: &Jid) -> Route {
        let mut sessions = self.directory.sessions(to.bare_str());
        let mut entries = self.session_table.reachable_sessions(flow, to.bare_str());
        // Neither a pending bind nor a displaced session may divert messages from the one that holds the full JID.
        sessions.retain(|session| !session.yields_to(&entries));
        // A moving session can briefly be in both tables. Prefer the local inbox, which forwards to the new node.
        entries.retain(|entry| sessions.iter().all(|session| session.jid != entry.jid));
        let mut route = choose_route(&flow.stanza, to, &sessions, &entries);
        if let Route::Sessions(recipients) = &mut route {
            recipients.add_carbons(flow, to, &sessions, &entries);
            let carbons = recipients.carbons.local.len() + recipients.carbons.remote.len();
            recipients.has_bystanders = recipients.jids().count() + carbons < sessions.len() + entries.len();
        }
        route
    }
}

/// Chooses a route according to RFC 6121 §8.5.2 and §8.5.3, summarized in §8.5.4.
///
/// Where the RFC allows either an error or a silent drop, the message bounces unless it is a headline. Nonexistent and
/// offline accounts are treated alike.
fn choose_route(stanza: &Stanza, to: &Jid, sessions: &Sessions, entries: &Entries) -> Route {
    let Kind::Message(kind) = stanza.kind else {
        return Route::Drop;
    };
    let mut recipients = Recipients::default();
    if let Some(session) = sessions.iter().find(|session| session.jid == *to) {
        recipients.local.push(session.clone());
        return Route::Sessions(recipients);
    }
    if let Some(entry) = entries.iter().find(|entry| entry.jid == *to) {
        recipients.remote.push(entry.clone());
        return Route::Sessions(recipients);
    }
    if is_carbon_or_query_result(stanza) {
        // Carbons and query results are only meaningful to the client they were addressed to.
        return Route::Drop;
    }

    let recipients = match (kind, to.is_bare()) {
        // §8.5.3.2.1: a chat message falls back to the account's other resources.
        (MessageType::Chat, _) | (MessageType::Normal, true) => with_highest_priority(sessions, entries),
        (MessageType::Headline, true) => with_priority_at_least(sessions, entries, 0),
        (MessageType::Normal, false) | (MessageType::Groupchat, _) => return Route::Bounce,
        (MessageType::Headline, false) | (MessageType::Error, _) => return Route::Drop,
    };
    match (recipients.is_empty(), kind) {
        (false, _) => Route::Sessions(recipients),
        (true, MessageType::Headline) => Route::Drop,
        (true, _) => Route::Offline,
    }
}

/// Returns the available sessions with at least the given priority.
fn with_priority_at_least(sessions: &Sessions, entries: &Entries, min: i8) -> Recipients {
    let is_high_enough = |priority: Option<i8>| priority.is_some_and(|priority| priority >= min);
    let mut recipients = Recipients {
        carbons: CarbonRecipients::default(),
        has_bystanders: false,
        local: sessions
            .iter()
            .filter(|session| is_high_enough(session.priority()))
            .cloned()
            .collect(),
        remote: entries
            .iter()
            .filter(|entry| is_high_enough(entry.priority))
            .cloned()
            .collect(),
    };
    recipients.remote.sort_by_key(|entry| entry.node);
    recipients
}

/// Returns the sessions with the highest non-negative priority.
fn with_highest_priority(sessions: &Sessions, entries: &Entries) -> Recipients {
    let local = sessions.iter().filter_map(|session| session.priority());
    let remote = entries.iter().filter_map(|entry| entry.priority);
    match local.chain(remote).max() {
        Some(highest) => with_priority_at_least(sessions, entries, highest.max(0)),
        None => Recipients::default(),
    }
}

impl Recipients {
    fn is_empty(&self) -> bool {
        self.local.is_empty() && self.remote.is_empty()
    }

    /// Adds the carbon recipients. A rerouted message has none, because its carbons went out on the first attempt.
    fn add_carbons(&mut self, flow: &RoutingState<'_>, to: &Jid, sessions: &Sessions, entries: &Entries) {
        let is_only_session = sessions.len() + entries.len() < 2;
        let addressed = self.local.first().filter(|session| session.jid == *to);
        if is_only_session
            || flow.hops > 0
            || !carbons::should_copy_received(&flow.stanza, addressed.map(AsRef::as_ref))
        {
            return;
        }
        let sender = flow.stanza.from.as_ref();
        let carbons = CarbonRecipients::select(sessions, entries, |jid, _| {
            let is_local_recipient = self.local.iter().any(|session| session.jid == *jid);
            is_local_recipient || sender == Some(jid) || self.remote.iter().any(|entry| entry.jid == *jid)
        });
        self.carbons = carbons;
    }

    /// Removes the local sessions whose queues are too full to [admit](crate::Admission::admit) the message. Returns
    /// the last rejection if no recipient remains.
    pub(super) fn retain_admitted(&mut self, router: &Arc<Router>, message: &Stanza) -> FilterResult {
        let mut rejection = FilterResult::Continue;
        for sessions in [&mut self.carbons.local, &mut self.local] {
            sessions.retain(
                |session| match router.admission.admit_or_leave_room(router, session, message) {
                    FilterResult::Continue => true,
                    other => {
                        rejection = other;
                        false
                    }
                },
            );
        }
        if self.is_empty() {
            rejection
        } else {
            FilterResult::Continue
        }
    }

    /// Returns the full JIDs of the sessions that receive the original message.
    pub(super) fn jids(&self) -> impl Iterator<Item = &Jid> {
        let local = self.local.iter().map(|session| &session.jid);
        local.chain(self.remote.iter().map(|entry| &entry.jid))
    }

    /// Returns the generations (node-local session IDs) of all local sessions, including carbon recipients.
    pub(super) fn generations(&self) -> SmallVec<u64, 2> {
        let sessions = self.local.iter().chain(&self.carbons.local);
        sessions.map(|session| session.generation).collect()
    }

    /// Returns whether the message must be stored because it could be lost or delayed. That is the case if:
    ///
    /// - the sender expects an ack (XEP-0198), after which it will not retransmit;
    /// - a recipient is on a peer, which may fail before delivering the message;
    /// - there are several sessions, one of which may end without the message while another has it; or
    /// - a recipient is falling behind.
    pub(super) fn needs_storage(&self, expects_ack: bool) -> bool {
        expects_ack
            || !self.remote.is_empty()
            || !self.carbons.remote.is_empty()
            || self.local.len() + self.carbons.local.len() > 1
            || self.local.iter().any(|session| session.inbox.is_behind())
    }

    /// Returns the distinct peers that have recipients.
    pub(super) fn nodes(&self) -> SmallVec<u64, 1> {
        let entries = self.remote.iter().chain(&self.carbons.remote);
        let mut nodes: SmallVec<u64, 1> = entries.map(|entry| entry.node).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }
}
