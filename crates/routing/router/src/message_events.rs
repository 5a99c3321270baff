//! Message events for webhooks and event feeds. If a message is stored as a row in the message log, its event is
//! written in the same commit.

use std::sync::Arc;

use protocol::{Child, Jid, Kind, MessageType, Stanza, StanzaError, ns, xep::retraction::is_retraction};
use storage::{
    LogId, NewEvent, Storage,
    events::{Content, EventData, EventType, MessageData},
};

use crate::{
    Context, Core, Hosts, InboxEntry, RoutingState, Services, Session, SessionTable,
    message_rules::{is_invitation, is_user_content},
    message_store,
};

/// Returns whether a message warrants an event: it has readable content, a subject, an attachment, a reaction, a
/// retraction or an invitation. There is deliberately no element that suppresses the event, because a sender could add
/// one to avoid being observed.
#[must_use]
pub fn warrants_event(message: &Stanza) -> bool {
    let is_content = |child: &Child| {
        is_user_content(child)
            || child.is("subject", ns::CLIENT)
            || matches!(child.ns(), ns::REACTIONS | ns::OUT_OF_BAND | ns::XHTML_IM)
            || is_retraction(child)
            || is_invitation(child)
    };
    matches!(message.kind, Kind::Message(kind) if kind != MessageType::Error) && message.children.iter().any(is_content)
}

/// Joins the text of all language variants of the child element `name` with newlines.
pub(crate) fn text_in_all_languages(message: &Stanza, name: &str) -> Option<String> {
    let texts = message
        .children
        .iter()
        .filter(|child| child.is(name, ns::CLIENT))
        .map(Child::text);
    texts.reduce(|all, next| all + "\n" + &next)
}

/// Extracts a message's content in the form used by events and hooks.
#[must_use]
pub fn extract_content(message: &Stanza) -> Content {
    let text = |name| text_in_all_languages(message, name);
    Content {
        body: text("body"),
        subject: text("subject"),
        xml: String::from_utf8(message_store::stored_bytes(message)).unwrap_or_default(),
    }
}

/// Produces the message events that webhooks and feeds deliver.
pub struct MessageEvents {
    storage: Storage,
    hosts: Arc<Hosts>,
    services: Arc<Services>,
    session_table: Arc<SessionTable>,
}

impl MessageEvents {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            storage: core.storage.clone(),
            hosts: core.hosts.clone(),
            services: core.services.clone(),
            session_table: core.session_table.clone(),
        }
    }

    /// Returns the host that a JID belongs to: its own domain, or the parent host of its local service. Returns an
    /// empty string if there is none.
    #[must_use]
    pub fn owning_host<'a>(&self, jid: &'a Jid) -> &'a str {
        match jid.domain() {
            domain if self.hosts.contains(domain) => domain,
            domain if self.services.is_local(domain) => self.hosts.parent_host(domain).unwrap_or_default(),
            _ => "",
        }
    }

    /// Returns whether a message to a local account needs a `message.sent` event. Rooms emit their own events.
    pub(crate) fn needs_sent_event(&self, flow: &RoutingState<'_>) -> bool {
        self.storage.events().has_subscribers(EventType::MessageSent)
            && flow.sender_session.is_none_or(|sender| !sender.account.is_self_test)
            && !flow.is_rerouted
            && flow.hops == 0
            && !flow.local_only
            && flow.stanza.kind != Kind::Message(MessageType::Groupchat)
    }

    /// Builds a `message.sent` event. `id` identifies the message, and `stanza_id` is its row in a local recipient's
    /// log.
    pub(crate) fn sent_event(&self, message: &Stanza, id: LogId, stanza_id: Option<LogId>) -> Option<NewEvent> {
        let has_subscribers = self.storage.events().has_subscribers(EventType::MessageSent);
        has_subscribers.then(|| self.message_event(EventData::MessageSent, message, id, stanza_id))?
    }

    /// Builds a `message.offline` event for the message stored as `row`.
    pub(crate) fn offline_event(&self, message: &Stanza, row: LogId) -> Option<NewEvent> {
        let has_subscribers = self.storage.events().has_subscribers(EventType::MessageOffline);
        let id = has_subscribers.then(|| self.storage.log().next_id())?;
        self.message_event(EventData::MessageOffline, message, id, Some(row))
    }

    fn message_event(
        &self,
        event: fn(MessageData) -> EventData,
        message: &Stanza,
        id: LogId,
        stanza_id: Option<LogId>,
    ) -> Option<NewEvent> {
        if !warrants_event(message) {
            return None;
        }

        let from = message.from.as_ref()?;
        let to = message.to.as_ref();
        let data = event(MessageData {
            from: from.as_str().to_owned(),
            to: to.map_or(from.bare_str(), Jid::as_str).to_owned(),
            kind: message.kind.type_str().unwrap_or("normal"),
            id: message.id.as_deref().map(str::to_owned),
            stanza_id: stanza_id.map(|id| id.to_string()),
        });
        let hosts = [from, to.unwrap_or(from)].map(|jid| self.owning_host(jid));
        let events = self.storage.events();
        events.create_for_message(id, hosts, &data, || Some(extract_content(message)))
    }

    /// Publishes the event for a message that has no row. The sender's ack is withheld until the event is committed.
    ///
    /// # Errors
    /// Fails if the message log cannot queue the event.
    pub(crate) fn publish_unstored(&self, flow: &RoutingState<'_>, event: Option<NewEvent>) -> Result<(), StanzaError> {
        let Some(event) = event else { return Ok(()) };
        let log = self.storage.log();
        let queued = match &flow.turn {
            Some(turn) => turn.publish(log, event, flow.ack_guard()),
            None => log.publish_with_callback(event, message_store::settle_on_commit(flow.ack_guard())),
        };
        queued.map_err(|error| message_store::queue_error(&error))?;
        flow.keep_commit_on_bounce();
        Ok(())
    }

    /// Publishes `message.offline` for the new messages that are still undelivered when an account's last session ends.
    pub(crate) fn publish_undelivered<'a>(&self, session: &Session, waiting: impl IntoIterator<Item = &'a InboxEntry>) {
        for waiting in waiting {
            if let InboxEntry::Stanza(delivery) = waiting
                && let Some(row) = delivery.log_id
                && !delivery.stanza.has("delay", ns::DELAY)
                && self.session_table.is_only_session(session)
            {
                let event = self.offline_event(&delivery.stanza, row);
                self.storage.log().publish(event);
            }
        }
    }
}

impl Context {
    /// Returns the host that a JID belongs to. See [`MessageEvents::owning_host`].
    #[must_use]
    pub fn owning_host<'a>(&self, jid: &'a Jid) -> &'a str {
        self.router.message_events.owning_host(jid)
    }
}
