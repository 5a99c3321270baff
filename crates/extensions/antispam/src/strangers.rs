//! The policy of a host or an account for strangers: their messages are delivered, held or refused. `held` stores and
//! releases the held ones.
//!
//! Contact requests always arrive, or nobody could become a contact. Their text is treated like a message.

use std::sync::Arc;

use protocol::{Child, Condition, Element, IqType, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns};
use router::{
    Account, Content, ContentBarrier, Core, Flow, Hosts, Router, Trust, TrustPolicy, Verdict, add_delay, inviters,
    is_solicited, should_store, without_error_content,
};
use storage::{Storage, StrangerPolicy};

use crate::{Quarantine, Senders};

/// Treatment of a message that is not delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Treatment {
    Hold,
    Refuse,
}

/// What a stranger policy does with a message.
enum Judgement {
    Deliver,
    /// An error is delivered with nothing but its condition.
    StripError,
    Drop,
    /// Holds or refuses the message from this author.
    Withhold(Treatment, Jid),
}

/// Enforces each recipient's stranger policy.
pub struct Strangers {
    storage: Storage,
    hosts: Arc<Hosts>,
    trust_policy: Arc<TrustPolicy>,
    senders: Arc<Senders>,
    quarantine: Arc<Quarantine>,
}

impl Strangers {
    pub(crate) fn new(core: &Core, senders: &Arc<Senders>, quarantine: &Arc<Quarantine>) -> Self {
        Self {
            storage: core.storage.clone(),
            hosts: core.hosts.clone(),
            trust_policy: core.trust_policy.clone(),
            senders: senders.clone(),
            quarantine: quarantine.clone(),
        }
    }

    /// Stage: applies the recipient's policy to a message. An account that does not exist has the policy of its host,
    /// so that the sender does not notice.
    pub fn screen_message<'a>(&'a self, router: &'a Arc<Router>, flow: &'a mut Flow<'_>) -> Verdict<'a> {
        let Some(to) = flow.addressee() else {
            return Verdict::Continue;
        };
        if let Some(id) = flow.held_id {
            // The filters would have removed the time from a remote sender's message.
            let sent_at = self.storage.clock().time_of(id);
            let host = to.to_domain();
            add_delay(&mut flow.stanza, host, sent_at, Some("Held"));
            return Verdict::Continue;
        }
        let policy = self.stranger_policy(flow.recipient.as_ref(), to);
        // A stanza with hops has passed this on another node.
        if policy == StrangerPolicy::Deliver || flow.hops > 0 {
            return Verdict::Continue;
        }
        match self.judge_message(policy, flow, flow.recipient.as_ref()) {
            Judgement::Deliver => Verdict::Continue,
            Judgement::StripError => {
                if let Some(error) = without_error_content(&flow.stanza) {
                    flow.stanza = error;
                }
                Verdict::Continue
            }
            Judgement::Drop => Verdict::Stop,
            Judgement::Withhold(treatment, author) => Verdict::wait(async move {
                self.withhold(router, treatment, flow.recipient.as_ref(), &author, flow.stanza.clone())
                    .await?;
                Ok(false)
            }),
        }
    }

    fn judge_message(&self, policy: StrangerPolicy, flow: &Flow<'_>, account: Option<&Arc<Account>>) -> Judgement {
        let message = &flow.stanza;
        let view = self.trust_policy.view(message);
        let Some(author) = view.author() else {
            return Judgement::Deliver;
        };
        if view.wrappers().next().is_some() && self.trust_policy.is_generated(flow) {
            // The user did not ask for a notification that somebody else caused, as by subscribing the user to a node.
            return match account.zip(flow.initiator()) {
                Some((account, cause)) if treatment(policy, self.trust_policy.trust(account, cause)).is_some() => {
                    Judgement::Drop
                }
                _ => Judgement::Deliver,
            };
        }

        let trust = account.map_or_else(
            || self.trust_policy.trust_of_server(author),
            |it| self.trust_policy.sender_of(it, message).trust,
        );
        let Some(treatment) = treatment(policy, trust) else {
            return Judgement::Deliver;
        };
        // What a local room or pubsub service says itself is no text of a stranger.
        let is_of_service = author.is_bare() && self.trust_policy.is_relay(author);
        let is_wanted = account.is_some_and(|it| is_invitation_of_contact(it, message) || is_solicited(it, &view));
        if is_of_service || is_wanted {
            return Judgement::Deliver;
        }
        if message.kind.is_error() {
            return match self.trust_policy.is_generated(flow) {
                true => Judgement::Deliver,
                false => Judgement::StripError,
            };
        }
        // A chat state is not worth an error.
        if !view.counts_for(ContentBarrier::StrangerPolicy) {
            return Judgement::Drop;
        }
        if !view.is_notification() {
            return Judgement::Withhold(treatment, author.clone());
        }
        // OMEMO in a group needs the device lists of members who are not contacts.
        match view.content() == Content::Metadata && flow.initiator().is_none() {
            true => Judgement::Deliver,
            false => Judgement::Drop,
        }
    }

    /// Stage: applies the recipient's policy to available, unavailable and error presence. That of a stranger keeps
    /// only its capabilities (XEP-0115), which a call needs, or its error condition.
    pub fn screen_presence<'a>(&'a self, _router: &'a Arc<Router>, flow: &'a mut Flow<'_>) -> Verdict<'a> {
        let Some(account) = &flow.recipient else {
            return Verdict::Continue;
        };
        let presence = &mut flow.stanza;
        let policy = self.stranger_policy(Some(account), &account.jid);
        let is_screened = policy != StrangerPolicy::Deliver
            && treatment(policy, self.trust_policy.sender_of(account, presence).trust).is_some();
        if is_screened {
            match without_error_content(presence) {
                Some(error) => *presence = error,
                None => presence.children.retain(|child| child.is_in(ns::CAPS)),
            }
        }
        Verdict::Continue
    }

    /// Stage: applies the recipient's policy to a subscription stanza. That of a stranger goes on without its contents.
    pub fn screen_subscription<'a>(&'a self, router: &'a Arc<Router>, flow: &'a mut Flow<'_>) -> Verdict<'a> {
        let Some(to) = &flow.stanza.to else {
            return Verdict::Continue;
        };
        let account = flow.recipient.as_ref();
        let policy = self.stranger_policy(account, to);
        let from = flow.stanza.from.as_ref().filter(|_| policy != StrangerPolicy::Deliver);
        let Some(from) = from.map(Jid::to_bare) else {
            return Verdict::Continue;
        };
        let trust = account.map_or_else(
            || self.trust_policy.trust_of_server(&from),
            |account| self.trust_policy.trust(account, &from),
        );
        let Some(treatment) = treatment(policy, trust) else {
            return Verdict::Continue;
        };
        let text = flow.stanza.find("status", ns::CLIENT).map(Child::text);
        // XEP-0379: the token of the user's own invitation still works. It is written anew, without other contents.
        let token = protocol::xep::pre_auth::token(&flow.stanza);
        let token = token.map(|token| Element::new("preauth", ns::PRE_AUTH).attr("token", token));
        flow.stanza.children = token.iter().map(Child::from_element).collect();
        let Some(text) = text.filter(|_| flow.stanza.kind == Kind::Presence(PresenceType::Subscribe)) else {
            return Verdict::Continue;
        };
        let message = Stanza::message(MessageType::Chat).from(from.clone()).to(to.to_bare());
        let message = message.child(&Element::new("body", ns::CLIENT).text(text));
        let effects = &mut flow.effects;
        Verdict::wait(async move {
            if let Err(error) = self.withhold(router, treatment, account, &from, message.clone()).await {
                let why = error.text.as_deref().unwrap_or_default();
                let text = format!("your contact request was passed on without its text: {why}");
                effects.extend(message.bounce(&StanzaError::with_text(error.condition, text)));
            }
            Ok(true)
        })
    }

    /// Stage: counts a client's stanza to a remote stranger, and notes whether it may release held messages.
    pub fn watch_sent<'a>(&'a self, _router: &'a Arc<Router>, flow: &'a mut Flow<'_>) -> Verdict<'a> {
        flow.may_add_contact = self.note_outgoing(flow);
        Verdict::Continue
    }

    /// Counts the stanza of a client if it is for a remote stranger. Returns whether it may make a contact of somebody
    /// whose messages are held. Call it before the recipient is noted as a contact.
    fn note_outgoing(&self, flow: &Flow<'_>) -> bool {
        let Some(account) = flow.sender.map(|sender| &sender.account) else {
            return false;
        };
        let to = match (flow.stanza.kind, &flow.stanza.to) {
            (Kind::Iq(IqType::Set), _) => {
                return flow.stanza.has("query", ns::ROSTER) && self.quarantine.may_have_held(account);
            }
            (Kind::Message(MessageType::Chat | MessageType::Normal | MessageType::Headline), Some(to))
            | (Kind::Presence(PresenceType::Subscribe | PresenceType::Subscribed), Some(to)) => to,
            _ => return false,
        };
        let may_have_held = self.quarantine.may_have_held(account);
        if !may_have_held && to.domain() == account.jid.domain() || account.knows(to.bare_str()) {
            return false;
        }
        let trust = self.trust_policy.trust(account, to);
        // Stanzas for local accounts are counted when they are received.
        if trust == Trust::RemoteStranger && !self.hosts.contains(to.domain()) {
            self.senders.count_for_stranger(&account.jid, &flow.stanza);
        }
        may_have_held && trust.is_stranger()
    }

    fn stranger_policy(&self, account: Option<&Arc<Account>>, to: &Jid) -> StrangerPolicy {
        let own = account.and_then(|account| account.loaded()?.strangers());
        own.unwrap_or_else(|| self.hosts.strangers(to.domain()))
    }

    /// Holds a message, or returns the error that refuses it.
    async fn withhold(
        &self,
        router: &Arc<Router>,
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
        let can_hold = should_store(&message) && !self.trust_policy.is_relay(author);
        match account {
            _ if treatment == Treatment::Refuse || !can_hold => Err(refused()),
            Some(account) if account.is_anonymous => Err(refused()),
            Some(account) => self.quarantine.hold(router, account, author, &message).await,
            None => (message.to.as_ref()).map_or(Ok(()), |to| self.quarantine.hold_for_nobody(to, author, &message)),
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
