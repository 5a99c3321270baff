//! Abuse prevention interfaces that the router, streams and services call outside the stage pipeline.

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

    /// Releases withheld messages or notifies the user of them. Called after the user comes online or an administrator
    /// changes the account.
    async fn review_held(&self, router: &Arc<Router>, account: &Account);
}

/// The server-wide blocklist. All lookups are served from memory.
pub trait Blocklist: Send + Sync {
    /// Returns whether `jid` is blocked, either directly, by domain or by a shared list.
    #[must_use]
    fn blocks(&self, jid: &Jid) -> bool;

    /// Returns whether to reject streams with the normalized `domain`, and counts the rejection. A domain with an
    /// exempt JID is never rejected.
    #[must_use]
    fn rejects_domain(&self, domain: &str) -> bool;

    /// Returns whether a queued stanza must be discarded because its sender has since been blocked. Errors and
    /// unavailable presence always pass, because this server sends them on behalf of blocked JIDs.
    #[must_use]
    fn rejects(&self, stanza: &Stanza) -> bool;

    /// Like [`Self::rejects`], but for a stored message. Messages that were already delivered are never rejected.
    #[must_use]
    fn rejects_row(&self, row: &StoredMessage) -> bool;

    /// Replaces the normalized domains that are blocked by configuration. The next refresh removes their occupants and
    /// presence.
    fn set_configured(&self, domains: Vec<String>);

    /// Returns whether blocking a sender may have deleted `row` from the log, in which case a slow session skips it.
    fn may_be_removed(&self, row: LogId) -> bool;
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
