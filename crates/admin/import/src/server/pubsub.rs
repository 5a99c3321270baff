//! Stores imported PubSub nodes: both an account's PEP nodes and the nodes on the host's PubSub service.

use ops::prelude::*;
use protocol::{
    ns,
    xep::pubsub::{NodeConfig, SubscriptionOptions, known_nodes},
};
use storage::{NewPubsubItem, NodeOwner, NodeOwnerId, PubsubNode, PubsubSubscription, PubsubTransaction, StorageError};

use super::{
    Writer,
    diff::{Change, deleted_locally},
};
use crate::records::{Category, Part};

impl Writer<'_> {
    pub(super) async fn store_service_node(&self, change: &mut Change<'_>) -> Result<(), OpsError> {
        if self
            .cx
            .properties
            .get("pubsub.service")
            .await?
            .value
            .to_string()
            .is_empty()
        {
            return Err(OpsError::Rejected(text!(
                "the PubSub service is disabled because the property pubsub.service is empty"
            )));
        }
        let owner = NodeOwner {
            jid: self.host.domain.clone(),
            id: NodeOwnerId::Service(self.host.id),
        };
        match self.is_dry_run {
            true => Ok(()),
            false => self.store_nodes(&owner, change).await,
        }
    }

    /// Applies all changes to the PubSub nodes of one account or service in a single transaction. This includes room
    /// bookmarks, which are PEP items (XEP-0402).
    pub(super) async fn store_nodes(&self, owner: &NodeOwner, change: &mut Change<'_>) -> Result<(), OpsError> {
        use Category::{Bookmarks, Items, NodeAffiliations, Nodes, Subscriptions};
        let is_pubsub = |kind: Category| matches!(kind, Nodes | Items | NodeAffiliations | Subscriptions | Bookmarks);
        let removed: Vec<_> = change
            .removed
            .iter()
            .filter(|(kind, _)| is_pubsub(*kind))
            .cloned()
            .collect();
        let parts: Vec<_> = change
            .parts
            .iter()
            .copied()
            .filter(|part| is_pubsub(part.key().0))
            .collect();
        if removed.is_empty() && parts.is_empty() {
            return Ok(());
        }

        let mut nodes = self.cx.storage.pubsub().begin(owner).await?;
        for (category, key) in &removed {
            remove_part(&mut nodes, *category, key).await?;
        }
        for part in parts {
            let result = store_part(&mut nodes, &owner.jid, part).await;
            change.skip_if_rejected(part, result)?;
        }
        Ok(nodes.commit().await?)
    }
}

async fn store_part(nodes: &mut PubsubTransaction, owner: &str, part: &Part) -> Result<(), OpsError> {
    match part {
        Part::Node {
            node,
            creator,
            config,
            collection,
        } => {
            let collection = match collection {
                Some(name) => find_node(nodes, name).await?,
                None => None,
            };
            match find_node(nodes, node).await? {
                Some(stored) => nodes.configure(&stored, config, collection.as_ref()).await?,
                None => drop(nodes.create(node, creator, config, collection.as_ref()).await?),
            }
        }
        Part::Item {
            node,
            id,
            publisher,
            payload,
        } => put_item(nodes, node, [id, publisher, payload]).await?,
        Part::Bookmark {
            address,
            item: Some(payload),
            ..
        } => {
            let config = known_nodes::initial_config(ns::BOOKMARKS).to_stored(&NodeConfig::pep_default());
            if find_node(nodes, ns::BOOKMARKS).await?.is_none() {
                nodes.create(ns::BOOKMARKS, owner, &config, None).await?;
            }
            put_item(nodes, ns::BOOKMARKS, [address, owner, payload]).await?;
        }
        Part::NodeAffiliation { node, jid, affiliation } => {
            let node = find_node(nodes, node).await?.ok_or_else(deleted_locally)?;
            nodes.set_affiliation(&node, jid, Some(affiliation)).await?;
        }
        Part::Subscription { node, jid, state } => {
            let subscription = PubsubSubscription {
                node: node.clone(),
                jid: jid.clone(),
                state: state.clone(),
                options: SubscriptionOptions::default().to_stored(),
            };
            let node = find_node(nodes, node).await?.ok_or_else(deleted_locally)?;
            nodes
                .subscribe(&node, jid.split('/').next().unwrap_or_default(), &subscription)
                .await?;
        }
        _ => {}
    }
    Ok(())
}

async fn put_item(
    nodes: &mut PubsubTransaction,
    node: &str,
    [id, publisher, payload]: [&str; 3],
) -> Result<(), OpsError> {
    let node = find_node(nodes, node).await?.ok_or_else(deleted_locally)?;
    let item = NewPubsubItem {
        id,
        publisher,
        payload: payload.as_bytes(),
        lifetime: None,
    };
    Ok(nodes.put_item(&node, &item).await?)
}

/// Removes a part that no longer exists on the old server. `key` has the format that `Part::key` describes.
async fn remove_part(nodes: &mut PubsubTransaction, category: Category, key: &str) -> Result<(), StorageError> {
    let (node, name) = match category {
        Category::Bookmarks => (ns::BOOKMARKS, key),
        _ => key.split_once('\n').unwrap_or((key, "")),
    };
    let Some(node) = find_node(nodes, node).await? else {
        return Ok(());
    };
    match category {
        Category::Nodes => nodes.delete(&node).await,
        Category::NodeAffiliations => nodes.set_affiliation(&node, name, None).await,
        Category::Subscriptions => nodes.unsubscribe(&node, name).await.map(drop),
        _ => nodes.remove_item(&node, name).await.map(drop),
    }
}

async fn find_node(nodes: &mut PubsubTransaction, name: &str) -> Result<Option<PubsubNode>, StorageError> {
    Ok(nodes.lock_node(name, "").await?.map(|(node, _)| node))
}
