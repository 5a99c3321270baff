//! Per-stanza routing state, as seen by filters and features.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, Ordering},
};

use parking_lot::Mutex;
use protocol::{Element, IqType, Jid, Kind, Stanza};

use crate::{
    Account, AckGuard, Context, DeliveryObserver, IqTarget, MessageIdentity, Router, Session, Turn,
    pending_acks::StanzaNumber, sender_queues::HookTimer,
};

/// A stanza being routed, together with its routing state.
pub struct RoutingState<'a> {
    /// The stanza. Filters may modify it in the `Change` phase.
    pub stanza: Stanza,
    /// The local session that sent the stanza, if any.
    pub sender_session: Option<&'a Arc<Session>>,
    /// The recipient, if it is a local account. Only set on the receiving side.
    pub recipient: Option<Arc<Account>>,
    /// See [`RoutingState::initiator`]. Only used if there is no `sender_session`.
    pub initiator: Option<Jid>,
    /// If the stanza is a notification from a local PubSub service, the user who published the item.
    pub publisher: Option<Jid>,
    /// See [`RoutingState::screened_recipients`].
    pub(crate) screened_recipients: Vec<Jid>,
    /// Set if later stanzas from a remote server or component are queued behind this one.
    pub(crate) hook_timer: Option<&'a HookTimer>,
    /// The stanza's sequence number, if its stream uses acks (XEP-0198).
    pub(crate) seq: Option<StanzaNumber>,
    /// Identifies a local client's message across resends. `None` unless it has an ID and storable content, and its
    /// stream uses acks.
    pub identity: Option<MessageIdentity>,
    /// Number of database commits that must complete before the stanza is acknowledged to its sender.
    pending_commits: AtomicU32,
    /// Whether the stanza is a per-recipient copy of a multicast stanza.
    pub(crate) is_multicast_copy: bool,
    /// Whether the stanza is an error that this server generated on behalf of a recipient.
    pub is_bounce: bool,
    /// Number of times the stanza was forwarded to a node that its target session had already left.
    pub hops: u8,
    /// Whether to deliver to local sessions only, because peers already have the stanza.
    pub(crate) local_only: bool,
    /// Whether the message has already been charged to the recipient's quota.
    pub is_quota_charged: bool,
    /// Whether the stanza is being routed again because its target session is gone.
    pub(crate) is_rerouted: bool,
    /// Whether the `message.sent` event has yet to be emitted.
    pub(crate) needs_sent_event: bool,
    /// Whether the stanza may give its sender a new contact. A pipeline stage sets this before routing, so that the
    /// stages that run afterward can react to the change.
    pub may_add_contact: bool,
    /// Set if the message was withheld because it came from an unknown sender, and is now being released to its
    /// recipient. This is the ID under which it was stored.
    pub held_id: Option<storage::LogId>,
    /// Hash identifying a message that may arrive once per device. See `deliver::deduplication`.
    pub(crate) fingerprint: Option<u64>,
    /// Set while the message is being added to an account's order (see `sequencer`).
    pub(crate) turn: Option<Turn>,
    /// Notified of the sessions that receive the message. A stage at
    /// [`PipelinePoint::Deliver`](crate::PipelinePoint::Deliver) may set it.
    pub observer: Option<Box<dyn DeliveryObserver>>,
    /// Whether the message was queued for a local session, or sent to a session's node.
    pub(crate) has_reached_session: bool,
    /// Whether a local session's inbox had no room for the presence.
    pub(crate) has_hit_inbox_limit: bool,
    /// Handle for recording the stanza's path through the server (see `trace`), or `None` if not computed yet.
    pub(crate) trace: Option<crate::Trace>,
    /// Stanzas to send after this one.
    pub follow_ups: Vec<Stanza>,
    /// Locks to hold until the follow-up stanzas have been sent.
    pub(crate) locks: Locks,
}

/// Type-erased lock guards, released on drop.
type Locks = Vec<Box<dyn Send + Sync>>;

impl<'a> RoutingState<'a> {
    /// Creates a flow for `stanza`. `sender_session` is the local session that sent it, if any.
    #[must_use]
    pub fn new(stanza: Stanza, sender_session: Option<&'a Arc<Session>>) -> Self {
        Self {
            stanza,
            sender_session,
            recipient: None,
            initiator: None,
            publisher: None,
            screened_recipients: Vec::new(),
            hook_timer: None,
            seq: None,
            identity: None,
            pending_commits: AtomicU32::new(0),
            is_multicast_copy: false,
            is_bounce: false,
            hops: 0,
            local_only: false,
            is_quota_charged: false,
            is_rerouted: false,
            needs_sent_event: false,
            may_add_contact: false,
            held_id: None,
            trace: None,
            fingerprint: None,
            turn: None,
            observer: None,
            has_reached_session: false,
            has_hit_inbox_limit: false,
            follow_ups: Vec::new(),
            locks: Vec::new(),
        }
    }

    /// Returns the bare JID of the user or service whose action caused the stanza. Per-sender limits are keyed on it.
    ///
    /// This is either the local sender, or the local or remote user on whose behalf the server is sending, as with a
    /// room invitation. Stanzas that the recipient requested have no initiator: responses, presence for contacts and
    /// notifications for subscribers.
    #[must_use]
    pub fn initiator(&self) -> Option<&Jid> {
        self.sender_session
            .map(|sender| &sender.account.jid)
            .or(self.initiator.as_ref())
    }

    /// Returns the stanza's `to`, defaulting to the sender's own account (RFC 6120 §10.3).
    #[must_use]
    pub fn addressee(&self) -> Option<&Jid> {
        self.stanza
            .to
            .as_ref()
            .or_else(|| Some(&self.sender_session?.account.jid))
    }

    /// Returns the [final recipients](crate::Service::final_recipients) of a stanza that a room will relay, as they
    /// were presented to the administrator's policy hooks for approval. Empty if no hook applied to the stanza.
    #[must_use]
    pub fn screened_recipients(&self) -> &[Jid] {
        &self.screened_recipients
    }

    /// Queues another stanza to be sent after this one.
    pub fn send(&mut self, stanza: Stanza) {
        self.follow_ups.push(stanza);
    }

    /// Returns the stanzas queued by [`RoutingState::send`].
    #[must_use]
    pub fn follow_ups(&self) -> &[Stanza] {
        &self.follow_ups
    }

    /// Returns whether the stanza is a per-recipient copy of a multicast stanza (XEP-0033).
    #[must_use]
    pub fn is_multicast_copy(&self) -> bool {
        self.is_multicast_copy
    }

    /// Returns whether to deliver to local sessions only, because peers already have the stanza.
    #[must_use]
    pub fn local_only(&self) -> bool {
        self.local_only
    }

    /// Takes the stanza, leaving an empty one of the same kind in its place.
    pub fn take_stanza(&mut self) -> Stanza {
        let empty = Stanza::new(self.stanza.kind);
        std::mem::replace(&mut self.stanza, empty)
    }

    /// Returns a guard that withholds the stanza's ack (XEP-0198) until it is settled, or `None` if the sender does not
    /// expect an ack.
    #[must_use]
    pub fn ack_guard(&self) -> Option<AckGuard> {
        let guard = AckGuard::for_stanza(self.sender_session?, self.seq?);
        self.pending_commits.fetch_add(1, Ordering::Relaxed);
        Some(guard)
    }

    /// Returns whether the client has resumed its stream since it sent the stanza, and therefore retransmits it.
    #[must_use]
    pub fn will_be_resent(&self) -> bool {
        let (Some(sender), Some(number)) = (self.sender_session, self.seq) else {
            return false;
        };
        sender.has_moved() || !sender.pending_acks.is_current(number)
    }

    /// Returns whether the stanza ID just assigned may advance the positions of the account's sessions. See
    /// [`Turn::confirm`].
    pub(crate) fn confirm_turn(&self, router: &Arc<Router>, account: &Account) -> bool {
        self.turn.as_ref().is_none_or(|turn| turn.confirm(router, account))
    }

    /// Makes the stanza's ack wait for one of its pending commits even if the stanza later bounces.
    ///
    /// A bounce normally stops the ack from waiting for any commit. Call this after queuing a write that happens
    /// regardless, such as the copy in the sender's archive.
    pub fn keep_commit_on_bounce(&self) {
        if self.seq.is_some() {
            self.pending_commits.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Lets a bounced stanza be acknowledged without waiting for its commits.
    pub(crate) fn release_ack(&self) {
        if let (Some(sender), Some(number)) = (self.sender_session, self.seq)
            && sender
                .pending_acks
                .release(number, self.pending_commits.load(Ordering::Relaxed))
        {
            sender.inbox.notify();
        }
    }

    /// Records that the session with this full JID receives the message, and notifies the observer.
    pub(crate) fn record_reached(&mut self, session: &Jid) {
        self.has_reached_session = true;
        if let Some(observer) = &mut self.observer {
            observer.reached(session);
        }
    }

    /// Notifies the observer that the message has been delivered or stored.
    pub(crate) fn finish_delivery(&mut self, router: &Arc<Router>, account: &Arc<Account>) {
        if let Some(observer) = self.observer.take() {
            observer.finished(router, account);
        }
    }
}

/// A message that no session accepted.
#[derive(Debug)]
pub struct UndeliveredMessage {
    /// The message as it would have been delivered.
    pub stanza: Stanza,
    /// Withholds the sender's ack until the message is stored.
    pub ack_guard: Option<AckGuard>,
    /// Whether the message fits into the recipient's quota. Ignored if the recipient does not exist.
    pub fits_quota: bool,
    /// Whether the `message.sent` event has yet to be emitted.
    pub needs_sent_event: bool,
    /// The message's place in the account's order. Required if the message may be archived.
    pub turn: Option<Turn>,
}

/// An IQ request for a feature.
#[derive(Clone)]
pub struct Request {
    /// Handle for accessing storage and sessions, and for sending stanzas.
    pub cx: Context,
    /// The local session that sent the request, or `None` for a remote sender.
    pub sender_session: Option<Arc<Session>>,
    /// Kind of recipient.
    pub to: IqTarget,
    /// The target account, or `None` if the request is addressed to a host or the account does not exist.
    pub account: Option<Arc<Account>>,
    /// The whole stanza. `from` is always set.
    pub stanza: Stanza,
    /// The parsed child element of the IQ.
    pub payload: Element,
    /// Stanzas to send after the response.
    pub(crate) follow_ups: Arc<Mutex<Vec<Stanza>>>,
    /// Locks to hold until the response and the follow-up stanzas have been sent.
    pub(crate) locks: Arc<Mutex<Locks>>,
    /// Whether a peer has already sent the response.
    pub(crate) is_response_sent: Arc<AtomicBool>,
}

impl Request {
    /// Returns whether the IQ is of type `set`.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.stanza.kind == Kind::Iq(IqType::Set)
    }

    /// Queues another stanza to be sent after the response.
    pub fn send(&self, stanza: Stanza) {
        self.follow_ups.lock().push(stanza);
    }

    /// Records that a peer has sent the response or will do so, which suppresses the feature's own.
    pub fn mark_response_sent(&self) {
        self.is_response_sent.store(true, Ordering::Release);
    }

    /// Holds `lock` until the response and any follow-up stanzas have been sent.
    pub fn hold_lock(&self, lock: impl Send + Sync + 'static) {
        self.locks.lock().push(Box::new(lock));
    }

    /// Returns the sender's JID.
    ///
    /// # Panics
    /// Never panics in practice, because the router sets `from` before a feature sees the stanza.
    #[must_use]
    pub fn from(&self) -> &Jid {
        self.stanza
            .from
            .as_ref()
            .expect("the router sets `from` on every stanza")
    }

    /// Returns whether the sender is one of the target account's own clients.
    #[must_use]
    pub fn is_own(&self) -> bool {
        match (&self.sender_session, &self.account) {
            (Some(sender), Some(account)) => sender.account.jid == account.jid,
            _ => false,
        }
    }
}
