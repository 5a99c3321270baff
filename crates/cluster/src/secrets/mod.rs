//! Encryption of secrets at rest. The encryption key is stored outside the database, so a database dump reveals no
//! secrets.
//!
//! All nodes that share a database need the same key. The database therefore records the key's ID, a prefix of its
//! hash; the key with that ID is the *registered* key. This prevents a second key from being created and exposes a
//! mismatch immediately.
//!
//! **Invariants:** data is only ever encrypted with the registered key, and a key file is never overwritten. A node
//! with any other key fetches the registered one from a peer and *retires* its own by renaming the file.
//!
//! - `key`: the key type and ciphertext format.
//! - `key_file`: key storage on disk and distribution to peers.
//! - `watch`: a periodic check that fetches a missing key and reports whether the node is ready.
//! - `token_pepper`: the derived secret for login tokens.

mod key;
mod key_file;
mod token_pepper;
mod watch;

use std::sync::Arc;

use data_encoding::HEXLOWER;
// Public async functions return boxed futures, so that they are not compiled again in every calling crate.
use async_recursion::async_recursion as boxed;
use futures_util::future::BoxFuture;
use i18n::{Text, text};
use storage::{Storage, StorageError};
use tokio::sync::Semaphore;

use key::{DecryptError, parse_key_id};
pub use key::{KeyId, SecretKey};

pub use key_file::KeyFile;
pub use token_pepper::KeyPepper;
pub use watch::{KeyStatus, KeyWatcher};

/// Errors from encrypting or decrypting a secret.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// The key is missing or wrong, or the data is corrupt. The message explains how to fix it.
    #[error("{0}")]
    Key(Text),
    /// A database query failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Encrypts and decrypts secrets.
#[derive(Clone)]
pub struct SecretCipher {
    storage: Storage,
    key_store: Arc<dyn KeyStore>,
    /// Serializes key creation within this process.
    creation_lock: Arc<Semaphore>,
}

/// Stores the encryption key outside the database. Errors are lowercase sentence fragments, which callers embed in a
/// message for the administrator.
pub trait KeyStore: Send + Sync {
    /// Returns the current key, if there is one.
    fn load(&self) -> Result<Option<SecretKey>, Text>;

    /// Like [`Self::load`], but bypasses any cache in case an administrator has replaced the key.
    fn reload(&self) -> Result<Option<SecretKey>, Text> {
        self.load()
    }

    /// Stores the key durably.
    fn store(&self, key: &SecretKey) -> Result<(), Text>;

    /// Switches to a key that [`Self::fetch`] returned. Another copy exists, so this one need not be durable.
    fn adopt(&self, key: &SecretKey) -> Result<(), Text> {
        self.store(key)
    }

    /// Looks for the key with this ID among this node's retired keys and on its peers.
    fn fetch(&self, id: KeyId) -> BoxFuture<'_, Option<SecretKey>>;

    /// Returns whether this node has a key file, as opposed to no key or one set in the configuration.
    fn has_file(&self) -> bool {
        false
    }

    /// Returns whether it is certain that no running node has the key. `running` holds the IDs of those nodes,
    /// including this process if it is one. The default implementation assumes that any running node may have the key.
    fn is_lost(&self, _id: KeyId, running: Vec<u64>) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(running.is_empty()))
    }

    /// Returns whether this node is still waiting to fetch the key from its peers, in which case a missing key is not
    /// yet an error.
    fn is_awaiting_key(&self) -> bool {
        false
    }

    /// Describes where the key is stored, for use in messages.
    fn location(&self) -> String;
}

/// A key store that holds no key and cannot store one.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoKeyStore;

/// Name under which the key ID is registered in [`storage::Secrets`].
pub const KEY_ID_NAME: &str = "sealing.key_id";
/// Heartbeat age at which a node no longer counts as running. Long enough to cover a restart.
const HEARTBEAT_TIMEOUT_MILLIS: i64 = 60_000;

impl SecretCipher {
    /// Creates an instance that keeps the key in `key_store` and registers its ID in `storage`.
    #[must_use]
    pub fn new(storage: Storage, key_store: Arc<dyn KeyStore>) -> Self {
        Self {
            storage,
            key_store,
            creation_lock: Arc::new(Semaphore::new(1)),
        }
    }

    /// See [`KeyStore::is_awaiting_key`].
    pub fn is_awaiting_key(&self) -> bool {
        self.key_store.is_awaiting_key()
    }

    /// Encrypts data and binds it to `context`, creating the key if there is none.
    ///
    /// # Errors
    /// Fails if the registered key is unavailable and cannot be replaced.
    #[crate::secrets::boxed]
    pub async fn seal(&self, context: &str, plaintext: &[u8]) -> Result<Vec<u8>, SealError> {
        let key = match self.find_key().await {
            Ok(Some(key)) => key,
            Ok(None) => self.find_or_create_key().await?,
            // A lost key can be replaced once no stored data depends on it.
            Err(error @ SealError::Key(_)) => self.replace_unused_key().await?.ok_or(error)?,
            Err(error) => return Err(error),
        };
        Ok(key.seal(context, plaintext))
    }

    /// Checks that this node is able to encrypt data.
    ///
    /// # Errors
    /// Fails if the registered key is unavailable and cannot be replaced.
    #[crate::secrets::boxed]
    pub async fn check_can_seal(&self) -> Result<(), SealError> {
        match self.find_key().await {
            Ok(_) => Ok(()),
            // `seal` would replace the key.
            Err(SealError::Key(_)) if self.replaceable_id().await?.is_some() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Lists the encrypted values that an administrator must remove before a lost key can be replaced. Tokens are
    /// omitted, because users get new ones by logging in.
    ///
    /// # Errors
    /// Fails on database errors.
    #[crate::secrets::boxed]
    pub async fn encrypted_values(&self) -> Result<Vec<String>, SealError> {
        let mut names = Vec::new();
        for property in self.storage.properties().list().await? {
            if property.is_sealed {
                names.push(format!("property {}", property.name));
            }
        }
        for integration in self.storage.integrations().list().await? {
            if integration.secret.is_some() {
                names.push(format!("{} {}", integration.kind.as_str(), integration.name));
            }
        }
        let factors = self.storage.second_factors().secrets().await?;
        if factors.iter().any(|(_, secret)| parse_key_id(secret).is_some()) {
            names.push("second factors".to_owned());
        }
        if self.storage.acme().count_sealed().await? > 0 {
            names.push("certificates".to_owned());
        }
        Ok(names)
    }

    /// Returns the registered key's ID if it can be replaced, meaning that no value is encrypted with it and no running
    /// node has it.
    async fn replaceable_id(&self) -> Result<Option<KeyId>, SealError> {
        let Some(id) = self.registered_id().await? else {
            return Ok(None);
        };
        if !self.encrypted_values().await?.is_empty() {
            return Ok(None);
        }
        // This node's key file may be left over from another database, while the node that has the registered key has
        // simply not started yet. Replacing the key in that case would needlessly invalidate every login token.
        if self.key_store.has_file() && self.storage.secrets().has_dependent_tokens().await? {
            return Ok(None);
        }

        let nodes = self.storage.cluster().nodes().await?;
        let running = nodes
            .iter()
            .filter(|node| node.heartbeat_age_millis < HEARTBEAT_TIMEOUT_MILLIS);
        let running = running.map(|node| node.id).collect();
        Ok(self.key_store.is_lost(id, running).await.then_some(id))
    }

    /// Replaces the registered key if it is lost and nothing is encrypted with it, using this node's own key if it has
    /// one. Returns `None` if the key must not be replaced.
    ///
    /// # Errors
    /// Fails if the new key cannot be stored, or on database errors.
    #[crate::secrets::boxed]
    pub async fn replace_unused_key(&self) -> Result<Option<SecretKey>, SealError> {
        match self.replaceable_id().await? {
            Some(id) => self.replace_lost_key(id).await.map(Some),
            None => Ok(None),
        }
    }

    async fn replace_lost_key(&self, id: KeyId) -> Result<SecretKey, SealError> {
        let _permit = self.creation_lock.acquire().await.expect("semaphore is never closed");
        // Another task may have replaced it meanwhile.
        if let Ok(Some(key)) = self.find_key().await {
            return Ok(key);
        }
        // Give up if the key file is unreadable, since it may hold the missing key.
        self.key_store.load().map_err(SealError::Key)?;
        if self.storage.secrets().compare_and_delete(KEY_ID_NAME, &id).await? {
            tracing::warn!(
                key = HEXLOWER.encode(&id),
                "replacing the encryption key because no running node has it; existing login tokens become invalid"
            );
        }
        match self.find_key().await? {
            Some(key) => Ok(key),
            None => self.create_key().await,
        }
    }

    /// Decrypts data that was encrypted with the same `context`.
    ///
    /// # Errors
    /// Fails if the key is unavailable or the data is corrupt.
    #[crate::secrets::boxed]
    pub async fn open(&self, context: &str, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let corrupt = || {
            SealError::Key(text!(
                "the encrypted value in the database is corrupt or has been tampered with"
            ))
        };
        let id = parse_key_id(sealed).ok_or_else(corrupt)?;
        let key = match self.key_store.load() {
            Ok(Some(key)) if key.id() == id => key,
            _ if self.registered_id().await? == Some(id) => self.load_or_fetch_key(id).await?,
            // Some values, such as SSO refresh tokens, may have been encrypted with a key that has since been replaced.
            // Use the old key to decrypt them, but do not adopt it as the current key.
            _ => self
                .key_store
                .fetch(id)
                .await
                .ok_or_else(|| self.missing_key_error(id))?,
        };
        key.open(context, sealed).map_err(|error| match error {
            DecryptError::OtherKey(id) => self.wrong_key_error(&key, id),
            DecryptError::Corrupt => corrupt(),
        })
    }

    /// Returns the key, or `None` if none has been created yet.
    ///
    /// # Errors
    /// Fails if this node does not have the registered key and cannot fetch it.
    #[crate::secrets::boxed]
    pub async fn find_key(&self) -> Result<Option<SecretKey>, SealError> {
        if let Some(id) = self.registered_id().await? {
            return self.load_or_fetch_key(id).await.map(Some);
        }
        match self.key_store.load().map_err(SealError::Key)? {
            // The key was provided by an administrator, or is left over from another database.
            Some(key) => self.register_key(&key).await.map(Some),
            None => Ok(None),
        }
    }

    /// Checks that this node has the registered key, without fetching or changing anything.
    ///
    /// # Errors
    /// Fails if the key is missing or does not match.
    #[crate::secrets::boxed]
    pub async fn check_key(&self) -> Result<(), SealError> {
        let registered_id = self.registered_id().await?;
        match (self.key_store.load().map_err(SealError::Key)?, registered_id) {
            (Some(key), Some(id)) if key.id() != id => Err(self.wrong_key_error(&key, id)),
            (None, Some(id)) => Err(self.missing_key_error(id)),
            _ => Ok(()),
        }
    }

    async fn registered_id(&self) -> Result<Option<KeyId>, SealError> {
        let stored = self.storage.secrets().get(KEY_ID_NAME).await?;
        Ok(stored.and_then(|id| id.try_into().ok()))
    }

    /// Returns the registered key, identified by `id`. Fetches and adopts it if this node has no key or a different
    /// one.
    async fn load_or_fetch_key(&self, id: KeyId) -> Result<SecretKey, SealError> {
        if let Ok(Some(key)) = self.key_store.load()
            && key.id() == id
        {
            return Ok(key);
        }
        let error = match self.key_store.reload() {
            Ok(Some(key)) if key.id() == id => return Ok(key),
            Ok(Some(key)) => self.wrong_key_error(&key, id),
            Ok(None) => self.missing_key_error(id),
            Err(reason) => SealError::Key(reason),
        };

        let key = self.key_store.fetch(id).await.ok_or(error)?;
        self.key_store.adopt(&key).map_err(SealError::Key)?;
        tracing::info!(key = HEXLOWER.encode(&id), "switched to the database's encryption key");
        Ok(key)
    }

    /// Returns the key, creating it if there is none.
    ///
    /// # Errors
    /// Fails if a key is registered but unavailable on this node.
    #[crate::secrets::boxed]
    pub async fn find_or_create_key(&self) -> Result<SecretKey, SealError> {
        if let Some(key) = self.find_key().await? {
            return Ok(key);
        }
        let _permit = self.creation_lock.acquire().await.expect("semaphore is never closed");
        // Another task may have created it meanwhile.
        match self.find_key().await? {
            Some(key) => Ok(key),
            None => self.create_key().await,
        }
    }

    /// Generates and registers a key. If several nodes race, the first to register wins.
    async fn create_key(&self) -> Result<SecretKey, SealError> {
        let key = SecretKey::generate();
        // Persist the key first, so that the database never refers to a key that does not exist.
        self.key_store.store(&key).map_err(SealError::Key)?;
        let registered = self.register_key(&key).await?;
        if registered == key {
            tracing::info!(
                key = HEXLOWER.encode(&key.id()),
                location = self.key_store.location(),
                "created the encryption key; back it up separately from the database"
            );
        }
        Ok(registered)
    }

    /// Registers `key` for all nodes that share the database, unless another key is already registered. Returns
    /// whichever key ends up registered.
    async fn register_key(&self, key: &SecretKey) -> Result<SecretKey, SealError> {
        let stored = self
            .storage
            .secrets()
            .get_or_create(KEY_ID_NAME, || key.id().to_vec())
            .await?;
        match stored.try_into() {
            Ok(id) => self.load_or_fetch_key(id).await,
            Err(_) => Err(SealError::Key(text!("invalid key ID in the database"))),
        }
    }

    fn wrong_key_error(&self, key: &SecretKey, id: KeyId) -> SealError {
        SealError::Key(text!(
            "it is encrypted with key {id}, but this node has key {own}: copy secret.key from a node that has the \
             correct key to {location}",
            id = HEXLOWER.encode(&id),
            own = HEXLOWER.encode(&key.id()),
            location = self.key_store.location()
        ))
    }

    fn missing_key_error(&self, id: KeyId) -> SealError {
        let id = HEXLOWER.encode(&id);
        SealError::Key(text!(
            "it is encrypted with key {id}, which this node does not have: copy secret.key from the node that \
             encrypted it to {location}",
            location = self.key_store.location()
        ))
    }
}

impl KeyStore for NoKeyStore {
    fn load(&self) -> Result<Option<SecretKey>, Text> {
        Ok(None)
    }

    fn store(&self, _key: &SecretKey) -> Result<(), Text> {
        Err(text!("this process cannot store a key"))
    }

    fn fetch(&self, _id: KeyId) -> BoxFuture<'_, Option<SecretKey>> {
        Box::pin(std::future::ready(None))
    }

    fn location(&self) -> String {
        "nowhere".to_owned()
    }
}
