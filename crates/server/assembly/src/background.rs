//! Background tasks tied to the lifetime of a node.

use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// A set of background tasks and their cancellation token.
#[derive(Clone, Default)]
pub struct BackgroundTasks {
    /// Cancelled after the node has left the cluster.
    pub stop: CancellationToken,
    /// Awaited before the database is closed.
    pub tasks: TaskTracker,
}

impl BackgroundTasks {
    /// Spawns a task that is responsible for shutting itself down when the token is cancelled.
    pub fn spawn<F>(&self, task: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn(task(self.stop.clone()));
    }

    /// Spawns a task that is dropped when the token is cancelled.
    pub fn spawn_until_stopped<F>(&self, task: F)
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(task));
    }
}
