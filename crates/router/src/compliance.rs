//! The compliance archive of a host. It gets each message once, where the message enters the host: from a client, for an
//! account, or for a room. Hints, preferences and retractions do not count.

use std::{collections::HashMap, hash::BuildHasher as _, sync::Arc};

use parking_lot::Mutex;
use protocol::{Child, Jid, Kind, MessageType, Stanza, StanzaError, ns};
use storage::{HostId, LogOwner, StoredMessage};

use crate::{Account, Flow, Router, Trust, message_rules::is_archive_result, message_store};

/// Number of messages of rooms that are remembered.
const RECENT_MAX: usize = 10_000;

/// Hashes of the last messages of rooms, each with the device that got it first. A room sends a message to each device of a user.
#[derive(Default)]
pub(crate) struct Recent(Mutex<HashMap<u64, Option<Jid>>>);

impl Router {
    /// Records a message of a local client.
    ///
    /// # Errors
    /// If too many messages wait for the database. A message that cannot be recorded is not sent.
    pub(crate) fn record_sent(self: &Arc<Self>, flow: &Flow<'_>) -> Result<(), StanzaError> {
        match flow.sender.and_then(|it| self.hosts().recording(it.jid.domain())) {
            Some(host) if has_content(&flow.stanza) => self.add_record(host, flow, Trust::Trusted),
            _ => Ok(()),
        }
    }

    /// Records a message from outside for a local account. Errors: as [`Self::record_sent`].
    pub(crate) fn record_received(self: &Arc<Self>, flow: &Flow<'_>, account: &Account) -> Result<(), StanzaError> {
        let (domain, message) = (account.jid.domain(), &flow.stanza);
        let Some((host, from)) = self.hosts().recording(domain).zip(message.from.as_ref()) else {
            return Ok(());
        };
        let is_shown = crate::has_readable_content(message)
            || message
                .children
                .iter()
                .any(|it| matches!(it.name(), "subject" | "html"));
        let is_requested = is_archive_result(message) || message.has("event", ns::PUBSUB_EVENT);
        // What a user sends through a room to one person names only a nickname. This record names the account.
        let is_private =
            matches!(message.kind, Kind::Message(MessageType::Chat | MessageType::Normal)) && self.is_relay(from);
        let is_new = self.is_arrival(flow, from, domain) || is_private && is_first_hop(flow);
        if !is_new || is_requested && !is_shown {
            return Ok(());
        }
        let is_from_room = is_private || message.kind == Kind::Message(MessageType::Groupchat);
        if is_from_room && !self.recently_recorded.add(message, account) {
            return Ok(());
        }
        self.add_record(host, flow, self.sender_of(account, message).trust)
    }

    /// Records a message from outside for a local room. Errors: as [`Self::record_sent`].
    pub(crate) fn record_for_room(self: &Arc<Self>, flow: &Flow<'_>) -> Result<(), StanzaError> {
        let (Kind::Message(_), Some(from), Some(to)) = (flow.stanza.kind, &flow.stanza.from, &flow.stanza.to) else {
            return Ok(());
        };
        let domain = self.is_relay(to).then(|| self.hosts().above(to.domain())).flatten();
        match domain.and_then(|domain| self.hosts().recording(domain).zip(Some(domain))) {
            Some((host, domain)) if self.is_arrival(flow, from, domain) => {
                self.add_record(host, flow, self.trust_of_server(from))
            }
            _ => Ok(()),
        }
    }

    /// Whether a message with content enters a host now. Those of its users and rooms were recorded before.
    fn is_arrival(&self, flow: &Flow<'_>, from: &Jid, host: &str) -> bool {
        let is_own = from.domain() == host || self.is_relay(from) && self.hosts().above(from.domain()) == Some(host);
        !is_own && is_first_hop(flow)
    }

    fn add_record(self: &Arc<Self>, host: HostId, flow: &Flow<'_>, trust: Trust) -> Result<(), StanzaError> {
        let (message, id) = (&flow.stanza, self.storage().log().next_id());
        let stranger = message.from.as_ref().filter(|_| trust == Trust::RemoteStranger);
        let sender = message.from.as_ref().map_or("", Jid::as_str);
        let row = StoredMessage {
            stranger: stranger.map(|from| self.origin(from).to_owned()),
            ..StoredMessage::archived(LogOwner::Host(host), id, sender, message_store::stored_bytes(message))
        };
        message_store::queue(self, row, Vec::new(), flow.ack_guard())?;
        flow.keep_commit();
        message_store::throttle_sender(self, flow);
        if let Some(archive) = self
            .features()
            .ports()
            .archive
            .as_deref()
            .filter(|_| stranger.is_some())
        {
            archive.stranger_recorded(&self.context(), host, message);
        }
        Ok(())
    }
}

impl Recent {
    /// Returns `false` if another device of the account has got this message a moment ago.
    fn add(&self, message: &Stanza, account: &Account) -> bool {
        let mut hashes = self.0.lock();
        if hashes.len() >= RECENT_MAX {
            hashes.clear();
        }
        let content: Vec<_> = message.children.iter().map(Child::bytes).collect();
        let parts = (&account.jid, &message.from, &message.id, content);
        let hash = hashes.hasher().hash_one(parts);
        *hashes.entry(hash).or_insert_with(|| message.to.clone()) == message.to
    }
}

/// Whether this is the first node that handles a message, and that has content.
fn is_first_hop(flow: &Flow<'_>) -> bool {
    flow.hops == 0 && !flow.local_only && has_content(&flow.stanza)
}

/// Whether a stanza is a message with more than typing notifications, receipts and the like.
fn has_content(stanza: &Stanza) -> bool {
    const NO_CONTENT: [&str; 7] = [
        ns::CHAT_STATES,
        ns::RECEIPTS,
        ns::MARKERS,
        ns::HINTS,
        ns::STANZA_IDS,
        ns::OCCUPANT_ID,
        ns::DELAY,
    ];
    let is_content = |child: &Child| match child.ns() {
        ns::CLIENT if child.name() == "thread" => child.text().contains(char::is_whitespace),
        ns::CLIENT if child.name() == "error" => child.to_element().elements().any(|it| it.name == "text"),
        ns::MUC_USER => child.to_element().elements().any(|it| it.name != "status"),
        other => !NO_CONTENT.contains(&other) || !child.to_element().nodes.is_empty(),
    };
    matches!(stanza.kind, Kind::Message(_)) && stanza.children.iter().any(is_content)
}
