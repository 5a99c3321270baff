//! Management of stored backups. The backup list is in the database, so every node sees all backups.
//!
//! A node that is writing or verifying a backup holds a lease on its record (`busy_until`) and renews it periodically.
//! If the lease expires, the work is considered interrupted.

use std::{path::PathBuf, pin::pin, sync::Arc, time::Duration};

use base::settings::Live;
use futures_util::{future::BoxFuture, stream::BoxStream};
use i18n::{Text, Translatable, text};
use jiff::Timestamp;
use storage::{BackupRecord, ClockStatus, Storage, StorageError};
use tokio::sync::Notify;
use uploads::Files;

use crate::{
    BackupList, BackupSettings, CopyError, State,
    archive::Entries,
    key::BackupKey,
    list::is_busy,
    place::{file_name, files_in, missing, path, time_in},
};

/// Creates, verifies and deletes backups. Clones share the same state.
#[derive(Clone)]
pub struct Keeper {
    pub(crate) parts: Arc<KeeperParts>,
    /// Notified when a manual backup or verification finishes.
    pub(crate) changed: Arc<Notify>,
}

/// Dependencies of a [`Keeper`].
pub struct KeeperParts {
    /// Database that holds the backup list.
    pub storage: Storage,
    /// Provides the S3 client.
    pub files: Files,
    /// Current values of the `backup.*` properties.
    pub settings: Live<BackupSettings>,
    /// Parent of the default backup directory and of temporary restore files.
    pub data_dir: PathBuf,
    /// This node's name, recorded with each backup it creates.
    pub server: String,
}

/// A node that can produce backups.
pub trait Source: Send + Sync {
    /// Returns whether this node is the leader, and thus responsible for scheduled backups.
    fn is_senior(&self) -> bool;

    /// Streams a new backup and records it in the audit log.
    fn backup(&self, with_files: bool) -> BoxFuture<'_, Result<Parts, Text>>;
}

/// A backup as a stream of chunks. An error means that the backup is incomplete.
pub type Parts = BoxStream<'static, Result<Vec<u8>, Text>>;

/// Work is considered interrupted if its node does not renew the lease within this time.
const BUSY_TIME: Duration = Duration::from_secs(60);

impl Keeper {
    /// Creates a manager without performing any I/O.
    #[must_use]
    pub fn new(parts: KeeperParts) -> Self {
        Self {
            parts: Arc::new(parts),
            changed: Arc::default(),
        }
    }

    /// Returns a snapshot of the current settings.
    #[must_use]
    pub fn settings(&self) -> Arc<BackupSettings> {
        self.parts.settings.load_full()
    }

    /// Registers a new backup as running. Pass the record to [`Keeper::make`] to write it.
    ///
    /// # Errors
    /// Fails if another backup is in progress, or on a database error.
    #[crate::boxed]
    pub async fn begin(&self, is_scheduled: bool) -> Result<BackupRecord, CopyError> {
        let storage = &self.parts.storage;
        let list = BackupList::read(storage).await?;
        let running = || CopyError::Other(text!("a backup is already in progress: wait for it to finish"));
        if list.newest(&State::Running).is_some() {
            return Err(running());
        }

        // File names have one-second resolution, so advance the time until the name is unique.
        let mut started_at = list.now;
        while list.records.iter().any(|record| record.name == file_name(started_at)) {
            started_at += Duration::from_secs(1);
        }
        let record = BackupRecord {
            name: file_name(started_at),
            started_at,
            server: self.parts.server.clone(),
            place: self.place(),
            is_scheduled,
            has_files: self.settings().with_files,
            busy_until: Some(busy_until(storage)),
            ..BackupRecord::default()
        };
        match storage.backups().add(&record).await? {
            true => Ok(record),
            false => Err(running()),
        }
    }

    /// Writes a backup, verifies it by reading it back, and returns the updated record.
    ///
    /// # Errors
    /// Fails only if the outcome cannot be saved. A failed backup is reported in the record.
    #[crate::boxed]
    pub async fn make(&self, mut record: BackupRecord, source: &dyn Source) -> Result<BackupRecord, StorageError> {
        let (storage, name) = (&self.parts.storage, record.name.clone());
        let work = async {
            Self::prepare(&record)?;
            record.bytes = Some(self.store(&record, source.backup(record.has_files).await?).await?);
            record.busy_until = Some(busy_until(storage));
            storage.backups().update(&record).await.map_err(Text::untranslated)?;
            read_to_end(self.read(&record).await?.ok_or_else(missing)?).await
        };
        let checked = while_renewing(work, || storage.backups().renew(&name, busy_until(storage))).await;
        self.end(record, checked).await
    }

    /// Marks a backup as being verified. Pass the record to [`Keeper::check`] to verify it.
    ///
    /// # Errors
    /// Fails if a node is already working on the backup, or on a database error.
    #[crate::boxed]
    pub async fn begin_check(&self, mut record: BackupRecord) -> Result<BackupRecord, CopyError> {
        let storage = &self.parts.storage;
        if is_busy(&record, storage.now()) {
            return Err(CopyError::Other(text!("this backup is already being verified")));
        }
        record.busy_until = Some(busy_until(storage));
        storage.backups().update(&record).await?;
        Ok(record)
    }

    /// Verifies a backup by reading it in full, and returns the updated record.
    ///
    /// # Errors
    /// Fails only if the outcome cannot be saved. A damaged backup is reported in the record.
    #[crate::boxed]
    pub async fn check(
        &self,
        mut record: BackupRecord,
        parts: Result<Parts, Text>,
    ) -> Result<BackupRecord, StorageError> {
        let storage = &self.parts.storage;
        // An unreachable node or bucket does not mean that the backup is damaged.
        if let Some(why) = parts.as_ref().err().filter(|why| **why != missing()) {
            tracing::warn!(backup = record.name, "failed to verify backup: {why}");
            record.busy_until = None;
            storage.backups().update(&record).await?;
            return Ok(record);
        }

        let work = async { read_to_end(parts?).await };
        let checked = while_renewing(work, || storage.backups().renew(&record.name, busy_until(storage))).await;
        self.end(record, checked).await
    }

    /// Saves the verification result and releases the lease. On success, `checked` says whether uploaded files are
    /// included.
    async fn end(&self, mut record: BackupRecord, checked: Result<bool, Text>) -> Result<BackupRecord, StorageError> {
        (record.busy_until, record.failure) = (None, None);
        match checked {
            Ok(has_files) => (record.has_files, record.checked_at) = (has_files, Some(self.parts.storage.now())),
            Err(why) => {
                tracing::error!(backup = record.name, "backup failed: {why}");
                record.failure = Some(why);
            }
        }
        self.parts.storage.backups().update(&record).await?;
        Ok(record)
    }

    /// Wakes the backup job so that it prunes old backups and refreshes the health warning.
    pub fn wake_job(&self) {
        self.changed.notify_one();
    }

    /// Reconciles the backup list with this node's directory. Adds unlisted backups, such as those from an earlier
    /// version, and flags records whose file is missing.
    pub(crate) async fn compare_with_directory(&self) -> Result<(), StorageError> {
        let (backups, directory) = (self.parts.storage.backups(), self.directory());
        // Read the list first, because a backup's record is created before its file.
        let list = BackupList::read(&self.parts.storage).await?;
        let own = list.records.iter().filter(|record| record.server == self.parts.server);
        let own: Vec<_> = own
            .filter_map(|record| Some((record.name.clone(), path(record)?)))
            .collect();
        let place = directory.display().to_string();

        // I/O on a mounted directory can hang, so keep it off the async workers.
        let look = tokio::task::spawn_blocking(move || {
            let gone = own
                .into_iter()
                .filter(|(_, path)| matches!(path.try_exists(), Ok(false)));
            let gone: Vec<String> = gone.map(|(name, _)| name).collect();
            // An unreadable directory is reported by the next backup.
            (gone, files_in(&directory).unwrap_or_default())
        });
        let (gone, files) = look.await.unwrap_or_default();

        for record in list.records.iter().filter(|record| gone.contains(&record.name)) {
            if matches!(State::of(record, list.now), State::Good | State::Unchecked) {
                tracing::warn!(
                    backup = record.name,
                    place = record.place,
                    "backup file is missing"
                );
                let failure = Some(missing());
                backups
                    .update(&BackupRecord {
                        failure,
                        ..record.clone()
                    })
                    .await?;
            }
        }

        for (name, bytes) in files {
            let Some(started_at) = time_in(&name) else { continue };
            let known = list.records.iter().find(|record| record.name == name);
            let found = BackupRecord {
                name,
                started_at: known.map_or(started_at, |known| known.started_at),
                server: self.parts.server.clone(),
                place: place.clone(),
                is_scheduled: known.is_none_or(|known| known.is_scheduled),
                bytes: Some(bytes),
                ..BackupRecord::default()
            };
            match known {
                None => _ = backups.add(&found).await?,
                Some(known) if known.failure == Some(missing()) => backups.update(&found).await?,
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Deletes the expired backups that this node can reach, and returns how many were deleted.
    pub(crate) async fn delete_expired(&self, is_senior: bool) -> Result<u64, CopyError> {
        let storage = &self.parts.storage;
        // Retention is date-based, and a clock jump triggers an extra backup, so prune only when the clock is trusted.
        if storage.clock().status() != ClockStatus::Trusted {
            return Ok(0);
        }

        let (list, mut deleted) = (BackupList::read(storage).await?, 0);
        for record in list.expired(&self.settings()) {
            let is_own = record.server == self.parts.server;
            if !is_senior && (record.bytes.is_none() || path(record).is_none()) {
                continue;
            }
            let is_gone = match self.delete(record).await {
                // Failed attempts rarely leave a file, so ignore the result.
                _ if record.bytes.is_none() => true,
                // Each node deletes its own files. The leader drops the records of a removed node, which rediscovers
                // its files if it rejoins.
                Ok(false) if !is_own => {
                    let servers = storage.cluster().servers().await?;
                    is_senior && servers.iter().all(|server| server.name != record.server)
                }
                Err(_) if !is_own && path(record).is_some() => false,
                outcome => outcome.map(|_| true).map_err(CopyError::Other)?,
            };
            if is_gone {
                storage.backups().remove(&record.name).await?;
                deleted += u64::from(record.bytes.is_some());
            }
        }
        Ok(deleted)
    }
}

/// Verifies that a backup is complete and intact and contains the right key. Returns whether it includes uploaded
/// files.
async fn read_to_end(parts: Parts) -> Result<bool, Text> {
    let (info, mut entries) = Entries::open(parts).await.map_err(|error| error.text())?;
    let mut key = BackupKey::default();
    while let Some(entry) = entries.next().await.map_err(|error| error.text())? {
        key.read_entry(&entry).map_err(|error| error.text())?;
    }
    key.verify()?;
    Ok(info.has_files)
}

/// Returns the expiry time for a lease taken or renewed now.
#[must_use]
pub fn busy_until(storage: &Storage) -> Timestamp {
    storage.now() + BUSY_TIME
}

/// Runs `work` while calling `renew` often enough to keep a [`busy_until`] lease alive.
pub async fn while_renewing<T, F>(work: impl Future<Output = T>, renew: impl Fn() -> F) -> T
where
    F: Future<Output = Result<(), StorageError>>,
{
    let renewals = pin!(async {
        loop {
            tokio::time::sleep(BUSY_TIME / 4).await;
            if let Err(error) = renew().await {
                tracing::debug!(%error, "failed to renew backup lease");
            }
        }
    });
    tokio::select! {
        result = work => result,
        never = renewals => never,
    }
}
