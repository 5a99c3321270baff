//! Loads the cluster-wide keys from the database.

use storage::StorageError;

use crate::discovery::BeaconKey;
use crate::link::{ClusterCa, IdentityError};

#[derive(Debug, thiserror::Error)]
pub(super) enum KeysError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("cluster key decryption was interrupted")]
    Interrupted,
}

/// Keys shared by all nodes.
#[derive(Clone)]
pub(super) struct SharedKeys {
    /// The serialized, decrypted cluster CA, or `None` if no cluster secret is configured.
    pub(super) ca: Option<Vec<u8>>,
    /// Signs multicast discovery datagrams.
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
            ca: None,
            beacon_key: BeaconKey::derive(&registry.announcement_key(&candidate).await?),
        });
    };
    let stored = match stored {
        Some(stored) => stored,
        None => {
            let secret = secret.clone();
            let candidate = run_blocking(move || ClusterCa::generate()?.to_bytes(Some(&secret))).await??;
            registry.ca_or_insert(&candidate).await?
        }
    };
    let decrypt = move || ClusterCa::from_bytes(&stored, Some(&secret))?.to_bytes(None);
    let ca = run_blocking(decrypt).await??;
    Ok(SharedKeys {
        beacon_key: BeaconKey::derive(&ca),
        ca: Some(ca),
    })
}

/// Runs `work` on a blocking thread, since key derivation takes a large fraction of a second.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, KeysError> {
    base::blocking::spawn(work).await.map_err(|_| KeysError::Interrupted)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use storage::{Options, Storage};

    use super::*;

    #[tokio::test]
    async fn private_key_is_never_stored_in_plaintext() {
        let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
        let registry = storage.cluster();
        let secret = || Some("swordfish".to_owned());
        assert!(load_keys(registry.clone(), None).await.unwrap().ca.is_none());
        assert_eq!(registry.ca().await.unwrap(), None);

        let ca = load_keys(registry.clone(), secret()).await.unwrap().ca;
        assert!(ClusterCa::from_bytes(&ca.clone().unwrap(), None).is_ok());
        let stored = registry.ca().await.unwrap().unwrap();
        assert!(matches!(
            ClusterCa::from_bytes(&stored, None),
            Err(IdentityError::SecretMissing)
        ));
        let again = load_keys(registry.clone(), secret()).await.unwrap().ca;
        assert!(again == ca, "all nodes should load the same CA");
        let without = load_keys(registry.clone(), None).await.err().unwrap().to_string();
        assert!(without.contains("set `cluster.secret`"), "{without}");
    }

    #[test]
    fn plaintext_ca_is_rejected_when_secret_is_set() {
        let forged = ClusterCa::generate().unwrap().to_bytes(None).unwrap();
        assert!(ClusterCa::from_bytes(&forged, Some("swordfish")).is_err());
    }
}
