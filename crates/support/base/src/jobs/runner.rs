//! The job scheduler.

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt;
use i18n::{StaticText, Text};
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::jobs::{Job, Outcome};

/// Minimum delay before an event triggers another run, since untrusted parties can generate many events.
const EVENT_COOLDOWN: Duration = Duration::from_millis(500);

/// Runs jobs and records their latest results. Clones share the results.
#[derive(Clone, Default)]
pub struct Runner {
    reports: Arc<Mutex<Vec<Report>>>,
}

/// The status of a job on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Name shown in the admin console and in logs.
    pub name: StaticText,
    /// Default interval between runs.
    pub period: Duration,
    /// Whether the job runs on every node rather than only on the leader.
    pub runs_on_every_node: bool,
    /// `None` if the job has not run on this node since startup.
    pub last: Option<LastRun>,
}

/// A job's most recent run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastRun {
    /// Completion time.
    pub at: Timestamp,
    /// An optional summary on success, or the error message on failure.
    pub result: Result<Option<Text>, Text>,
}

impl Runner {
    /// Spawns one task per job, each running until `stop` is canceled.
    ///
    /// Leader-only jobs check `is_leader` before each run.
    pub fn start(
        &self,
        jobs: Vec<Job>,
        is_leader: impl Fn() -> bool + Clone + Send + 'static,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) {
        let mut reports = self.reports.lock();
        for job in jobs {
            let Job {
                name,
                period,
                runs_on_every_node,
                ..
            } = job;
            tasks.spawn(
                self.clone()
                    .run_loop(reports.len(), job, is_leader.clone(), stop.clone()),
            );
            reports.push(Report {
                name,
                period,
                runs_on_every_node,
                last: None,
            });
        }
    }

    /// Returns the status of all jobs, in the order they were started.
    #[must_use]
    pub fn reports(&self) -> Vec<Report> {
        self.reports.lock().clone()
    }

    async fn run_loop(self, index: usize, mut job: Job, is_leader: impl Fn() -> bool, stop: CancellationToken) {
        let mut delay = job.first_delay;
        let mut cooldown_end = Instant::now();
        loop {
            let event = async {
                sleep_until(cooldown_end).await;
                job.events.next().await
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = sleep(delay) => {}
                Some(()) = event => {}
            }

            delay = job.period;
            if job.runs_on_every_node || is_leader() {
                let run = job.run_once();
                let outcome = match job.is_cancellable {
                    true => stop.run_until_cancelled(run).await,
                    false => Some(run.await),
                };
                let Some(outcome) = outcome else { return };
                delay = outcome
                    .as_ref()
                    .map_or(job.retry_delay, |success| success.next_delay.unwrap_or(job.period));
                self.record(index, outcome);
            }
            cooldown_end = Instant::now() + EVENT_COOLDOWN;
        }
    }

    /// Stores and logs a result. Consecutive identical failures are logged only once.
    fn record(&self, index: usize, outcome: Outcome) {
        let mut reports = self.reports.lock();
        let Report { name, last, .. } = &mut reports[index];
        let last_run_failed = last.as_ref().is_some_and(|last| last.result.is_err());
        let result = match outcome {
            Ok(success) if success.is_skipped && !last_run_failed => return,
            Ok(success) => Ok(success.summary),
            Err(error) => Err(error.downcast::<Text>().map_or_else(Text::untranslated, |text| *text)),
        };

        let is_new = last.as_ref().is_none_or(|last| last.result != result);
        match &result {
            Ok(Some(summary)) => tracing::info!(job = name.0, "{summary}"),
            Err(error) if is_new => tracing::warn!(job = name.0, %error, "job failed; will retry"),
            Ok(None) | Err(_) => {}
        }
        *last = Some(LastRun {
            at: Timestamp::now(),
            result,
        });
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::VecDeque,
        sync::atomic::{AtomicBool, Ordering},
    };

    use futures_util::stream;

    use super::*;
    use crate::jobs::{HOUR, JobSuccess, MINUTE};

    /// A runner with a single job that returns scripted outcomes and takes one second per run.
    #[derive(Clone, Default)]
    struct Fixture {
        runner: Runner,
        outcomes: Arc<Mutex<VecDeque<Outcome>>>,
        finish_times: Arc<Mutex<Vec<Instant>>>,
        is_follower: Arc<AtomicBool>,
        tasks: TaskTracker,
        stop: CancellationToken,
    }

    impl Fixture {
        fn start(outcomes: Vec<Outcome>, adjust: impl FnOnce(Job) -> Job) -> Self {
            let fixture = Self {
                outcomes: Arc::new(Mutex::new(outcomes.into())),
                ..Self::default()
            };
            let job = Job::new(StaticText(""), HOUR, fixture.clone(), |fixture| async move {
                sleep(Duration::from_secs(1)).await;
                fixture.finish_times.lock().push(Instant::now());
                fixture
                    .outcomes
                    .lock()
                    .pop_front()
                    .unwrap_or_else(|| Ok(JobSuccess::skipped()))
            });
            let is_follower = Arc::clone(&fixture.is_follower);
            let is_leader = move || !is_follower.load(Ordering::Relaxed);
            fixture
                .runner
                .start(vec![adjust(job)], is_leader, &fixture.tasks, &fixture.stop);
            fixture
        }

        /// Advances the clock and returns the offsets, in seconds, at which runs finished.
        async fn runs_within(&self, time: Duration) -> Vec<u64> {
            let start = Instant::now();
            sleep(time).await;
            self.finish_times
                .lock()
                .drain(..)
                .map(|end| (end - start).as_secs())
                .collect()
        }

        fn result(&self) -> Option<Result<Option<Text>, Text>> {
            self.runner.reports().remove(0).last.map(|last| last.result)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn outcome_schedules_next_run_and_skipped_run_keeps_last_result() {
        let outcomes = vec![
            Ok(JobSuccess::without_summary()),
            Ok(JobSuccess::deleted(2).with_next_delay(Duration::ZERO)),
            Err("no space".into()),
            Ok(JobSuccess::deleted(3).with_next_delay(MINUTE)),
        ];
        let fixture = Fixture::start(outcomes, |job| job.with_retry_delay(MINUTE));
        assert_eq!(fixture.result(), None);
        assert_eq!(fixture.runs_within(2 * HOUR).await, [1, 3602, 3603, 3664, 3725]);
        assert_eq!(fixture.result(), Some(Ok(JobSuccess::deleted(3).summary)));
    }

    #[tokio::test(start_paused = true)]
    async fn failure_is_shown_until_job_succeeds_or_is_skipped() {
        let fixture = Fixture::start(vec![Err("no space".into())], |job| job);
        fixture.runs_within(MINUTE).await;
        assert_eq!(fixture.result(), Some(Err(Text::untranslated("no space"))));
        fixture.runs_within(HOUR).await;
        assert_eq!(fixture.result(), Some(Ok(None)));
    }

    #[tokio::test(start_paused = true)]
    async fn only_leader_runs_job_by_default() {
        for (adjust, expected) in [((|job| job) as fn(Job) -> Job, 0), (Job::on_every_node, 1)] {
            let fixture = Fixture::start(Vec::new(), adjust);
            fixture.is_follower.store(true, Ordering::Relaxed);
            assert_eq!(fixture.runs_within(MINUTE).await.len(), expected);
            fixture.is_follower.store(false, Ordering::Relaxed);
            assert_eq!(fixture.runs_within(HOUR).await.len(), 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn events_trigger_runs_with_cooldown() {
        let fixture = Fixture::start(Vec::new(), |job| job.skip_startup_run().woken_by(stream::iter([(); 3])));
        assert_eq!(fixture.runs_within(HOUR).await, [1, 2, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn shutdown_cancels_only_cancellable_runs() {
        for (adjust, expected) in [((|job| job) as fn(Job) -> Job, 0), (Job::non_cancellable, 1)] {
            let fixture = Fixture::start(Vec::new(), adjust);
            sleep(Duration::from_millis(100)).await;
            fixture.stop.cancel();
            fixture.tasks.close();
            fixture.tasks.wait().await;
            assert_eq!(fixture.finish_times.lock().len(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_stays_translatable() {
        let error = Text::new("no space");
        let fixture = Fixture::start(vec![Err(error.clone().into())], |job| job);
        fixture.runs_within(MINUTE).await;
        assert_eq!(fixture.result(), Some(Err(error)));
    }
}
