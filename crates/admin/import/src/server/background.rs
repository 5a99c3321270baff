//! Background imports started from the admin console. These run inside the server process, which therefore needs access
//! to Openfire's files.

use ops::{Subsystem, prelude::*};
use parking_lot::Mutex;

use super::ImportRecords;
use crate::{
    openfire::Openfire,
    records::{Batch, BatchOutcome},
};

pub use crate::openfire::{Options as OpenfireOptions, Progress, Report};

/// Shared handle to the most recent import on this node.
#[derive(Clone, Default)]
pub struct LatestImport(Arc<Mutex<Option<ImportState>>>);

/// State of an import.
#[derive(Clone)]
pub struct ImportState {
    /// The request that started the import.
    pub request: StartImport,
    /// Current step, updated while the import runs.
    pub progress: Progress,
    /// Final report or error, or `None` while the import is running.
    pub result: Option<Result<Arc<Report>, Text>>,
    task: tokio::task::AbortHandle,
}

/// Start importing an Openfire server's data.
#[derive(Clone)]
pub struct StartImport {
    /// Data location and import options.
    pub options: OpenfireOptions,
    /// Whether this is a dry run, which must not change anything.
    pub is_dry_run: bool,
}

impl Operation for StartImport {
    const NAME: &str = "import.start";
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess, Effect::FullControl, Effect::Outbound];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let detail = self.is_dry_run.then(|| "rehearsal".to_owned());
        Some(Entry::new(self.options.redacted_source()).after(detail))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let mut state = cx.subsystem::<LatestImport>().0.lock();
        if state.as_ref().is_some_and(|state| state.result.is_none()) {
            return Err(OpsError::Rejected(text!(
                "an import is already running: wait for it to finish, or stop it"
            )));
        }

        let progress = Progress::default();
        let request = self.clone();
        let mut target = InProcessTarget {
            services: Services::clone(&cx),
            actor: cx.actor.clone(),
        };
        let task_progress = progress.clone();
        let task = tokio::spawn(async move {
            let report = async {
                let openfire = Openfire::open(self.options, task_progress).await?;
                openfire.transfer(&mut target, self.is_dry_run).await
            };
            let report = report.await;
            target.services.subsystem::<LatestImport>().finish(report.map(Arc::new));
        });
        let result = None;
        let task = task.abort_handle();
        *state = Some(ImportState {
            request,
            progress,
            result,
            task,
        });
        Ok(())
    }
}

/// Show the most recent import on this node.
#[derive(Debug)]
pub struct ShowImport;

impl Operation for ShowImport {
    const NAME: &str = "import.show";
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = Option<ImportState>;

    async fn run(self, cx: Call<'_>) -> Result<Self::Output, OpsError> {
        Ok(cx.subsystem::<LatestImport>().0.lock().clone())
    }
}

/// Stop the import on this node. Data that was already imported is kept.
#[derive(Debug)]
pub struct StopImport;

impl Operation for StopImport {
    const NAME: &str = "import.stop";
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::default())
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        cx.subsystem::<LatestImport>()
            .finish(Err(text!("the import was stopped; start it again to continue")));
        Ok(())
    }
}

impl Subsystem for LatestImport {}

impl LatestImport {
    fn finish(&self, result: Result<Arc<Report>, Text>) {
        if let Some(state) = self.0.lock().as_mut().filter(|state| state.result.is_none()) {
            state.task.abort();
            state.result = Some(result);
        }
    }
}

/// Stores batches in-process, on behalf of the administrator who started the import.
struct InProcessTarget {
    services: Services,
    actor: Actor,
}

impl crate::openfire::Target for InProcessTarget {
    async fn store(&mut self, batch: &Batch) -> Result<BatchOutcome, Text> {
        let stored = self.services.call(&self.actor, ImportRecords::from_batch(batch)).await;
        stored.map_err(|error| error.text())?.outcome()
    }
}
