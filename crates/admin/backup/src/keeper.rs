//! The backups that the servers keep. The database lists them, so every server knows all of them.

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

/// Makes, checks and deletes backups. Clones share everything.
#[derive(Clone)]
pub struct Keeper {
    pub(crate) parts: Arc<KeeperParts>,
    /// Notified when an administrator's backup or check has ended.
    pub(crate) changed: Arc<Notify>,
}

/// Dependencies of a [`Keeper`].
pub struct KeeperParts {
    /// The database.
    pub storage: Storage,
    /// The client for S3.
    pub files: Files,
    /// The settings.
    pub settings: Live<BackupSettings>,
    /// The data directory.
    pub data_dir: PathBuf,
    /// Name of this server.
    pub server: String,
}

/// A server that makes backups.
pub trait Source: Send + Sync {
    /// Whether this server makes the backups of its cluster.
    fn is_senior(&self) -> bool;

    /// The parts of a new backup, which the audit log records.
    fn backup(&self, with_files: bool) -> BoxFuture<'_, Result<Parts, Text>>;
}

/// The parts of a backup. After an error, it is not complete.
pub type Parts = BoxStream<'static, Result<Vec<u8>, Text>>;

/// Time after which work counts as interrupted, unless its server renews the mark.
const BUSY_TIME: Duration = Duration::from_secs(60);

impl Keeper {
    /// Creates it from its parts.
    #[must_use]
    pub fn new(parts: KeeperParts) -> Self {
        Self {
            parts: Arc::new(parts),
            changed: Arc::default(),
        }
    }

    /// The current settings.
    #[must_use]
    pub fn settings(&self) -> Arc<BackupSettings> {
        self.parts.settings.load_full()
    }

    /// Adds a new backup to the list. [`Keeper::make`] does the work.
    ///
    /// # Errors
    /// If another one is being made, or the database fails.
    #[crate::boxed]
    pub async fn begin(&self, is_scheduled: bool) -> Result<BackupRecord, CopyError> {
        let storage = &self.parts.storage;
        let list = BackupList::read(storage).await?;
        let running = || CopyError::Other(text!("a backup is being made already: wait for it"));
        if list.newest(&State::Running).is_some() {
            return Err(running());
        }
        // Names have whole seconds.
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

    /// Writes a backup, reads it back, and stores the result in the list. Returns its entry.
    ///
    /// # Errors
    /// If the result cannot be stored. A backup that has failed is no error.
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

    /// Marks a backup as being checked. [`Keeper::check`] does the work.
    ///
    /// # Errors
    /// If a server works on it already, or the database fails.
    #[crate::boxed]
    pub async fn begin_check(&self, mut record: BackupRecord) -> Result<BackupRecord, CopyError> {
        let storage = &self.parts.storage;
        if is_busy(&record, storage.now()) {
            return Err(CopyError::Other(text!("this backup is being checked already")));
        }
        record.busy_until = Some(busy_until(storage));
        storage.backups().update(&record).await?;
        Ok(record)
    }

    /// Reads a backup to its end, and stores the result in the list. Returns its entry.
    ///
    /// # Errors
    /// If the result cannot be stored. A damaged backup is no error.
    #[crate::boxed]
    pub async fn check(
        &self,
        mut record: BackupRecord,
        parts: Result<Parts, Text>,
    ) -> Result<BackupRecord, StorageError> {
        let storage = &self.parts.storage;
        // A server or bucket that does not answer says nothing about the backup.
        if let Some(why) = parts.as_ref().err().filter(|why| **why != missing()) {
            tracing::warn!(backup = record.name, "could not check a backup: {why}");
            record.busy_until = None;
            storage.backups().update(&record).await?;
            return Ok(record);
        }
        let work = async { read_to_end(parts?).await };
        let checked = while_renewing(work, || storage.backups().renew(&record.name, busy_until(storage))).await;
        self.end(record, checked).await
    }

    /// Stores the result of reading a backup: whether it has the uploaded files, or the failure.
    async fn end(&self, mut record: BackupRecord, checked: Result<bool, Text>) -> Result<BackupRecord, StorageError> {
        (record.busy_until, record.failure) = (None, None);
        match checked {
            Ok(has_files) => (record.has_files, record.checked_at) = (has_files, Some(self.parts.storage.now())),
            Err(why) => {
                tracing::error!(backup = record.name, "a backup has failed: {why}");
                record.failure = Some(why);
            }
        }
        self.parts.storage.backups().update(&record).await?;
        Ok(record)
    }

    /// Has the job look at the list now: it deletes old backups, and updates the warning.
    pub fn wake_job(&self) {
        self.changed.notify_one();
    }

    /// Makes the list agree with this server's directory. Adds backups that it lacks, such as those of an earlier
    /// version, and marks those whose file is gone.
    pub(crate) async fn compare_with_directory(&self) -> Result<(), StorageError> {
        let (backups, directory) = (self.parts.storage.backups(), self.directory());
        // The list first: a backup is in it before it has a file.
        let list = BackupList::read(&self.parts.storage).await?;
        let own = list.records.iter().filter(|record| record.server == self.parts.server);
        let own: Vec<_> = own
            .filter_map(|record| Some((record.name.clone(), path(record)?)))
            .collect();
        let place = directory.display().to_string();
        // A mounted directory may hang.
        let look = tokio::task::spawn_blocking(move || {
            let gone = own
                .into_iter()
                .filter(|(_, path)| matches!(path.try_exists(), Ok(false)));
            let gone: Vec<String> = gone.map(|(name, _)| name).collect();
            // If it cannot be read, the next backup reports that.
            (gone, files_in(&directory).unwrap_or_default())
        });
        let (gone, files) = look.await.unwrap_or_default();
        for record in list.records.iter().filter(|record| gone.contains(&record.name)) {
            if matches!(State::of(record, list.now), State::Good | State::Unchecked) {
                tracing::warn!(
                    backup = record.name,
                    place = record.place,
                    "the file of a backup is missing"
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

    /// Deletes the backups that are no longer kept, as far as this server can reach them. Returns their number.
    pub(crate) async fn delete_expired(&self, is_senior: bool) -> Result<u64, CopyError> {
        let storage = &self.parts.storage;
        // Rotation goes by date, and a clock jump makes an extra backup due.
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
                // A failed attempt has hardly ever left a file.
                _ if record.bytes.is_none() => true,
                // Another server deletes its own files. One that was removed finds them again if it comes back.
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

/// Checks that a backup is complete, undamaged and has the right key. Returns whether it has the uploaded files.
async fn read_to_end(parts: Parts) -> Result<bool, Text> {
    let (info, mut entries) = Entries::open(parts).await.map_err(|error| error.text())?;
    let mut key = BackupKey::default();
    while let Some(entry) = entries.next().await.map_err(|error| error.text())? {
        key.read_entry(&entry).map_err(|error| error.text())?;
    }
    key.verify()?;
    Ok(info.has_files)
}

/// The time until which work that begins now counts as running.
#[must_use]
pub fn busy_until(storage: &Storage) -> Timestamp {
    storage.now() + BUSY_TIME
}

/// Does long work, and meanwhile calls `renew` often enough for [`busy_until`].
pub async fn while_renewing<T, F>(work: impl Future<Output = T>, renew: impl Fn() -> F) -> T
where
    F: Future<Output = Result<(), StorageError>>,
{
    let renewals = pin!(async {
        loop {
            tokio::time::sleep(BUSY_TIME / 4).await;
            if let Err(error) = renew().await {
                tracing::debug!(%error, "could not mark the work on a backup as running");
            }
        }
    });
    tokio::select! {
        result = work => result,
        never = renewals => never,
    }
}
