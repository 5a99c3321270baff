//! The secret of dialback keys (XEP-0185). Anybody who has it can speak for this server's domains, so it is not in the
//! database.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use protocol::xep::dialback::{self, Domains};
use router::BoxFuture;
use storage::{NodeStatus, StorageError};

use crate::Server;

/// Name of the row in which earlier versions keep their secret.
const STORED_NAME: &str = "dialback";
/// Time without a heartbeat after which a node does not count as running.
const SILENT_MILLIS: i64 = 60_000;

/// Returns the secret of dialback keys, or `None` if this node does not have it now. It is the same on all nodes.
/// The secret can change, so it is requested for every key, also on behalf of unauthenticated peers: keep this cheap.
pub type SecretSource = Box<dyn Fn() -> BoxFuture<Option<[u8; 32]>> + Send + Sync>;

/// The secret of this node.
pub(crate) struct Secret {
    source: SecretSource,
    /// Whether the database may still have the secret of an earlier version.
    may_be_stored: AtomicBool,
}

impl Secret {
    pub(crate) fn new(source: SecretSource) -> Self {
        Self {
            source,
            may_be_stored: AtomicBool::new(true),
        }
    }

    async fn get(&self) -> Option<[u8; 32]> {
        (self.source)().await
    }
}

impl Server {
    /// Makes the key that proves `local` to `remote` on a stream; `None` without a secret.
    pub(crate) async fn dialback_key(self: &Arc<Self>, remote: &str, local: &str, stream: &str) -> Option<String> {
        let secret = match self.stored_secret().await {
            Ok(Some(stored)) => stored,
            Ok(None) | Err(_) => self.secret.get().await?.to_vec(),
        };
        Some(dialback::key(&secret, remote, local, stream))
    }

    /// Whether a node of this server has made a key. `domains`: from the server that asks, to the one of this server.
    /// `None` if this node cannot tell, because it does not have the secret.
    pub(crate) async fn check_key(self: &Arc<Self>, key: &str, domains: &Domains, stream: &str) -> Option<bool> {
        let is_made_with = |secret: &[u8]| dialback::is_key(key, secret, &domains.from, &domains.to, stream);
        let is_own = self.secret.get().await.map(|secret| is_made_with(&secret));
        if is_own != Some(true) && matches!(self.stored_secret().await, Ok(Some(stored)) if is_made_with(&stored)) {
            return Some(true);
        }
        is_own
    }

    /// COMPAT(Hearth, before the secret was derived): returns the secret in the database while a node of that version
    /// runs, because nodes confirm each other's keys. After that, it deletes the secret.
    pub(crate) async fn stored_secret(self: &Arc<Self>) -> Result<Option<Vec<u8>>, StorageError> {
        if !self.secret.may_be_stored.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let secrets = self.router.storage().secrets();
        if let Some(stored) = secrets.get(STORED_NAME).await? {
            if self.has_earlier_nodes().await? {
                return Ok(Some(stored));
            }
            secrets.forget(STORED_NAME, &stored).await?;
        }
        self.secret.may_be_stored.store(false, Ordering::Relaxed);
        Ok(None)
    }

    /// Whether a node runs that has not said that it derives its secret.
    async fn has_earlier_nodes(self: &Arc<Self>) -> Result<bool, StorageError> {
        let me = self.router.context().node();
        let mut others = self.router.storage().cluster().servers().await?;
        others.retain(|server| {
            server.id != me && server.state.node_status != NodeStatus::Alone && server.silent_millis < SILENT_MILLIS
        });
        Ok(self.count_deriving_nodes().await < others.len())
    }
}
