//! Scheduled jobs.
//!
//! A [`Job`] is a named periodic function, declared by the crate that owns the work. A single [`Runner`] runs all jobs,
//! logs their results and keeps each job's latest result for the admin console.

mod runner;

use std::time::Duration;

use futures_util::{
    Stream, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use i18n::{StaticText, Text};

pub use runner::{LastRun, Report, Runner};

/// One minute, for use in job periods.
pub const MINUTE: Duration = Duration::from_secs(60);
/// One hour, for use in job periods.
pub const HOUR: Duration = Duration::from_secs(3600);

/// The result of a single run. The error is boxed so that jobs can use `?` on any error type.
pub type Outcome = Result<JobSuccess, Box<dyn std::error::Error + Send + Sync>>;

/// A periodic task. By default it runs at startup and then once per period, and in a cluster only on the leader.
pub struct Job {
    name: StaticText,
    period: Duration,
    run: Box<dyn Fn() -> BoxFuture<'static, Outcome> + Send>,
    events: BoxStream<'static, ()>,
    first_delay: Duration,
    retry_delay: Duration,
    runs_on_every_node: bool,
    is_cancellable: bool,
}

/// The outcome of a successful run.
#[derive(Debug, Default)]
pub struct JobSuccess {
    summary: Option<Text>,
    next_delay: Option<Duration>,
    is_skipped: bool,
}

impl Job {
    /// Creates a job that calls `run` with a clone of `context`. `name` should be imperative, such as "Delete expired
    /// files".
    pub fn new<C, F>(name: StaticText, period: Duration, context: C, run: fn(C) -> F) -> Self
    where
        C: Clone + Send + 'static,
        F: Future<Output = Outcome> + Send + 'static,
    {
        Self {
            name,
            period,
            run: Box::new(move || Box::pin(run(context.clone()))),
            events: stream::empty().boxed(),
            first_delay: Duration::ZERO,
            retry_delay: period,
            runs_on_every_node: false,
            is_cancellable: true,
        }
    }

    /// Returns the name shown in the admin console.
    pub fn name(&self) -> StaticText {
        self.name
    }

    /// Runs the job once, regardless of its schedule.
    pub fn run_once(&self) -> BoxFuture<'static, Outcome> {
        (self.run)()
    }

    /// Runs the job on every node instead of only on the leader.
    #[must_use]
    pub fn on_every_node(self) -> Self {
        Self {
            runs_on_every_node: true,
            ..self
        }
    }

    /// Also runs the job whenever `events` yields an item, at most twice a second.
    #[must_use]
    pub fn woken_by(self, events: impl Stream + Send + 'static) -> Self {
        Self {
            events: stream::select(self.events, events.map(drop)).boxed(),
            ..self
        }
    }

    /// Delays the first run by one period.
    #[must_use]
    pub fn skip_startup_run(self) -> Self {
        Self {
            first_delay: self.period,
            ..self
        }
    }

    /// Sets the delay between startup and the first run.
    #[must_use]
    pub fn with_initial_delay(self, first_delay: Duration) -> Self {
        Self { first_delay, ..self }
    }

    /// Sets the delay before a failed run is retried. Defaults to the period.
    #[must_use]
    pub fn with_retry_delay(self, retry_delay: Duration) -> Self {
        Self { retry_delay, ..self }
    }

    /// Lets a run in progress finish on shutdown instead of canceling it.
    #[must_use]
    pub fn non_cancellable(self) -> Self {
        Self {
            is_cancellable: false,
            ..self
        }
    }
}

impl JobSuccess {
    /// Reports success without a summary.
    #[must_use]
    pub fn without_summary() -> Self {
        Self::default()
    }

    /// Reports that the run changed something. `summary` is logged and shown in the admin console.
    #[must_use]
    pub fn with_summary(summary: Text) -> Self {
        Self {
            summary: Some(summary),
            ..Self::default()
        }
    }

    /// Reports the number of items deleted, unless it is zero.
    #[must_use]
    pub fn deleted(count: u64) -> Self {
        match count {
            0 => Self::without_summary(),
            _ => Self::with_summary(i18n::text!("deleted: {count}")),
        }
    }

    /// Reports that the job is disabled or not yet due. The previous result is kept unless it was a failure.
    #[must_use]
    pub fn skipped() -> Self {
        Self {
            is_skipped: true,
            ..Self::default()
        }
    }

    /// Schedules the next run after `delay` instead of the usual period.
    #[must_use]
    pub fn with_next_delay(self, delay: Duration) -> Self {
        Self {
            next_delay: Some(delay),
            ..self
        }
    }
}
