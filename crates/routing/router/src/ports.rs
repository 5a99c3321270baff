//! Ports: work that the router leaves to one feature. A feature takes a port in [`Feature::connect`](crate::Feature::connect).

use std::sync::Arc;

use async_trait::async_trait;
use protocol::{Jid, PresenceType, Stanza, StanzaError};
use storage::{HostId, LogDirection, LogId, PushService};

use crate::{Account, Context, FilterResult, Flow, Policy, ReplayEnd, Session, Trust, UndeliveredMessage};

/// The features behind the ports. A later feature replaces an earlier one.
#[derive(Default)]
pub struct Ports {
    /// Offline storage. Without it, a message that no session takes is returned.
    pub message_store: Option<Arc<dyn MessageStore>>,
    /// The archives of accounts.
    pub archive: Option<Arc<dyn Archive>>,
    /// Available and unavailable presence, and probes.
    pub presence: Option<Arc<dyn PresenceHandler>>,
    /// Presence subscriptions.
    pub subscriptions: Option<Arc<dyn Subscriptions>>,
    /// Stanzas with several recipients.
    pub multicast: Option<Arc<dyn Multicast>>,
    /// Push notifications.
    pub push: Option<Arc<dyn Push>>,
    /// Rules and hooks of administrators.
    pub policy: Option<Arc<dyn Policy>>,
}

impl Ports {
    /// The handler for presence of this type. Errors go straight to their recipient.
    pub fn handler_of(&self, kind: PresenceType) -> Option<&dyn PresenceHandler> {
        match kind {
            PresenceType::Available | PresenceType::Unavailable | PresenceType::Probe => self.presence.as_deref(),
            PresenceType::Error => None,
            _ => self.subscriptions.as_deref().map(|handler| handler as _),
        }
    }
}

/// Offline storage (XEP-0160).
#[async_trait]
pub trait MessageStore: Send + Sync {
    /// Stores a message that no session takes, and returns its row. Returns `None` if the message is dropped. An account
    /// that does not exist is `None`: the sender must not notice.
    async fn store_message(
        &self,
        cx: &Context,
        account: Option<&Arc<Account>>,
        message: UndeliveredMessage,
    ) -> Result<Option<LogId>, StanzaError>;

    /// Decides whether a message that sessions get may be stored as well. Must not wait for the database unless the
    /// account's quota seems to be full. `sender` is the local client that sends the message now, if any.
    async fn check_quota(
        &self,
        cx: &Context,
        account: &Arc<Account>,
        message: &Stanza,
        sender: Option<&Arc<Session>>,
    ) -> FilterResult;

    /// Sends a session the next stored messages of its account: those after this row, or from the beginning.
    async fn replay_messages(&self, cx: &Context, session: &Arc<Session>, after: Option<LogId>) -> ReplayEnd;
}

/// The archives of accounts (XEP-0313).
pub trait Archive: Send + Sync {
    /// Whether a message belongs in the archive of an account that has received or sent it.
    fn should_archive(&self, account: &Account, message: &Stanza, direction: LogDirection) -> bool;

    /// A message has come into the archive of an account, as this row. It is still being written.
    fn message_archived(&self, cx: &Context, account: &Account, message: &Stanza, row: LogId, is_stranger: bool);

    /// A message of a remote stranger has come into the compliance archive of a host.
    fn stranger_recorded(&self, cx: &Context, host: HostId, message: &Stanza);
}

/// Presence of some types (RFC 6121 §3, §4).
#[async_trait]
pub trait PresenceHandler: Send + Sync {
    /// Handles presence of a local client.
    async fn presence_sent(&self, cx: &Context, session: &Arc<Session>, stanza: Stanza) -> Result<(), StanzaError>;

    /// Handles presence for a local account. `None` is an account that does not exist: the sender must not notice.
    async fn presence_received(
        &self,
        cx: &Context,
        account: Option<&Arc<Account>>,
        stanza: Stanza,
    ) -> Result<(), StanzaError>;
}

/// Presence subscriptions (RFC 6121 §3).
#[async_trait]
pub trait Subscriptions: PresenceHandler {
    /// An account was created with an invitation of another local account. Both should be contacts of each other.
    async fn account_invited(&self, cx: &Context, new: &Arc<Account>, inviter: &Arc<Account>);

    /// A local contact of the account is about to be deleted, and the account's roster still has a subscription, a
    /// request or an approval for it. Called after [`Feature::account_removed`](crate::Feature::account_removed).
    async fn contact_removed(&self, cx: &Context, account: &Arc<Account>, contact: &Jid);
}

/// Stanzas to the server that name several recipients (XEP-0033).
pub trait Multicast: Send + Sync {
    /// Makes a copy of a message or presence to the server for each recipient that it names. `None` if it names none.
    fn expand(&self, cx: &Context, flow: &Flow<'_>) -> Option<Result<Expanded, StanzaError>>;
}

/// One stanza for each recipient.
pub type Expanded = Box<dyn Iterator<Item = Stanza> + Send>;

/// Push notifications (XEP-0357).
pub trait Push: Send + Sync {
    /// These devices of an account have not got, or not acknowledged in time, what their user must see.
    fn wake_devices(&self, cx: &Context, account: &Arc<Account>, devices: &[Arc<PushService>], alert: &Alert);
}

/// A stanza that its user must see, as far as a push notification needs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alert {
    /// Number of stanzas that it stands for. The other fields describe the last one.
    pub count: u32,
    /// Address that the stanza has come from.
    pub from: Option<Jid>,
    /// The party behind it: see [`TrustPolicy::sender_of`](crate::TrustPolicy::sender_of).
    pub author: Jid,
    /// How the author stands to the account.
    pub trust: Trust,
    /// Beginning of its body.
    pub text: Option<String>,
    /// Handle for recording what becomes of the notification.
    pub trace: crate::Trace,
}
