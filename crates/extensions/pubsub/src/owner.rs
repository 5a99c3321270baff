//! Places that have nodes: accounts, and the services of hosts.

use std::sync::Arc;

use protocol::{Jid, xep::pubsub::AccessModel};
use router::{Account, Context};
use storage::{HostId, NodeOwner, NodeOwnerId, StorageError};

use crate::{node::Node, rights::Roster};

/// An account or a service that has nodes.
#[derive(Clone)]
pub(crate) struct Owner {
    /// Bare JID of the account, or domain of the service.
    pub(crate) jid: Jid,
    /// The same for the database.
    pub(crate) stored: NodeOwner,
    /// The account; `None` for a service.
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

    /// Address whose limits apply to messages for recipients that the owners of a node have chosen. That is the node's
    /// creator, or the service if the creator is not an account.
    pub(crate) fn responsible_for(&self, node: &Node) -> Jid {
        let creator = node.stored.creator.parse::<Jid>().ok();
        creator
            .filter(|jid| jid.local().is_some())
            .unwrap_or_else(|| self.jid.clone())
    }
}

/// The creator of a service's node, if the contacts of that account decide who may read it.
///
/// # Errors
/// If the database does not answer.
pub(crate) async fn creator(cx: &Context, node: &Node) -> Result<Option<Arc<Account>>, StorageError> {
    match (node.config.access, node.stored.creator.parse::<Jid>()) {
        (AccessModel::Presence | AccessModel::Roster, Ok(creator)) => cx.find_account(&creator).await,
        _ => Ok(None),
    }
}

/// The account whose contacts count for the access models `presence` and `roster`: that which has the node, or has
/// created it at a service.
#[derive(Clone)]
pub(crate) struct RosterOwner(Option<Arc<Account>>);

/// No account, and so no contacts.
pub(crate) static NOBODY: RosterOwner = RosterOwner(None);

impl RosterOwner {
    /// The account, whose contacts are loaded.
    ///
    /// # Errors
    /// If the database does not answer.
    pub(crate) async fn of(cx: &Context, account: Option<Arc<Account>>) -> Result<Self, StorageError> {
        if let Some(account) = &account {
            account.profile(cx.storage()).await?;
        }
        Ok(Self(account))
    }

    /// This account, if its contacts count for a node with this creator.
    pub(crate) fn of_node(&self, owner: &Owner, creator: &str) -> &Self {
        // The node may have been created anew after its creator was looked up.
        match !owner.is_service() || self.is(creator) {
            true => self,
            false => &NOBODY,
        }
    }

    /// The contacts that count for a node which a request has changed. At a service that may be another node than the
    /// request names, or one that had another access model before.
    ///
    /// # Errors
    /// If the database does not answer.
    pub(crate) async fn of_changed(&self, cx: &Context, owner: &Owner, node: &Node) -> Result<Self, StorageError> {
        match !owner.is_service() || self.is(&node.stored.creator) {
            true => Ok(self.clone()),
            false => Self::of(cx, creator(cx, node).await?).await,
        }
    }

    /// Whether the account has this bare JID.
    pub(crate) fn is(&self, bare: &str) -> bool {
        self.0.as_ref().is_some_and(|account| account.jid.as_str() == bare)
    }

    /// Whether the account has blocked this address.
    pub(crate) fn has_blocked(&self, jid: &Jid) -> bool {
        let profile = self.0.as_ref().and_then(|account| account.loaded());
        profile.is_some_and(|profile| profile.blocked().matches(jid))
    }
}

impl Roster for RosterOwner {
    fn is_seen_by(&self, bare: &str) -> bool {
        self.is(bare) || self.0.as_ref().is_some_and(|account| account.may_be_seen_by(bare))
    }

    fn has_in_groups(&self, bare: &str, groups: &[String]) -> bool {
        let Some(account) = &self.0 else { return false };
        let contact = account
            .loaded()
            .and_then(|profile| profile.contacts().get(bare).cloned());
        let own = contact.iter().flat_map(|contact| &contact.groups);
        let shared = account.share(bare).groups;
        own.chain(&shared).any(|group| groups.contains(group))
    }
}
