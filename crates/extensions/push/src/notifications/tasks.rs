//! Tracks the tasks that send notifications to push services. At most one task runs per key, which in production is the
//! ID of a device's push registration.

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
const MAX_TASKS: usize = 10_000;
/// Maximum number of tasks per account. An account has at most 16 registrations, but tasks for replaced ones may still
/// be running.
const MAX_ACCOUNT_TASKS: usize = 64;
/// Maximum number of delivery traces (per-message diagnostic logs) attached to one notification. A notification can
/// cover many messages, and the push service's response is recorded in the trace of each.
const MAX_TRACES: usize = 64;

pub(crate) const TASKS: Limit = Limit {
    name: "push_tasks",
    subject: "Push notifications awaiting a response from their service",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(MAX_TASKS)),
        ("account", Bound::Fixed(MAX_ACCOUNT_TASKS)),
    ],
    when_exceeded: "The message is queued without a notification. Strangers trigger no notifications while half of the slots \
         are in use.",
};

/// The set of running tasks. Messages that arrive while a task is busy are coalesced into its next notification.
pub(super) struct Tasks<K> {
    running: Mutex<HashMap<(AccountId, K), Task>>,
    budget: Budget<AccountId>,
}

struct Task {
    /// Combined summary of the messages received since the task started its current notification.
    pending: Option<Summary>,
    /// Delivery traces in which to record the service's next response.
    traces: Vec<Trace>,
    _permit: Permit<AccountId>,
}

impl<K> Default for Tasks<K> {
    fn default() -> Self {
        Self {
            running: Mutex::default(),
            budget: Budget::new(&TASKS, MAX_TASKS, MAX_ACCOUNT_TASKS),
        }
    }
}

impl<K: Eq + Hash + Clone> Tasks<K> {
    /// Submits a notification for `key`.
    ///
    /// If a task is already running, merges `summary` into its next notification and returns `None`. Otherwise
    /// registers a new task and returns the summary, and the caller must spawn that task. If the task limit has been
    /// reached, drops the summary and returns `None`.
    pub(super) fn submit(&self, account: AccountId, key: K, summary: Summary) -> Option<Summary> {
        match self.running.lock().entry((account, key)) {
            Entry::Occupied(task) => {
                let pending = &mut task.into_mut().pending;
                let earlier = pending.as_ref().map_or(0, |earlier| earlier.message_count);
                *pending = Some(Summary {
                    message_count: earlier.saturating_add(summary.message_count),
                    ..summary
                });
                None
            }
            Entry::Vacant(entry) => {
                entry.insert(Task {
                    pending: None,
                    traces: Vec::new(),
                    _permit: self.budget.try_acquire(account, 1).ok()?,
                });
                Some(summary)
            }
        }
    }

    /// Takes the pending summary. On `None`, the task has been deregistered and must exit.
    pub(super) fn take_pending(&self, account: AccountId, key: &K) -> Option<Summary> {
        let key = (account, key.clone());
        let mut running = self.running.lock();
        let next = running.get_mut(&key)?.pending.take();
        if next.is_none() {
            running.remove(&key);
        }
        next
    }

    /// Attaches a delivery trace to the task's next notification. Returns `false` if no task is running.
    pub(super) fn add_trace(&self, account: AccountId, key: K, trace: Trace) -> bool {
        let mut running = self.running.lock();
        let Some(task) = running.get_mut(&(account, key)) else {
            return false;
        };
        if trace.is_recorded() && task.traces.len() < MAX_TRACES {
            task.traces.push(trace);
        }
        true
    }

    /// Moves the task's newly attached traces into `traces`, which holds those still awaiting a response.
    pub(super) fn take_traces(&self, account: AccountId, key: K, traces: &mut Vec<Trace>) {
        if let Some(task) = self.running.lock().get_mut(&(account, key)) {
            traces.append(&mut task.traces);
        }
        traces.truncate(MAX_TRACES);
    }

    /// Returns whether the task has a pending summary.
    pub(super) fn has_pending(&self, account: AccountId, key: &K) -> bool {
        let running = self.running.lock();
        let task = running.get(&(account, key.clone()));
        task.is_some_and(|task| task.pending.is_some())
    }

    /// Deregisters a task that is exiting early, discarding its pending summary.
    pub(super) fn deregister(&self, account: AccountId, key: &K) {
        self.running.lock().remove(&(account, key.clone()));
    }

    /// Returns whether at least half of the task slots are in use.
    pub(super) fn is_half_full(&self) -> bool {
        self.budget.used() >= MAX_TASKS / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(message_count: u32, text: &str) -> Summary {
        Summary {
            message_count,
            text: Some(text.to_owned()),
            ..Summary::default()
        }
    }

    #[test]
    fn alerts_for_running_task_are_coalesced() {
        let tasks = Tasks::default();
        let juliet = AccountId::new(1);
        assert_eq!(tasks.submit(juliet, 1, summary(1, "a")), Some(summary(1, "a")));
        assert_eq!(tasks.submit(juliet, 1, summary(1, "b")), None);
        assert_eq!(tasks.submit(juliet, 1, summary(2, "c")), None);
        assert_eq!(tasks.submit(juliet, 2, summary(1, "d")), Some(summary(1, "d")));
        assert_eq!(tasks.take_pending(juliet, &1), Some(summary(3, "c")));
        assert_eq!(
            tasks.submit(juliet, 1, summary(1, "e")),
            None,
            "the task has not ended yet"
        );
        assert_eq!(tasks.take_pending(juliet, &1), Some(summary(1, "e")));
        assert_eq!(tasks.take_pending(juliet, &1), None);
        assert!(tasks.submit(juliet, 1, summary(1, "f")).is_some(), "the task has ended");
        tasks.deregister(juliet, &1);
        assert!(tasks.submit(juliet, 1, summary(1, "g")).is_some());
    }

    #[test]
    fn tasks_are_limited_per_account_and_in_total() {
        let tasks = Tasks::default();
        let try_start = |account, key| tasks.submit(AccountId::new(account), key, summary(1, "a")).is_some();
        let fill = |account| {
            (0..2 * MAX_ACCOUNT_TASKS)
                .filter(|key| try_start(account, *key))
                .count()
        };
        assert_eq!(fill(0), MAX_ACCOUNT_TASKS);
        assert_eq!((1..1_000).map(fill).sum::<usize>(), MAX_TASKS - MAX_ACCOUNT_TASKS);
        tasks.deregister(AccountId::new(0), &0);
        assert_eq!(fill(1_000), 1);
    }
}
