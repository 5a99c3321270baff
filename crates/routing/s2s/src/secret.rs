//! The secret of dialback keys (XEP-0185). Anybody who has it can speak for this server's domains, so it is not in the
//! database.

use protocol::xep::dialback::{self, Domains};
use router::BoxFuture;

use crate::Server;

/// Returns the secret of dialback keys, or `None` if this node does not have it now. It is the same on all nodes.
/// The secret can change, so it is requested for every key, also on behalf of unauthenticated peers: keep this cheap.
pub type SecretSource = Box<dyn Fn() -> BoxFuture<Option<[u8; 32]>> + Send + Sync>;

impl Server {
    /// Makes the key that proves `local` to `remote` on a stream; `None` without a secret.
    pub(crate) async fn dialback_key(&self, remote: &str, local: &str, stream: &str) -> Option<String> {
        let secret = (self.secret)().await?;
        Some(dialback::key(&secret, remote, local, stream))
    }

    /// Whether a node of this server has made a key. `domains`: from the server that asks, to the one of this server.
    /// `None` if this node cannot tell, because it does not have the secret.
    pub(crate) async fn check_key(&self, key: &str, domains: &Domains, stream: &str) -> Option<bool> {
        let secret = (self.secret)().await?;
        Some(dialback::is_key(key, &secret, &domains.from, &domains.to, stream))
    }
}
