//! The interfaces to abuse prevention outside its stages, for the router, streams and services.

use std::{any::Any, sync::Arc};

use async_trait::async_trait;
use base::limits::Limit;
use protocol::{Jid, Stanza, StanzaError};
use storage::{LogId, StoredMessage};

use crate::{Account, Context, Router};

/// Receives signs of abuse, and enforces quotas on actions other than sending a stanza.
#[async_trait]
pub trait AbuseControl: Any + Send + Sync {
    /// Registers the handlers for requests of other nodes. Called once, by [`Router::new`].
    fn register_rpc(&self, router: &Arc<Router>);

    /// See [`Router::note_excess`].
    fn note_excess(&self, sender: &Jid, limit: &'static Limit);

    /// See [`Context::count_room_if_young`].
    async fn count_room_if_young(&self, account: &Account) -> Result<(), StanzaError>;

    /// Releases or announces withheld messages, after the user has come online or an administrator has changed the
    /// account.
    async fn review_held(&self, router: &Arc<Router>, account: &Account);
}

/// The server's block list. It answers from memory.
pub trait Blocklist: Send + Sync {
    /// Whether a JID is blocked: itself, by its domain, or by a shared list.
    #[must_use]
    fn blocks(&self, jid: &Jid) -> bool;

    /// Whether streams with a normalised domain are refused. They are not if a JID there is exempt. Counts a refusal.
    #[must_use]
    fn refuses_domain(&self, domain: &str) -> bool;

    /// Whether a stanza that waits must not be delivered, because its sender was blocked after it came. Errors and
    /// unavailable presence are delivered: this server sends them in the name of blocked JIDs.
    #[must_use]
    fn refuses(&self, stanza: &Stanza) -> bool;

    /// Like [`Self::refuses`], for a message in the log. One that its owner has received is never refused.
    #[must_use]
    fn refuses_row(&self, row: &StoredMessage) -> bool;

    /// Replaces the normalised domains that the settings block. The next refresh then removes their
    /// occupants and presence.
    fn set_configured(&self, domains: Vec<String>);

    /// Whether a block may have removed this message from the log. A slow session then continues without it.
    fn may_be_removed(&self, row: LogId) -> bool;
}

impl Router {
    /// The implementation of abuse prevention.
    #[must_use]
    pub fn abuse_control(&self) -> &dyn AbuseControl {
        &*self.abuse_control
    }

    /// The server's block list.
    #[must_use]
    pub fn blocklist(&self) -> &dyn Blocklist {
        &*self.blocklist
    }

    /// Notes that a sender has hit a limit. Many of these cause a warning, so do not call it for ordinary waits.
    /// Nor call it for a total that senders share: whoever is refused there need not have filled it.
    pub fn note_excess(&self, sender: &Jid, limit: &'static Limit) {
        self.abuse_control.note_excess(sender, limit);
    }
}

impl Context {
    /// The server's block list.
    #[must_use]
    pub fn blocklist(&self) -> &dyn Blocklist {
        self.router.blocklist()
    }

    /// Notes that a sender has hit a limit: [`Router::note_excess`].
    pub fn note_excess(&self, sender: &Jid, limit: &'static Limit) {
        self.router.note_excess(sender, limit);
    }

    /// Counts a room that an account is about to create.
    ///
    /// # Errors
    /// `policy-violation` if the account is young, and has created too many.
    pub async fn count_room_if_young(&self, account: &Account) -> Result<(), StanzaError> {
        self.router.abuse_control.count_room_if_young(account).await
    }
}
