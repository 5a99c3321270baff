//! Failed logins from one source, and their exchange between nodes that have the same accounts.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::LoginSource;

/// Failed logins that all nodes with the same accounts share. Methods must not block. A login may be counted a moment
/// later, or not at all if the other nodes cannot be reached.
pub trait SharedFailures: Send + Sync + 'static {
    /// Failed logins from a source. Empty if there are none.
    fn failures(&self, source: LoginSource) -> SourceFailures;

    /// All failed logins, each with the end of its time window.
    fn all(&self) -> Vec<(LoginSource, SourceFailures, Timestamp)>;

    /// Records a login on this node.
    fn record(&self, login: CountedLogin);
}

/// A login to be counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CountedLogin {
    /// Source of the login.
    pub source: LoginSource,
    /// Hash of the account's name.
    pub target: u64,
    /// Result of the login.
    pub outcome: Outcome,
    /// End of the time window. Counts that exist keep their earlier end.
    pub until: Timestamp,
}

/// Result of a login, as it is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Removes earlier failures at the same account from the same source.
    Success,
    /// Counts, unless the same guess was made before.
    Failure {
        /// Number of the account. `None` if it does not exist.
        account: Option<i64>,
        /// Short hash of the wrong password, or of the stream if the password is not known.
        guess: u32,
        /// The account is excused if the source has fewer excused accounts than this.
        excuses: u32,
    },
}

/// Failed logins from one source within the current time window.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceFailures {
    accounts: Vec<AccountFailures>,
    /// Number of accounts that are not remembered any more.
    others: u32,
    /// Accounts that do not count against the source. The guesses at each of them do.
    excused: Vec<AccountFailures>,
}

/// Failed logins from one source to one account, which may not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct AccountFailures {
    target: u64,
    account: Option<i64>,
    /// Number of different guesses.
    guesses: u32,
    /// The last different guesses.
    last: [u32; LAST_GUESSES],
}

/// Accounts that are remembered for each source. Those with the most guesses stay. A failure at any other account counts
/// again each time.
const ACCOUNTS_MAX: usize = 32;
/// Excused accounts of one source: an eighth of an office of 2,000, in 10 KB.
const EXCUSED_MAX: usize = 250;
/// Guesses that are remembered for each account: enough for some devices with an old password.
const LAST_GUESSES: usize = 4;

impl SourceFailures {
    /// Counts a login.
    pub fn count(&mut self, login: &CountedLogin) {
        let is_target = |failures: &AccountFailures| failures.target == login.target;
        let Outcome::Failure {
            account,
            guess,
            excuses,
        } = login.outcome
        else {
            self.accounts.retain(|failures| !is_target(failures));
            self.excused.retain(|failures| !is_target(failures));
            return;
        };
        if let Some(known) = self
            .accounts
            .iter_mut()
            .chain(&mut self.excused)
            .find(|it| is_target(it))
        {
            known.account = account;
            known.count(guess);
            return;
        }
        let mut last = [0; LAST_GUESSES];
        last[0] = guess;
        let new = AccountFailures {
            target: login.target,
            account,
            guesses: 1,
            last,
        };
        if self.excused.len() < EXCUSED_MAX.min(excuses as usize) {
            self.excused.push(new);
            return;
        }
        if self.accounts.len() >= ACCOUNTS_MAX {
            self.forget_one();
        }
        self.accounts.push(new);
    }

    /// Forgets the account with the fewest guesses, but not that there was one.
    fn forget_one(&mut self) {
        let by_guesses = self
            .accounts
            .iter()
            .enumerate()
            .min_by_key(|(_, failures)| failures.guesses);
        if let Some((index, _)) = by_guesses {
            self.accounts.remove(index);
            self.others = self.others.saturating_add(1);
        }
    }

    /// Whether there are no failures.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.accounts.is_empty() && self.excused.is_empty() && self.others == 0
    }

    /// Number of all guesses that are remembered.
    pub(super) fn all_guesses(&self) -> u64 {
        self.remembered().map(|failures| u64::from(failures.guesses)).sum()
    }

    fn remembered(&self) -> impl Iterator<Item = &AccountFailures> {
        self.accounts.iter().chain(&self.excused)
    }

    /// Number of different accounts with failures, except the excused ones.
    #[must_use]
    pub fn accounts(&self) -> u32 {
        let remembered = u32::try_from(self.accounts.len()).unwrap_or(u32::MAX);
        self.others.saturating_add(remembered)
    }

    /// Number of different guesses at an account, by the hash of its name.
    pub(super) fn guesses(&self, target: u64) -> u32 {
        let found = self.remembered().find(|failures| failures.target == target);
        found.map_or(0, |failures| failures.guesses)
    }

    /// Existing accounts with at least this number of different guesses: number of the account, and of the guesses.
    pub(super) fn guessed(&self, min: u32) -> impl Iterator<Item = (i64, u32)> {
        let guessed = self.remembered().filter(move |failures| failures.guesses >= min);
        guessed.filter_map(|failures| Some((failures.account?, failures.guesses)))
    }
}

impl AccountFailures {
    fn count(&mut self, guess: u32) {
        if self.last.contains(&guess) {
            return;
        }
        self.guesses = self.guesses.saturating_add(1);
        self.last.rotate_right(1);
        self.last[0] = guess;
    }
}
