//! Storage for PubSub (XEP-0060) and PEP (XEP-0163) nodes, with their items, affiliations and subscriptions. Throughout
//! this module, "node" means a PubSub node.
//!
//! This layer does not enforce rules such as access models. Configurations, affiliations and subscription states are
//! opaque strings.
//!
//! - `node`: queries for nodes
//! - `items`: queries for items
//! - `members`: queries for subscriptions and affiliations
//! - `change`: writes, in one transaction per request
//! - `publish`: the reads at the start of a publish
//! - `last_items`: the last published items, which are sent to a session when it becomes available
//! - `origins`: the number of subscriptions and items that belong to one bare JID or domain
//! - `deletion`: cleanup of expired items and deleted accounts

mod change;
mod deletion;
mod items;
mod last_items;
mod members;
mod node;
mod origins;
mod publish;

use std::sync::Arc;

use crate::ServerClock;
use crate::db::Db;

pub use change::{AudienceVersions, ItemSummary, NewPubsubItem, PubsubTransaction, PubsubUsage};
pub(crate) use deletion::{delete_nodes, purge_account_references};
pub use items::{ItemStart, PubsubItem};
pub use last_items::{LastItem, LastItemCursor, LastItemOwners, LastItemsQuery};
pub use members::{PubsubAffiliation, PubsubSubscription};

pub use node::{NodeOwner, NodeOwnerId, NodeRelation, PubsubNode};
pub use publish::PublishTarget;

/// Store for the PubSub nodes of all accounts and services.
#[derive(Clone)]
pub struct Pubsub {
    db: Db,
    clock: Arc<ServerClock>,
}

impl Pubsub {
    pub(crate) fn new(db: Db, clock: Arc<ServerClock>) -> Self {
        Self { db, clock }
    }
}
