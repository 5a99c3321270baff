//! Tasks that end with their node.

use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Background tasks, and the token that stops them.
#[derive(Clone, Default)]
pub struct Background {
    /// Cancelled after the node has left the cluster.
    pub stop: CancellationToken,
    /// Awaited before the database is closed.
    pub tasks: TaskTracker,
}

impl Background {
    /// Starts a task that finishes its work when the token is cancelled.
    pub fn spawn<F>(&self, task: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn(task(self.stop.clone()));
    }

    /// Starts a task that is dropped when the token is cancelled.
    pub fn spawn_until_stopped<F>(&self, task: F)
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(task));
    }
}
