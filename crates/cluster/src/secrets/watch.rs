//! Periodic check that this server has the database's encryption key.

use std::{sync::Arc, time::Duration};

use i18n::{Text, text};
use tokio::{sync::Notify, time::Instant};

use crate::secrets::{KeyFile, KeyId, KeyPepper, KeyStore, SealError, Sealing, SecretKey};

/// Check interval while all is well: another server may create or replace the key at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Check interval otherwise.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a joining server may lack the key before that counts as a fault.
const JOIN_TIME: Duration = Duration::from_secs(60);

/// Fetches a missing key, picks up a key file that an operator copied in, and replaces a lost key that no data needs.
pub struct KeyWatch {
    key: KeyFile,
    sealing: Sealing,
    pepper: KeyPepper,
    changed: Arc<Notify>,
    started: Instant,
    last_id: Option<KeyId>,
    status: KeyStatus,
}

/// Whether this server has the database's encryption key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyStatus {
    /// It has the key, or the database has none yet.
    Ready,
    /// It is starting, and has yet to hear from the database or the cluster.
    Awaited,
    /// It lacks the key or cannot store it, for this reason.
    Failed(Text),
}

impl KeyWatch {
    /// Creates a watch that notifies `changed` whenever encrypted settings must be read again.
    #[must_use]
    pub fn new(key: KeyFile, sealing: Sealing, pepper: KeyPepper, changed: Arc<Notify>) -> Self {
        Self {
            key,
            sealing,
            pepper,
            changed,
            started: Instant::now(),
            last_id: None,
            status: KeyStatus::Awaited,
        }
    }

    /// Time to wait before the next [`Self::check`].
    #[must_use]
    pub fn interval(&self) -> Duration {
        if self.status == KeyStatus::Ready && self.last_id.is_some() {
            CHECK_INTERVAL
        } else {
            RETRY_INTERVAL
        }
    }

    /// Runs one check. During a database outage, the status stays as it was.
    #[crate::secrets::boxed]
    pub async fn check(&mut self) -> KeyStatus {
        let is_joining = self.key.is_joining() && self.started.elapsed() < JOIN_TIME;
        let mut found = self.sealing.find().await;
        if matches!(found, Err(SealError::Key(_)))
            && let Ok(Some(replacement)) = self.sealing.replace_unused_key().await
        {
            found = Ok(Some(replacement));
        }
        self.pepper.record(&found);

        // Settings that cannot be decrypted are only logged once the wait is over.
        if !is_joining && self.key.stop_awaiting() {
            self.changed.notify_one();
        }
        let status = match &found {
            Ok(_) => match self.key.save_adopted() {
                Ok(()) => KeyStatus::Ready,
                Err(why) => KeyStatus::Failed(text!("this server cannot store the database's encryption key: {why}")),
            },
            Err(SealError::Key(_)) if self.key.is_awaited() => KeyStatus::Awaited,
            Err(SealError::Key(why)) => KeyStatus::Failed(text!("this server cannot decrypt secret data: {why}")),
            Err(SealError::Storage(_)) => return self.status.clone(),
        };

        let id = found.ok().flatten().as_ref().map(SecretKey::id);
        if id != self.last_id {
            self.last_id = id;
            self.changed.notify_one();
        }
        if status != self.status {
            match (&self.status, &status) {
                (_, KeyStatus::Failed(why)) => tracing::warn!("not ready: {why}"),
                (KeyStatus::Failed(_), _) => tracing::info!("the encryption key is in place"),
                _ => {}
            }
            self.status = status.clone();
        }
        status
    }
}
