//! Failed login counts for one *source* (an IP address and the interface that it logs in to), and the trait for sharing
//! them across a cluster.
//!
//! A source is blocked once its logins have failed for too many accounts. Some accounts are *excused* from that count,
//! so that stale passwords after a migration do not block a whole office. The parent module has the full rules.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::LoginSource;

/// Cluster-wide failed login counts.
///
/// Methods must not block. Updates are best-effort: they may be applied late, or dropped if peers are unreachable.
pub trait SharedFailures: Send + Sync + 'static {
    /// Returns the failures recorded for `source`, which may be empty.
    fn failures(&self, source: LoginSource) -> SourceFailures;

    /// Returns every source's failures, along with their expiry time.
    fn all(&self) -> Vec<(LoginSource, SourceFailures, Timestamp)>;

    /// Records a login handled by this node.
    fn record(&self, login: LoginEvent);
}

/// A login result to apply to the failure counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoginEvent {
    /// The client's IP address and login kind.
    pub source: LoginSource,
    /// Keyed hash of the account name.
    pub target: u64,
    /// Whether to add a failure or clear earlier ones.
    pub outcome: Outcome,
    /// Expiry time if this login starts a new window. Existing counts keep their earlier expiry.
    pub until: Timestamp,
}

/// The effect of a login on the failure counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Clears the source's earlier failures for the same account.
    Success,
    /// Adds a failure, unless it repeats an earlier guess.
    Failure {
        /// The account ID, or `None` if the account does not exist.
        account: Option<i64>,
        /// Short hash of the attempted password, or of the socket address if the password is unknown.
        guess: u32,
        /// Maximum number of accounts that may be excused for this source. This account is excused if the source is
        /// still below that number.
        max_excused: u32,
    },
}

/// Failed logins from one source within the current time window.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceFailures {
    accounts: Vec<AccountFailures>,
    /// Number of entries evicted from `accounts`.
    evicted_count: u32,
    /// Accounts that do not count toward the per-IP threshold. Per-account limits still apply to them.
    excused: Vec<AccountFailures>,
}

/// Failed logins from one source to one account, which may not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct AccountFailures {
    /// Keyed hash of the account name.
    target: u64,
    /// The account ID, or `None` if the account does not exist.
    account: Option<i64>,
    /// Number of distinct guesses.
    guesses: u32,
    /// Hashes of the most recent distinct guesses, newest first.
    recent_guesses: [u32; MAX_RECENT_GUESSES],
}

/// Maximum number of accounts tracked per source. When the list is full, the account with the fewest guesses is
/// evicted. If that account fails again, it is counted a second time.
const MAX_ACCOUNTS: usize = 32;
/// Maximum number of excused accounts per source. This takes 10 KB, and is enough for a 2,000-user office in which one
/// user in eight has a stale password.
const MAX_EXCUSED_ACCOUNTS: usize = 250;
/// Number of guesses kept per account for deduplication, enough for a few devices with stale passwords.
const MAX_RECENT_GUESSES: usize = 4;

impl SourceFailures {
    /// Applies a login's outcome to the counts.
    pub fn apply(&mut self, login: &LoginEvent) {
        let is_target = |failures: &AccountFailures| failures.target == login.target;
        let Outcome::Failure {
            account,
            guess,
            max_excused,
        } = login.outcome
        else {
            self.accounts.retain(|failures| !is_target(failures));
            self.excused.retain(|failures| !is_target(failures));
            return;
        };

        if let Some(existing) = self
            .accounts
            .iter_mut()
            .chain(&mut self.excused)
            .find(|entry| is_target(entry))
        {
            existing.account = account;
            existing.record_guess(guess);
            return;
        }

        let mut recent_guesses = [0; MAX_RECENT_GUESSES];
        recent_guesses[0] = guess;
        let new = AccountFailures {
            target: login.target,
            account,
            guesses: 1,
            recent_guesses,
        };
        if self.excused.len() < MAX_EXCUSED_ACCOUNTS.min(max_excused as usize) {
            self.excused.push(new);
            return;
        }
        if self.accounts.len() >= MAX_ACCOUNTS {
            self.evict_one();
        }
        self.accounts.push(new);
    }

    /// Evicts the account with the fewest guesses. It still counts toward the total.
    fn evict_one(&mut self) {
        let fewest_guesses = self
            .accounts
            .iter()
            .enumerate()
            .min_by_key(|(_, failures)| failures.guesses);
        if let Some((index, _)) = fewest_guesses {
            self.accounts.remove(index);
            self.evicted_count = self.evicted_count.saturating_add(1);
        }
    }

    /// Returns `true` if no failures are recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.accounts.is_empty() && self.excused.is_empty() && self.evicted_count == 0
    }

    /// Returns the total number of guesses across all tracked accounts.
    pub(super) fn total_guesses(&self) -> u64 {
        self.tracked().map(|failures| u64::from(failures.guesses)).sum()
    }

    fn tracked(&self) -> impl Iterator<Item = &AccountFailures> {
        self.accounts.iter().chain(&self.excused)
    }

    /// Returns the number of distinct accounts with failures, excluding excused accounts.
    #[must_use]
    pub fn account_count(&self) -> u32 {
        let tracked = u32::try_from(self.accounts.len()).unwrap_or(u32::MAX);
        self.evicted_count.saturating_add(tracked)
    }

    /// Returns the number of distinct guesses for the account whose name hashes to `target`.
    pub(super) fn guesses(&self, target: u64) -> u32 {
        let found = self.tracked().find(|failures| failures.target == target);
        found.map_or(0, |failures| failures.guesses)
    }

    /// Returns the ID and guess count of each existing account with at least `min` distinct guesses.
    pub(super) fn targeted_accounts(&self, min: u32) -> impl Iterator<Item = (i64, u32)> {
        let guessed = self.tracked().filter(move |failures| failures.guesses >= min);
        guessed.filter_map(|failures| Some((failures.account?, failures.guesses)))
    }
}

impl AccountFailures {
    fn record_guess(&mut self, guess: u32) {
        if self.recent_guesses.contains(&guess) {
            return;
        }
        self.guesses = self.guesses.saturating_add(1);
        self.recent_guesses.rotate_right(1);
        self.recent_guesses[0] = guess;
    }
}
