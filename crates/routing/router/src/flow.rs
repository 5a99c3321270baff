//! A stanza on its way through the server, as filters and features see it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, Ordering},
};

use parking_lot::Mutex;
use protocol::{Element, IqType, Jid, Kind, Stanza};

use crate::{Account, AckGuard, Context, DeliveryObserver, Router, Session, To, pending_acks::StanzaNumber};

/// A stanza on its way through this server.
pub struct Flow<'a> {
    /// The stanza; filters of the Change phase may change it.
    pub stanza: Stanza,
    /// The local client that sent it, if any.
    pub sender: Option<&'a Arc<Session>>,
    /// Its recipient, if that is a local account. Set on the receiving side only.
    pub recipient: Option<Arc<Account>>,
    /// See [`Flow::initiator`]; only for stanzas without a `sender`.
    pub initiator: Option<Jid>,
    /// The real author of a local PubSub notification.
    pub publisher: Option<Jid>,
    /// See [`Flow::screened_recipients`].
    pub(crate) screened_recipients: Vec<Jid>,
    /// Number of the stanza on a stream with acknowledgements (XEP-0198).
    pub(crate) number: Option<StanzaNumber>,
    /// Commits that its acknowledgement waits for.
    commits_due: AtomicU32,
    /// Whether a feature made it from a stanza with several recipients.
    pub(crate) is_copy: bool,
    /// Whether it is an error that this server has made in the name of a recipient.
    pub is_bounce: bool,
    /// Number of nodes that the stanza was sent to after the session had left them.
    pub hops: u8,
    /// Whether the stanza is only for sessions of this node, because other nodes have it already.
    pub(crate) local_only: bool,
    /// Whether the message counts against the quota of its recipient already.
    pub is_counted: bool,
    /// Whether it was on its way to a session before, which has gone.
    pub(crate) is_rerouted: bool,
    /// Whether the message still needs its event `message.sent`.
    pub(crate) is_new: bool,
    /// Whether the stanza may turn a stranger into a contact. Stages set it for those that run after routing.
    pub may_add_contact: bool,
    /// ID under which the message was held, if it is being released.
    pub held_id: Option<storage::LogId>,
    /// Hash of a message that may arrive once for each device: see `deliver::repeats`.
    pub(crate) fingerprint: Option<u64>,
    /// Learns which sessions get the message. A stage at [`Point::Deliver`](crate::Point::Deliver) may set it.
    pub observer: Option<Box<dyn DeliveryObserver>>,
    /// The trace of the stanza, once it is known.
    pub(crate) trace: Option<crate::Trace>,
    /// Stanzas to send after this one.
    pub effects: Vec<Stanza>,
    /// Locks to hold until these are sent.
    pub(crate) locks: Locks,
}

/// Locks of any kind. Dropping them releases them.
type Locks = Vec<Box<dyn Send + Sync>>;

impl<'a> Flow<'a> {
    /// Creates the flow of a stanza. `sender` is the local client that sent it, if any.
    #[must_use]
    pub fn new(stanza: Stanza, sender: Option<&'a Arc<Session>>) -> Self {
        Self {
            stanza,
            sender,
            recipient: None,
            initiator: None,
            publisher: None,
            screened_recipients: Vec::new(),
            number: None,
            commits_due: AtomicU32::new(0),
            is_copy: false,
            is_bounce: false,
            hops: 0,
            local_only: false,
            is_counted: false,
            is_rerouted: false,
            is_new: false,
            may_add_contact: false,
            held_id: None,
            trace: None,
            fingerprint: None,
            observer: None,
            effects: Vec::new(),
            locks: Vec::new(),
        }
    }

    /// Bare JID of the user or service whose action causes the stanza. A local client has sent the stanza, or the server
    /// sends it for a local or remote user, as with an invitation to a room. Limits for one sender use it. What the server
    /// sends at the request of the recipient has none: answers, presence for contacts, and notifications for subscribers.
    #[must_use]
    pub fn initiator(&self) -> Option<&Jid> {
        self.sender
            .map(|sender| &sender.account.jid)
            .or(self.initiator.as_ref())
    }

    /// The stanza's `to`, or else the sender's own account (RFC 6120 §10.3).
    #[must_use]
    pub fn addressee(&self) -> Option<&Jid> {
        self.stanza.to.as_ref().or_else(|| Some(&self.sender?.account.jid))
    }

    /// The [final recipients](crate::Service::final_recipients) for whom hooks approved the stanza. Empty if no hook
    /// needed them.
    #[must_use]
    pub fn screened_recipients(&self) -> &[Jid] {
        &self.screened_recipients
    }

    /// Sends another stanza after this one.
    pub fn send(&mut self, stanza: Stanza) {
        self.effects.push(stanza);
    }

    /// Stanzas passed to [`Flow::send`].
    #[must_use]
    pub fn effects(&self) -> &[Stanza] {
        &self.effects
    }

    /// Whether the stanza is a copy for one recipient of a multicast (XEP-0033).
    #[must_use]
    pub fn is_copy(&self) -> bool {
        self.is_copy
    }

    /// Whether the stanza is for sessions of this node alone, because other nodes have it already.
    #[must_use]
    pub fn local_only(&self) -> bool {
        self.local_only
    }

    /// Takes the stanza, and leaves an empty one of its kind.
    pub fn take_stanza(&mut self) -> Stanza {
        let empty = Stanza::new(self.stanza.kind);
        std::mem::replace(&mut self.stanza, empty)
    }

    /// Guard that delays the acknowledgement of the stanza (XEP-0198) until it is settled; `None` if the sender expects
    /// none.
    #[must_use]
    pub fn ack_guard(&self) -> Option<AckGuard> {
        let guard = AckGuard::numbered(self.sender?, self.number?);
        self.commits_due.fetch_add(1, Ordering::Relaxed);
        Some(guard)
    }

    /// Notes that one commit happens even if the sender gets an error.
    pub fn keep_commit(&self) {
        if self.number.is_some() {
            self.commits_due.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Lets the stanza be acknowledged without its commits, because its sender gets an error.
    pub(crate) fn release_acknowledgement(&self) {
        if let (Some(sender), Some(number)) = (self.sender, self.number)
            && sender
                .pending_acks
                .release(number, self.commits_due.load(Ordering::Relaxed))
        {
            sender.inbox.notify();
        }
    }

    /// Tells the observer that the session with this full JID gets the message.
    pub(crate) fn note_reached(&mut self, session: &Jid) {
        if let Some(observer) = &mut self.observer {
            observer.reached(session);
        }
    }

    /// Tells the observer that the message is delivered or stored.
    pub(crate) fn finish_delivery(&mut self, router: &Arc<Router>, account: &Arc<Account>) {
        if let Some(observer) = self.observer.take() {
            observer.finished(router, account);
        }
    }
}

/// A message that no session takes.
#[derive(Debug)]
pub struct UndeliveredMessage {
    /// The message as it would have been delivered.
    pub stanza: Stanza,
    /// Delays the acknowledgement of the sender's stanza until the message is stored.
    pub ack_guard: Option<AckGuard>,
    /// Whether [`MessageStore::check_quota`](crate::MessageStore::check_quota) has counted it already, for sessions
    /// that did not take it.
    pub is_counted: bool,
    /// Whether it still needs its event `message.sent`.
    pub is_new: bool,
}

/// An IQ request for a feature.
#[derive(Clone)]
pub struct Request {
    /// Storage, sessions, and sending stanzas.
    pub cx: Context,
    /// The local client that sent it; `None` if the sender is on another server.
    pub sender: Option<Arc<Session>>,
    /// Kind of recipient.
    pub to: To,
    /// The account it was sent to; `None` if it was sent to the server, or if there is no such account.
    pub account: Option<Arc<Account>>,
    /// The whole stanza. `from` is always set.
    pub stanza: Stanza,
    /// Its payload.
    pub payload: Element,
    /// Stanzas to send after the answer.
    pub(crate) effects: Arc<Mutex<Vec<Stanza>>>,
    /// Locks to hold until the answer and these stanzas are sent.
    pub(crate) locks: Arc<Mutex<Locks>>,
    /// Whether another node has answered.
    pub(crate) is_answered: Arc<AtomicBool>,
}

impl Request {
    /// Whether the IQ has the type `set`.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.stanza.kind == Kind::Iq(IqType::Set)
    }

    /// Sends another stanza after the answer.
    pub fn send(&self, stanza: Stanza) {
        self.effects.lock().push(stanza);
    }

    /// Notes that another node has sent the answer. That of the feature is not sent then.
    pub fn mark_answered(&self) {
        self.is_answered.store(true, Ordering::Release);
    }

    /// Keeps a lock until the answer and the stanzas after it are on their way.
    pub fn keep(&self, lock: impl Send + Sync + 'static) {
        self.locks.lock().push(Box::new(lock));
    }

    /// Address of the sender.
    ///
    /// # Panics
    /// Never: the router stamps `from` before a feature sees the stanza.
    #[must_use]
    pub fn from(&self) -> &Jid {
        self.stanza.from.as_ref().expect("the router stamps every stanza")
    }

    /// Whether the sender is a client of the account.
    #[must_use]
    pub fn is_own(&self) -> bool {
        match (&self.sender, &self.account) {
            (Some(sender), Some(account)) => sender.account.jid == account.jid,
            _ => false,
        }
    }
}
