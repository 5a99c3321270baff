//! A node as requests see it: with its parsed configuration, and the relation of the sender to it.

use protocol::xep::pubsub::{AccessModel, Affiliation, Limit, NodeConfig, SubscriptionState};
use storage::{NodeRelation, PubsubNode};

use crate::rights::Entity;

/// A node.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) stored: PubsubNode,
    pub(crate) config: NodeConfig,
    /// Affiliation of the sender, or of whoever it was read for.
    pub(crate) affiliation: Affiliation,
    /// State of the same entity's subscription.
    pub(crate) subscription: SubscriptionState,
}

impl Node {
    /// A node as the entity with this bare JID sees it. If its configuration in the database is damaged, only members
    /// can read it: the default could show private items to others.
    pub(crate) fn read(entity: &str, stored: PubsubNode, relation: &NodeRelation) -> Self {
        let base = base_config(&stored.owner);
        let mut config = NodeConfig::of_stored(&stored.config, base.clone()).unwrap_or_else(|| {
            let node = &stored.name;
            tracing::error!(target: "pubsub", node, "the configuration of a node is damaged; configure it again");
            NodeConfig {
                access: AccessModel::Whitelist,
                max_items: Limit::Max,
                ..base
            }
        });
        config.collection = stored.collection.clone().unwrap_or_default();
        let affiliation = match entity == stored.owner {
            true => Affiliation::Owner,
            false => affiliation(relation.affiliation.as_deref()),
        };
        Self {
            stored,
            config,
            affiliation,
            subscription: subscription(relation.subscription.as_deref()),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.stored.name
    }

    /// The entity that the node was read for.
    pub(crate) fn entity<'a>(&self, bare: &'a str) -> Entity<'a> {
        Entity {
            bare,
            affiliation: self.affiliation,
            subscription: self.subscription,
        }
    }
}

/// Configuration of a new node of this owner. Stored configurations have only what differs from it.
pub(crate) fn base_config(owner: &str) -> NodeConfig {
    match owner.contains('@') {
        true => NodeConfig::of_account(),
        false => NodeConfig::of_service(),
    }
}

/// A stored affiliation. One that this version does not know gives no rights.
pub(crate) fn affiliation(stored: Option<&str>) -> Affiliation {
    stored.map_or(Affiliation::None, |text| {
        Affiliation::parse(text).unwrap_or(Affiliation::Outcast)
    })
}

/// A stored state of a subscription.
pub(crate) fn subscription(stored: Option<&str>) -> SubscriptionState {
    stored
        .and_then(SubscriptionState::parse)
        .unwrap_or(SubscriptionState::None)
}
