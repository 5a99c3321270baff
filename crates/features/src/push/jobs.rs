//! Tasks that notify push services. There is one at most for each subject, such as a service.

use std::{collections::HashMap, hash::Hash};

use parking_lot::Mutex;
use protocol::xep::push_notifications::Summary;
use storage::AccountId;

/// Maximum number of tasks. Each takes some kilobytes.
const JOBS_MAX: usize = 10_000;
/// Maximum number of tasks of one account. It has at most 16 services, but the tasks of replaced ones may still run.
const JOBS_OF_ACCOUNT_MAX: usize = 64;

/// The running tasks. What arrives for the subject of a running task is handled together, after that.
pub(super) struct Jobs<K>(Mutex<State<K>>);

struct State<K> {
    /// Subjects of each account, with what has arrived for them.
    accounts: HashMap<AccountId, HashMap<K, Option<Summary>>>,
    count: usize,
}

impl<K> Default for Jobs<K> {
    fn default() -> Self {
        Self(Mutex::new(State {
            accounts: HashMap::new(),
            count: 0,
        }))
    }
}

impl<K: Eq + Hash> Jobs<K> {
    /// Adds a summary. Returns it if the caller has to start a task.
    pub(super) fn begin(&self, account: AccountId, subject: K, summary: Summary) -> Option<Summary> {
        let mut state = self.0.lock();
        if let Some(waiting) = state.waiting(account, &subject) {
            let earlier = waiting.as_ref().map_or(0, |earlier| earlier.messages);
            *waiting = Some(Summary {
                messages: earlier.saturating_add(summary.messages),
                ..summary
            });
            return None;
        }
        let of_account = state.accounts.get(&account).map_or(0, HashMap::len);
        if state.count >= JOBS_MAX || of_account >= JOBS_OF_ACCOUNT_MAX {
            monitoring::PUSH_NOTIFICATIONS_DROPPED.increment();
            return None;
        }
        state.count += 1;
        state.accounts.entry(account).or_default().insert(subject, None);
        Some(summary)
    }

    /// Returns the summary of what has arrived meanwhile. If there is none, the task ends.
    pub(super) fn next(&self, account: AccountId, subject: &K) -> Option<Summary> {
        let mut state = self.0.lock();
        let next = state.waiting(account, subject).and_then(Option::take);
        if next.is_none() {
            state.remove(account, subject);
        }
        next
    }

    /// Ends a task that has no more use.
    pub(super) fn stop(&self, account: AccountId, subject: &K) {
        self.0.lock().remove(account, subject);
    }
}

impl<K: Eq + Hash> State<K> {
    /// What has arrived for a task; `None` if there is no such task.
    fn waiting(&mut self, account: AccountId, subject: &K) -> Option<&mut Option<Summary>> {
        self.accounts.get_mut(&account)?.get_mut(subject)
    }

    fn remove(&mut self, account: AccountId, subject: &K) {
        let Some(subjects) = self.accounts.get_mut(&account) else {
            return;
        };
        self.count -= usize::from(subjects.remove(subject).is_some());
        if subjects.is_empty() {
            self.accounts.remove(&account);
        }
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
