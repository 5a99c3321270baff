//! Dialback key generation and validation (XEP-0185).
//!
//! Anyone who knows the secret can impersonate this server's domains, so it is not stored in the database.

use protocol::xep::dialback::{self, Domains};
use router::BoxFuture;

use crate::Server;

/// Returns the cluster-wide dialback secret, or `None` if it is currently unavailable on this node.
///
/// The secret can change, so this is called for every key, including on behalf of unauthenticated servers. It must be
/// cheap.
pub type SecretSource = Box<dyn Fn() -> BoxFuture<Option<[u8; 32]>> + Send + Sync>;

impl Server {
    /// Generates the key that authenticates `local` to `remote` on a stream. Returns `None` if the secret is
    /// unavailable.
    pub(crate) async fn dialback_key(&self, remote: &str, local: &str, stream_id: &str) -> Option<String> {
        let secret = (self.secret)().await?;
        Some(dialback::key(&secret, remote, local, stream_id))
    }

    /// Returns whether any node in this cluster generated `key`, or `None` if the secret is unavailable.
    ///
    /// `domains.from` is the server requesting verification, and `domains.to` is our domain.
    pub(crate) async fn check_key(&self, key: &str, domains: &Domains, stream_id: &str) -> Option<bool> {
        let secret = (self.secret)().await?;
        Some(dialback::verify_key(
            key,
            &secret,
            &domains.from,
            &domains.to,
            stream_id,
        ))
    }
}
