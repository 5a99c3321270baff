//! Admission to the inbox of a session. A full inbox ends the session, so only trusted senders may fill it.
//!
//! Each class of senders has a part of the inbox, and a sender that floods has a share of that. Messages that can be
//! stored are not refused here. In a crowded inbox they get a row in the log, and so count against the account's quota.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use base::limits::{Bound, Full, Limit, Unit};
use protocol::{Condition, Element, ErrorType, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns};

use crate::{
    AbuseControl, ClusterState, Context, Core, Delivery, DeviceHooks, FilterResult, Forwarder, Router, Sender, Session,
    Tracer, Trust, TrustPolicy, expects_answer, inbox::Part,
};

const REMOTE_STRANGERS: Part = Part { free: 6, max: 12 };
const LOCAL_STRANGERS: Part = Part { free: 12, max: 16 };
/// Answers of strangers whom the client has asked. A flood of other strangers leaves room for them. But whoever was
/// asked once can repeat the answer, so they must leave room for rooms.
const ANSWERS: Part = Part { free: 16, max: 20 };
/// Large, because a room sends the presence of all its occupants at once.
const CONTACTS: Part = Part { free: 24, max: 30 };
/// Messages of any room, and presence of a local one. A client that misses a message leaves the room.
const ROOMS: Part = Part { free: 28, max: 28 };

pub(crate) const INBOX: Limit = Limit {
    name: "sessions_inbox",
    subject: "Stanzas that wait for a client and cannot be stored, such as presence",
    unit: Unit::Count,
    bounds: &[("session", Bound::Property("sessions.inbox_stanzas"))],
    excess: "Remote strangers fill three eighths of it at most, local strangers half, answers of strangers five \
             eighths, rooms seven eighths, and contacts nearly all. The same holds for its 4 MiB. Further stanzas of \
             them are refused, and the session stays.",
};

/// Divides each session's inbox between classes of senders.
pub struct Admission {
    cluster_state: Arc<ClusterState>,
    trust_policy: Arc<TrustPolicy>,
    forwarder: Arc<Forwarder>,
    tracer: Arc<Tracer>,
    device_hooks: Arc<dyn DeviceHooks>,
    abuse_control: Arc<dyn AbuseControl>,
}

impl Admission {
    pub(crate) fn new(core: &Core, device_hooks: &Arc<dyn DeviceHooks>, abuse_control: &Arc<dyn AbuseControl>) -> Self {
        Self {
            cluster_state: core.cluster_state.clone(),
            trust_policy: core.trust_policy.clone(),
            forwarder: core.forwarder.clone(),
            tracer: core.tracer.clone(),
            device_hooks: device_hooks.clone(),
            abuse_control: abuse_control.clone(),
        }
    }

    /// Decides whether a session gets a stanza that has no row in the message log.
    #[must_use]
    pub fn admit(&self, session: &Session, stanza: &Stanza) -> FilterResult {
        let size = stanza.size();
        if session.inbox.is_nearly_empty(size) {
            return FilterResult::Continue;
        }
        let sender = self.trust_policy.sender_of(&session.account, stanza);
        let part = match self.part_of(&sender, stanza) {
            None => return FilterResult::Continue,
            Some(_) if sender.trust.is_stranger() && session.has_asked_for(stanza) => ANSWERS,
            Some(part) => part,
        };
        let Err(full) = session.inbox.admit(part, self.share_of(&sender, stanza), size) else {
            return FilterResult::Continue;
        };
        INBOX.count_refusal();
        self.tracer.trace_session(session, stanza, crate::Step::InboxFull);
        // A contact is refused only when the client is far behind, which need not be the contact's fault. And the client
        // may have asked for an answer.
        let is_answer = matches!(stanza.kind, Kind::Iq(kind) if !kind.is_request());
        if sender.trust.is_stranger() && full == Full::Share && !is_answer {
            self.abuse_control.note_excess(&sender.jid, &INBOX);
        }
        refusal(sender.trust, stanza).map_or(FilterResult::Drop, FilterResult::Refuse)
    }

    /// Like [`Self::admit`], for a stanza that may be a message of a room. A client cannot see that it has missed one. So it
    /// leaves the room, and is told why. It can enter again, and read the room's archive.
    pub(crate) fn admit_or_leave(&self, router: &Arc<Router>, session: &Session, stanza: &Stanza) -> FilterResult {
        if !self.device_hooks.is_wanted(session, stanza) {
            return FilterResult::Drop;
        }
        let decision = self.admit(session, stanza);
        let is_missed = !decision.is_continue()
            && stanza.kind == Kind::Message(MessageType::Groupchat)
            && (stanza.has("body", ns::CLIENT) || stanza.has("subject", ns::CLIENT));
        let Some(room) = stanza.from.as_ref().filter(|_| is_missed) else {
            return decision;
        };
        let is_in_room = |to: &Jid| !to.is_bare() && to.bare_str() == room.bare_str();
        for occupant in session.directed().into_iter().filter(is_in_room) {
            session.remove_directed(&occupant);
            self.forwarder
                .send_to_session(session, removed_from_room(occupant.clone()).to(session.jid.clone()));
            let leaving = Stanza::presence(PresenceType::Unavailable).from(session.jid.clone());
            let router = router.clone();
            self.cluster_state
                .spawn(async move { router.route(leaving.to(occupant)).await });
        }
        decision
    }

    /// Marks a stored message if it is [of a stranger](Delivery::is_of_stranger).
    pub(crate) fn mark_stranger(&self, session: &Session, mut message: Delivery) -> Delivery {
        message.is_of_stranger = message.log_id.is_some()
            && !session.inbox.is_nearly_empty(message.stanza.size())
            && self
                .trust_policy
                .sender_of(&session.account, &message.stanza)
                .trust
                .is_stranger();
        message
    }

    /// Whether a message that can be stored exceeds what is free for its sender in a session's inbox.
    pub(crate) fn is_crowded_for(&self, session: &Session, message: &Stanza, size: usize) -> bool {
        if session.inbox.is_nearly_empty(size) {
            return false;
        }
        let sender = self.trust_policy.sender_of(&session.account, message);
        let part = self.part_of(&sender, message).unwrap_or(CONTACTS);
        session.inbox.is_crowded(part, size)
    }

    /// The part of an inbox for a stanza; `None` if it may take all.
    fn part_of(&self, sender: &Sender<'_>, stanza: &Stanza) -> Option<Part> {
        match sender.trust {
            Trust::Trusted => None,
            Trust::Contact if self.trust_policy.is_relay(&sender.jid) => (!is_own_presence(stanza)).then_some(ROOMS),
            Trust::Contact if stanza.kind == Kind::Message(MessageType::Groupchat) => Some(ROOMS),
            Trust::Contact => Some(CONTACTS),
            Trust::LocalStranger => Some(LOCAL_STRANGERS),
            Trust::RemoteStranger => Some(REMOTE_STRANGERS),
        }
    }

    /// Key of the share that a stanza is counted for.
    fn share_of(&self, sender: &Sender<'_>, stanza: &Stanza) -> u64 {
        let mut hasher = DefaultHasher::new();
        match sender.trust {
            Trust::RemoteStranger => self.trust_policy.origin(&sender.jid).hash(&mut hasher),
            _ => (sender.jid.bare_str(), is_own_presence(stanza)).hash(&mut hasher),
        }
        hasher.finish()
    }
}

/// Whether a room tells an occupant about themselves (XEP-0045 §7.2.2). Without that, a client does not know whether it
/// is in the room.
fn is_own_presence(stanza: &Stanza) -> bool {
    let is_presence = matches!(stanza.kind, Kind::Presence(_));
    let x = stanza.find("x", ns::MUC_USER).filter(|_| is_presence);
    x.is_some_and(|x| {
        x.to_element()
            .elements()
            .any(|status| status.get("code") == Some("110"))
    })
}

/// Tells a client that it is no longer this occupant of a room, for a technical reason (XEP-0045 §15.6).
pub fn removed_from_room(occupant: Jid) -> Stanza {
    let item = Element::new("item", ns::MUC_USER)
        .attr("affiliation", "none")
        .attr("role", "none");
    let statuses = ["110", "333"].map(|code| Element::new("status", ns::MUC_USER).attr("code", code));
    let x = Element::new("x", ns::MUC_USER).child(item).children_from(statuses);
    Stanza::presence(PresenceType::Unavailable).from(occupant).child(&x)
}

/// The error for the sender of a refused stanza, if it gets one.
fn refusal(trust: Trust, stanza: &Stanza) -> Option<StanzaError> {
    match stanza.kind {
        // A room may take an error for a sign that the occupant is gone.
        Kind::Message(MessageType::Groupchat) | Kind::Presence(_) => None,
        // As for an account that is offline: a stranger must not learn that it is not.
        Kind::Message(_) if trust.is_stranger() => {
            let has_text = expects_answer(stanza) && stanza.has("body", ns::CLIENT);
            has_text.then(|| match stanza.has("x", ns::MUC_USER) {
                true => Condition::ResourceConstraint.into(),
                false => Condition::ServiceUnavailable.into(),
            })
        }
        Kind::Message(_) | Kind::Iq(_) => expects_answer(stanza).then(|| {
            let text = "too many stanzas wait for the recipient; try again later";
            StanzaError::with_text(Condition::ResourceConstraint, text).of_type(ErrorType::Wait)
        }),
    }
}

impl Context {
    /// Decides whether a session gets a stanza of somebody else: [`Admission::admit`].
    #[must_use]
    pub fn admit(&self, session: &Session, stanza: &Stanza) -> FilterResult {
        self.router.admission.admit(session, stanza)
    }
}
