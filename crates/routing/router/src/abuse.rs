//! Interfaces to the abuse prevention extension.
//!
//! Most abuse checks run as a `Stage` in the stanza routing pipeline. These traits cover the rest, which the router,
//! streams and services call directly.

use std::{any::Any, sync::Arc};

use async_trait::async_trait;
use base::limits::Limit;
use protocol::{Jid, Stanza, StanzaError};
use storage::{LogId, StoredMessage};

use crate::{Account, Context, Router};

/// Collects abuse signals and enforces quotas on actions other than sending a stanza.
#[async_trait]
pub trait AbuseControl: Any + Send + Sync {
    /// Registers the RPC handlers that peers call. Called once, by [`Router::new`].
    fn register_rpc(&self, router: &Arc<Router>);

    /// See [`Router::record_limit_hit`].
    fn record_limit_hit(&self, sender: &Jid, limit: &'static Limit);

    /// See [`Context::count_room_creation`].
    async fn count_room_creation(&self, account: &Account) -> Result<(), StanzaError>;

    /// Reviews the messages that were withheld from `account` because their senders were not contacts. Messages from
    /// senders who have since become contacts are delivered, and the user may be notified of the rest.
    ///
    /// Called after the user comes online or an administrator changes the account.
    async fn review_withheld_messages(&self, router: &Arc<Router>, account: &Account);
}

/// The server-wide blocklist. All lookups are served from memory.
pub trait Blocklist: Send + Sync {
    /// Returns whether `jid` is blocked, either directly, by domain or by a shared list.
    #[must_use]
    fn blocks(&self, jid: &Jid) -> bool;

    /// Returns whether streams to or from `domain`, which must be normalized, are to be rejected, and counts the
    /// rejection. Streams are allowed if any JID at that domain is exempt from the blocklist.
    #[must_use]
    fn rejects_domain(&self, domain: &str) -> bool;

    /// Returns whether a queued stanza must be discarded because its sender has since been blocked. Errors and
    /// unavailable presence always pass, because this server sends them on behalf of blocked JIDs.
    #[must_use]
    fn rejects_stanza(&self, stanza: &Stanza) -> bool;

    /// Like [`Self::rejects_stanza`], but for a stored message. Messages that were already delivered are never
    /// rejected.
    #[must_use]
    fn rejects_stored_message(&self, message: &StoredMessage) -> bool;

    /// Replaces the list of domains that are blocked by configuration. The domains must be normalized. At the next
    /// blocklist refresh, their users are removed from rooms and shown as offline.
    fn set_configured_domains(&self, domains: Vec<String>);

    /// Returns whether a stored message may have been deleted from the message log because its sender was blocked.
    ///
    /// A session that has fallen behind reads its queued messages back from the log. It uses this to distinguish a
    /// deliberately deleted message, which it skips, from a lost one.
    fn may_have_deleted(&self, log_id: LogId) -> bool;
}

impl Router {
    /// Returns the installed abuse prevention extension.
    #[must_use]
    pub fn abuse_control(&self) -> &dyn AbuseControl {
        &*self.abuse_control
    }

    /// Returns the server-wide blocklist.
    #[must_use]
    pub fn blocklist(&self) -> &dyn Blocklist {
        &*self.blocklist
    }

    /// Records that `sender` hit a limit.
    ///
    /// Repeated hits raise a warning, so do not call this for ordinary throttling. Do not call it for a limit shared
    /// between senders either, since the rejected sender may not be the one that exhausted it.
    pub fn record_limit_hit(&self, sender: &Jid, limit: &'static Limit) {
        self.abuse_control.record_limit_hit(sender, limit);
    }
}

impl Context {
    /// Returns the server-wide blocklist.
    #[must_use]
    pub fn blocklist(&self) -> &dyn Blocklist {
        self.router.blocklist()
    }

    /// Records that `sender` hit a limit. See [`Router::record_limit_hit`].
    pub fn record_limit_hit(&self, sender: &Jid, limit: &'static Limit) {
        self.router.record_limit_hit(sender, limit);
    }

    /// Counts a room that `account` is about to create against the quota for new accounts.
    ///
    /// # Errors
    /// Returns `policy-violation` if the account is new and has created too many rooms.
    pub async fn count_room_creation(&self, account: &Account) -> Result<(), StanzaError> {
        self.router.abuse_control.count_room_creation(account).await
    }
}
