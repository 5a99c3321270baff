//! Pepper of the clients' login tokens (XEP-0484). It is derived from the key for secrets, which is not in the
//! database. So a copy of the database logs nobody in.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use auth::{PepperReply, TokenPepper};

use crate::{SealError, Sealing};

/// Purpose of the derived secret. Another text makes all tokens invalid.
const PURPOSE: &str = "login tokens";

/// Derives the pepper from this server's key for secrets.
#[derive(Clone)]
pub struct KeyPepper {
    sealing: Sealing,
    /// The database needs a key that this server does not have, as far as is known.
    is_key_missing: Arc<AtomicBool>,
}

impl KeyPepper {
    /// The pepper from this key.
    #[must_use]
    pub fn new(sealing: Sealing) -> Self {
        Self {
            sealing,
            is_key_missing: Arc::default(),
        }
    }

    /// Records whether this server lacks the key. Until it has the key, it offers no tokens.
    pub(crate) fn set_key_missing(&self, is_missing: bool) {
        self.is_key_missing.store(is_missing, Ordering::Relaxed);
    }
}

impl TokenPepper for KeyPepper {
    fn is_available(&self) -> bool {
        !self.is_key_missing.load(Ordering::Relaxed)
    }

    fn get(&self) -> PepperReply<'_> {
        Box::pin(async move {
            match self.sealing.find_or_create().await {
                Ok(key) => {
                    self.set_key_missing(false);
                    Some(key.derive(PURPOSE))
                }
                Err(error) => {
                    tracing::debug!(%error, "login tokens cannot be used now");
                    if matches!(error, SealError::Key(_)) {
                        self.set_key_missing(true);
                    }
                    None
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use crate::{KeyStore, SecretKey};
    use futures_util::future::BoxFuture;
    use storage::{Options, Storage};
    use text::Text;

    use super::*;

    /// Has a key of 64 equal digits.
    struct Digits(&'static str);

    impl KeyStore for Digits {
        fn load(&self) -> Result<Option<SecretKey>, Text> {
            Ok(SecretKey::parse(&self.0.repeat(64)))
        }

        fn store(&self, _key: Option<&SecretKey>) -> Result<(), Text> {
            Ok(())
        }

        fn ask(&self) -> BoxFuture<'_, Option<SecretKey>> {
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
