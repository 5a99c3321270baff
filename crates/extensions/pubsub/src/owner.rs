//! The entities that nodes belong to: accounts (PEP) and per-host services.
//!
//! This is distinct from the `owner` affiliation, which users can have with individual nodes.

use std::sync::Arc;

use protocol::{Jid, xep::pubsub::AccessModel};
use router::{Account, Contact, Context};
use storage::{HostId, NodeOwner, NodeOwnerId, StorageError};

use crate::{node::Node, permissions::Roster};

/// The account or service that a set of nodes belongs to.
#[derive(Clone)]
pub(crate) struct Owner {
    /// The account's bare JID or the service's domain.
    pub(crate) jid: Jid,
    /// The owner's key in the database.
    pub(crate) stored: NodeOwner,
    /// `None` for a service.
    pub(crate) account: Option<Arc<Account>>,
}

impl Owner {
    pub(crate) fn account(account: &Arc<Account>) -> Self {
        Self {
            jid: account.jid.clone(),
            stored: NodeOwner {
                jid: account.jid.to_string(),
                id: NodeOwnerId::Account(account.id),
            },
            account: Some(account.clone()),
        }
    }

    pub(crate) fn service(domain: Jid, host: &str, id: HostId) -> Self {
        Self {
            stored: NodeOwner {
                jid: host.to_owned(),
                id: NodeOwnerId::Service(id),
            },
            jid: domain,
            account: None,
        }
    }

    pub(crate) fn is_service(&self) -> bool {
        self.account.is_none()
    }

    /// Returns the JID whose limits are charged when the node sends messages to recipients picked by its owners, such
    /// as users whom an owner subscribed. This is the node's creator, or the service if the creator is not an account.
    pub(crate) fn charged_jid(&self, node: &Node) -> Jid {
        let creator = node.stored.creator.parse::<Jid>().ok();
        creator
            .filter(|jid| jid.local().is_some())
            .unwrap_or_else(|| self.jid.clone())
    }
}

/// Looks up the account that created a service node, if the node's access model depends on that account's roster.
///
/// # Errors
/// Fails if the database is unavailable.
pub(crate) async fn find_creator(cx: &Context, node: &Node) -> Result<Option<Arc<Account>>, StorageError> {
    match (node.config.access, node.stored.creator.parse::<Jid>()) {
        (AccessModel::Presence | AccessModel::Roster, Ok(creator)) => cx.find_account(&creator).await,
        _ => Ok(None),
    }
}

/// The account whose roster governs the `presence` and `roster` access models: a PEP node's account, or a service
/// node's creator.
#[derive(Clone)]
pub(crate) struct RosterOwner(Option<Arc<Account>>);

/// Stands in when no account's roster applies.
pub(crate) static EMPTY_ROSTER: RosterOwner = RosterOwner(None);

impl RosterOwner {
    /// Wraps `account`, making sure that its roster is loaded.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub(crate) async fn load(cx: &Context, account: Option<Arc<Account>>) -> Result<Self, StorageError> {
        if let Some(account) = &account {
            account.profile(cx.storage()).await?;
        }
        Ok(Self(account))
    }

    /// Returns this roster if it governs a node created by `creator`, or an empty one otherwise.
    pub(crate) fn for_node(&self, owner: &Owner, creator: &str) -> &Self {
        // The node may have been recreated since its creator was looked up.
        match !owner.is_service() || self.has_jid(creator) {
            true => self,
            false => &EMPTY_ROSTER,
        }
    }

    /// Returns the roster that governs a node modified by a request, loading it if necessary. On a service, the node
    /// may not be the one that the request named, or its access model may have just changed.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub(crate) async fn for_changed_node(
        &self,
        cx: &Context,
        owner: &Owner,
        node: &Node,
    ) -> Result<Self, StorageError> {
        match !owner.is_service() || self.has_jid(&node.stored.creator) {
            true => Ok(self.clone()),
            false => Self::load(cx, find_creator(cx, node).await?).await,
        }
    }

    /// Returns whether `bare_jid` is this account's JID.
    pub(crate) fn has_jid(&self, bare_jid: &str) -> bool {
        self.0.as_ref().is_some_and(|account| account.jid.as_str() == bare_jid)
    }

    /// Returns whether `jid` is on the account's blocklist.
    pub(crate) fn has_blocked(&self, jid: &Jid) -> bool {
        let profile = self.0.as_ref().and_then(|account| account.loaded_profile());
        profile.is_some_and(|profile| profile.blocked().matches(jid))
    }
}

impl Roster for RosterOwner {
    fn shares_presence_with(&self, bare_jid: &str) -> bool {
        self.has_jid(bare_jid)
            || self
                .0
                .as_ref()
                .is_some_and(|account| account.shares_presence_with(bare_jid))
    }

    fn is_in_any_group(&self, bare_jid: &str, groups: &[String]) -> bool {
        let Some(account) = &self.0 else { return false };
        let contact = account
            .loaded_profile()
            .and_then(|profile| profile.contacts().get(bare_jid).map(Contact::to_item));
        let roster_groups = contact.iter().flat_map(|contact| &contact.groups);
        let shared = account.shared_subscription(bare_jid).groups;
        roster_groups.chain(&shared).any(|group| groups.contains(group))
    }
}
