//! The policy of a host or an account for strangers: their messages are delivered, held or refused. `held` stores and
//! releases the held ones.
//!
//! Contact requests always arrive, or nobody could become a contact. Their text is treated like a message.

use std::sync::Arc;

use protocol::{Child, Condition, Element, IqType, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns};
use storage::StrangerPolicy;

use crate::{Account, Flow, Router, Trust, delay::add_delay, should_store, trust::inviters};

/// Treatment of a message that is not delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Treatment {
    Hold,
    Refuse,
}

impl Router {
    /// Applies the recipient's policy to a message. Returns whether it is to be delivered now. An account that does not
    /// exist has the policy of its host, so that the sender does not notice.
    pub(crate) async fn screen_message(
        self: &Arc<Self>,
        flow: &mut Flow<'_>,
        account: Option<&Arc<Account>>,
        to: &Jid,
    ) -> Result<bool, StanzaError> {
        if let Some(id) = flow.held_id {
            // The filters would have removed the time from a remote sender's message.
            let sent_at = self.storage().clock().micros_of(id);
            add_delay(&mut flow.stanza, to.to_domain(), sent_at, Some("Held"));
            return Ok(true);
        }
        let policy = self.stranger_policy(account, to);
        // A stanza with hops has passed this on another node.
        if policy == StrangerPolicy::Deliver || flow.hops > 0 || flow.stanza.kind.is_error() {
            return Ok(true);
        }
        // The user has not asked for a notification that somebody else has caused, as by subscribing the user to a node.
        let is_screened =
            |(account, cause): (&Arc<Account>, _)| treatment(policy, self.trust(account, cause)).is_some();
        let is_event = flow.stanza.children.iter().any(|child| child.is_in(ns::PUBSUB_EVENT));
        let is_unasked = is_event && account.zip(flow.initiator()).is_some_and(is_screened);
        if is_unasked && !has_content(&flow.stanza) {
            return Ok(false);
        }
        let (author, trust) = match (account, self.author(&flow.stanza)) {
            (_, None) => return Ok(true),
            (Some(account), Some(author)) => (author, self.sender_of(account, &flow.stanza).trust),
            (None, Some(author)) => (author.clone(), self.trust_of_server(&author)),
        };
        // What a local room or pubsub service says itself is no text of a stranger.
        let is_of_service = author.is_bare() && self.is_relay(&author);
        if is_of_service || account.is_some_and(|account| is_invitation_of_contact(account, &flow.stanza)) {
            return Ok(true);
        }
        match treatment(policy, trust) {
            None => Ok(true),
            Some(_) if !has_content(&flow.stanza) => Ok(flow.stanza.children.iter().any(is_requested)),
            Some(treatment) => {
                Box::pin(self.withhold(treatment, account, &author, flow.stanza.clone())).await?;
                Ok(false)
            }
        }
    }

    /// Applies the recipient's policy to available and unavailable presence. That of a stranger keeps only its
    /// capabilities (XEP-0115), which a call needs.
    pub(crate) fn screen_presence(&self, presence: &mut Stanza, account: &Arc<Account>) {
        let policy = self.stranger_policy(Some(account), &account.jid);
        let is_screened = policy != StrangerPolicy::Deliver
            && !presence.kind.is_error()
            && treatment(policy, self.sender_of(account, presence).trust).is_some();
        if is_screened {
            presence.children.retain(|child| child.is_in(ns::CAPS));
        }
    }

    /// Applies the recipient's policy to a subscription stanza. That of a stranger goes on without its contents.
    pub(crate) async fn screen_subscription(
        self: &Arc<Self>,
        flow: &mut Flow<'_>,
        account: Option<&Arc<Account>>,
        to: &Jid,
    ) {
        let policy = self.stranger_policy(account, to);
        let from = flow.stanza.from.as_ref().filter(|_| policy != StrangerPolicy::Deliver);
        let Some(from) = from.map(Jid::to_bare) else { return };
        let trust = account.map_or_else(|| self.trust_of_server(&from), |account| self.trust(account, &from));
        let Some(treatment) = treatment(policy, trust) else {
            return;
        };
        let text = flow.stanza.find("status", ns::CLIENT).map(Child::text);
        // XEP-0379: the token of the user's own invitation still works. It is written anew, without other contents.
        let token = protocol::xep::pre_auth::token(&flow.stanza);
        let token = token.map(|token| Element::new("preauth", ns::PRE_AUTH).attr("token", token));
        flow.stanza.children = token.iter().map(Child::from_element).collect();
        let Some(text) = text.filter(|_| flow.stanza.kind == Kind::Presence(PresenceType::Subscribe)) else {
            return;
        };
        let message = Stanza::message(MessageType::Chat).from(from.clone()).to(to.to_bare());
        let message = message.child(&Element::new("body", ns::CLIENT).text(text));
        if let Err(error) = Box::pin(self.withhold(treatment, account, &from, message.clone())).await {
            let why = error.text.as_deref().unwrap_or_default();
            let text = format!("your contact request was passed on without its text: {why}");
            flow.effects
                .extend(message.bounce(&StanzaError::with_text(error.condition, text)));
        }
    }

    /// Counts the stanza of a client if it is for a remote stranger. Returns whether it may make a contact of somebody
    /// whose messages are held. Call it before the recipient is noted as a contact.
    pub(crate) fn note_outgoing(&self, flow: &Flow<'_>) -> bool {
        let Some(account) = flow.sender.map(|sender| &sender.account) else {
            return false;
        };
        let to = match (flow.stanza.kind, &flow.stanza.to) {
            (Kind::Iq(IqType::Set), _) => return flow.stanza.has("query", ns::ROSTER) && self.may_have_held(account),
            (Kind::Message(MessageType::Chat | MessageType::Normal | MessageType::Headline), Some(to))
            | (Kind::Presence(PresenceType::Subscribe | PresenceType::Subscribed), Some(to)) => to,
            _ => return false,
        };
        let may_have_held = self.may_have_held(account);
        if !may_have_held && to.domain() == account.jid.domain() || account.knows(to.bare_str()) {
            return false;
        }
        let trust = self.trust(account, to);
        // Stanzas for local accounts are counted when they are received.
        if trust == Trust::RemoteStranger && !self.hosts().contains(to.domain()) {
            self.count_for_stranger(&account.jid, &flow.stanza);
        }
        may_have_held && trust.is_stranger()
    }

    /// Whether messages may be held for the account. Most accounts have no policy, and cause no query.
    pub(crate) fn may_have_held(&self, account: &Account) -> bool {
        let has_own = account.loaded().is_some_and(|profile| profile.strangers().is_some());
        !account.is_anonymous && (has_own || self.hosts().strangers(account.jid.domain()) != StrangerPolicy::Deliver)
    }

    fn stranger_policy(&self, account: Option<&Arc<Account>>, to: &Jid) -> StrangerPolicy {
        let own = account.and_then(|account| account.loaded()?.strangers());
        own.unwrap_or_else(|| self.hosts().strangers(to.domain()))
    }

    /// Holds a message, or returns the error that refuses it.
    async fn withhold(
        self: &Arc<Self>,
        treatment: Treatment,
        account: Option<&Arc<Account>>,
        author: &Jid,
        mut message: Stanza,
    ) -> Result<(), StanzaError> {
        // It is released later, when the user may be offline or have other sessions.
        message.to = message.to.as_ref().map(Jid::to_bare);
        if message.kind == Kind::Message(MessageType::Headline) {
            message.kind = Kind::Message(MessageType::Normal);
        }
        // A private message in a room is not held: the nickname may soon be another person's.
        let can_hold = should_store(&message) && !self.is_relay(author);
        match account {
            _ if treatment == Treatment::Refuse || !can_hold => Err(refused()),
            Some(account) if account.is_anonymous => Err(refused()),
            Some(account) => self.hold(account, author, &message).await,
            None => (message.to.as_ref()).map_or(Ok(()), |to| self.hold_for_nobody(to, author, &message)),
        }
    }
}

fn treatment(policy: StrangerPolicy, trust: Trust) -> Option<Treatment> {
    use StrangerPolicy::{Hold, HoldRemote, Refuse, RefuseRemote};
    match (policy, trust) {
        (Hold | HoldRemote, Trust::RemoteStranger) | (Hold, Trust::LocalStranger) => Some(Treatment::Hold),
        (Refuse | RefuseRemote, Trust::RemoteStranger) | (Refuse, Trust::LocalStranger) => Some(Treatment::Refuse),
        _ => None,
    }
}

/// Whether a remote room passes on the invitation of a contact (XEP-0045 §7.8.2). A room is believed only about the
/// users of its own server: one at `conference.example.org` about those of `example.org`.
fn is_invitation_of_contact(account: &Account, message: &Stanza) -> bool {
    let inviters = inviters(message);
    let (Some(room), [inviter]) = (&message.from, inviters.as_slice()) else {
        return false;
    };
    let server = room.domain().split_once('.').map(|(_, parent)| parent);
    let is_believed = room.is_bare() && server == Some(inviter.domain()) && server != Some(account.jid.domain());
    is_believed && account.knows(inviter.bare_str())
}

fn refused() -> StanzaError {
    let text = "the recipient takes messages only from contacts; ask to become one";
    StanzaError::with_text(Condition::PolicyViolation, text).of_type(protocol::ErrorType::Cancel)
}

/// Whether a message has something that a client may show although its user has not asked for it. A chat state alone is
/// not worth an error.
pub(crate) fn has_content(message: &Stanza) -> bool {
    message.children.iter().any(|child| match child.ns() {
        ns::CHAT_STATES | ns::STANZA_IDS | ns::DELAY | ns::HEADERS | ns::ADDRESSES => false,
        ns::CLIENT => child.name() != "thread",
        // It would bring the message into the archive.
        ns::HINTS => child.name() == "store",
        _ => !is_requested(child),
    })
}

/// Whether the element is a notification (XEP-0060) or a result from an archive (XEP-0313). Clients ignore those that
/// they have not asked for, and the server does not know which these are.
fn is_requested(child: &Child) -> bool {
    child.is_in(ns::PUBSUB_EVENT) || child.name() == "result" && child.ns().starts_with(ns::MAM_PREFIX)
}
