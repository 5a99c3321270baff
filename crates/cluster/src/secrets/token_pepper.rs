//! The pepper (a server-side secret) for client login tokens (XEP-0484). It is derived from the encryption key, which
//! is stored outside the database, so a database dump is not enough to log in.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::secrets::{SealError, SecretCipher, SecretKey};

/// Key derivation label. Changing it invalidates all tokens.
const PURPOSE: &str = "login tokens";

/// Derives the pepper from this node's encryption key.
#[derive(Clone)]
pub struct KeyPepper {
    cipher: SecretCipher,
    state: Arc<Mutex<State>>,
}

/// Cached result of the last key lookup, which saves a query per login and keeps working during a database outage.
#[derive(Clone, Default)]
enum State {
    #[default]
    Unknown,
    Found(SecretKey),
    /// This node does not have the encryption key that the database requires.
    Missing,
}

impl KeyPepper {
    /// Creates a pepper that looks up the key on first use.
    #[must_use]
    pub fn new(cipher: SecretCipher) -> Self {
        Self {
            cipher,
            state: Arc::default(),
        }
    }

    /// Returns `false` if the last lookup found that this node lacks the database's encryption key.
    #[must_use]
    pub fn is_available(&self) -> bool {
        !matches!(*self.state.lock(), State::Missing)
    }

    /// Returns the pepper for login tokens, or `None` if this node lacks the key.
    pub fn get(&self) -> BoxFuture<'_, Option<[u8; 32]>> {
        self.derive(PURPOSE)
    }

    /// Caches the result of a key lookup. This node offers no tokens while the key is missing.
    pub(super) fn record(&self, lookup: &Result<Option<SecretKey>, SealError>) {
        *self.state.lock() = match lookup {
            Ok(Some(key)) => State::Found(key.clone()),
            Ok(None) => State::Unknown,
            Err(SealError::Key(_)) => State::Missing,
            Err(_) => return,
        };
    }

    /// Derives a secret from the current key, querying the database only if the key is not cached. Returns `None` if
    /// this node lacks the key.
    #[crate::secrets::boxed]
    pub async fn derive(&self, purpose: &str) -> Option<[u8; 32]> {
        if self.cached_key().is_none() {
            let lookup = self.cipher.find_or_create_key().await.map(Some);
            self.record(&lookup.inspect_err(|error| tracing::debug!(%error, purpose, "no encryption key")));
        }
        self.cached_key().map(|key| key.derive(purpose))
    }

    fn cached_key(&self) -> Option<SecretKey> {
        match &*self.state.lock() {
            State::Found(key) => Some(key.clone()),
            State::Unknown | State::Missing => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use crate::secrets::{KeyId, KeyStore};
    use i18n::Text;
    use storage::{Options, Storage};

    use super::*;

    /// A key store whose key is one hex digit repeated 64 times.
    struct FixedKeyStore(&'static str);

    impl KeyStore for FixedKeyStore {
        fn load(&self) -> Result<Option<SecretKey>, Text> {
            Ok(SecretKey::parse(&self.0.repeat(64)))
        }

        fn store(&self, _key: &SecretKey) -> Result<(), Text> {
            Ok(())
        }

        fn fetch(&self, _id: KeyId) -> BoxFuture<'_, Option<SecretKey>> {
            Box::pin(ready(None))
        }

        fn location(&self) -> String {
            "a test".to_owned()
        }
    }

    /// Returns the pepper for this key, using a fresh database.
    async fn pepper(digit: &'static str) -> Option<[u8; 32]> {
        let storage = Storage::open(&Options::new("sqlite::memory:"))
            .await
            .expect("in-memory database should open");
        let pepper = KeyPepper::new(SecretCipher::new(storage, Arc::new(FixedKeyStore(digit))));
        pepper.get().await
    }

    #[tokio::test]
    async fn pepper_depends_only_on_key() {
        let first = pepper("1").await;
        assert!(first.is_some());
        assert_eq!(first, pepper("1").await);
        assert_ne!(first, pepper("2").await);
    }
}
