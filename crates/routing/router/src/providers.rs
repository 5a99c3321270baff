//! The router delegates some tasks, such as offline storage, to exactly one feature: the task's *provider*. A feature
//! registers as a provider in [`Feature::connect`](crate::Feature::connect).
//!
//! A *row* is a message stored in the message log, the database table that holds offline queues and archives. A
//! *stranger* is a sender who is neither trusted nor a contact of the recipient.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use protocol::{Jid, PresenceType, Stanza, StanzaError};
use storage::{HostId, LogDirection, LogId, PushRegistration};

use crate::{Account, Context, FilterResult, Policy, ReplayOutcome, RoutingState, Session, Trust, UndeliveredMessage};

/// The provider of each delegated task. If several features claim the same task, the last one wins.
#[derive(Default)]
pub struct Providers {
    /// Offline storage. Without it, messages that no session accepts are bounced.
    pub message_store: Option<Arc<dyn MessageStore>>,
    /// Account archives (MAM).
    pub archive: Option<Arc<dyn Archive>>,
    /// Available and unavailable presence, and probes.
    pub presence: Option<Arc<dyn PresenceHandler>>,
    /// Presence subscriptions.
    pub subscriptions: Option<Arc<dyn Subscriptions>>,
    /// Stanzas with several recipients.
    pub multicast: Option<Arc<dyn Multicast>>,
    /// Push notifications.
    pub push: Option<Arc<dyn Push>>,
    /// Administrator-defined rules and hooks.
    pub policy: Option<Arc<dyn Policy>>,
}

impl Providers {
    /// Returns the handler for a presence type. Errors have none, and go straight to their recipient.
    pub fn presence_handler(&self, kind: PresenceType) -> Option<&dyn PresenceHandler> {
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
    /// Stores a message that no session accepted, returning its row, or `None` if it was dropped. `account` is `None`
    /// if the recipient does not exist, which the sender must not be able to detect.
    ///
    /// Must not block. The caller triggers a replay afterward, in case a session has just become available.
    fn store_message(
        &self,
        cx: &Context,
        account: Option<&Arc<Account>>,
        message: UndeliveredMessage,
    ) -> Result<Option<LogId>, StanzaError>;

    /// Reserves quota ahead of [`Self::store_message`], which then queues the row without waiting for the database.
    /// Returns whether the message fits, which it does if no quota applies to it.
    async fn reserve_quota(&self, cx: &Context, account: &Account, message: &Stanza) -> Result<bool, StanzaError>;

    /// Checks whether a message for live sessions may also be stored. Must not wait for the database unless the account
    /// appears to be over quota. `sender` is the local session that is sending the message, if any.
    async fn check_quota(
        &self,
        cx: &Context,
        account: &Arc<Account>,
        message: &Stanza,
        sender: Option<&Arc<Session>>,
    ) -> FilterResult;

    /// Returns how long a sender should pause, so that a burst does not exhaust the account's quota.
    fn backpressure_delay(&self, account: &Account) -> Duration;

    /// Replays the page of stored messages that follows row `after`, or the first page if `after` is `None`.
    ///
    /// Must be cancel-safe, because the router drops the future when the session ends.
    async fn replay_messages(&self, cx: &Context, session: &Arc<Session>, after: Option<LogId>) -> ReplayOutcome;
}

/// Account archives (XEP-0313).
pub trait Archive: Send + Sync {
    /// Returns whether a message that `account` sent or received belongs in its archive.
    fn should_archive(&self, account: &Account, message: &Stanza, direction: LogDirection) -> bool;

    /// Called when a message is added to an account's archive as `row`, before the row is committed.
    fn message_archived(&self, cx: &Context, account: &Account, message: &Stanza, row: LogId, is_stranger: bool);

    /// Called when a message from a remote stranger is added to a host's compliance archive.
    fn stranger_recorded(&self, cx: &Context, host: HostId, message: &Stanza);
}

/// Handles a subset of the presence types (RFC 6121 §3, §4).
#[async_trait]
pub trait PresenceHandler: Send + Sync {
    /// Handles outbound presence from a local client.
    async fn presence_sent(&self, cx: &Context, session: &Arc<Session>, stanza: Stanza) -> Result<(), StanzaError>;

    /// Handles inbound presence for a local account. `account` is `None` if the recipient does not exist, which the
    /// sender must not be able to detect.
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
    /// Called when the account `new` was created through an invitation from `inviter`. Makes the two mutual contacts.
    async fn account_invited(&self, cx: &Context, new: &Arc<Account>, inviter: &Arc<Account>);

    /// Called before a local `contact` is deleted, if the account's roster still has a subscription, request or
    /// approval for it. Runs after [`Feature::account_removed`](crate::Feature::account_removed).
    async fn contact_removed(&self, cx: &Context, account: &Arc<Account>, contact: &Jid);
}

/// Expands stanzas that are sent to a host with a list of recipients (XEP-0033).
pub trait Multicast: Send + Sync {
    /// Creates a copy of the message or presence for each listed recipient. Returns `None` if it lists no recipients.
    fn expand(&self, cx: &Context, flow: &RoutingState<'_>) -> Option<Result<MulticastCopies, StanzaError>>;
}

/// The per-recipient copies of a multicast stanza.
pub type MulticastCopies = Box<dyn Iterator<Item = Stanza> + Send>;

/// Push notifications (XEP-0357).
pub trait Push: Send + Sync {
    /// Wakes devices that did not receive, or did not acknowledge in time, a stanza that needs the user's attention.
    fn wake_devices(&self, cx: &Context, account: &Arc<Account>, devices: &[Arc<PushRegistration>], alert: &Alert);
}

/// A summary of the stanzas that trigger a push notification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alert {
    /// Number of stanzas covered. The other fields describe the latest one.
    pub count: u32,
    /// The stanza's `from` JID.
    pub from: Option<Jid>,
    /// The actual author. See [`TrustPolicy::effective_sender`](crate::TrustPolicy::effective_sender).
    pub author: Jid,
    /// The author's trust level for the account.
    pub trust: Trust,
    /// A prefix of the message body.
    pub text: Option<String>,
    /// Handle for recording the notification's outcome in the delivery trace.
    pub trace: crate::Trace,
}
