//! Loads the cluster-wide keys from the database.

use storage::StorageError;

use crate::discovery::BeaconKey;
use crate::link::{Authority, IdentityError};

#[derive(Debug, thiserror::Error)]
pub(super) enum KeysError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("cluster key decryption was interrupted")]
    Stopped,
}

/// Keys shared by all nodes.
#[derive(Clone)]
pub(super) struct SharedKeys {
    /// The serialized, decrypted cluster CA, or `None` if no cluster secret is configured.
    pub(super) authority: Option<Vec<u8>>,
    pub(super) beacon_key: BeaconKey,
}

/// Loads the keys, generating them on first use. Private keys are never stored in plaintext.
pub(super) async fn load_keys(registry: storage::Cluster, secret: Option<String>) -> Result<SharedKeys, KeysError> {
    let stored = registry.ca().await?;
    let Some(secret) = secret else {
        if stored.is_some() {
            return Err(IdentityError::SecretMissing.into());
        }
        let mut candidate = [0; 32];
        base::random::fill(&mut candidate);
        return Ok(SharedKeys {
            authority: None,
            beacon_key: BeaconKey::derive(&registry.announcement_key(&candidate).await?),
        });
    };
    let stored = match stored {
        Some(stored) => stored,
        None => {
            let secret = secret.clone();
            let candidate = run_blocking(move || Authority::make()?.to_bytes(Some(&secret))).await??;
            registry.ca_or_insert(&candidate).await?
        }
    };
    let open = move || Authority::from_bytes(&stored, Some(&secret))?.to_bytes(None);
    let authority = run_blocking(open).await??;
    Ok(SharedKeys {
        beacon_key: BeaconKey::derive(&authority),
        authority: Some(authority),
    })
}

/// Runs `work` on a blocking thread, since key derivation takes a large fraction of a second.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, KeysError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| KeysError::Stopped)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use storage::{Options, Storage};

    use super::*;

    #[tokio::test]
    async fn the_database_contains_no_private_key_in_plain_text() {
        let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
        let registry = storage.cluster();
        let secret = || Some("swordfish".to_owned());
        assert!(load_keys(registry.clone(), None).await.unwrap().authority.is_none());
        assert_eq!(registry.ca().await.unwrap(), None);

        let authority = load_keys(registry.clone(), secret()).await.unwrap().authority;
        assert!(Authority::from_bytes(&authority.clone().unwrap(), None).is_ok());
        let stored = registry.ca().await.unwrap().unwrap();
        assert!(matches!(
            Authority::from_bytes(&stored, None),
            Err(IdentityError::SecretMissing)
        ));
        let again = load_keys(registry.clone(), secret()).await.unwrap().authority;
        assert!(again == authority, "all nodes should load the same CA");
        let without = load_keys(registry.clone(), None).await.err().unwrap().to_string();
        assert!(without.contains("set `cluster.secret`"), "{without}");
    }

    #[test]
    fn an_authority_in_plain_text_does_not_replace_an_encrypted_one() {
        let forged = Authority::make().unwrap().to_bytes(None).unwrap();
        assert!(Authority::from_bytes(&forged, Some("swordfish")).is_err());
    }
}
