//! Encryption of secrets in the database. The key is kept outside of it, so a copy of the database reveals no secrets.
//!
//! All servers that share a database need the same key. Its ID, a part of its hash, is in the database. So no second
//! key is created, and a wrong one is detected at once.
//!
//! Invariants: data is only ever encrypted with the key whose ID is registered in the database, and a key file is never
//! overwritten. A server with any other key fetches the registered one and retires its own.
//!
//! | to find | look in |
//! |---|---|
//! | encrypting and decrypting; finding or creating the key | here |
//! | the key, and the format of encrypted data | `key` |
//! | the file with the key, and its way to other nodes | `key_file` |
//! | the periodic check that fetches the key and drives readiness | `watch` |
//! | the secret for login tokens | `token_pepper` |

mod key;
mod key_file;
mod token_pepper;
mod watch;

use std::sync::Arc;

use data_encoding::HEXLOWER;
// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;
use futures_util::future::BoxFuture;
use i18n::{Text, text};
use storage::{Storage, StorageError};
use tokio::sync::Semaphore;

use key::{DecryptError, id_of};
pub use key::{KeyId, SecretKey};

pub use key_file::KeyFile;
pub use token_pepper::KeyPepper;
pub use watch::{KeyStatus, KeyWatch};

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

    /// Like [`Self::load`], but bypasses any cache: an operator may have replaced the key.
    fn reload(&self) -> Result<Option<SecretKey>, Text> {
        self.load()
    }

    /// Stores the key durably. The error is a clause for the operator.
    fn store(&self, key: &SecretKey) -> Result<(), Text>;

    /// Switches to a key that [`Self::fetch`] returned. Another copy exists, so this one need not be durable.
    fn adopt(&self, key: &SecretKey) -> Result<(), Text> {
        self.store(key)
    }

    /// Looks for the key with this ID among this server's retired keys and on the other cluster nodes.
    fn fetch(&self, id: KeyId) -> BoxFuture<'_, Option<SecretKey>>;

    /// Whether this server has a key file, as opposed to no key or one set in the configuration.
    fn has_file(&self) -> bool {
        false
    }

    /// Whether none of the running servers has the key with this ID. They are given by node ID, and include this one if
    /// it is a server. By default, each of them may have it.
    fn is_lost(&self, _id: KeyId, running: Vec<u64>) -> BoxFuture<'_, bool> {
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

/// Name under which the key ID is registered in [`storage::Secrets`].
pub const KEY_ID_NAME: &str = "sealing.key_id";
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
    #[crate::secrets::boxed]
    pub async fn seal(&self, context: &str, text: &[u8]) -> Result<Vec<u8>, SealError> {
        let key = match self.find().await {
            Ok(Some(key)) => key,
            Ok(None) => self.find_or_create().await?,
            // A lost key can be replaced once no data is left that it encrypted.
            Err(error @ SealError::Key(_)) => self.replace_unused_key().await?.ok_or(error)?,
            Err(error) => return Err(error),
        };
        Ok(key.seal(context, text))
    }

    /// Checks whether data can be encrypted here.
    ///
    /// # Errors
    /// If the required key is missing; the error says what to do.
    #[crate::secrets::boxed]
    pub async fn can_seal(&self) -> Result<(), SealError> {
        match self.find().await {
            Ok(_) => Ok(()),
            // A new key will then be created.
            Err(SealError::Key(_)) if self.replaceable_id().await?.is_some() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Names the encrypted values that an operator must remove before a lost key is replaced. Tokens are not listed,
    /// because users get new ones by logging in.
    ///
    /// # Errors
    /// If the database fails.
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
                names.push(format!("{} {}", integration.kind.word(), integration.name));
            }
        }
        let factors = self.storage.second_factors().secrets().await?;
        if factors.iter().any(|(_, secret)| id_of(secret).is_some()) {
            names.push("second factors".to_owned());
        }
        if self.storage.acme().count_sealed().await? > 0 {
            names.push("certificates".to_owned());
        }
        Ok(names)
    }

    /// Returns the registered key's ID if that key may be replaced: no value is encrypted with it, and no running server
    /// has it.
    async fn replaceable_id(&self) -> Result<Option<KeyId>, SealError> {
        let Some(id) = self.registered_id().await? else {
            return Ok(None);
        };
        if !self.encrypted_values().await?.is_empty() {
            return Ok(None);
        }
        // A key file left over from another database does not mean that this database's key is lost: the server that
        // has it may simply start later. Replacing it would invalidate every token.
        if self.key_store.has_file() && self.storage.secrets().has_dependent_tokens().await? {
            return Ok(None);
        }

        let servers = self.storage.cluster().servers().await?;
        let running = servers.iter().filter(|server| server.silent_millis < SILENT_MILLIS);
        let running = running.map(|server| server.id).collect();
        Ok(self.key_store.is_lost(id, running).await.then_some(id))
    }

    /// Replaces the key that the database needs, if it is lost and nothing is encrypted with it. Uses the key of this
    /// server, if it has one. Returns `None` if the key must not be replaced.
    ///
    /// # Errors
    /// If the new key cannot be stored, or the database fails.
    #[crate::secrets::boxed]
    pub async fn replace_unused_key(&self) -> Result<Option<SecretKey>, SealError> {
        match self.replaceable_id().await? {
            Some(id) => self.replace_lost_key(id).await.map(Some),
            None => Ok(None),
        }
    }

    async fn replace_lost_key(&self, id: KeyId) -> Result<SecretKey, SealError> {
        let _turn = self.creation.acquire().await.expect("never closed");
        // Another task may have replaced it meanwhile.
        if let Ok(Some(key)) = self.find().await {
            return Ok(key);
        }
        // An unreadable key file may well hold the key.
        self.key_store.load().map_err(SealError::Key)?;
        if self.storage.secrets().forget(KEY_ID_NAME, &id).await? {
            tracing::warn!(
                key = HEXLOWER.encode(&id),
                "replacing the encryption key, which no running server has; existing login tokens become invalid"
            );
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
    #[crate::secrets::boxed]
    pub async fn open(&self, context: &str, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let damaged = || SealError::Key(text!("it was changed in the database without the key"));
        let id = id_of(sealed).ok_or_else(damaged)?;
        let key = match self.key_store.load() {
            Ok(Some(key)) if key.id() == id => key,
            _ if self.registered_id().await? == Some(id) => self.obtain(id).await?,
            // An SSO refresh token can outlive its key. That key decrypts it, but must not displace the registered one.
            _ => self.key_store.fetch(id).await.ok_or_else(|| self.missing_key(id))?,
        };
        key.open(context, sealed).map_err(|error| match error {
            DecryptError::OtherKey(id) => self.wrong_key(&key, id),
            DecryptError::Damaged => damaged(),
        })
    }

    /// Returns the key; none if nothing has been encrypted yet.
    ///
    /// # Errors
    /// If the key is missing, or it is not the one that the database needs. The error says what to do.
    #[crate::secrets::boxed]
    pub async fn find(&self) -> Result<Option<SecretKey>, SealError> {
        if let Some(id) = self.registered_id().await? {
            return self.obtain(id).await.map(Some);
        }
        match self.key_store.load().map_err(SealError::Key)? {
            // The key was provided by an operator, or is left over from another database.
            Some(key) => self.register_key(&key).await.map(Some),
            None => Ok(None),
        }
    }

    /// Checks that the required key is here. Changes nothing.
    ///
    /// # Errors
    /// If it is missing; the error says what to do.
    #[crate::secrets::boxed]
    pub async fn check_key(&self) -> Result<(), SealError> {
        let stored = self.registered_id().await?;
        match (self.key_store.load().map_err(SealError::Key)?, stored) {
            (Some(key), Some(id)) if key.id() != id => Err(self.wrong_key(&key, id)),
            (None, Some(id)) => Err(self.missing_key(id)),
            _ => Ok(()),
        }
    }

    async fn registered_id(&self) -> Result<Option<KeyId>, SealError> {
        let stored = self.storage.secrets().get(KEY_ID_NAME).await?;
        Ok(stored.and_then(|id| id.try_into().ok()))
    }

    /// Returns the registered key, which has this ID. If this server has no key or a different one, fetches and adopts it.
    async fn obtain(&self, id: KeyId) -> Result<SecretKey, SealError> {
        if let Ok(Some(key)) = self.key_store.load()
            && key.id() == id
        {
            return Ok(key);
        }
        let problem = match self.key_store.reload() {
            Ok(Some(key)) if key.id() == id => return Ok(key),
            Ok(Some(key)) => self.wrong_key(&key, id),
            Ok(None) => self.missing_key(id),
            Err(why) => SealError::Key(why),
        };

        let key = self.key_store.fetch(id).await.ok_or(problem)?;
        self.key_store.adopt(&key).map_err(SealError::Key)?;
        tracing::info!(key = HEXLOWER.encode(&id), "switched to the database's encryption key");
        Ok(key)
    }

    /// Returns the key, and creates it if there is none.
    ///
    /// # Errors
    /// If the key exists, but this server does not have it; the error says what to do.
    #[crate::secrets::boxed]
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
        self.key_store.store(&key).map_err(SealError::Key)?;
        let registered = self.register_key(&key).await?;
        if registered == key {
            tracing::info!(
                key = HEXLOWER.encode(&key.id()),
                location = self.key_store.location(),
                "created the key for secrets; keep a copy of it, separate from the database backups"
            );
        }
        Ok(registered)
    }

    /// Registers this key for all servers that share the database, unless another server was first. Returns the winner.
    async fn register_key(&self, key: &SecretKey) -> Result<SecretKey, SealError> {
        let stored = self
            .storage
            .secrets()
            .get_or_create(KEY_ID_NAME, || key.id().to_vec())
            .await?;
        match stored.try_into() {
            Ok(id) => self.obtain(id).await,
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

    fn missing_key(&self, id: KeyId) -> SealError {
        let id = HEXLOWER.encode(&id);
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
