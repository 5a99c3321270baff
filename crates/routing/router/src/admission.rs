//! Admission control for session inboxes, the queues of stanzas waiting to be sent to each client.
//!
//! A full inbox closes its session, so an untrusted sender must not be able to fill one. Senders are therefore divided
//! into classes, such as contacts and strangers (senders who are not contacts). Each class has a `ClassLimit` with two
//! fill levels, measured in 32nds of the inbox. Above the soft level, each sender in the class is limited to a small
//! quota. Above the hard level, the whole class is rejected.
//!
//! Messages that can be stored are never rejected here. If the inbox is congested, they are written to the message log
//! instead, where they count against the account's storage quota.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use base::limits::{Bound, BudgetExceeded, Limit, Unit};
use protocol::{Condition, Element, ErrorType, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns};

use crate::{
    AbuseControl, ClusterState, Context, Core, Delivery, DeviceHooks, FilterResult, Forwarder, Router, Sender, Session,
    Tracer, Trust, TrustPolicy, expects_response, inbox::ClassLimit, message_rules::is_transient,
};

const REMOTE_STRANGERS: ClassLimit = ClassLimit { soft: 6, hard: 12 };
const LOCAL_STRANGERS: ClassLimit = ClassLimit { soft: 12, hard: 16 };
/// Limit for responses from strangers to the client's own requests. It is higher than the stranger limits, so that a
/// flood cannot crowd these responses out. It is lower than the room limit, because a stranger who was queried once
/// could keep sending responses.
const RESPONSES: ClassLimit = ClassLimit { soft: 16, hard: 20 };
/// Limit for contacts. It is generous because a remote room that the user has joined counts as a contact, and sends the
/// presence of all its occupants in one burst.
const CONTACTS: ClassLimit = ClassLimit { soft: 24, hard: 30 };
/// Limit for messages from any room and for presence from local rooms. A client that misses either is removed from the
/// room.
const ROOMS: ClassLimit = ClassLimit { soft: 28, hard: 28 };
/// Limit for the response to an archive query that has lost a result. The inbox replaces it with a small error, which
/// has to get through the congestion that caused the loss.
const FAILED_QUERIES: ClassLimit = ClassLimit { soft: 31, hard: 31 };

pub(crate) const INBOX_LIMIT: Limit = Limit {
    name: "sessions_inbox",
    subject: "Stanzas queued for a client that cannot be stored, such as presence",
    unit: Unit::Count,
    bounds: &[("session", Bound::Property("sessions.inbox_stanzas"))],
    when_exceeded: "Remote strangers can fill at most three eighths of the inbox, local strangers half, responses from \
         strangers five eighths, rooms seven eighths, and contacts nearly all. The same fractions apply to its 4 \
         MiB size limit. Further stanzas from these senders are rejected, and the session stays open.",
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

    /// Decides whether a stanza may be queued in the inbox of `session`. This applies to stanzas that are not stored in
    /// the message log.
    #[must_use]
    pub fn admit(&self, session: &Session, stanza: &Stanza) -> FilterResult {
        let size = stanza.size();
        if session.inbox.is_nearly_empty(size) {
            return FilterResult::Continue;
        }

        let sender = self.trust_policy.effective_sender(&session.account, stanza);
        let limit = match self.class_limit(&sender, stanza) {
            None => return FilterResult::Continue,
            Some(_) if session.inbox.ends_failed_query(stanza) => FAILED_QUERIES,
            Some(_) if sender.trust.is_stranger() && session.is_solicited_response(stanza) => RESPONSES,
            Some(limit) => limit,
        };
        let Err(exceeded) = session.inbox.admit(limit, self.quota_key(&sender, stanza), size) else {
            return FilterResult::Continue;
        };

        INBOX_LIMIT.count_rejection();
        self.tracer.trace_session(session, stanza, crate::Step::InboxFull);
        // Report the sender as a possible abuser only if it is a stranger who exceeded its own quota. Responses are
        // exempt because the client may have requested them. Contacts are exempt because they are only rejected when
        // the client is far behind, which need not be their fault.
        let is_response = matches!(stanza.kind, Kind::Iq(kind) if !kind.is_request());
        if sender.trust.is_stranger() && exceeded == BudgetExceeded::Quota && !is_response {
            self.abuse_control.record_limit_hit(&sender.jid, &INBOX_LIMIT);
        }
        rejection_error(sender.trust, stanza).map_or(FilterResult::Drop, FilterResult::Reject)
    }

    /// Like [`Self::admit`], but removes the client from the room if a groupchat message is dropped.
    ///
    /// Otherwise, the client would never learn that it has missed a message. The removal notice lets it rejoin and
    /// catch up from the room's archive. Until it rejoins, it gets no newer message from that room, because its catch-up
    /// would start there.
    pub(crate) fn admit_or_leave_room(&self, router: &Arc<Router>, session: &Session, stanza: &Stanza) -> FilterResult {
        if !self.device_hooks.should_deliver(session, stanza) {
            return FilterResult::Drop;
        }
        let (Kind::Message(MessageType::Groupchat), Some(room)) = (stanza.kind, &stanza.from) else {
            return self.admit(session, stanza);
        };
        if session.is_removed_from(room) {
            return FilterResult::Drop;
        }
        let decision = self.admit(session, stanza);
        if decision.is_continue() || is_transient(stanza) {
            return decision;
        }

        let is_in_room = |to: &Jid| !to.is_bare() && to.bare_str() == room.bare_str();
        for occupant in session.directed_recipients().into_iter().filter(is_in_room) {
            session.remove_from_room(&occupant);
            self.forwarder
                .send_to_session(session, room_removal_presence(occupant.clone()).to(session.jid.clone()));
            let leave_presence = Stanza::presence(PresenceType::Unavailable).from(session.jid.clone());
            let router = router.clone();
            self.cluster_state
                .spawn(async move { router.route(leave_presence.to(occupant)).await });
        }
        decision
    }

    /// Returns whether a carbon may be queued. `is_stored` means that the original is in the message log.
    ///
    /// Dropping such a carbon would leave a gap in the session's messages, so it may fill the inbox and close the
    /// session instead. A stranger must not be able to do that.
    pub(crate) fn admits_carbon(&self, session: &Session, carbon: &Stanza, is_stored: bool) -> bool {
        let is_known = || {
            let sender = self.trust_policy.effective_sender(&session.account, carbon);
            !sender.trust.is_stranger()
        };
        session.inbox.is_nearly_empty(carbon.size())
            || is_stored && is_known()
            || self.admit(session, carbon).is_continue()
    }

    /// Flags a stored message as [from a stranger](Delivery::is_from_stranger), unless the inbox is nearly empty.
    pub(crate) fn mark_stranger(&self, session: &Session, mut message: Delivery) -> Delivery {
        message.is_from_stranger = message.log_id.is_some()
            && !session.inbox.is_nearly_empty(message.stanza.size())
            && self
                .trust_policy
                .effective_sender(&session.account, &message.stanza)
                .trust
                .is_stranger();
        message
    }

    /// Returns whether a storable message would push the session's inbox past the soft limit for its sender's class.
    pub(crate) fn is_congested_for(&self, session: &Session, message: &Stanza, size: usize) -> bool {
        if session.inbox.is_nearly_empty(size) {
            return false;
        }
        let sender = self.trust_policy.effective_sender(&session.account, message);
        let limit = self.class_limit(&sender, message).unwrap_or(CONTACTS);
        session.inbox.is_congested(limit, size)
    }

    /// Returns the inbox limits that apply to a stanza, or `None` if it may use the whole inbox.
    fn class_limit(&self, sender: &Sender<'_>, stanza: &Stanza) -> Option<ClassLimit> {
        match sender.trust {
            Trust::Trusted => None,
            Trust::Contact if self.trust_policy.is_relay(&sender.jid) => (!is_self_presence(stanza)).then_some(ROOMS),
            Trust::Contact if stanza.kind == Kind::Message(MessageType::Groupchat) => Some(ROOMS),
            Trust::Contact => Some(CONTACTS),
            Trust::LocalStranger => Some(LOCAL_STRANGERS),
            Trust::RemoteStranger => Some(REMOTE_STRANGERS),
        }
    }

    /// Returns the key of the per-sender quota that a stanza is charged to.
    fn quota_key(&self, sender: &Sender<'_>, stanza: &Stanza) -> u64 {
        let mut hasher = DefaultHasher::new();
        match sender.trust {
            Trust::RemoteStranger => self.trust_policy.origin(&sender.jid).hash(&mut hasher),
            _ => (sender.jid.bare_str(), is_self_presence(stanza)).hash(&mut hasher),
        }
        hasher.finish()
    }
}

/// Returns whether the stanza is a MUC self-presence (XEP-0045 §7.2.2), which a client needs in order to know whether
/// it is in the room.
#[must_use]
pub fn is_self_presence(stanza: &Stanza) -> bool {
    if !matches!(stanza.kind, Kind::Presence(_)) {
        return false;
    }
    let x = stanza.find("x", ns::MUC_USER);
    x.is_some_and(|x| {
        x.to_element()
            .elements()
            .any(|status| status.get("code") == Some("110"))
    })
}

/// Builds the presence that notifies `occupant` of its removal from a room for technical reasons (XEP-0045 §15.6).
pub fn room_removal_presence(occupant: Jid) -> Stanza {
    let item = Element::new("item", ns::MUC_USER)
        .attr("affiliation", "none")
        .attr("role", "none");
    let statuses = ["110", "333"].map(|code| Element::new("status", ns::MUC_USER).attr("code", code));
    let x = Element::new("x", ns::MUC_USER).child(item).children_from(statuses);
    Stanza::presence(PresenceType::Unavailable).from(occupant).child(&x)
}

/// Returns the error to bounce a rejected stanza with, or `None` to drop it silently.
fn rejection_error(trust: Trust, stanza: &Stanza) -> Option<StanzaError> {
    match stanza.kind {
        // A room may treat an error as a sign that the occupant has left.
        Kind::Message(MessageType::Groupchat) | Kind::Presence(_) => None,
        // Respond as if the account were offline, so that its presence does not leak to a stranger.
        Kind::Message(_) if trust.is_stranger() => {
            let has_text = expects_response(stanza) && stanza.has("body", ns::CLIENT);
            has_text.then(|| match stanza.has("x", ns::MUC_USER) {
                true => Condition::ResourceConstraint.into(),
                false => Condition::ServiceUnavailable.into(),
            })
        }
        Kind::Message(_) | Kind::Iq(_) => expects_response(stanza).then(|| {
            let text = "too many stanzas are queued for the recipient; try again later";
            StanzaError::with_text(Condition::ResourceConstraint, text).with_type(ErrorType::Wait)
        }),
    }
}

impl Context {
    /// Decides whether to queue a stanza from another entity for `session`. See [`Admission::admit`].
    #[must_use]
    pub fn admit(&self, session: &Session, stanza: &Stanza) -> FilterResult {
        self.router.admission.admit(session, stanza)
    }
}
