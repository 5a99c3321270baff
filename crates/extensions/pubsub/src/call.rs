//! Per-request context: the requester, the owner of the target nodes, and helpers for storage and access checks.

use std::sync::Arc;

use protocol::{Condition, Jid, StanzaError};
use router::{Account, Context, MAX_REMOTE_RESPONSE_BYTES};
use storage::{PubsubTransaction, StorageError};
use tokio::sync::Mutex;

use crate::{
    Settings,
    node::Node,
    owner::{Owner, RosterOwner},
    permissions::{Action, Roster as _},
    resync::{PendingCommit, sync_audience},
    strangers::StrangerRateLimiters,
};

/// Size at which lists in responses to local clients are truncated.
pub(crate) const MAX_RESPONSE_BYTES: usize = 1024 * 1024;

/// Sender of a request.
#[derive(Clone)]
pub(crate) struct Actor {
    /// The full or bare JID that the request came from.
    pub(crate) jid: Jid,
    /// Whether the sender has a local account.
    pub(crate) is_local_account: bool,
    /// Whether the sender is a guest with a temporary JID.
    pub(crate) is_guest: bool,
    /// Whether the sender bypasses access checks: an account on its own PEP nodes, or a host on its service.
    pub(crate) is_owner: bool,
}

/// The context of one request against an owner's nodes.
pub(crate) struct RequestContext<'a> {
    pub(crate) cx: &'a Context,
    /// The account or service that the nodes belong to.
    pub(crate) owner: &'a Owner,
    pub(crate) actor: Actor,
    pub(crate) settings: Settings,
    /// The account whose roster the `presence` and `roster` access models use.
    pub(crate) roster: RosterOwner,
    /// Held while loading a node's full subscription or affiliation list, which can take 10 MB of memory.
    pub(crate) list_lock: Arc<Mutex<()>>,
    pub(crate) rate_limiters: Arc<StrangerRateLimiters>,
}

/// Node lookup.
impl RequestContext<'_> {
    /// Begins a transaction. The caller must not access the database in any other way until it ends.
    pub(crate) async fn begin(&self) -> Result<PubsubTransaction, StanzaError> {
        self.map_db_err(self.cx.storage().pubsub().begin(&self.owner.stored).await)
    }

    /// Looks up a node and locks it for the rest of the transaction.
    pub(crate) async fn find_node(&self, tx: &mut PubsubTransaction, name: &str) -> Result<Option<Node>, StanzaError> {
        let found = self.map_db_err(tx.lock_node(name, self.sender_bare_jid()).await)?;
        Ok(found.map(|(stored, relation)| Node::from_stored(self.sender_bare_jid(), stored, &relation)))
    }

    /// Like [`RequestContext::find_node`], but fails if the node does not exist or the sender may not perform `action`.
    pub(crate) async fn node_for_update(
        &self,
        tx: &mut PubsubTransaction,
        name: &str,
        action: Action,
    ) -> Result<Node, StanzaError> {
        let node = self.find_node(tx, name).await?.ok_or(Condition::ItemNotFound)?;
        self.check(action, &node)?;
        Ok(node)
    }

    /// Like [`RequestContext::node_for_update`], but for read-only requests.
    pub(crate) async fn read_node(&self, name: &str, action: Action) -> Result<Node, StanzaError> {
        let pubsub = self.cx.storage().pubsub();
        let found = self.map_db_err(pubsub.node(&self.owner.stored.jid, name, self.sender_bare_jid()).await)?;
        let (stored, relation) = found.ok_or(Condition::ItemNotFound)?;
        let node = Node::from_stored(self.sender_bare_jid(), stored, &relation);
        self.check(action, &node)?;
        Ok(node)
    }
}

/// Access control.
impl RequestContext<'_> {
    /// Returns the account that owns the nodes.
    ///
    /// # Errors
    /// Returns `service-unavailable` if the nodes belong to a service.
    pub(crate) fn account(&self) -> Result<&Account, StanzaError> {
        let account = self.owner.account.as_deref();
        account.ok_or_else(|| Condition::ServiceUnavailable.into())
    }

    /// Returns the sender's bare JID.
    pub(crate) fn sender_bare_jid(&self) -> &str {
        self.actor.jid.bare_str()
    }

    /// Returns the size at which lists in the response are truncated. A request from a local chat room gets the limit
    /// for remote servers, because the room may forward the response to one.
    pub(crate) fn max_response_bytes(&self) -> usize {
        match self.cx.hosts().contains(self.actor.jid.domain()) {
            true => MAX_RESPONSE_BYTES,
            false => MAX_REMOTE_RESPONSE_BYTES,
        }
    }

    /// Returns whether the request is for a PEP node and the sender cannot see the account's presence.
    ///
    /// The account's existence must be hidden from such strangers, so they get the same error for a missing account, a
    /// missing node and a node that they may not read.
    pub(crate) fn is_stranger(&self) -> bool {
        !self.owner.is_service() && !self.actor.is_owner && !self.roster.shares_presence_with(self.sender_bare_jid())
    }

    /// Returns the error for a denied request: `item-not-found` for strangers, and `error` for everyone else.
    pub(crate) fn deny(&self, error: impl Into<StanzaError>) -> StanzaError {
        match self.is_stranger() {
            true => Condition::ItemNotFound.into(),
            false => error.into(),
        }
    }

    /// Checks that the sender may perform `action` on `node`.
    ///
    /// # Errors
    /// Returns the reason for the denial, or `item-not-found` for strangers.
    pub(crate) fn check(&self, action: Action, node: &Node) -> Result<(), StanzaError> {
        if self.actor.is_owner {
            return Ok(());
        }
        let roster = self.roster.for_node(self.owner, &node.stored.creator);
        let checked = node.entity(self.sender_bare_jid()).check(action, &node.config, roster);
        checked.map_err(|error| self.deny(error))
    }

    /// Checks that the subscriber `jid` belongs to the sender.
    ///
    /// # Errors
    /// Returns `mismatch_error` if the bare JIDs differ.
    pub(crate) fn check_own_jid(
        &self,
        node: &Node,
        jid: &Jid,
        mismatch_error: impl Into<StanzaError>,
    ) -> Result<(), StanzaError> {
        if jid.bare_str() == self.sender_bare_jid() {
            return Ok(());
        }
        self.check(Action::Subscribe, node)?;
        Err(mismatch_error.into())
    }
}

/// Storage.
impl RequestContext<'_> {
    /// Maps a storage error to a stanza error, logging it if the database is unavailable.
    pub(crate) fn map_db_err<T>(&self, result: Result<T, StorageError>) -> Result<T, StanzaError> {
        result.map_err(|error| storage_error(self.cx, &error))
    }

    pub(crate) async fn commit(&self, tx: PubsubTransaction) -> Result<(), StanzaError> {
        let mut pending = PendingCommit::new(self.cx, self.owner);
        let versions = self.map_db_err(tx.commit_and_read_versions().await)?;

        // A contact who gained access on another node may have read the last items just before this commit, so the
        // fan-out needs an audience that is at least as recent.
        if let Some(account) = &self.owner.account
            && let Err(error) = sync_audience(self.cx, account, versions).await
        {
            tracing::warn!(target: "pubsub", %error, "failed to refresh the audience; resending last items later");
            return Ok(());
        }
        pending.confirm();
        Ok(())
    }
}

/// Converts a storage error to the stanza error returned to the sender.
pub(crate) fn storage_error(cx: &Context, error: &StorageError) -> StanzaError {
    match error {
        StorageError::TooLarge { .. } => StanzaError::with_text(Condition::NotAcceptable, error.to_string()),
        StorageError::Nul => StanzaError::new(Condition::NotAcceptable),
        _ => cx.unavailable("accessing PubSub nodes", error),
    }
}
