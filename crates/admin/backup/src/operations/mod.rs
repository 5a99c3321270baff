//! Backup and restore operations. `CreateBackup`, defined here, streams a new backup to the caller without storing it.
//!
//! - `stored`: lists, starts, verifies and downloads stored backups.
//! - `content`: reads a stored backup, from a peer if necessary.
//! - `restore`: plans and tracks the restore of a single account or room.
//! - `account`, `room`, `messages`: copy the restored data.

mod account;
mod content;
mod messages;
mod restore;
mod room;
mod stored;

use futures_util::{
    FutureExt, StreamExt, TryFutureExt, TryStreamExt,
    future::{BoxFuture, ready},
    stream,
};
use ops::{Subsystem, audit::Audit, prelude::*};
use tokio::sync::mpsc;

use crate::{BackupContents, BackupManager, BackupSource, BackupStream, CopyError, ServerFiles};

pub use self::{content::*, restore::*, stored::*};

/// Adds the operations that have a REST route to `table`.
pub fn declare(table: &mut impl OperationTable) {
    table.add_download::<CreateBackup>("application/gzip");
    table.add_with_command::<ListBackups>();
    table.add_with_command::<ReadLastBackup>();
    table.add::<ShowBackup>();
    table.add::<StartBackup>();
    table.add::<CheckBackup>();
    table.add_download::<DownloadBackup>("application/gzip");
    table.add::<PlanRestore>();
    table.add::<StartRestore>();
    table.add::<ListRestores>();
}

/// Number of chunks buffered before the backup waits for its consumer.
const BUFFERED_CHUNKS: usize = 2;

/// Create a point-in-time backup as a compressed tar archive.
///
/// Available only from the local command line, because the backup contains keys that can be used to impersonate this
/// server. If the response is truncated, the backup is incomplete.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct CreateBackup {
    /// Whether to include uploaded files. Default: true.
    pub files: Option<bool>,
}

impl Operation for CreateBackup {
    const NAME: &str = "backup.create";
    const ROUTE: Route = Route::get("/backup").local();
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent, Effect::FullControl];
    type Output = Download;

    /// Returns an audit entry only for a denied request. A permitted backup continues in a background task after `run`
    /// returns, and that task writes the audit entry itself.
    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        (!Self::PERMISSION.allows(cx.actor.role())).then(|| self.audit_entry())
    }

    async fn run(self, cx: Call<'_>) -> Result<Download, OpsError> {
        let (sender, mut chunks) = mpsc::channel(BUFFERED_CHUNKS);
        let services = Services::clone(&cx);
        let actor = cx.actor.clone();
        let work = tokio::spawn(async move {
            let contents = BackupContents {
                storage: &services.storage,
                cipher: &services.sealing,
                server_files: services.subsystem::<dyn ServerFiles>(),
                uploads: self.files.unwrap_or(true).then_some(&services.files),
            };
            let work = contents.write(&sender).err_into();
            services
                .audit
                .record_work(&actor, Self::NAME, self.audit_entry(), work)
                .await
        });

        // End the stream only after the outcome has been written to the audit log, because the CLI may close the
        // database as soon as the stream ends.
        let completion =
            work.map(|result| result.unwrap_or_else(|_| Err(OpsError::Rejected(text!("the backup was interrupted")))));
        let failure = completion
            .into_stream()
            .filter_map(|result| ready(result.err().map(Err)));
        let mut chunks = stream::poll_fn(move |cx| chunks.poll_recv(cx))
            .map(Ok)
            .chain(failure)
            .boxed();

        // Wait for the first chunk, so that an early failure yields an error response instead of a truncated file.
        let first = chunks.try_next().await?;
        Ok(stream::iter(first.map(Ok)).chain(chunks).boxed())
    }
}

impl CreateBackup {
    fn audit_entry(&self) -> Entry {
        Entry::new(match self.files {
            Some(false) => "everything but uploaded files",
            _ => "everything",
        })
    }
}

impl Subsystem for BackupManager {}

impl Subsystem for dyn ServerFiles {}

impl BackupSource for Services {
    fn is_leader(&self) -> bool {
        self.clustering.is_leader()
    }

    fn backup(&self, with_files: bool) -> BoxFuture<'_, Result<BackupStream, Text>> {
        Box::pin(async move {
            let chunks = self
                .call(
                    &Actor::server(),
                    CreateBackup {
                        files: Some(with_files),
                    },
                )
                .await;
            Ok(chunks
                .map_err(|error| error.text())?
                .map_err(|error| error.text())
                .boxed())
        })
    }
}

/// Runs the last step of a full restore and records it in the audit log.
///
/// # Errors
/// Fails if the step fails, or on a database error.
pub async fn record_restore(
    audit: &Audit,
    actor: &Actor,
    file: String,
    step: impl Future<Output = Result<(), CopyError>> + Send,
) -> Result<(), OpsError> {
    audit
        .record_work(actor, "backup.restore", Entry::new(file), step.err_into())
        .await
}

impl From<CopyError> for OpsError {
    fn from(error: CopyError) -> Self {
        match error {
            CopyError::Storage(error) => Self::Storage(error),
            CopyError::Other(reason) => Self::Rejected(reason),
        }
    }
}
