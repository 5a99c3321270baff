//! Propagation of blocklist changes.
//!
//! Every node picks up changes from the database. The node that handles an administrator's change also asks its peers
//! to reload immediately.

use std::{
    mem,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use protocol::{Condition, StanzaError};
use router::{Context, Router, RoutingState, Service};
use serde::{Deserialize, Serialize};
use storage::StorageError;

use super::{HitCounts, RemovalCounts, Rules};
use crate::{Antispam, ServerBlocklist};

/// Service name for inter-node messages.
const NAME: &str = "blocklist";
/// How long to wait for a peer to apply a change.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often hit counts are flushed to the database.
const HIT_FLUSH_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before retrying a failed reload.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The rules that were last applied to this node's sessions and rooms, and how much they removed.
#[derive(Default)]
pub(super) struct LastRefresh {
    rules: Arc<Rules>,
    removed: RemovalCounts,
}

impl ServerBlocklist {
    pub(super) fn update_rules(&self, change: impl Fn(&mut Rules)) {
        // Reuse the `hits` lock to serialize this read-modify-write.
        let _guard = self.hits.lock();
        let mut rules = Rules::clone(&self.rules.load());
        change(&mut rules);
        let has_rules = !rules.is_empty();
        self.rules.store(Arc::new(rules));
        self.has_rules.store(has_rules, Ordering::Release);
        self.needs_cleanup.store(has_rules, Ordering::Release);
        self.record_block();
    }

    /// Reloads the blocklist if it has changed, then removes newly blocked JIDs from rooms and marks them unavailable.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn refresh(&self, router: &Arc<Router>) -> Result<(), StorageError> {
        let mut applied = self.last_refresh.lock().await;
        let stored = self.rules.load().stored.clone();
        let version = self.storage.blocklist().version().await?;
        if version != stored.version {
            let stored = Arc::new(stored.reload(&self.storage, version).await?);
            self.update_rules(|rules| rules.stored = stored.clone());
        }
        let rules = self.rules.load_full();
        if !Arc::ptr_eq(&rules, &applied.rules) {
            let removed = match rules.is_empty() {
                true => RemovalCounts::default(),
                false => self.evict_newly_blocked(router, &applied.rules).await,
            };
            *applied = LastRefresh { rules, removed };
        }
        Ok(())
    }

    /// Makes every node reload the blocklist and write its counts of rule matches (hits) to the database.
    ///
    /// `version` is the blocklist version that the caller's change produced, if any. Returns how many room occupants
    /// that change removed and how many presences it marked unavailable, and whether every node responded.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn refresh_all_nodes(
        &self,
        router: &Arc<Router>,
        version: Option<i64>,
    ) -> Result<(RemovalCounts, bool), StorageError> {
        let version = version.unwrap_or(i64::MAX);
        let peer_calls = self.forwarder.call_peers(&Apply { version }, NODE_TIMEOUT);
        let (local, responses) = tokio::join!(self.apply_locally(router, version), peer_calls);
        let mut removed = local?;
        let mut all_responded = true;
        for response in responses {
            match response.flatten() {
                Some((occupants, presences)) => {
                    removed.occupants += occupants;
                    removed.presences += presences;
                }
                None => all_responded = false,
            }
        }
        Ok((removed, all_responded))
    }

    /// Applies blocklist changes and periodically flushes hit counts until storage is closed.
    pub async fn watch_changes(&self, router: &Arc<Router>) {
        let mut changes = self.storage.cluster().changes();
        let mut ticks = tokio::time::interval(HIT_FLUSH_INTERVAL);
        loop {
            tokio::select! {
                _ = ticks.tick() => self.flush_hits().await,
                versions = changes.changed() => {
                    let Some(versions) = versions else { return };
                    if versions.blocklist != self.rules.load().stored.version {
                        self.refresh_with_retry(router).await;
                    }
                }
            }
        }
    }

    /// Like [`Self::refresh`], but retries until the database is available.
    pub async fn refresh_with_retry(&self, router: &Arc<Router>) {
        while let Err(error) = self.refresh(router).await {
            if matches!(error, StorageError::Closed) {
                return;
            }
            tracing::warn!(target: "router", %error, "failed to load blocklist; retrying in 1 s");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Refreshes this node and returns the removal counts for the change that produced `version`. The counts are kept
    /// from the last refresh, because this node may already have noticed the change in the database and applied it.
    async fn apply_locally(&self, router: &Arc<Router>, version: i64) -> Result<RemovalCounts, StorageError> {
        self.refresh(router).await?;
        self.flush_hits().await;
        let mut applied = self.last_refresh.lock().await;
        let includes_change = applied.rules.stored.version >= version;
        Ok(if includes_change {
            mem::take(&mut applied.removed)
        } else {
            RemovalCounts::default()
        })
    }

    async fn flush_hits(&self) {
        let HitCounts { entries, lists } = mem::take(&mut *self.hits.lock());
        if entries.is_empty() && lists.is_empty() {
            return;
        }
        let entries = Vec::from_iter(entries);
        let lists = Vec::from_iter(lists);
        if let Err(error) = self.storage.blocklist().add_hits(&entries, &lists).await {
            tracing::warn!(target: "router", %error, "failed to store blocklist hit counts");
        }
    }
}

/// Asks a peer to apply a change. The response is the number of occupants and presences removed, or `None` if the peer
/// cannot reach the database.
#[derive(Serialize, Deserialize)]
struct Apply {
    version: i64,
}

base::rpc::requests! {
    "blocklist.apply": Apply => Option<(u64, u64)>;
}

pub(crate) fn register_rpc(router: &Arc<Router>) {
    let handlers = router.services().rpc();
    handlers.register_weak(router, |router, _, Apply { version }| async move {
        let blocklist = &Antispam::from_router(&router).blocklist;
        let removed = blocklist.apply_locally(&router, version).await.ok();
        removed.map(|removed| (removed.occupants, removed.presences))
    });
}

/// Warns a peer that a sender's stored messages are about to be deleted, so that the peer does not mistake them for
/// lost messages.
#[derive(Serialize, Deserialize)]
pub(super) struct RemovalNotice;

base::rpc::message!(NAME, RemovalNotice);

/// Receives messages from peers. This service has no domain of its own.
pub(crate) struct BlocklistService;

#[async_trait]
impl Service for BlocklistService {
    async fn receive(&self, _cx: &Context, _flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        Err(Condition::ServiceUnavailable.into())
    }

    fn name(&self) -> &'static str {
        NAME
    }

    /// Handles a peer's announcement that it is removing a sender's stored messages.
    async fn on_peer_message(&self, cx: &Context, _node: u64, _message: Bytes) {
        Antispam::from_router(cx.router()).blocklist.record_block();
    }
}
