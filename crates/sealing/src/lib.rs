//! Encryption of secrets in the database. The key is kept outside of it, so a copy of the database reveals no secrets.
//!
//! All servers that share a database need the same key. Its ID, a part of its hash, is in the database. So no second
//! key is created, and a wrong one is detected at once.
//!
//! | to find | look in |
//! |---|---|
//! | encrypting and decrypting; finding or creating the key | here |
//! | the key, and the format of encrypted data | `key` |
//! | the file with the key, and its way to other nodes | `key_file` |
//! | the secret for login tokens | `token_pepper` |

mod key;
mod key_file;
mod token_pepper;

use std::sync::Arc;

use data_encoding::HEXLOWER;
// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;
use futures_util::future::BoxFuture;
use storage::{Storage, StorageError};
use text::{Text, text};
use tokio::sync::Semaphore;

use key::{DecryptError, id_of};
pub use key::{KeyId, SecretKey};

pub use key_file::{KeyFile, watch};
pub use token_pepper::KeyPepper;

/// Reason why a secret cannot be encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// The key is missing or wrong, or the data is damaged. The text says what to do.
    #[error("{0}")]
    Key(Text),
    /// The database has failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Encrypts and decrypts secrets.
#[derive(Clone)]
pub struct Sealing {
    storage: Storage,
    key_store: Arc<dyn KeyStore>,
    /// Lets one task of this process create a key at a time.
    creation: Arc<Semaphore>,
}

/// Storage for the key, outside of the database.
pub trait KeyStore: Send + Sync {
    /// Returns the key, if there is one. The error is a clause for the operator.
    fn load(&self) -> Result<Option<SecretKey>, Text>;

    /// Stores the key, or deletes it. The error is a clause for the operator.
    fn store(&self, key: Option<&SecretKey>) -> Result<(), Text>;

    /// Asks the other nodes of the cluster for the key; none if no node has one, or there is no cluster.
    fn ask(&self) -> BoxFuture<'_, Option<SecretKey>>;

    /// Whether none of the running servers has the key that the database needs. They are given by node ID, and include
    /// this one if it is a server. By default, each of them may have it.
    fn is_lost(&self, running: Vec<u64>) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(running.is_empty()))
    }

    /// Whether this server is about to get the key from its cluster. Until then, the missing key is no fault.
    fn is_awaited(&self) -> bool {
        false
    }

    /// Location of the key, for the operator.
    fn location(&self) -> String;
}

/// Implementation without storage for a key.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoKeyStore;

/// Name under which the key ID is stored.
const KEY_ID_NAME: &str = "sealing.key_id";
/// Time without a heartbeat after which a server does not count as running. It may be restarting until then.
const SILENT_MILLIS: i64 = 60_000;

impl Sealing {
    /// Encryption with the key in this store.
    #[must_use]
    pub fn new(storage: Storage, key_store: Arc<dyn KeyStore>) -> Self {
        Self {
            storage,
            key_store,
            creation: Arc::new(Semaphore::new(1)),
        }
    }

    /// See [`KeyStore::is_awaited`].
    pub fn is_key_awaited(&self) -> bool {
        self.key_store.is_awaited()
    }

    /// Encrypts data for one context. Creates the key if there is none.
    ///
    /// # Errors
    /// If the required key is missing; the error says what to do.
    #[crate::boxed]
    pub async fn seal(&self, context: &str, text: &[u8]) -> Result<Vec<u8>, SealError> {
        let key = match self.find().await {
            Ok(Some(key)) => key,
            Ok(None) => self.find_or_create().await?,
            // A lost key can be replaced once no data is left that it encrypted.
            Err(SealError::Key(_)) if self.is_replaceable().await? => self.replace_lost_key().await?,
            Err(error) => return Err(error),
        };
        Ok(key.seal(context, text))
    }

    /// Checks whether data can be encrypted here.
    ///
    /// # Errors
    /// If the required key is missing; the error says what to do.
    #[crate::boxed]
    pub async fn can_seal(&self) -> Result<(), SealError> {
        match self.find().await {
            Ok(_) => Ok(()),
            // A new key will then be created.
            Err(SealError::Key(_)) if self.is_replaceable().await? => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Whether the database has no encrypted data. Even then, login tokens may need the key.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn is_unused(&self) -> Result<bool, SealError> {
        if self.storage.acme().count_sealed().await? > 0 {
            return Ok(false);
        }
        let integrations = self.storage.integrations().list().await?;
        if integrations.iter().any(|it| it.secret.is_some()) {
            return Ok(false);
        }
        let properties = self.storage.properties().list().await?;
        let factors = self.storage.second_factors().secrets().await?;
        let is_sealed = |(_, secret): &(_, Vec<u8>)| id_of(secret).is_some();
        Ok(!properties.iter().any(|property| property.is_sealed) && !factors.iter().any(is_sealed))
    }

    /// Whether the key may be replaced: nothing is encrypted with it, and no running server has it. Such a server would
    /// use it for login tokens.
    async fn is_replaceable(&self) -> Result<bool, SealError> {
        if !self.is_unused().await? {
            return Ok(false);
        }
        let servers = self.storage.cluster().servers().await?;
        let running = servers.iter().filter(|server| server.silent_millis < SILENT_MILLIS);
        Ok(self.key_store.is_lost(running.map(|server| server.id).collect()).await)
    }

    /// Replaces the key that the database needs, if it is lost and nothing is encrypted with it. Uses the key of this
    /// server, if it has one. Returns `None` if the key must not be replaced.
    ///
    /// # Errors
    /// If the new key cannot be stored, or the database fails.
    #[crate::boxed]
    pub async fn replace_unused_key(&self) -> Result<Option<SecretKey>, SealError> {
        if self.is_replaceable().await? {
            self.replace_lost_key().await.map(Some)
        } else {
            Ok(None)
        }
    }

    async fn replace_lost_key(&self) -> Result<SecretKey, SealError> {
        let _turn = self.creation.acquire().await.expect("never closed");
        // Another task may have replaced it meanwhile.
        if let Ok(Some(key)) = self.find().await {
            return Ok(key);
        }
        if let Some(id) = self.storage.secrets().get(KEY_ID_NAME).await? {
            self.storage.secrets().forget(KEY_ID_NAME, &id).await?;
        }
        match self.find().await? {
            Some(key) => Ok(key),
            None => self.create().await,
        }
    }

    /// Decrypts data that was encrypted for this context.
    ///
    /// # Errors
    /// If it cannot be decrypted; the error says what to do.
    #[crate::boxed]
    pub async fn open(&self, context: &str, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let Some(key) = self.load_or_ask(id_of(sealed)).await? else {
            return Err(self.missing_key(id_of(sealed)));
        };
        key.open(context, sealed).map_err(|error| match error {
            DecryptError::OtherKey(id) => self.wrong_key(&key, id),
            DecryptError::Damaged => SealError::Key(text!("it was changed in the database without the key")),
        })
    }

    /// Returns the key; none if nothing has been encrypted yet.
    ///
    /// # Errors
    /// If the key is missing, or it is not the one that the database needs. The error says what to do.
    #[crate::boxed]
    pub async fn find(&self) -> Result<Option<SecretKey>, SealError> {
        let stored = self.storage.secrets().get(KEY_ID_NAME).await?;
        let stored: Option<KeyId> = stored.and_then(|id| id.try_into().ok());
        match (self.load_or_ask(stored).await?, stored) {
            (Some(key), Some(id)) if key.id() != id => Err(self.wrong_key(&key, id)),
            (Some(key), Some(_)) => Ok(Some(key)),
            // An operator provided a key before the first one was created.
            (Some(key), None) => self.register_key(key).await.map(Some),
            (None, Some(id)) => Err(self.missing_key(Some(id))),
            (None, None) => Ok(None),
        }
    }

    /// Checks that the required key is here. Changes nothing.
    ///
    /// # Errors
    /// If it is missing; the error says what to do.
    #[crate::boxed]
    pub async fn check_key(&self) -> Result<(), SealError> {
        let stored = self.storage.secrets().get(KEY_ID_NAME).await?;
        let stored: Option<KeyId> = stored.and_then(|id| id.try_into().ok());
        match (self.key_store.load().map_err(SealError::Key)?, stored) {
            (Some(key), Some(id)) if key.id() != id => Err(self.wrong_key(&key, id)),
            (None, Some(id)) => Err(self.missing_key(Some(id))),
            _ => Ok(()),
        }
    }

    /// Loads the key. If there is none, gets the key with this ID from another node and stores it.
    async fn load_or_ask(&self, id: Option<KeyId>) -> Result<Option<SecretKey>, SealError> {
        if let Some(key) = self.key_store.load().map_err(SealError::Key)? {
            return Ok(Some(key));
        }
        let Some(id) = id else { return Ok(None) };
        let Some(key) = self.key_store.ask().await.filter(|key| key.id() == id) else {
            return Ok(None);
        };
        self.key_store.store(Some(&key)).map_err(SealError::Key)?;
        tracing::info!(
            key = HEXLOWER.encode(&id),
            location = self.key_store.location(),
            "received the key for secrets from another node"
        );
        Ok(Some(key))
    }

    /// Returns the key, and creates it if there is none.
    ///
    /// # Errors
    /// If the key exists, but this server does not have it; the error says what to do.
    #[crate::boxed]
    pub async fn find_or_create(&self) -> Result<SecretKey, SealError> {
        if let Some(key) = self.find().await? {
            return Ok(key);
        }
        let _turn = self.creation.acquire().await.expect("never closed");
        // Another task may have created it meanwhile.
        match self.find().await? {
            Some(key) => Ok(key),
            None => self.create().await,
        }
    }

    /// Creates the key. If another server does the same at once, the first one wins.
    async fn create(&self) -> Result<SecretKey, SealError> {
        let key = SecretKey::generate();
        // Stored before its ID is written to the database: an ID without a key would be useless.
        self.key_store.store(Some(&key)).map_err(SealError::Key)?;
        let id = HEXLOWER.encode(&key.id());
        let made = self.register_key(key).await;
        match made {
            Ok(key) => {
                tracing::info!(
                    key = id,
                    location = self.key_store.location(),
                    "created the key for secrets; keep a copy of it, separate from the database backups"
                );
                Ok(key)
            }
            Err(SealError::Key(_)) => {
                self.key_store.store(None).map_err(SealError::Key)?;
                self.find_other().await
            }
            // The ID may have been written although the database reported an error, so the key must stay.
            Err(error) => Err(error),
        }
    }

    /// Gets the key of the server that created one first.
    async fn find_other(&self) -> Result<SecretKey, SealError> {
        let stored = self.storage.secrets().get(KEY_ID_NAME).await?;
        let id: Option<KeyId> = stored.and_then(|id| id.try_into().ok());
        self.load_or_ask(id).await?.ok_or_else(|| self.missing_key(id))
    }

    /// Registers this key for all servers that share the database, unless there is one already.
    async fn register_key(&self, key: SecretKey) -> Result<SecretKey, SealError> {
        let stored = self
            .storage
            .secrets()
            .get_or_create(KEY_ID_NAME, || key.id().to_vec())
            .await?;
        match stored.try_into() {
            Ok(id) if id == key.id() => Ok(key),
            Ok(id) => Err(self.wrong_key(&key, id)),
            Err(_) => Err(SealError::Key(text!("the key ID in the database is not valid"))),
        }
    }

    fn wrong_key(&self, key: &SecretKey, id: KeyId) -> SealError {
        SealError::Key(text!(
            "it is encrypted with the key {id}, but this server has the key {own}: copy secret.key from a server that \
             can read it to {location}",
            id = HEXLOWER.encode(&id),
            own = HEXLOWER.encode(&key.id()),
            location = self.key_store.location()
        ))
    }

    fn missing_key(&self, id: Option<KeyId>) -> SealError {
        let id = id.map_or_else(|| "(unknown ID)".to_owned(), |id| HEXLOWER.encode(&id));
        SealError::Key(text!(
            "it is encrypted with the key {id}, which this server does not have: copy secret.key from the server that \
             wrote it to {location}",
            location = self.key_store.location()
        ))
    }
}

impl KeyStore for NoKeyStore {
    fn load(&self) -> Result<Option<SecretKey>, Text> {
        Ok(None)
    }

    fn store(&self, _key: Option<&SecretKey>) -> Result<(), Text> {
        Err(text!("this process cannot store a key"))
    }

    fn ask(&self) -> BoxFuture<'_, Option<SecretKey>> {
        Box::pin(std::future::ready(None))
    }

    fn location(&self) -> String {
        "nowhere".to_owned()
    }
}
