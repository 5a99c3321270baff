//! Periodic check that this node has the database's encryption key.

use std::{sync::Arc, time::Duration};

use i18n::{Text, text};
use tokio::{sync::Notify, time::Instant};

use crate::secrets::{KeyFile, KeyId, KeyPepper, KeyStore, SealError, SecretCipher, SecretKey};

/// Check interval while the key is available. Another node may replace it at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Check interval while the key is unavailable or has not been created yet.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Grace period during which a joining node may lack the key.
const JOIN_GRACE: Duration = Duration::from_secs(60);

/// Fetches a missing key, picks up a key file copied in by an administrator, and replaces a lost key that no data
/// depends on.
pub struct KeyWatcher {
    key_file: KeyFile,
    cipher: SecretCipher,
    pepper: KeyPepper,
    reload_properties: Arc<Notify>,
    started_at: Instant,
    last_id: Option<KeyId>,
    status: KeyStatus,
}

/// Whether this node has the database's encryption key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyStatus {
    /// The node has the key, or none has been registered yet.
    Ready,
    /// The node is starting and has yet to hear from the database or its peers.
    Pending,
    /// The node lacks the key or cannot store it, for the given reason.
    Failed(Text),
}

impl KeyWatcher {
    /// Creates a watcher that notifies `reload_properties` whenever encrypted properties must be reloaded.
    #[must_use]
    pub fn new(key_file: KeyFile, cipher: SecretCipher, pepper: KeyPepper, reload_properties: Arc<Notify>) -> Self {
        Self {
            key_file,
            cipher,
            pepper,
            reload_properties,
            started_at: Instant::now(),
            last_id: None,
            status: KeyStatus::Pending,
        }
    }

    /// Returns the time to wait before the next [`Self::check`].
    #[must_use]
    pub fn interval(&self) -> Duration {
        if self.status == KeyStatus::Ready && self.last_id.is_some() {
            CHECK_INTERVAL
        } else {
            RETRY_INTERVAL
        }
    }

    /// Runs one check. The status is left unchanged during a database outage.
    #[crate::secrets::boxed]
    pub async fn check(&mut self) -> KeyStatus {
        let is_joining = self.key_file.is_joining() && self.started_at.elapsed() < JOIN_GRACE;
        let mut lookup = self.cipher.find_key().await;
        if matches!(lookup, Err(SealError::Key(_)))
            && let Ok(Some(replacement)) = self.cipher.replace_unused_key().await
        {
            lookup = Ok(Some(replacement));
        }
        self.pepper.record(&lookup);

        // Decryption failures are not logged while the node waits for the key at startup. Reload the encrypted
        // properties when that wait ends, so that any remaining failures are reported.
        if !is_joining && self.key_file.stop_awaiting() {
            self.reload_properties.notify_one();
        }
        let status = match &lookup {
            Ok(_) => match self.key_file.save_adopted() {
                Ok(()) => KeyStatus::Ready,
                Err(reason) => {
                    KeyStatus::Failed(text!("this node cannot store the database's encryption key: {reason}"))
                }
            },
            Err(SealError::Key(_)) if self.key_file.is_awaiting_key() => KeyStatus::Pending,
            Err(SealError::Key(reason)) => {
                KeyStatus::Failed(text!("this node cannot decrypt stored secrets: {reason}"))
            }
            Err(SealError::Storage(_)) => return self.status.clone(),
        };

        let id = lookup.ok().flatten().as_ref().map(SecretKey::id);
        if id != self.last_id {
            self.last_id = id;
            self.reload_properties.notify_one();
        }
        if status != self.status {
            match (&self.status, &status) {
                (_, KeyStatus::Failed(reason)) => tracing::warn!("not ready: {reason}"),
                (KeyStatus::Failed(_), _) => tracing::info!("encryption key is now available"),
                _ => {}
            }
            self.status = status.clone();
        }
        status
    }
}
