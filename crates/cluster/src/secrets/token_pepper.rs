//! Pepper of the clients' login tokens (XEP-0484). It is derived from the key for secrets, which is not in the
//! database. So a copy of the database logs nobody in.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::secrets::{SealError, Sealing, SecretKey};

/// Purpose of the derived secret. Another text makes all tokens invalid.
const PURPOSE: &str = "login tokens";

/// Derives the pepper from this server's key for secrets.
#[derive(Clone)]
pub struct KeyPepper {
    sealing: Sealing,
    state: Arc<Mutex<State>>,
}

/// Result of the last search for the key. With it, a login needs no query for the key, and works without the database.
#[derive(Clone, Default)]
enum State {
    #[default]
    Unknown,
    Found(SecretKey),
    /// The database needs a key that this server does not have.
    Missing,
}

impl KeyPepper {
    /// The pepper from this key.
    #[must_use]
    pub fn new(sealing: Sealing) -> Self {
        Self {
            sealing,
            state: Arc::default(),
        }
    }

    /// Returns `false` while the database needs a key that this server lacks.
    #[must_use]
    pub fn is_available(&self) -> bool {
        !matches!(*self.state.lock(), State::Missing)
    }

    /// The pepper for login tokens. `None` if this server lacks the key.
    pub fn get(&self) -> BoxFuture<'_, Option<[u8; 32]>> {
        self.derive(PURPOSE)
    }

    /// Records the result of a search for the key. While the key is missing, this server offers no tokens.
    pub(super) fn record(&self, found: &Result<Option<SecretKey>, SealError>) {
        *self.state.lock() = match found {
            Ok(Some(key)) => State::Found(key.clone()),
            Ok(None) => State::Unknown,
            Err(SealError::Key(_)) => State::Missing,
            Err(_) => return,
        };
    }

    /// Derives a secret from the current key, without a query if the key is known. `None` if this server lacks the key.
    #[crate::secrets::boxed]
    pub async fn derive(&self, purpose: &str) -> Option<[u8; 32]> {
        if self.known().is_none() {
            let found = self.sealing.find_or_create().await.map(Some);
            self.record(&found.inspect_err(|error| tracing::debug!(%error, purpose, "no encryption key")));
        }
        self.known().map(|key| key.derive(purpose))
    }

    fn known(&self) -> Option<SecretKey> {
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

    /// Has a key of 64 equal digits.
    struct Digits(&'static str);

    impl KeyStore for Digits {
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

    /// Pepper of a server with this key and a database of its own.
    async fn pepper(digit: &'static str) -> Option<[u8; 32]> {
        let storage = Storage::open(&Options::new("sqlite::memory:"))
            .await
            .expect("a database");
        let pepper = KeyPepper::new(Sealing::new(storage, Arc::new(Digits(digit))));
        pepper.get().await
    }

    #[tokio::test]
    async fn the_pepper_depends_on_the_key_and_on_nothing_in_the_database() {
        let first = pepper("1").await;
        assert!(first.is_some());
        assert_eq!(first, pepper("1").await);
        assert_ne!(first, pepper("2").await);
    }
}
