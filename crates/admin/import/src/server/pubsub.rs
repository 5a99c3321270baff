//! Stores imported PubSub nodes: both an account's PEP nodes and the nodes on the host's PubSub service.
//!
//! Each PubSub node, item, affiliation and subscription is one [`RecordPart`] of an import record. The [`RecordDiff`]
//! lists the parts that were added, changed or removed on the old server since the previous import.

use ops::prelude::*;
use protocol::{
    ns,
    xep::pubsub::{NodeConfig, SubscriptionOptions, known_nodes},
};
use storage::{NewPubsubItem, NodeOwner, NodeOwnerId, PubsubNode, PubsubSubscription, PubsubTransaction, StorageError};

use super::{
    BatchWriter,
    diff::{RecordDiff, deleted_in_hearth_error},
};
use crate::records::{Category, RecordPart};

impl BatchWriter<'_> {
    /// Stores one node of the host's PubSub service.
    pub(super) async fn store_pubsub_service_node(&self, diff: &mut RecordDiff<'_>) -> Result<(), OpsError> {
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
            false => self.store_pubsub_nodes(&owner, diff).await,
        }
    }

    /// Applies all changes to the PubSub nodes of one account or service in a single transaction. This includes room
    /// bookmarks, which are PEP items (XEP-0402).
    pub(super) async fn store_pubsub_nodes(
        &self,
        owner: &NodeOwner,
        diff: &mut RecordDiff<'_>,
    ) -> Result<(), OpsError> {
        use Category::{Bookmarks, PubsubAffiliations, PubsubItems, PubsubNodes, PubsubSubscriptions};
        let is_pubsub = |category: Category| {
            matches!(
                category,
                PubsubNodes | PubsubItems | PubsubAffiliations | PubsubSubscriptions | Bookmarks
            )
        };
        let removed: Vec<_> = diff
            .removed
            .iter()
            .filter(|(category, _)| is_pubsub(*category))
            .cloned()
            .collect();
        let parts: Vec<_> = diff
            .pending
            .iter()
            .copied()
            .filter(|part| is_pubsub(part.key().0))
            .collect();
        if removed.is_empty() && parts.is_empty() {
            return Ok(());
        }

        let mut tx = self.cx.storage.pubsub().begin(owner).await?;
        for (category, key) in &removed {
            remove_part(&mut tx, *category, key).await?;
        }
        for part in parts {
            let result = store_part(&mut tx, &owner.jid, part).await;
            diff.skip_if_rejected(part, result)?;
        }
        Ok(tx.commit().await?)
    }
}

async fn store_part(tx: &mut PubsubTransaction, owner: &str, part: &RecordPart) -> Result<(), OpsError> {
    match part {
        RecordPart::PubsubNode {
            node,
            creator,
            config,
            collection,
        } => {
            let collection = match collection {
                Some(name) => find_node(tx, name).await?,
                None => None,
            };
            match find_node(tx, node).await? {
                Some(stored) => tx.configure(&stored, config, collection.as_ref()).await?,
                None => drop(tx.create(node, creator, config, collection.as_ref()).await?),
            }
        }
        RecordPart::PubsubItem {
            node,
            id,
            publisher,
            payload,
        } => put_item(tx, node, [id, publisher, payload]).await?,
        RecordPart::Bookmark {
            jid_or_url: room_jid,
            pep_payload: Some(payload),
            ..
        } => {
            let config = known_nodes::initial_config(ns::BOOKMARKS).to_stored(&NodeConfig::pep_default());
            if find_node(tx, ns::BOOKMARKS).await?.is_none() {
                tx.create(ns::BOOKMARKS, owner, &config, None).await?;
            }
            put_item(tx, ns::BOOKMARKS, [room_jid, owner, payload]).await?;
        }
        RecordPart::PubsubAffiliation { node, jid, affiliation } => {
            let node = find_node(tx, node).await?.ok_or_else(deleted_in_hearth_error)?;
            tx.set_affiliation(&node, jid, Some(affiliation)).await?;
        }
        RecordPart::PubsubSubscription { node, jid, state } => {
            let subscription = PubsubSubscription {
                node: node.clone(),
                jid: jid.clone(),
                state: state.clone(),
                options: SubscriptionOptions::default().to_stored(),
            };
            let node = find_node(tx, node).await?.ok_or_else(deleted_in_hearth_error)?;
            tx.subscribe(&node, jid.split('/').next().unwrap_or_default(), &subscription)
                .await?;
        }
        _ => {}
    }
    Ok(())
}

async fn put_item(tx: &mut PubsubTransaction, node: &str, [id, publisher, payload]: [&str; 3]) -> Result<(), OpsError> {
    let node = find_node(tx, node).await?.ok_or_else(deleted_in_hearth_error)?;
    let item = NewPubsubItem {
        id,
        publisher,
        payload: payload.as_bytes(),
        lifetime: None,
    };
    Ok(tx.put_item(&node, &item).await?)
}

/// Removes a part that no longer exists on the old server. `key` has the format that `RecordPart::key` describes.
async fn remove_part(tx: &mut PubsubTransaction, category: Category, key: &str) -> Result<(), StorageError> {
    let (node, name) = match category {
        Category::Bookmarks => (ns::BOOKMARKS, key),
        _ => key.split_once('\n').unwrap_or((key, "")),
    };
    let Some(node) = find_node(tx, node).await? else {
        return Ok(());
    };
    match category {
        Category::PubsubNodes => tx.delete(&node).await,
        Category::PubsubAffiliations => tx.set_affiliation(&node, name, None).await,
        Category::PubsubSubscriptions => tx.unsubscribe(&node, name).await.map(drop),
        _ => tx.remove_item(&node, name).await.map(drop),
    }
}

async fn find_node(tx: &mut PubsubTransaction, name: &str) -> Result<Option<PubsubNode>, StorageError> {
    Ok(tx.lock_node(name, "").await?.map(|(node, _)| node))
}
