//! The in-memory representation of a PubSub node.

use protocol::xep::pubsub::{AccessModel, Affiliation, Limit, NodeConfig, SubscriptionState};
use storage::{NodeRelation, PubsubNode};

use crate::permissions::Entity;

/// A node with its parsed configuration and one entity's relationship to it.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) stored: PubsubNode,
    pub(crate) config: NodeConfig,
    /// Affiliation of the entity that the node was loaded for, usually the sender.
    pub(crate) affiliation: Affiliation,
    /// That entity's subscription state.
    pub(crate) subscription: SubscriptionState,
}

impl Node {
    /// Builds a node as seen by the bare JID `entity`.
    ///
    /// A corrupt configuration falls back to the `whitelist` access model, because the default could expose private
    /// items.
    pub(crate) fn from_stored(entity: &str, stored: PubsubNode, relation: &NodeRelation) -> Self {
        let base = base_config(&stored.owner);
        let mut config = NodeConfig::from_stored(&stored.config, base.clone()).unwrap_or_else(|| {
            let node = &stored.name;
            tracing::error!(target: "pubsub", node, "PubSub node configuration is corrupt; reconfigure the node");
            NodeConfig {
                access: AccessModel::Whitelist,
                max_items: Limit::Max,
                ..base
            }
        });
        config.collection = stored.collection.clone().unwrap_or_default();
        let affiliation = match entity == stored.owner {
            true => Affiliation::Owner,
            false => parse_affiliation(relation.affiliation.as_deref()),
        };
        Self {
            stored,
            config,
            affiliation,
            subscription: parse_subscription(relation.subscription.as_deref()),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.stored.name
    }

    /// Returns the entity that the node was loaded for.
    pub(crate) fn entity<'a>(&self, bare_jid: &'a str) -> Entity<'a> {
        Entity {
            bare_jid,
            affiliation: self.affiliation,
            subscription: self.subscription,
        }
    }
}

/// Returns the default node configuration for `owner`. Stored configurations contain only the differences from it.
pub(crate) fn base_config(owner: &str) -> NodeConfig {
    match owner.contains('@') {
        true => NodeConfig::pep_default(),
        false => NodeConfig::service_default(),
    }
}

/// Parses a stored affiliation. Values unknown to this version grant no rights.
pub(crate) fn parse_affiliation(stored: Option<&str>) -> Affiliation {
    stored.map_or(Affiliation::None, |text| {
        Affiliation::parse(text).unwrap_or(Affiliation::Outcast)
    })
}

/// Parses a stored subscription state, treating unknown values as unsubscribed.
pub(crate) fn parse_subscription(stored: Option<&str>) -> SubscriptionState {
    stored
        .and_then(SubscriptionState::parse)
        .unwrap_or(SubscriptionState::None)
}
