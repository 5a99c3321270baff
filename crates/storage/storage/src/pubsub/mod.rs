//! XEP-0060 and XEP-0163: nodes of accounts and services, with their items, affiliations and subscriptions.
//!
//! Rules such as access models are not known here. Configurations, affiliations and states are texts.
//!
//! | to find | look in |
//! |---|---|
//! | nodes and their owners | `node` |
//! | all changes of one request, in one transaction | `change`, `members` |
//! | items | `items` |
//! | last items for a session that becomes available | `last_items` |
//! | subscriptions and affiliations of one entity | `members` |
//! | subscriptions and items of one origin | `origins` |
//! | deletion of expired items, and of accounts | `deletion` |

mod change;
mod deletion;
mod items;
mod last_items;
mod members;
mod node;
mod origins;

use std::sync::Arc;

use crate::ServerClock;
use crate::db::Db;

pub use change::{NewPubsubItem, PubsubChange, PubsubUsage};
pub(crate) use deletion::{delete_nodes, leave_nodes};
pub use items::{ItemStart, PubsubItem};
pub use last_items::{LastItem, LastItemOwners, LastItemsFor};
pub use members::{PubsubAffiliation, PubsubSubscription};

pub use node::{NodeOwner, NodeOwnerId, NodeRelation, PubsubNode};

/// The nodes of all accounts and services.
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
