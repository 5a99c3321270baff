//! The key that encrypts secrets in the database. It comes from the configuration, or from a file in the data directory
//! that is created when the key is first needed. A replaced file is retired: it stays next to the new one as
//! `secret.key.<key ID>.old`.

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
    secrets::{KeyId, KeyStore, Sealing, SecretKey},
};

/// Loads and stores the key for secrets on this server.
#[derive(Clone)]
pub struct KeyFile {
    configured: Option<SecretKey>,
    path: PathBuf,
    /// The lock also serialises access to the file.
    current: Arc<Mutex<Current>>,
    /// The cluster, whose other servers may have the key.
    cluster: Arc<OnceLock<Weak<Cluster>>>,
    /// Whether this server is starting, and could not ask its cluster for the key yet.
    is_awaited: Arc<AtomicBool>,
}

/// The key in use.
#[derive(Default)]
struct Current {
    key: Option<SecretKey>,
    /// Whether the key was adopted but could not be stored.
    is_unsaved: bool,
}

/// Asks a server for the key with this ID. The response is in hexadecimal, or `None` if the server lacks the key.
#[derive(Serialize, Deserialize)]
struct AskKey(KeyId);

base::rpc::requests! {
    "hearth.secret_key": AskKey => Option<String>;
}

/// Timeout for asking the other servers.
const TIMEOUT: Duration = Duration::from_secs(2);

impl KeyFile {
    /// The key that the configuration has in hexadecimal, or else the one in this file.
    #[must_use]
    pub fn new(configured: Option<&str>, path: PathBuf) -> Self {
        Self {
            configured: configured.and_then(SecretKey::parse),
            path,
            current: Arc::default(),
            cluster: Arc::default(),
            is_awaited: Arc::default(),
        }
    }

    /// Encryption with this key, for the secrets in a database.
    #[must_use]
    pub fn sealing(&self, storage: &Storage) -> Sealing {
        Sealing::new(storage.clone(), Arc::new(self.clone()))
    }

    /// Prepares it for a server. If the key is missing, [`crate::secrets::KeyWatch`] reports that after it has asked the cluster.
    #[must_use]
    pub fn of_server(self) -> Self {
        self.is_awaited.store(true, Ordering::Relaxed);
        self
    }

    /// Ends the startup phase in which a missing key is no fault. Returns `false` if it had already ended.
    pub(super) fn stop_awaiting(&self) -> bool {
        self.is_awaited.swap(false, Ordering::Relaxed)
    }

    pub(super) fn is_joining(&self) -> bool {
        let cluster = self.cluster.get().and_then(Weak::upgrade);
        cluster.is_some_and(|cluster| cluster.status().member_status == MemberStatus::Joining)
    }

    /// Registers the handler that sends the key to other cluster members. Links are encrypted, and both ends are
    /// authenticated.
    pub fn register(&self, handlers: &Handlers) {
        let store = self.clone();
        handlers.register(move |_, AskKey(id)| std::future::ready(Ok(store.find_local(id).map(|key| key.reveal()))));
    }

    /// Allows asking the other servers of this cluster.
    pub fn join(&self, cluster: &Arc<Cluster>) {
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
        if self.configured.is_some() {
            return None;
        }
        read(&self.retired_path(id)).ok()?.filter(|key| key.id() == id)
    }

    /// Retries storing an adopted key that is only in memory.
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

    fn stored(&self) -> Result<Option<SecretKey>, Text> {
        match &self.configured {
            Some(key) => Ok(Some(key.clone())),
            None => read(&self.path),
        }
    }

    fn save(&self, key: &SecretKey) -> Result<(), Text> {
        let retired = match self.stored() {
            Ok(Some(old)) if old == *key => return Ok(()),
            _ if self.configured.is_some() => return Err(text!("the configuration sets another key (secret_key)")),
            Ok(Some(old)) => Some(self.retired_path(old.id())),
            Ok(None) => None,
            // An unreadable file may still hold the only copy of a key.
            Err(_) => Some(self.retired_path(base::random::bytes())),
        };
        self.write(key, retired.as_deref())
            .map_err(|error| text!("{file} cannot be written: {error}", file = self.path.display()))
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
            current.key = self.stored()?;
        }
        Ok(current.key.clone())
    }

    fn reload(&self) -> Result<Option<SecretKey>, Text> {
        *self.current.lock() = Current::default();
        self.load()
    }

    fn store(&self, key: &SecretKey) -> Result<(), Text> {
        let mut current = self.current.lock();
        self.save(key)?;
        current.key = Some(key.clone());
        current.is_unsaved = false;
        Ok(())
    }

    /// Uses the key even if it cannot be stored, because this node may be the one that sends the cluster's webhooks and
    /// makes its backups. [`crate::secrets::KeyWatch`] retries, and reports the error.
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
            let answers = cluster.call(Targets::Others, &AskKey(id), Some(TIMEOUT)).await;
            answers
                .into_iter()
                .filter_map(|(_, answer)| SecretKey::parse(&answer.ok()??))
                .find(|key| key.id() == id)
        })
    }

    fn has_file(&self) -> bool {
        self.configured.is_none() && self.path.exists()
    }

    fn is_lost(&self, id: KeyId, running: Vec<u64>) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(cluster) = self.cluster.get().and_then(Weak::upgrade) else {
                // A command without a server.
                return running.is_empty();
            };
            let status = cluster.status();
            // In a cluster, only the senior node replaces the key, so that there are not two new ones.
            if status.senior.is_some_and(|senior| senior != status.node) {
                return false;
            }
            let others: Vec<_> = running
                .into_iter()
                .map(NodeId)
                .filter(|node| *node != status.node)
                .collect();
            let count = others.len();
            // A server outside of the cluster cannot be asked, so it may have the key.
            let answers = cluster.call(Targets::These(others), &AskKey(id), Some(TIMEOUT)).await;
            let without_key = answers.iter().filter(|(_, answer)| matches!(answer, Ok(None)));
            without_key.count() == count
        })
    }

    fn is_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Relaxed)
    }

    fn location(&self) -> String {
        match self.configured {
            Some(_) => "secret_key of the configuration".to_owned(),
            None => self.path.display().to_string(),
        }
    }
}

fn read(path: &Path) -> Result<Option<SecretKey>, Text> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(text!("{file} cannot be read: {error}", file = path.display())),
    };
    match SecretKey::parse(&text) {
        Some(key) => Ok(Some(key)),
        None => Err(text!(
            "{file} contains no valid key (64 hexadecimal digits): copy the file from a server that has the key",
            file = path.display()
        )),
    }
}
