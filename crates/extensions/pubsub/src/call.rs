//! One request about the nodes of an owner: who sent it, and what it may use.

use std::sync::Arc;

use protocol::{Condition, Jid, StanzaError};
use router::{Account, Context, REMOTE_ANSWER_BYTES};
use storage::{PubsubChange, StorageError};
use tokio::sync::Mutex;

use crate::{
    Settings,
    node::Node,
    owner::{Owner, RosterOwner},
    rights::{Action, Roster as _},
    strangers::Rates,
};

/// Size at which a list in an answer to a client of this server is cut, in bytes.
pub(crate) const ANSWER_BYTES: usize = 1024 * 1024;

/// Sender of a request.
#[derive(Clone)]
pub(crate) struct Actor {
    /// Address as in the request: that of a client, or a bare one.
    pub(crate) jid: Jid,
    /// Whether it has an account on this server.
    pub(crate) is_account: bool,
    /// Whether it is a guest, whose address does not last.
    pub(crate) is_guest: bool,
    /// Whether it may do everything: the account itself at its own nodes, and the host at its service.
    pub(crate) is_owner: bool,
}

/// A request about the nodes of an owner.
pub(crate) struct Call<'a> {
    pub(crate) cx: &'a Context,
    pub(crate) owner: &'a Owner,
    pub(crate) actor: Actor,
    pub(crate) settings: Settings,
    pub(crate) roster: RosterOwner,
    /// Locked while all subscriptions or affiliations of a node are read for an answer. That can take ten megabytes.
    pub(crate) list_lock: Arc<Mutex<()>>,
    pub(crate) rates: Arc<Rates>,
}

/// Nodes.
impl Call<'_> {
    /// Starts a change. Nothing else of the database may be used until it ends.
    pub(crate) async fn change(&self) -> Result<PubsubChange, StanzaError> {
        self.stored(self.cx.storage().pubsub().change(&self.owner.stored).await)
    }

    /// Finds a node, and keeps others from changing it until the change ends.
    pub(crate) async fn find(&self, change: &mut PubsubChange, name: &str) -> Result<Option<Node>, StanzaError> {
        let found = self.stored(change.node(name, self.bare()).await)?;
        Ok(found.map(|(stored, relation)| Node::read(self.bare(), stored, &relation)))
    }

    /// Like [`Call::find`], with an error if the sender may not do this, or if there is no such node.
    pub(crate) async fn node(
        &self,
        change: &mut PubsubChange,
        name: &str,
        action: Action,
    ) -> Result<Node, StanzaError> {
        let node = self.find(change, name).await?.ok_or(Condition::ItemNotFound)?;
        self.check(action, &node)?;
        Ok(node)
    }

    /// Like [`Call::node`], for a request that changes nothing.
    pub(crate) async fn read(&self, name: &str, action: Action) -> Result<Node, StanzaError> {
        let pubsub = self.cx.storage().pubsub();
        let found = self.stored(pubsub.node(&self.owner.stored.jid, name, self.bare()).await)?;
        let (stored, relation) = found.ok_or(Condition::ItemNotFound)?;
        let node = Node::read(self.bare(), stored, &relation);
        self.check(action, &node)?;
        Ok(node)
    }
}

/// Rights.
impl Call<'_> {
    /// The account that has the nodes.
    ///
    /// # Errors
    /// If a service has them.
    pub(crate) fn account(&self) -> Result<&Account, StanzaError> {
        let account = self.owner.account.as_deref();
        account.ok_or_else(|| Condition::ServiceUnavailable.into())
    }

    /// Bare JID of the sender.
    pub(crate) fn bare(&self) -> &str {
        self.actor.jid.bare_str()
    }

    /// Size at which a list in the answer is cut, in bytes. An answer to a room may go on to another server, too.
    pub(crate) fn answer_bytes(&self) -> usize {
        match self.cx.hosts().contains(self.actor.jid.domain()) {
            true => ANSWER_BYTES,
            false => REMOTE_ANSWER_BYTES,
        }
    }

    /// Whether the sender must not find out that there is such an account. To strangers, missing accounts, missing nodes
    /// and nodes that they may not read are the same.
    pub(crate) fn is_stranger(&self) -> bool {
        !self.owner.is_service() && !self.actor.is_owner && !self.roster.is_seen_by(self.bare())
    }

    /// The error for a request that the sender may not make.
    pub(crate) fn refusal(&self, error: impl Into<StanzaError>) -> StanzaError {
        match self.is_stranger() {
            true => Condition::ItemNotFound.into(),
            false => error.into(),
        }
    }

    /// Checks whether the sender may do this.
    ///
    /// # Errors
    /// The reason, or for strangers that there is no such node.
    pub(crate) fn check(&self, action: Action, node: &Node) -> Result<(), StanzaError> {
        if self.actor.is_owner {
            return Ok(());
        }
        let roster = self.roster.of_node(self.owner, &node.stored.creator);
        let checked = node.entity(self.bare()).check(action, &node.config, roster);
        checked.map_err(|error| self.refusal(error))
    }

    /// Checks the address of a subscriber.
    ///
    /// # Errors
    /// `otherwise`, if it is not that of the sender, with or without a resource.
    pub(crate) fn check_own(
        &self,
        node: &Node,
        jid: &Jid,
        otherwise: impl Into<StanzaError>,
    ) -> Result<(), StanzaError> {
        if jid.bare_str() == self.bare() {
            return Ok(());
        }
        self.check(Action::Subscribe, node)?;
        Err(otherwise.into())
    }
}

/// The database.
impl Call<'_> {
    /// Result of a query, with the error for the sender. If the database does not answer, that is logged.
    pub(crate) fn stored<T>(&self, result: Result<T, StorageError>) -> Result<T, StanzaError> {
        result.map_err(|error| storage_error(self.cx, &error))
    }

    /// Makes a change permanent.
    pub(crate) async fn commit(&self, change: PubsubChange) -> Result<(), StanzaError> {
        self.stored(change.commit().await)
    }
}

/// The error for the sender of a request that the database refused, or did not answer.
pub(crate) fn storage_error(cx: &Context, error: &StorageError) -> StanzaError {
    match error {
        StorageError::TooLarge { .. } => StanzaError::with_text(Condition::NotAcceptable, error.to_string()),
        StorageError::Nul => StanzaError::new(Condition::NotAcceptable),
        _ => cx.unavailable("reading or changing nodes", error),
    }
}
