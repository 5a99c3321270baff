//! Tasks that notify push services. There is one at most for each subject, such as a service.

use std::{
    collections::{HashMap, hash_map::Entry},
    hash::Hash,
};

use base::limits::{Bound, Budget, Limit, Permit, Unit};
use parking_lot::Mutex;
use protocol::xep::push_notifications::Summary;
use router::Trace;
use storage::AccountId;

/// Maximum number of tasks. Each takes some kilobytes.
const JOBS_MAX: usize = 10_000;
/// Maximum number of tasks of one account. It has at most 16 services, but the tasks of replaced ones may still run.
const JOBS_OF_ACCOUNT_MAX: usize = 64;
/// Maximum number of messages whose traces get one answer of a service.
const TRACES_MAX: usize = 64;

pub(crate) const TASKS: Limit = Limit {
    name: "push_tasks",
    subject: "Push notifications that wait for their service",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(JOBS_MAX)),
        ("account", Bound::Fixed(JOBS_OF_ACCOUNT_MAX)),
    ],
    excess: "The message waits without a notification. Strangers cause none while half of the places are taken.",
};

/// The running tasks. What arrives for the subject of a running task is handled together, after that.
pub(super) struct Jobs<K> {
    running: Mutex<HashMap<(AccountId, K), Job>>,
    budget: Budget<AccountId>,
}

struct Job {
    /// Summary of what has arrived since the task has begun its work.
    arrived: Option<Summary>,
    /// Traces of the messages that the next answer of the service is for.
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
    /// Adds a summary. Returns it if the caller has to start a task.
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

    /// Returns the summary of what has arrived meanwhile. If there is none, the task ends.
    pub(super) fn next(&self, account: AccountId, subject: &K) -> Option<Summary> {
        let (key, mut running) = ((account, subject.clone()), self.running.lock());
        let next = running.get_mut(&key)?.arrived.take();
        if next.is_none() {
            running.remove(&key);
        }
        next
    }

    /// Notes a message whose trace gets an answer of the service. Returns false if there is no task.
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

    /// Adds the traces that were noted to those that still wait for an answer.
    pub(super) fn take_traces(&self, account: AccountId, subject: K, traces: &mut Vec<Trace>) {
        if let Some(job) = self.running.lock().get_mut(&(account, subject)) {
            traces.append(&mut job.traces);
        }
        traces.truncate(TRACES_MAX);
    }

    /// Whether something has arrived for a running task.
    pub(super) fn has_next(&self, account: AccountId, subject: &K) -> bool {
        let running = self.running.lock();
        let job = running.get(&(account, subject.clone()));
        job.is_some_and(|job| job.arrived.is_some())
    }

    /// Ends a task that has no more use.
    pub(super) fn stop(&self, account: AccountId, subject: &K) {
        self.running.lock().remove(&(account, subject.clone()));
    }

    /// Whether half of the tasks run.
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
