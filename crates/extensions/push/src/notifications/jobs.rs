//! Tracks the tasks that notify push services. At most one task runs per key, such as a push registration.

use std::{
    collections::{HashMap, hash_map::Entry},
    hash::Hash,
};

use base::limits::{Bound, Budget, Limit, Permit, Unit};
use parking_lot::Mutex;
use protocol::xep::push_notifications::Summary;
use router::Trace;
use storage::AccountId;

/// Maximum number of tasks per node. Each uses a few kilobytes.
const JOBS_MAX: usize = 10_000;
/// Maximum number of tasks per account. An account has at most 16 registrations, but tasks for replaced ones may still
/// be running.
const JOBS_OF_ACCOUNT_MAX: usize = 64;
/// Maximum number of delivery traces in which one service response is recorded.
const TRACES_MAX: usize = 64;

pub(crate) const TASKS: Limit = Limit {
    name: "push_tasks",
    subject: "Push notifications awaiting a response from their service",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(JOBS_MAX)),
        ("account", Bound::Fixed(JOBS_OF_ACCOUNT_MAX)),
    ],
    excess: "The message is queued without a notification. Strangers trigger no notifications while half of the slots \
         are in use.",
};

/// The set of running tasks. Alerts that arrive while a task is busy are coalesced into its next notification.
pub(super) struct Jobs<K> {
    running: Mutex<HashMap<(AccountId, K), Job>>,
    budget: Budget<AccountId>,
}

struct Job {
    /// Combined summary of the alerts received since the task started its current notification.
    arrived: Option<Summary>,
    /// Delivery traces in which to record the service's next response.
    traces: Vec<Trace>,
    _permit: Permit<AccountId>,
}

impl<K> Default for Jobs<K> {
    fn default() -> Self {
        Self {
            running: Mutex::default(),
            budget: Budget::new(&TASKS, JOBS_MAX, JOBS_OF_ACCOUNT_MAX),
        }
    }
}

impl<K: Eq + Hash + Clone> Jobs<K> {
    /// Queues `summary` for the running task, or hands it back if the caller must spawn a new one. The summary is
    /// dropped if the task limit has been reached.
    pub(super) fn begin(&self, account: AccountId, subject: K, summary: Summary) -> Option<Summary> {
        match self.running.lock().entry((account, subject)) {
            Entry::Occupied(job) => {
                let arrived = &mut job.into_mut().arrived;
                let earlier = arrived.as_ref().map_or(0, |earlier| earlier.messages);
                *arrived = Some(Summary {
                    messages: earlier.saturating_add(summary.messages),
                    ..summary
                });
                None
            }
            Entry::Vacant(place) => {
                place.insert(Job {
                    arrived: None,
                    traces: Vec::new(),
                    _permit: self.budget.try_take(account, 1).ok()?,
                });
                Some(summary)
            }
        }
    }

    /// Takes the pending summary. On `None`, the task has been deregistered and must exit.
    pub(super) fn next(&self, account: AccountId, key: &K) -> Option<Summary> {
        let key = (account, key.clone());
        let mut running = self.running.lock();
        let next = running.get_mut(&key)?.arrived.take();
        if next.is_none() {
            running.remove(&key);
        }
        next
    }

    /// Attaches a delivery trace to the task's next notification. Returns `false` if no task is running.
    pub(super) fn add_trace(&self, account: AccountId, subject: K, trace: Trace) -> bool {
        let mut running = self.running.lock();
        let Some(job) = running.get_mut(&(account, subject)) else {
            return false;
        };
        if trace.is_recorded() && job.traces.len() < TRACES_MAX {
            job.traces.push(trace);
        }
        true
    }

    /// Moves the task's newly attached traces into `traces`, which holds those still awaiting a response.
    pub(super) fn take_traces(&self, account: AccountId, subject: K, traces: &mut Vec<Trace>) {
        if let Some(job) = self.running.lock().get_mut(&(account, subject)) {
            traces.append(&mut job.traces);
        }
        traces.truncate(TRACES_MAX);
    }

    /// Returns whether the task has a pending summary.
    pub(super) fn has_next(&self, account: AccountId, subject: &K) -> bool {
        let running = self.running.lock();
        let job = running.get(&(account, subject.clone()));
        job.is_some_and(|job| job.arrived.is_some())
    }

    /// Deregisters a task that is exiting early, discarding its pending summary.
    pub(super) fn stop(&self, account: AccountId, subject: &K) {
        self.running.lock().remove(&(account, subject.clone()));
    }

    /// Returns whether at least half of the task slots are in use.
    pub(super) fn is_half_full(&self) -> bool {
        self.budget.used() >= JOBS_MAX / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(messages: u32, text: &str) -> Summary {
        Summary {
            messages,
            text: Some(text.to_owned()),
            ..Summary::default()
        }
    }

    #[test]
    fn what_arrives_during_a_task_is_counted_together() {
        let (jobs, juliet) = (Jobs::default(), AccountId::new(1));
        assert_eq!(jobs.begin(juliet, 1, summary(1, "a")), Some(summary(1, "a")));
        assert_eq!(jobs.begin(juliet, 1, summary(1, "b")), None);
        assert_eq!(jobs.begin(juliet, 1, summary(2, "c")), None);
        assert_eq!(jobs.begin(juliet, 2, summary(1, "d")), Some(summary(1, "d")));
        assert_eq!(jobs.next(juliet, &1), Some(summary(3, "c")));
        assert_eq!(
            jobs.begin(juliet, 1, summary(1, "e")),
            None,
            "the task has not ended yet"
        );
        assert_eq!(jobs.next(juliet, &1), Some(summary(1, "e")));
        assert_eq!(jobs.next(juliet, &1), None);
        assert!(jobs.begin(juliet, 1, summary(1, "f")).is_some(), "the task has ended");
        jobs.stop(juliet, &1);
        assert!(jobs.begin(juliet, 1, summary(1, "g")).is_some());
    }

    #[test]
    fn the_number_of_tasks_is_limited_and_no_account_takes_all() {
        let jobs = Jobs::default();
        let begin = |account, job| jobs.begin(AccountId::new(account), job, summary(1, "a")).is_some();
        let fill = |account| (0..2 * JOBS_OF_ACCOUNT_MAX).filter(|job| begin(account, *job)).count();
        assert_eq!(fill(0), JOBS_OF_ACCOUNT_MAX);
        assert_eq!((1..1_000).map(fill).sum::<usize>(), JOBS_MAX - JOBS_OF_ACCOUNT_MAX);
        jobs.stop(AccountId::new(0), &0);
        assert_eq!(fill(1_000), 1);
    }
}
