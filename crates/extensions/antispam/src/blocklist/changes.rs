//! Changes of the block list. Each node reads them from the database. The node of an administrator also asks the others
//! to do so at once.

use std::{
    mem,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use protocol::{Condition, StanzaError};
use router::{Context, Flow, Router, Service};
use serde::{Deserialize, Serialize};
use storage::StorageError;

use super::{Hits, Removed, Rules};
use crate::{Antispam, ServerBlocklist};

/// Name of the service among all that talk to other nodes.
const NAME: &str = "blocklist";
/// Time in which another node must have applied a change.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which hits are stored.
const HITS_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before the list is read again after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The rules that sessions and rooms of this node were last checked with, and what was removed then.
#[derive(Default)]
pub(super) struct Applied {
    rules: Arc<Rules>,
    removed: Removed,
}

impl ServerBlocklist {
    pub(super) fn change(&self, change: impl Fn(&mut Rules)) {
        // The lock keeps two changes from overtaking each other.
        let _one_at_a_time = self.hits.lock();
        let mut rules = Rules::clone(&self.rules.load());
        change(&mut rules);
        let has_rules = !rules.is_empty();
        self.rules.store(Arc::new(rules));
        self.has_rules.store(has_rules, Ordering::Release);
        self.needs_clean_up.store(has_rules, Ordering::Release);
        self.note_block();
    }

    /// Reads the block list if it has changed, and removes the occupants and the presence of newly blocked JIDs.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn refresh(&self, router: &Arc<Router>) -> Result<(), StorageError> {
        let mut applied = self.applied.lock().await;
        let stored = self.rules.load().stored.clone();
        let version = self.storage.blocklist().version().await?;
        if version != stored.version {
            let stored = Arc::new(stored.reload(&self.storage, version).await?);
            self.change(|rules| rules.stored = stored.clone());
        }
        let rules = self.rules.load_full();
        if !Arc::ptr_eq(&rules, &applied.rules) {
            let removed = match rules.is_empty() {
                true => Removed::default(),
                false => self.remove_live(router, &applied.rules).await,
            };
            *applied = Applied { rules, removed };
        }
        Ok(())
    }

    /// Makes all nodes apply the block list and store their hits. Returns the occupants and presence that they have
    /// removed for the change with this version, and whether all have answered.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn refresh_everywhere(
        &self,
        router: &Arc<Router>,
        version: Option<i64>,
    ) -> Result<(Removed, bool), StorageError> {
        let version = version.unwrap_or(i64::MAX);
        let asked = self.forwarder.call_others(&Apply { version }, NODE_TIMEOUT);
        let (here, answers) = tokio::join!(self.apply_here(router, version), asked);
        let (mut removed, mut have_all_answered) = (here?, true);
        for answer in answers {
            match answer.flatten() {
                Some((occupants, presences)) => {
                    removed.occupants += occupants;
                    removed.presences += presences;
                }
                None => have_all_answered = false,
            }
        }
        Ok((removed, have_all_answered))
    }

    /// Applies the changes of the block list, and stores its hits, until the storage is closed.
    pub async fn follow(&self, router: &Arc<Router>) {
        let mut changes = self.storage.cluster().changes();
        let mut ticks = tokio::time::interval(HITS_INTERVAL);
        loop {
            tokio::select! {
                _ = ticks.tick() => self.store_hits().await,
                versions = changes.changed() => {
                    let Some(versions) = versions else { return };
                    if versions.blocklist != self.rules.load().stored.version {
                        self.apply(router).await;
                    }
                }
            }
        }
    }

    /// Like [`Self::refresh`], but retries until the database answers.
    pub async fn apply(&self, router: &Arc<Router>) {
        while let Err(error) = self.refresh(router).await {
            if matches!(error, StorageError::Closed) {
                return;
            }
            tracing::warn!(target: "router", %error, "could not read the block list; retrying in 1 s");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Returns what this node has removed for the change with this version. It may have noticed the change by itself.
    async fn apply_here(&self, router: &Arc<Router>, version: i64) -> Result<Removed, StorageError> {
        self.refresh(router).await?;
        self.store_hits().await;
        let mut applied = self.applied.lock().await;
        let is_for_change = applied.rules.stored.version >= version;
        Ok(if is_for_change {
            mem::take(&mut applied.removed)
        } else {
            Removed::default()
        })
    }

    async fn store_hits(&self) {
        let Hits { entries, lists } = mem::take(&mut *self.hits.lock());
        if entries.is_empty() && lists.is_empty() {
            return;
        }
        let (entries, lists) = (Vec::from_iter(entries), Vec::from_iter(lists));
        if let Err(error) = self.storage.blocklist().add_hits(&entries, &lists).await {
            tracing::warn!(target: "router", %error, "could not store the latest hits of the block list");
        }
    }
}

/// Asks a node to apply a change. It returns the numbers of removed occupants and presences; `None` without a database.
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
        let blocklist = &Antispam::of(&router).blocklist;
        let removed = blocklist.apply_here(&router, version).await.ok();
        removed.map(|removed| (removed.occupants, removed.presences))
    });
}

/// Announces that the stored messages of a sender are about to be removed.
#[derive(Serialize, Deserialize)]
pub(super) struct Removing;

base::rpc::message!(NAME, Removing);

/// Receives the messages of other nodes. It has no domain.
pub(crate) struct BlocklistService;

#[async_trait]
impl Service for BlocklistService {
    async fn receive(&self, _cx: &Context, _flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        Err(Condition::ServiceUnavailable.into())
    }

    fn name(&self) -> &'static str {
        NAME
    }

    /// Another node removes the stored messages of a sender.
    async fn node_message(&self, cx: &Context, _node: u64, _message: Bytes) {
        Antispam::of(cx.router()).blocklist.note_block();
    }
}
