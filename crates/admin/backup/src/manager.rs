//! Management of stored backups. The backup list is in the database, so every node sees all backups.
//!
//! A node that is writing or verifying a backup holds a lease on its record (`lease_expires_at`) and renews it
//! periodically. If the lease expires, the work is considered interrupted.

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
    destination::{file_name, file_path, list_files, missing_file_error, parse_file_name},
    key::BackupKey,
    list::is_busy,
};

/// Creates, verifies and deletes backups. Clones share the same state.
#[derive(Clone)]
pub struct BackupManager {
    pub(crate) deps: Arc<BackupManagerDeps>,
    /// Notified when a manual backup or verification finishes.
    pub(crate) changed: Arc<Notify>,
}

/// Dependencies of a [`BackupManager`].
pub struct BackupManagerDeps {
    /// Database that holds the backup list.
    pub storage: Storage,
    /// Provides the S3 client.
    pub files: Files,
    /// Current values of the `backup.*` properties.
    pub settings: Live<BackupSettings>,
    /// Parent of the default backup directory and of temporary restore files.
    pub data_dir: PathBuf,
    /// This node's name, recorded with each backup it creates.
    pub node_name: String,
}

/// A node that can produce backups.
pub trait BackupSource: Send + Sync {
    /// Returns whether this node is the leader, and thus responsible for scheduled backups.
    fn is_leader(&self) -> bool;

    /// Streams a new backup and records it in the audit log.
    fn backup(&self, with_files: bool) -> BoxFuture<'_, Result<BackupStream, Text>>;
}

/// A backup as a stream of chunks. An error means that the backup is incomplete.
pub type BackupStream = BoxStream<'static, Result<Vec<u8>, Text>>;

/// Work is considered interrupted if its node does not renew the lease within this time.
const LEASE_DURATION: Duration = Duration::from_secs(60);

impl BackupManager {
    /// Creates a manager without performing any I/O.
    #[must_use]
    pub fn new(dependencies: BackupManagerDeps) -> Self {
        Self {
            deps: Arc::new(dependencies),
            changed: Arc::default(),
        }
    }

    /// Returns a snapshot of the current settings.
    #[must_use]
    pub fn settings(&self) -> Arc<BackupSettings> {
        self.deps.settings.load_full()
    }

    /// Registers a new backup as running. Pass the record to [`BackupManager::create`] to write it.
    ///
    /// # Errors
    /// Fails if another backup is in progress, or on a database error.
    #[crate::boxed]
    pub async fn begin(&self, is_scheduled: bool) -> Result<BackupRecord, CopyError> {
        let storage = &self.deps.storage;
        let list = BackupList::read(storage).await?;
        let already_running = || CopyError::Other(text!("a backup is already in progress: wait for it to finish"));
        if list.newest(&State::Running).is_some() {
            return Err(already_running());
        }

        // File names have one-second resolution, so advance the time until the name is unique.
        let mut started_at = list.now;
        while list.records.iter().any(|record| record.name == file_name(started_at)) {
            started_at += Duration::from_secs(1);
        }
        let record = BackupRecord {
            name: file_name(started_at),
            started_at,
            node: self.deps.node_name.clone(),
            location: self.destination(),
            is_scheduled,
            has_files: self.settings().with_files,
            lease_expires_at: Some(lease_expiry(storage)),
            ..BackupRecord::default()
        };
        match storage.backups().add(&record).await? {
            true => Ok(record),
            false => Err(already_running()),
        }
    }

    /// Writes a backup, verifies it by reading it back, and returns the updated record.
    ///
    /// # Errors
    /// Fails only if the outcome cannot be saved. A failed backup is reported in the record.
    #[crate::boxed]
    pub async fn create(
        &self,
        mut record: BackupRecord,
        source: &dyn BackupSource,
    ) -> Result<BackupRecord, StorageError> {
        let storage = &self.deps.storage;
        let name = record.name.clone();
        let work = async {
            Self::prepare(&record)?;
            record.bytes = Some(self.store(&record, source.backup(record.has_files).await?).await?);
            record.lease_expires_at = Some(lease_expiry(storage));
            storage.backups().update(&record).await.map_err(Text::untranslated)?;
            verify_archive(self.read(&record).await?.ok_or_else(missing_file_error)?).await
        };
        let result = with_lease_renewal(work, || storage.backups().renew(&name, lease_expiry(storage))).await;
        self.record_outcome(record, result).await
    }

    /// Marks a backup as being verified. Pass the record to [`BackupManager::check`] to verify it.
    ///
    /// # Errors
    /// Fails if a node is already working on the backup, or on a database error.
    #[crate::boxed]
    pub async fn begin_check(&self, mut record: BackupRecord) -> Result<BackupRecord, CopyError> {
        let storage = &self.deps.storage;
        if is_busy(&record, storage.now()) {
            return Err(CopyError::Other(text!("this backup is already being verified")));
        }
        record.lease_expires_at = Some(lease_expiry(storage));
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
        chunks: Result<BackupStream, Text>,
    ) -> Result<BackupRecord, StorageError> {
        let storage = &self.deps.storage;
        // An unreachable node or bucket does not mean that the backup is corrupt.
        if let Some(error) = chunks.as_ref().err().filter(|error| **error != missing_file_error()) {
            tracing::warn!(backup = record.name, "failed to verify backup: {error}");
            record.lease_expires_at = None;
            storage.backups().update(&record).await?;
            return Ok(record);
        }

        let work = async { verify_archive(chunks?).await };
        let result = with_lease_renewal(work, || storage.backups().renew(&record.name, lease_expiry(storage))).await;
        self.record_outcome(record, result).await
    }

    /// Saves the verification result and releases the lease. An `Ok` result holds whether the backup includes uploaded
    /// files.
    async fn record_outcome(
        &self,
        mut record: BackupRecord,
        result: Result<bool, Text>,
    ) -> Result<BackupRecord, StorageError> {
        (record.lease_expires_at, record.failure) = (None, None);
        match result {
            Ok(has_files) => (record.has_files, record.verified_at) = (has_files, Some(self.deps.storage.now())),
            Err(error) => {
                tracing::error!(backup = record.name, "backup failed: {error}");
                record.failure = Some(error);
            }
        }
        self.deps.storage.backups().update(&record).await?;
        Ok(record)
    }

    /// Wakes the backup job so that it prunes old backups and refreshes the health warning.
    pub fn wake_job(&self) {
        self.changed.notify_one();
    }

    /// Reconciles the backup list with this node's directory. Adds unlisted backups, such as those from an earlier
    /// version, and flags records whose file is missing.
    pub(crate) async fn reconcile_directory(&self) -> Result<(), StorageError> {
        let backups = self.deps.storage.backups();
        let directory = self.directory();
        // Read the list first, because a backup's record is created before its file.
        let list = BackupList::read(&self.deps.storage).await?;
        let local_backups = list.records.iter().filter(|record| record.node == self.deps.node_name);
        let local_backups: Vec<_> = local_backups
            .filter_map(|record| Some((record.name.clone(), file_path(record)?)))
            .collect();
        let location = directory.display().to_string();

        // I/O on a mounted directory can hang, so keep it off the async workers.
        let scan = base::blocking::spawn(move || {
            let missing = local_backups
                .into_iter()
                .filter(|(_, path)| matches!(path.try_exists(), Ok(false)));
            let missing: Vec<String> = missing.map(|(name, _)| name).collect();
            // An unreadable directory is reported by the next backup.
            (missing, list_files(&directory).unwrap_or_default())
        });
        let (missing, files) = scan.await.unwrap_or_default();

        for record in list.records.iter().filter(|record| missing.contains(&record.name)) {
            if matches!(State::from_record(record, list.now), State::Good | State::Unchecked) {
                tracing::warn!(backup = record.name, place = record.location, "backup file is missing");
                let failure = Some(missing_file_error());
                backups
                    .update(&BackupRecord {
                        failure,
                        ..record.clone()
                    })
                    .await?;
            }
        }

        for (name, bytes) in files {
            let Some(started_at) = parse_file_name(&name) else {
                continue;
            };
            let existing = list.records.iter().find(|record| record.name == name);
            let discovered = BackupRecord {
                name,
                started_at: existing.map_or(started_at, |existing| existing.started_at),
                node: self.deps.node_name.clone(),
                location: location.clone(),
                is_scheduled: existing.is_none_or(|existing| existing.is_scheduled),
                bytes: Some(bytes),
                ..BackupRecord::default()
            };
            match existing {
                None => _ = backups.add(&discovered).await?,
                Some(existing) if existing.failure == Some(missing_file_error()) => backups.update(&discovered).await?,
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Deletes the expired backups that this node can reach, and returns how many were deleted.
    pub(crate) async fn delete_expired(&self, is_leader: bool) -> Result<u64, CopyError> {
        let storage = &self.deps.storage;
        // Prune only while the clock is trusted. Retention depends on dates, and a clock jump also triggers an extra
        // backup, so a wrong clock could expire backups too early.
        if storage.clock().status() != ClockStatus::Trusted {
            return Ok(0);
        }

        let list = BackupList::read(storage).await?;
        let mut deleted = 0;
        for record in list.expired(&self.settings()) {
            let is_from_this_node = record.node == self.deps.node_name;
            // Only the leader prunes failed attempts and backups stored in a bucket.
            if !is_leader && (record.bytes.is_none() || file_path(record).is_none()) {
                continue;
            }
            let should_remove_record = match self.delete(record).await {
                // Failed attempts rarely leave a file, so ignore the result.
                _ if record.bytes.is_none() => true,
                // The file is on the node that wrote it, and that node will delete it. If that node has been removed
                // from the cluster, the leader drops the record. Should the node rejoin, it finds the file and lists it
                // again.
                Ok(false) if !is_from_this_node => {
                    let nodes = storage.cluster().nodes().await?;
                    is_leader && nodes.iter().all(|node| node.name != record.node)
                }
                Err(_) if !is_from_this_node && file_path(record).is_some() => false,
                outcome => outcome.map(|_| true).map_err(CopyError::Other)?,
            };
            if should_remove_record {
                storage.backups().remove(&record.name).await?;
                deleted += u64::from(record.bytes.is_some());
            }
        }
        Ok(deleted)
    }
}

/// Verifies that a backup is complete and intact and contains the right key. Returns whether it includes uploaded
/// files.
async fn verify_archive(chunks: BackupStream) -> Result<bool, Text> {
    let (info, mut entries) = Entries::open(chunks).await.map_err(|error| error.text())?;
    let mut key = BackupKey::default();
    while let Some(entry) = entries.next().await.map_err(|error| error.text())? {
        key.read_entry(&entry).map_err(|error| error.text())?;
    }
    key.verify()?;
    Ok(info.has_files)
}

/// Returns the expiry time for a lease taken or renewed now.
#[must_use]
pub fn lease_expiry(storage: &Storage) -> Timestamp {
    storage.now() + LEASE_DURATION
}

/// Runs `work` while calling `renew` often enough to keep a lease from expiring.
pub async fn with_lease_renewal<T, F>(work: impl Future<Output = T>, renew: impl Fn() -> F) -> T
where
    F: Future<Output = Result<(), StorageError>>,
{
    let renewals = pin!(async {
        loop {
            tokio::time::sleep(LEASE_DURATION / 4).await;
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
