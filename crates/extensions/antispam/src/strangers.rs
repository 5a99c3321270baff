//! Stranger policies, which decide what happens to a message whose sender is not one of the recipient's contacts: it is
//! delivered, held for review or rejected. Each host has a policy, which an account can override. The `held` module
//! stores and releases held messages.
//!
//! Contact requests are always delivered, since a stranger could otherwise never become a contact. Any text they carry
//! is treated as a message.

use std::sync::Arc;

use protocol::{Child, Condition, Element, IqType, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns};
use router::{
    Account, Content, ContentBarrier, Core, Hosts, Router, RoutingState, Trust, TrustPolicy, Verdict, add_delay,
    inviters, is_solicited, should_store, without_error_content,
};
use storage::{Storage, StrangerPolicy};

use crate::{Quarantine, SenderStats};

/// How to handle a message that is withheld from its recipient.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WithholdAction {
    Hold,
    Reject,
}

/// The outcome of applying a stranger policy to a message.
enum Decision {
    Deliver,
    /// Deliver an error stripped down to its condition.
    StripError,
    Drop,
    /// Hold or reject the message from the given author.
    Withhold(WithholdAction, Jid),
}

/// Enforces each recipient's stranger policy.
pub struct StrangerFilter {
    storage: Storage,
    hosts: Arc<Hosts>,
    trust_policy: Arc<TrustPolicy>,
    senders: Arc<SenderStats>,
    quarantine: Arc<Quarantine>,
}

impl StrangerFilter {
    pub(crate) fn new(core: &Core, senders: &Arc<SenderStats>, quarantine: &Arc<Quarantine>) -> Self {
        Self {
            storage: core.storage.clone(),
            hosts: core.hosts.clone(),
            trust_policy: core.trust_policy.clone(),
            senders: senders.clone(),
            quarantine: quarantine.clone(),
        }
    }

    /// Routing stage that applies the recipient's policy to a message. Nonexistent accounts use their host's policy, so
    /// senders cannot distinguish them from real ones.
    pub fn screen_message<'a>(&'a self, router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        let Some(to) = flow.addressee() else {
            return Verdict::Continue;
        };
        if let Some(id) = flow.held_id {
            // This is a held message being released. Its `<delay/>` is added here because earlier filters would have
            // stripped it from a remote sender's message.
            let sent_at = self.storage.clock().id_to_time(id);
            let host = to.to_domain();
            add_delay(&mut flow.stanza, host, sent_at, Some("Held"));
            return Verdict::Continue;
        }
        let policy = self.stranger_policy(flow.recipient.as_ref(), to);
        // A forwarded stanza has already been screened on another node.
        if policy == StrangerPolicy::Deliver || flow.hops > 0 {
            return Verdict::Continue;
        }
        match self.evaluate_message(policy, flow, flow.recipient.as_ref()) {
            Decision::Deliver => Verdict::Continue,
            Decision::StripError => {
                if let Some(error) = without_error_content(&flow.stanza) {
                    flow.stanza = error;
                }
                Verdict::Continue
            }
            Decision::Drop => Verdict::Stop,
            Decision::Withhold(action, author) => Verdict::wait(async move {
                self.withhold(router, action, flow.recipient.as_ref(), &author, flow.stanza.clone())
                    .await?;
                Ok(false)
            }),
        }
    }

    fn evaluate_message(
        &self,
        policy: StrangerPolicy,
        flow: &RoutingState<'_>,
        account: Option<&Arc<Account>>,
    ) -> Decision {
        let message = &flow.stanza;
        let view = self.trust_policy.view(message);
        let Some(author) = view.author() else {
            return Decision::Deliver;
        };
        if view.wrappers().next().is_some() && self.trust_policy.is_server_generated(flow) {
            // This server wrapped the content itself, for example in a PubSub notification. Deliver it unless a
            // stranger triggered it, for example by subscribing the user to a PubSub node.
            return match account.zip(flow.initiator()) {
                Some((account, initiator))
                    if withhold_action(policy, self.trust_policy.trust(account, initiator)).is_some() =>
                {
                    Decision::Drop
                }
                _ => Decision::Deliver,
            };
        }

        let trust = account.map_or_else(
            || self.trust_policy.trust_for_server(author),
            |recipient| self.trust_policy.effective_sender(recipient, message).trust,
        );
        let Some(action) = withhold_action(policy, trust) else {
            return Decision::Deliver;
        };
        // Messages that a local room or PubSub service originates contain no text from a stranger.
        let is_from_service = author.is_bare() && self.trust_policy.is_relay(author);
        let is_wanted = account
            .is_some_and(|recipient| is_invitation_from_contact(recipient, message) || is_solicited(recipient, &view));
        if is_from_service || is_wanted {
            return Decision::Deliver;
        }
        if message.kind.is_error() {
            return match self.trust_policy.is_server_generated(flow) {
                true => Decision::Deliver,
                false => Decision::StripError,
            };
        }
        // Silently drop messages without real content, such as chat states. They are not worth holding or bouncing.
        if !view.meets_threshold(ContentBarrier::StrangerPolicy) {
            return Decision::Drop;
        }
        if !view.is_notification() {
            return Decision::Withhold(action, author.clone());
        }
        // Let metadata-only PubSub notifications through, because OMEMO group chats need the device lists of members
        // who are not contacts.
        match view.content() == Content::Metadata && flow.initiator().is_none() {
            true => Decision::Deliver,
            false => Decision::Drop,
        }
    }

    /// Routing stage that applies the recipient's policy to available, unavailable and error presence. A stranger's
    /// presence is stripped down to its error condition or its entity capabilities (XEP-0115), which clients need for
    /// audio and video calls.
    pub fn screen_presence<'a>(&'a self, _router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        let Some(account) = &flow.recipient else {
            return Verdict::Continue;
        };
        let presence = &mut flow.stanza;
        let policy = self.stranger_policy(Some(account), &account.jid);
        let is_screened = policy != StrangerPolicy::Deliver
            && withhold_action(policy, self.trust_policy.effective_sender(account, presence).trust).is_some();
        if is_screened {
            match without_error_content(presence) {
                Some(error) => *presence = error,
                None => presence.children.retain(|child| child.is_in(ns::CAPS)),
            }
        }
        Verdict::Continue
    }

    /// Routing stage that applies the recipient's policy to a subscription stanza. A stranger's stanza is delivered
    /// without its payload, and the text of a contact request is held or rejected as a separate message.
    pub fn screen_subscription<'a>(&'a self, router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        let Some(to) = &flow.stanza.to else {
            return Verdict::Continue;
        };
        let account = flow.recipient.as_ref();
        let policy = self.stranger_policy(account, to);
        if policy == StrangerPolicy::Deliver {
            return Verdict::Continue;
        }
        let Some(from) = flow.stanza.from.as_ref().map(Jid::to_bare) else {
            return Verdict::Continue;
        };
        let trust = account.map_or_else(
            || self.trust_policy.trust_for_server(&from),
            |account| self.trust_policy.trust(account, &from),
        );
        let Some(action) = withhold_action(policy, trust) else {
            return Verdict::Continue;
        };

        let text = flow.stanza.find("status", ns::CLIENT).map(Child::text);
        // XEP-0379: keep the token from the user's own invitation, but rebuild the element so it carries nothing else.
        let token = protocol::xep::pre_auth::token(&flow.stanza);
        let token = token.map(|token| Element::new("preauth", ns::PRE_AUTH).attr("token", token));
        flow.stanza.children = token.iter().map(Child::from_element).collect();
        if flow.stanza.kind != Kind::Presence(PresenceType::Subscribe) {
            return Verdict::Continue;
        }
        let Some(text) = text else {
            return Verdict::Continue;
        };

        let message = Stanza::message(MessageType::Chat).from(from.clone()).to(to.to_bare());
        let message = message.child(&Element::new("body", ns::CLIENT).text(text));
        let follow_ups = &mut flow.follow_ups;
        Verdict::wait(async move {
            if let Err(error) = self.withhold(router, action, account, &from, message.clone()).await {
                let reason = error.text.as_deref().unwrap_or_default();
                let text = format!("your contact request was delivered without its text: {reason}");
                follow_ups.extend(message.bounce(&StanzaError::with_text(error.condition, text)));
            }
            Ok(true)
        })
    }

    /// Routing stage for stanzas sent by local clients. Updates the sender statistics, and flags a stanza that may add
    /// a contact so that a later stage can release that contact's held messages.
    pub fn track_outgoing<'a>(&'a self, _router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        flow.may_add_contact = self.record_outgoing(flow);
        Verdict::Continue
    }

    /// Counts a client's stanza if it is addressed to a remote stranger. Returns whether it may turn a sender of held
    /// messages into a contact.
    ///
    /// Must be called before the recipient is recorded as a contact.
    fn record_outgoing(&self, flow: &RoutingState<'_>) -> bool {
        let Some(account) = flow.sender_session.map(|sender| &sender.account) else {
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
        if !may_have_held && to.domain() == account.jid.domain() || account.has_contact(to.bare_str()) {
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
        let account_policy = account.and_then(|account| account.loaded_profile()?.stranger_policy());
        account_policy.unwrap_or_else(|| self.hosts.stranger_policy(to.domain()))
    }

    /// Holds a message, or returns the error to reject it with.
    async fn withhold(
        &self,
        router: &Arc<Router>,
        action: WithholdAction,
        account: Option<&Arc<Account>>,
        author: &Jid,
        mut message: Stanza,
    ) -> Result<(), StanzaError> {
        // By the time the message is released, the user may be offline or have different sessions.
        message.to = message.to.as_ref().map(Jid::to_bare);
        if message.kind == Kind::Message(MessageType::Headline) {
            message.kind = Kind::Message(MessageType::Normal);
        }
        // Never hold a MUC private message, because the nickname may soon belong to someone else.
        let can_hold = should_store(&message) && !self.trust_policy.is_relay(author);
        match account {
            _ if action == WithholdAction::Reject || !can_hold => Err(contacts_only_error()),
            Some(account) if account.is_anonymous => Err(contacts_only_error()),
            Some(account) => self.quarantine.hold(router, account, author, &message).await,
            None => (message.to.as_ref()).map_or(Ok(()), |to| {
                self.quarantine.hold_for_nonexistent_account(to, author, &message)
            }),
        }
    }
}

/// Returns how `policy` withholds a message from a sender with this trust level, or `None` if it is delivered.
fn withhold_action(policy: StrangerPolicy, trust: Trust) -> Option<WithholdAction> {
    use StrangerPolicy::{Hold, HoldRemote, Reject, RejectRemote};
    match (policy, trust) {
        (Hold | HoldRemote, Trust::RemoteStranger) | (Hold, Trust::LocalStranger) => Some(WithholdAction::Hold),
        (Reject | RejectRemote, Trust::RemoteStranger) | (Reject, Trust::LocalStranger) => Some(WithholdAction::Reject),
        _ => None,
    }
}

/// Returns whether a remote room is relaying an invitation from a contact (XEP-0045 §7.8.2).
///
/// A room can only vouch for users on its own server: `conference.example.org` for `example.org`, for example.
fn is_invitation_from_contact(account: &Account, message: &Stanza) -> bool {
    let inviters = inviters(message);
    let (Some(room), [inviter]) = (&message.from, inviters.as_slice()) else {
        return false;
    };
    let server = room.domain().split_once('.').map(|(_, parent)| parent);
    let can_vouch = room.is_bare() && server == Some(inviter.domain()) && server != Some(account.jid.domain());
    can_vouch && account.has_contact(inviter.bare_str())
}

fn contacts_only_error() -> StanzaError {
    let text = "the recipient only accepts messages from contacts; send a contact request first";
    StanzaError::with_text(Condition::PolicyViolation, text).with_type(protocol::ErrorType::Cancel)
}
