//! Stores the encryption key and shares it with peers.
//!
//! The key comes from the configuration, or from a file in the data directory that is created on first use. A replaced
//! file is *retired*: it is kept next to the new one as `secret.key.<key ID>.old`.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{self, Path, PathBuf},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use base::rpc::Handlers;
use data_encoding::HEXLOWER;
use futures_util::future::BoxFuture;
use i18n::{Text, text};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::Storage;

use crate::{
    Cluster, MemberStatus, NodeId, Targets,
    secrets::{KeyId, KeyStore, SecretCipher, SecretKey},
};

/// This node's encryption key store.
#[derive(Clone)]
pub struct KeyFile {
    configured_key: Option<SecretKey>,
    path: PathBuf,
    /// The cached key. The lock also serializes access to the file.
    current: Arc<Mutex<CurrentKey>>,
    /// Used to request the key from peers.
    cluster: Arc<OnceLock<Weak<Cluster>>>,
    /// Set during startup, until this node has had a chance to request the key from its peers.
    is_awaiting_key: Arc<AtomicBool>,
}

/// The key in use.
#[derive(Default)]
struct CurrentKey {
    key: Option<SecretKey>,
    /// Whether the key was fetched but could not be written to the key file.
    is_unsaved: bool,
}

/// Requests the key with this ID from a peer. The response is the key in hexadecimal, or `None` if the peer lacks it.
#[derive(Serialize, Deserialize)]
struct GetKey(KeyId);

base::rpc::requests! {
    "hearth.secret_key": GetKey => Option<String>;
}

/// Timeout for key requests to peers.
const TIMEOUT: Duration = Duration::from_secs(2);

impl KeyFile {
    /// Creates a store that uses the `configured` hexadecimal key if there is one, and the file at `path` otherwise.
    #[must_use]
    pub fn new(configured: Option<&str>, path: PathBuf) -> Self {
        Self {
            configured_key: configured.and_then(SecretKey::parse),
            path,
            current: Arc::default(),
            cluster: Arc::default(),
            is_awaiting_key: Arc::default(),
        }
    }

    /// Returns a `SecretCipher` that uses this store to encrypt the secrets in `storage`.
    #[must_use]
    pub fn cipher(&self, storage: &Storage) -> SecretCipher {
        SecretCipher::new(storage.clone(), Arc::new(self.clone()))
    }

    /// Marks the store as belonging to a node that is starting up. A missing key is then not reported until
    /// [`crate::secrets::KeyWatcher`] has requested it from the node's peers.
    #[must_use]
    pub fn for_server(self) -> Self {
        self.is_awaiting_key.store(true, Ordering::Relaxed);
        self
    }

    /// Ends the startup phase in which a missing key is tolerated. Returns `false` if it had already ended.
    pub(super) fn stop_awaiting(&self) -> bool {
        self.is_awaiting_key.swap(false, Ordering::Relaxed)
    }

    pub(super) fn is_joining(&self) -> bool {
        let cluster = self.cluster.get().and_then(Weak::upgrade);
        cluster.is_some_and(|cluster| cluster.status().member_status == MemberStatus::Joining)
    }

    /// Registers the handler that sends the key to other cluster members. Links are encrypted, and both ends are
    /// authenticated.
    pub fn register(&self, handlers: &Handlers) {
        let store = self.clone();
        handlers.register(move |_, GetKey(id)| std::future::ready(Ok(store.find_local(id).map(|key| key.reveal()))));
    }

    /// Enables fetching the key from peers in `cluster`.
    pub fn set_cluster(&self, cluster: &Arc<Cluster>) {
        let _ = self.cluster.set(Arc::downgrade(cluster));
    }

    /// Returns the key with this ID if it is the one in use or a retired one. A configured key overrides all files.
    #[must_use]
    pub fn find_local(&self, id: KeyId) -> Option<SecretKey> {
        if let Ok(Some(key)) = self.load()
            && key.id() == id
        {
            return Some(key);
        }
        if self.configured_key.is_some() {
            return None;
        }
        read_key_file(&self.retired_path(id)).ok()?.filter(|key| key.id() == id)
    }

    /// Retries writing the key file if the current key was fetched but could not be saved.
    pub(super) fn save_adopted(&self) -> Result<(), Text> {
        let mut current = self.current.lock();
        if current.is_unsaved
            && let Some(key) = &current.key
        {
            self.save(key)?;
            current.is_unsaved = false;
        }
        Ok(())
    }

    fn read_stored_key(&self) -> Result<Option<SecretKey>, Text> {
        match &self.configured_key {
            Some(key) => Ok(Some(key.clone())),
            None => read_key_file(&self.path),
        }
    }

    fn save(&self, key: &SecretKey) -> Result<(), Text> {
        let retired = match self.read_stored_key() {
            Ok(Some(old)) if old == *key => return Ok(()),
            _ if self.configured_key.is_some() => {
                return Err(text!("the configuration specifies a different key (secret_key)"));
            }
            Ok(Some(old)) => Some(self.retired_path(old.id())),
            Ok(None) => None,
            // An unreadable file may still hold the only copy of a key.
            Err(_) => Some(self.retired_path(base::random::bytes())),
        };
        self.write(key, retired.as_deref())
            .map_err(|error| text!("failed to write {file}: {error}", file = self.path.display()))
    }

    /// Writes the key file, after moving the existing one to `retired`.
    fn write(&self, key: &SecretKey, retired: Option<&Path>) -> io::Result<()> {
        let temporary = self.path.with_extension("key.new");
        let mut options = OpenOptions::new();
        let mut file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)?;
        file.write_all(format!("{}\n", key.reveal()).as_bytes())?;
        file.sync_all()?;

        if let Some(retired) = retired {
            fs::rename(&self.path, retired)?;
            tracing::info!(file = %retired.display(), "kept the previous encryption key");
        }
        fs::rename(&temporary, &self.path)?;
        File::open(path::absolute(&self.path)?.with_file_name(""))?.sync_all()
    }

    fn retired_path(&self, id: KeyId) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(format!(".{}.old", HEXLOWER.encode(&id)));
        path.into()
    }
}

impl KeyStore for KeyFile {
    fn load(&self) -> Result<Option<SecretKey>, Text> {
        let mut current = self.current.lock();
        if current.key.is_none() {
            current.key = self.read_stored_key()?;
        }
        Ok(current.key.clone())
    }

    fn reload(&self) -> Result<Option<SecretKey>, Text> {
        *self.current.lock() = CurrentKey::default();
        self.load()
    }

    fn store(&self, key: &SecretKey) -> Result<(), Text> {
        let mut current = self.current.lock();
        self.save(key)?;
        current.key = Some(key.clone());
        current.is_unsaved = false;
        Ok(())
    }

    /// Switches to the key even if it cannot be saved, because this node may need it to run webhooks and backups for
    /// the whole cluster. [`crate::secrets::KeyWatcher`] retries the write and reports the error.
    fn adopt(&self, key: &SecretKey) -> Result<(), Text> {
        let mut current = self.current.lock();
        current.is_unsaved = self.save(key).is_err();
        current.key = Some(key.clone());
        Ok(())
    }

    fn fetch(&self, id: KeyId) -> BoxFuture<'_, Option<SecretKey>> {
        Box::pin(async move {
            if let Some(key) = self.find_local(id) {
                return Some(key);
            }
            let cluster = self.cluster.get()?.upgrade()?;
            let responses = cluster.call(Targets::Others, &GetKey(id), Some(TIMEOUT)).await;
            responses
                .into_iter()
                .filter_map(|(_, response)| SecretKey::parse(&response.ok()??))
                .find(|key| key.id() == id)
        })
    }

    fn has_file(&self) -> bool {
        self.configured_key.is_none() && self.path.exists()
    }

    fn is_lost(&self, id: KeyId, running: Vec<u64>) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(cluster) = self.cluster.get().and_then(Weak::upgrade) else {
                // A CLI command has no cluster connection, so it cannot query running nodes.
                return running.is_empty();
            };
            let status = cluster.status();
            // Only the leader may replace the key, so that two nodes do not each create one.
            if status.leader.is_some_and(|leader| leader != status.node) {
                return false;
            }
            let others: Vec<_> = running
                .into_iter()
                .map(NodeId)
                .filter(|node| *node != status.node)
                .collect();
            let count = others.len();
            // A node outside the cluster cannot be queried, and must be assumed to have the key.
            let responses = cluster.call(Targets::Nodes(others), &GetKey(id), Some(TIMEOUT)).await;
            let without_key = responses.iter().filter(|(_, response)| matches!(response, Ok(None)));
            without_key.count() == count
        })
    }

    fn is_awaiting_key(&self) -> bool {
        self.is_awaiting_key.load(Ordering::Relaxed)
    }

    fn location(&self) -> String {
        match self.configured_key {
            Some(_) => "secret_key in the configuration file".to_owned(),
            None => self.path.display().to_string(),
        }
    }
}

fn read_key_file(path: &Path) -> Result<Option<SecretKey>, Text> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(text!("failed to read {file}: {error}", file = path.display())),
    };
    match SecretKey::parse(&text) {
        Some(key) => Ok(Some(key)),
        None => Err(text!(
            "{file} does not contain a valid key (64 hexadecimal digits): copy the file from a node that has the \
             key",
            file = path.display()
        )),
    }
}
