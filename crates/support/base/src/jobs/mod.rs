//! Regular work of the server. A [`Job`] is a name, a period and a function. The crate of its subject declares it, and
//! the one [`Runner`] runs all of them, logs their results, and keeps the last one for the console.

mod runner;

use std::time::Duration;

use futures_util::{
    Stream, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use i18n::{StaticText, Text};

pub use runner::{LastRun, Report, Runner};

/// A minute, for periods.
pub const MINUTE: Duration = Duration::from_secs(60);
/// An hour, for periods.
pub const HOUR: Duration = Duration::from_secs(3600);

/// The result of one run. With `?`, any error becomes its failure.
pub type Outcome = Result<Done, Box<dyn std::error::Error + Send + Sync>>;

/// Work that is repeated. It runs when the server has started, and then after each period. In a cluster, only the senior
/// server runs it.
pub struct Job {
    name: StaticText,
    period: Duration,
    run: Box<dyn Fn() -> BoxFuture<'static, Outcome> + Send>,
    events: BoxStream<'static, ()>,
    first_delay: Duration,
    retry_delay: Duration,
    is_on_every_server: bool,
    is_cancellable: bool,
}

/// What a run has done.
#[derive(Debug, Default)]
pub struct Done {
    summary: Option<Text>,
    next: Option<Duration>,
    is_skipped: bool,
}

impl Job {
    /// A job that calls `run` with a clone of `context`. Its name is an imperative, such as "Delete expired files".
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
            is_on_every_server: false,
            is_cancellable: true,
        }
    }

    /// What the job does, as the console shows it.
    pub fn name(&self) -> StaticText {
        self.name
    }

    /// Does the work once.
    pub fn run_once(&self) -> BoxFuture<'static, Outcome> {
        (self.run)()
    }

    /// Lets each server of a cluster run the job for itself.
    #[must_use]
    pub fn on_every_server(self) -> Self {
        Self {
            is_on_every_server: true,
            ..self
        }
    }

    /// Also runs the job after each of these events, at most twice a second.
    #[must_use]
    pub fn woken_by(self, events: impl Stream + Send + 'static) -> Self {
        Self {
            events: stream::select(self.events, events.map(drop)).boxed(),
            ..self
        }
    }

    /// Lets one period pass before the first run.
    #[must_use]
    pub fn not_at_start(self) -> Self {
        Self {
            first_delay: self.period,
            ..self
        }
    }

    /// Sets the time from the start of the server to the first run.
    #[must_use]
    pub fn first_after(self, first_delay: Duration) -> Self {
        Self { first_delay, ..self }
    }

    /// Sets the time from a failure to the next run. By default, it is the period.
    #[must_use]
    pub fn retrying_after(self, retry_delay: Duration) -> Self {
        Self { retry_delay, ..self }
    }

    /// Lets a run end by itself when the server stops. By default, it is cancelled.
    #[must_use]
    pub fn never_cancelled(self) -> Self {
        Self {
            is_cancellable: false,
            ..self
        }
    }
}

impl Done {
    /// The run has worked, and there is nothing to tell.
    #[must_use]
    pub fn quietly() -> Self {
        Self::default()
    }

    /// The run has changed something. The summary is logged, and shown in the console.
    #[must_use]
    pub fn saying(summary: Text) -> Self {
        Self {
            summary: Some(summary),
            ..Self::default()
        }
    }

    /// The run has deleted this number of things.
    #[must_use]
    pub fn deleted(count: u64) -> Self {
        match count {
            0 => Self::quietly(),
            _ => Self::saying(i18n::text!("deleted: {count}")),
        }
    }

    /// The job is turned off, or not due. The result of its last real run stays, unless that is a failure.
    #[must_use]
    pub fn skipped() -> Self {
        Self {
            is_skipped: true,
            ..Self::default()
        }
    }

    /// Sets the time until the next run, instead of the period.
    #[must_use]
    pub fn again_in(self, delay: Duration) -> Self {
        Self {
            next: Some(delay),
            ..self
        }
    }
}
