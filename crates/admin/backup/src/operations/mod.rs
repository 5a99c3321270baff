//! Backup and restore operations for administrators.
//!
//! | to find | look in |
//! |---|---|
//! | a backup that goes straight to whoever asks for it | here |
//! | backups that the servers keep: list, start, check, download | `kept`; reading one that another server has: `content` |
//! | the restore of one account or room: its plan and its progress | `restore` |
//! | the data that comes back | `account`, `room`, `messages` |

mod account;
mod content;
mod kept;
mod messages;
mod restore;
mod room;

use futures_util::{
    FutureExt, StreamExt, TryFutureExt, TryStreamExt,
    future::{BoxFuture, ready},
    stream,
};
use ops::{Subsystem, audit::Audit, prelude::*};
use tokio::sync::mpsc;

use crate::{Contents, CopyError, Keeper, Parts, ServerFiles, Source};

pub use self::{content::*, kept::*, restore::*};

/// Adds the operations that have a REST route to `table`.
pub fn declare(table: &mut impl Table) {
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

/// Parts that wait for the reader of a backup.
const PARTS_WAITING: usize = 2;

/// Make a backup, as a compressed tar archive. It has the data of this moment.
///
/// Only for the command line on the server: with the keys in it, anybody can imitate this server towards its users. If
/// the response ends early, the backup is not complete.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct CreateBackup {
    /// Whether uploaded files are part of it. Default: true.
    pub files: Option<bool>,
}

impl Operation for CreateBackup {
    const NAME: &str = "backup.create";
    const ROUTE: Route = Route::get("/backup").local();
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent, Effect::FullControl];
    type Output = Download;

    /// Only for a refusal. Otherwise the work goes on after `run`, and writes the entry itself.
    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        (!Self::NEEDS.allows(cx.actor.role())).then(|| self.entry())
    }

    async fn run(self, cx: Call<'_>) -> Result<Download, OpsError> {
        let (sender, mut parts) = mpsc::channel(PARTS_WAITING);
        let (services, actor) = (Services::clone(&cx), cx.actor.clone());
        let work = tokio::spawn(async move {
            let contents = Contents {
                storage: &services.storage,
                sealing: &services.sealing,
                server_files: services.subsystem::<dyn ServerFiles>(),
                uploads: self.files.unwrap_or(true).then_some(&services.files),
            };
            let work = contents.write(&sender).err_into();
            services.audit.record_work(&actor, Self::NAME, self.entry(), work).await
        });
        // The end comes after the outcome is in the audit log: then a command may close the database.
        let end =
            work.map(|ended| ended.unwrap_or_else(|_| Err(OpsError::Refused(text!("the backup was interrupted")))));
        let failure = end.into_stream().filter_map(|ended| ready(ended.err().map(Err)));
        let mut parts = stream::poll_fn(move |cx| parts.poll_recv(cx))
            .map(Ok)
            .chain(failure)
            .boxed();
        // An error at the start is the response, not a broken file.
        let first = parts.try_next().await?;
        Ok(stream::iter(first.map(Ok)).chain(parts).boxed())
    }
}

impl CreateBackup {
    fn entry(&self) -> Entry {
        Entry::of(match self.files {
            Some(false) => "everything but uploaded files",
            _ => "everything",
        })
    }
}

impl Subsystem for Keeper {}

impl Subsystem for dyn ServerFiles {}

impl Source for Services {
    fn is_senior(&self) -> bool {
        self.clustering.is_senior()
    }

    fn backup(&self, with_files: bool) -> BoxFuture<'_, Result<Parts, Text>> {
        Box::pin(async move {
            let parts = self
                .call(
                    &Actor::server(),
                    CreateBackup {
                        files: Some(with_files),
                    },
                )
                .await;
            Ok(parts
                .map_err(|error| error.text())?
                .map_err(|error| error.text())
                .boxed())
        })
    }
}

/// Runs the last step of a restore, and records it.
///
/// # Errors
/// If the step or the database fails.
pub async fn record_restore(
    audit: &Audit,
    actor: &Actor,
    file: String,
    step: impl Future<Output = Result<(), CopyError>> + Send,
) -> Result<(), OpsError> {
    audit
        .record_work(actor, "backup.restore", Entry::of(file), step.err_into())
        .await
}

impl From<CopyError> for OpsError {
    fn from(error: CopyError) -> Self {
        match error {
            CopyError::Storage(error) => Self::Storage(error),
            CopyError::Other(why) => Self::Refused(why),
        }
    }
}
