//! The key that encrypts secrets in the database. It comes from the configuration, or from a file in the data directory
//! that is created when the key is first needed.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use cluster::{Cluster, MemberStatus, NodeId, Task, TaskTargets, Tasks};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::Storage;
use text::{Text, text};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::{KeyPepper, KeyStore, SealError, Sealing, SecretKey};

/// Loads and stores the key for secrets on this server.
#[derive(Clone)]
pub struct KeyFile {
    configured: Option<SecretKey>,
    path: PathBuf,
    /// Last key read or written.
    cached: Arc<Mutex<Option<SecretKey>>>,
    /// The cluster, whose other servers may have the key.
    cluster: Arc<OnceLock<Weak<Cluster>>>,
    /// Whether this server has started without the key, and could not ask its cluster yet.
    is_awaited: Arc<AtomicBool>,
}

/// Task that asks a server for the key.
#[derive(Serialize, Deserialize)]
struct AskKey;

impl Task for AskKey {
    const NAME: &'static str = "hearth.secret_key";
    /// The key in hexadecimal; `None` if the server has no key.
    type Answer = Option<String>;
}

/// Timeout for asking the other servers.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Interval of the key check: another server may have written secrets that need a key which this server lacks.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Interval of the check while the key is missing.
const MISSING_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Longest time for which the missing key is not reported, because this server is still joining its cluster.
const JOIN_TIME: Duration = Duration::from_secs(60);

impl KeyFile {
    /// The key that the configuration has in hexadecimal, or else the one in this file.
    #[must_use]
    pub fn new(configured: Option<&str>, path: PathBuf) -> Self {
        Self {
            configured: configured.and_then(SecretKey::parse),
            path,
            cached: Arc::default(),
            cluster: Arc::default(),
            is_awaited: Arc::default(),
        }
    }

    /// Encryption with this key, for the secrets in a database.
    #[must_use]
    pub fn sealing(&self, storage: &Storage) -> Sealing {
        Sealing::new(storage.clone(), Arc::new(self.clone()))
    }

    /// Prepares it for a server. If the key is missing, [`watch`] reports that after it has asked the cluster.
    #[must_use]
    pub fn of_server(self) -> Self {
        self.is_awaited
            .store(matches!(self.load(), Ok(None)), Ordering::Relaxed);
        self
    }

    fn is_joining(&self) -> bool {
        let cluster = self.cluster.get().and_then(Weak::upgrade);
        cluster.is_some_and(|cluster| cluster.status().member_status == MemberStatus::Joining)
    }

    /// Registers the task that sends the key to other cluster members. Links are encrypted, and both ends are
    /// authenticated.
    pub fn register(&self, tasks: &Tasks) {
        let store = self.clone();
        tasks.register(move |_, _: AskKey| {
            let key = store.load();
            std::future::ready(key.map(|key| key.map(|key| key.reveal())))
        });
    }

    /// Allows asking the other servers of this cluster.
    pub fn join(&self, cluster: &Arc<Cluster>) {
        let _ = self.cluster.set(Arc::downgrade(cluster));
    }

    fn read(&self) -> Result<Option<SecretKey>, Text> {
        let text = match fs::read_to_string(&self.path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(text!("{file} cannot be read: {error}", file = self.path.display()));
            }
        };
        match SecretKey::parse(&text) {
            Some(key) => Ok(Some(key)),
            None => Err(text!(
                "{file} contains no valid key (64 hexadecimal digits): copy the file from a server that has the key",
                file = self.path.display()
            )),
        }
    }

    fn write(&self, key: &SecretKey) -> io::Result<()> {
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
        fs::rename(&temporary, &self.path)
    }
}

impl KeyStore for KeyFile {
    fn load(&self) -> Result<Option<SecretKey>, Text> {
        if let Some(key) = &self.configured {
            return Ok(Some(key.clone()));
        }
        let mut cached = self.cached.lock();
        if cached.is_none() {
            *cached = self.read()?;
        }
        Ok(cached.clone())
    }

    fn store(&self, key: Option<&SecretKey>) -> Result<(), Text> {
        if self.configured.is_some() {
            return Err(text!("the configuration sets another key (secret_key)"));
        }
        let mut cached = self.cached.lock();
        let done = match key {
            Some(key) => self.write(key),
            None => fs::remove_file(&self.path),
        };
        done.map_err(|error| text!("{file} cannot be written: {error}", file = self.path.display()))?;
        *cached = key.cloned();
        Ok(())
    }

    fn ask(&self) -> BoxFuture<'_, Option<SecretKey>> {
        Box::pin(async move {
            let cluster = self.cluster.get()?.upgrade()?;
            let answers = cluster.ask(TaskTargets::All, &AskKey, Some(TIMEOUT)).await;
            let mut keys = answers.into_iter().filter_map(|(_, answer)| answer.ok().flatten());
            keys.find_map(|text| SecretKey::parse(&text))
        })
    }

    fn is_lost(&self, running: Vec<u64>) -> BoxFuture<'_, bool> {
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
                .filter(|id| *id != status.node)
                .collect();
            let count = others.len();
            // A server outside of the cluster cannot be asked, so it may have the key.
            let answers = cluster.ask(TaskTargets::These(others), &AskKey, Some(TIMEOUT)).await;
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

/// Checks regularly whether this server has the key, until `stop`. If it is missing, the cluster is asked; an
/// administrator may also copy the file. A lost key that no data needs is replaced, because login tokens need one.
/// Notifies `found` when secrets can be decrypted.
pub async fn watch(key: KeyFile, sealing: Sealing, pepper: KeyPepper, found: Arc<Notify>, stop: CancellationToken) {
    let is_available = || key.load().is_ok_and(|key| key.is_some());
    let (mut was_available, mut was_missing) = (is_available(), false);
    let started = Instant::now();
    loop {
        let is_joining = key.is_joining() && started.elapsed() < JOIN_TIME;
        let mut result = sealing.find().await;
        if matches!(result, Err(SealError::Key(_)))
            && let Ok(Some(replaced)) = sealing.replace_unused_key().await
        {
            result = Ok(Some(replaced));
        }
        pepper.record(&result);
        // The key may also have been loaded by another task. Secrets were not read before that, so notify in any case.
        if is_available() && (!was_available || was_missing && result.is_ok()) {
            tracing::info!("found the key for secrets");
            was_available = true;
            found.notify_one();
        }
        // Settings that cannot be decrypted are reported when they are read again.
        if !is_joining && key.is_awaited.swap(false, Ordering::Relaxed) && result.is_err() {
            found.notify_one();
        }
        match result {
            Ok(_) => was_missing = false,
            Err(_) if key.is_awaited() => {}
            Err(SealError::Key(why)) if !was_missing => {
                tracing::warn!("no key for secrets in the database; clients cannot use login tokens here: {why}");
                was_missing = true;
            }
            // Database errors are reported by other checks.
            Err(_) => {}
        }
        let pause = if is_available() && !was_missing {
            CHECK_INTERVAL
        } else {
            MISSING_CHECK_INTERVAL
        };
        if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            return;
        }
    }
}
