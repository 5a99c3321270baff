//! Backpressure for local senders, whose excess traffic is delayed instead of rejected. Bots and bridges rarely retry.
//!
//! **Invariant:** a stanza from a [throttled sender](is_throttled) waits for the rate limits on the sender's node, before
//! it enters any of the room's queues. The room does not charge these limits again.
//!
//! The wait happens in the task that routes the sender's stanzas, so it keeps them in order, withholds their acks, and
//! delays nobody else. That task's queue is bounded, and reading from the sender's connection pauses when it is full.
//!
//! A closed session must end promptly, so it cannot wait. Its backlog overdraws the account's own limits by up to a
//! minute, which the next session pays off, and the rest is rejected. Reconnecting therefore never raises the rate. A new
//! login closes a throttled session only if its client can resume, and so knows which stanzas were not handled.
//!
//! Remote servers multiplex many senders onto one stream, so the room still rejects their excess.

use std::{collections::HashMap, sync::Arc, time::Duration};

use base::limits::MAX_THROTTLE_DELAY;
use parking_lot::Mutex;
use protocol::{
    Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns,
    xep::muc::{Affiliation, Role},
};
use router::{Context, RoutingState, Session, Trust};
use tokio::time::{Instant, sleep_until};

use crate::{
    rate_limits::{Costs, Traffic, TrafficClass, rate_limit_error},
    request::{MessageRequest, Request},
    service::Shared,
    trust_level::{TrustLevel, is_limited_by_domain},
    wire::{SessionRecord, Update},
};

/// Interval at which a waiting stanza checks whether its session or its node is closing.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum delay for a stanza that an API client sends on an account's behalf. Its concurrent requests have no stream
/// that could be paused.
const MAX_API_DELAY: Duration = Duration::from_secs(10);

/// Returns whether `sender` is a local account or a component. Guests are treated like remote users.
pub(crate) fn is_throttled(cx: &Context, sender: &Jid) -> bool {
    match cx.hosts().contains(sender.domain()) {
        true => sender.local().is_some() && !is_limited_by_domain(cx, sender),
        false => cx.trust_policy().is_component(sender),
    }
}

/// Waits until the rate limits allow a stanza for `room`. Returns `false` if the stanza must be dropped, because its
/// client has resumed the stream in the meantime and will resend it.
///
/// # Errors
/// Returns `resource-constraint` if the sender cannot wait.
pub(crate) async fn wait_for_turn(
    cx: &Context,
    shared: &Shared,
    room: &Jid,
    flow: &RoutingState<'_>,
) -> Result<bool, StanzaError> {
    let stanza = &flow.stanza;
    let (Some(sender), Some(class)) = (&stanza.from, classify(stanza)) else {
        return Ok(true);
    };
    // Presence loses its session on the way here. Anything else from an account is then a notification by the server.
    let is_notification = flow.sender_session.is_none()
        && !matches!(stanza.kind, Kind::Presence(_))
        && cx.hosts().contains(sender.domain());
    if is_notification || !is_throttled(cx, sender) {
        return Ok(true);
    }

    let standing = shared.relays.standing(room, sender);
    let settings = shared.settings.load_full();
    let traffic = Traffic {
        cx,
        settings: &settings,
        room,
        sender,
        trust_level: standing.trust_level(cx, sender),
        class,
        is_iq: matches!(stanza.kind, Kind::Iq(_)),
        is_throttled: true,
        bytes: stanza.size(),
    };
    let limiters = &shared.rate_limiters;
    let mut waiter = Waiter {
        cx,
        shared,
        flow,
        session: None,
    };

    let own_costs = limiters.sending_costs(&traffic);
    let is_from_api = flow.sender_session.is_some_and(|session| session.jid.is_bare());
    if is_from_api && own_costs.delay() > MAX_API_DELAY {
        return Err(rate_limit_error());
    }
    // A bucket does not record more debt than this.
    waiter.take_turn(&own_costs, MAX_THROTTLE_DELAY).await?;
    if let Some(invitees) = invitees(stanza, room) {
        let costs = limiters.local_invitation_costs(&traffic, &invitees);
        waiter.acquire(&costs, sender).await?;
    }

    let shared_costs = limiters.throttled_shared_costs(&traffic, standing == Standing::Voiceless);
    // Overdrawing these would delay other senders.
    waiter.take_turn(&shared_costs, Duration::ZERO).await?;
    Ok(!waiter.is_superseded())
}

/// Classifies a stanza by its header. Returns `None` for responses and departures, which never wait.
fn classify(stanza: &Stanza) -> Option<TrafficClass> {
    let is_for_occupant = stanza.to.as_ref().is_some_and(|to| !to.is_bare());
    match stanza.kind {
        Kind::Presence(PresenceType::Available) | Kind::Message(MessageType::Groupchat) => {
            Some(TrafficClass::Broadcast)
        }
        Kind::Presence(_) | Kind::Message(MessageType::Error) => None,
        Kind::Message(_) => Some(TrafficClass::Directed),
        Kind::Iq(kind) if !kind.is_request() => None,
        Kind::Iq(_) if is_for_occupant => Some(TrafficClass::Directed),
        Kind::Iq(_) => Some(TrafficClass::Room),
    }
}

fn invitees(stanza: &Stanza, room: &Jid) -> Option<Vec<Jid>> {
    if !matches!(stanza.kind, Kind::Message(_)) || !stanza.has("x", ns::MUC_USER) {
        return None;
    }
    let Ok(Request::Message(MessageRequest::Invite(invitations))) = Request::decode(stanza, room) else {
        return None;
    };
    Some(invitations.into_iter().map(|invitation| invitation.to).collect())
}

/// Delays one stanza.
struct Waiter<'a, 'f> {
    cx: &'a Context,
    shared: &'a Shared,
    flow: &'a RoutingState<'f>,
    /// The sender's session, looked up at the first delay.
    session: Option<Arc<Session>>,
}

impl Waiter<'_, '_> {
    /// Reserves tokens and waits for them. Fails if a closed session would have to skip more than `max_overdraft`.
    async fn take_turn(&mut self, costs: &Costs<'_>, max_overdraft: Duration) -> Result<(), StanzaError> {
        if costs.delay() <= max_overdraft || self.is_draining() {
            self.sleep(costs.reserve()).await;
            return Ok(());
        }

        self.notify_session();
        if !self.is_session_closed() {
            self.sleep(costs.reserve()).await;
        }
        if self.is_session_closed() && !self.is_draining() && !self.is_superseded() {
            return Err(rate_limit_error());
        }
        Ok(())
    }

    async fn sleep(&mut self, delay: Duration) {
        if delay.is_zero() {
            return;
        }
        self.notify_session();
        let deadline = Instant::now() + delay;
        while Instant::now() < deadline && !self.is_closed() && !self.is_superseded() {
            // Boxed, so that the timer does not enlarge the future of every stanza.
            Box::pin(sleep_until(deadline.min(Instant::now() + CHECK_INTERVAL))).await;
        }
    }

    /// Waits for tokens that must never be overdrawn, and takes them.
    async fn acquire(&mut self, costs: &Costs<'_>, sender: &Jid) -> Result<(), StanzaError> {
        while !costs.delay().is_zero() && !self.is_closed() && !self.is_superseded() {
            self.sleep(costs.delay()).await;
        }
        match self.is_superseded() {
            true => Ok(()),
            false => costs.charge(self.cx, sender),
        }
    }

    fn notify_session(&mut self) {
        let find_session = || {
            let sender = self.flow.stanza.from.as_ref()?;
            let sessions = self.cx.local_sessions(sender);
            sessions.iter().find(|session| session.jid == *sender).cloned()
        };
        self.session = self.flow.sender_session.cloned().or_else(find_session);
        if let Some(session) = &self.session {
            session.begin_throttling();
        }
    }

    fn is_draining(&self) -> bool {
        self.shared.is_draining() || self.shared.is_stopping()
    }

    fn is_closed(&self) -> bool {
        self.is_draining() || self.is_session_closed()
    }

    fn is_session_closed(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.inbox.is_closed())
    }

    fn is_superseded(&self) -> bool {
        let Some(session) = &self.session else { return false };
        session.has_moved() || self.flow.will_be_resent()
    }
}

/// A session's standing in a room, as far as its own node knows. It selects the session's rate limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    Moderator,
    Member,
    Participant,
    /// A visitor, or a session that is not in the room.
    #[default]
    Voiceless,
}

impl Standing {
    fn of(session: &SessionRecord) -> Self {
        let affiliation = Affiliation::parse(&session.affiliation).unwrap_or_default();
        if affiliation >= Affiliation::Admin || session.role == Role::Moderator.as_str() {
            Self::Moderator
        } else if session.role != Role::Participant.as_str() {
            Self::Voiceless
        } else if affiliation == Affiliation::Member {
            Self::Member
        } else {
            Self::Participant
        }
    }

    fn trust_level(self, cx: &Context, sender: &Jid) -> TrustLevel {
        match self {
            Self::Moderator => TrustLevel::Moderator,
            Self::Member => TrustLevel::Member,
            Self::Participant | Self::Voiceless => match cx.trust_policy().trust_for_server(sender) {
                Trust::Trusted => TrustLevel::Member,
                Trust::Contact | Trust::LocalStranger | Trust::RemoteStranger => TrustLevel::LocalUser,
            },
        }
    }
}

/// The standing of each session in a relay's record. Clones share the same table.
#[derive(Clone, Default)]
pub(crate) struct Standings(Arc<Mutex<HashMap<Jid, Standing>>>);

impl Standings {
    pub(crate) fn get(&self, session: &Jid) -> Standing {
        self.0.lock().get(session).copied().unwrap_or_default()
    }

    pub(crate) fn apply(&self, update: &Update) {
        let mut standings = self.0.lock();
        if update.resets_record {
            standings.clear();
        }
        for session in &update.delta.removed_sessions {
            standings.remove(session);
        }
        for session in &update.delta.sessions {
            standings.insert(session.jid.clone(), Standing::of(session));
        }
    }
}
