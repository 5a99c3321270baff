//! Brute-force protection for logins.
//!
//! Invariant: failures from one IP address never affect another. Accounts themselves are never locked, since that would
//! let an attacker lock out their owners (XEP-0205 §4.2).
//!
//! Failed logins are counted per *source*, which is an IP address (for IPv6, a /64) combined with the interface that it
//! logs in to. Within a source, they are counted per account. The thresholds are configurable:
//!
//! | From one IP address, within the time window | Effect |
//! |---|---|
//! | The same wrong password repeated for an account | Counts once; rapid repeats are delayed (`floods`) |
//! | `failures_per_account` distinct wrong passwords for an account | Further attempts are serialized and delayed |
//! | Ten times as many | The IP address is blocked for that account |
//! | Failures for `failures_per_address` distinct accounts | The IP address is blocked for all accounts |
//!
//! A block lasts until the window expires. It never applies to an account that has logged in from the IP address before
//! (a *known address*), so an attacker in an office cannot lock out their colleagues.
//!
//! SCRAM does not reveal the attempted password, so all SCRAM failures on one stream count as a single guess.
//!
//! # Excused accounts
//!
//! Right after a migration to this server, no account has logged in from an office's IP address yet, and many clients
//! there retry a stale password. To avoid blocking the whole office, some failing accounts are *excused*: they do not
//! count toward the per-IP threshold, although the per-account limits still apply. For each IP address, this covers:
//!
//! - up to four times `failures_per_address` *migrating* accounts, which were recently imported or provisioned by a
//!   backend and have not logged in yet;
//! - one further account of any kind for every four *known users*. A known user has logged in from the IP address with
//!   an account that an administrator vouches for, so an attacker gains nothing by registering accounts.
//!
//! # Clustering
//!
//! Each node updates its local counts immediately. Cluster-wide counts follow asynchronously ([`SharedFailures`]), and
//! the higher of the two applies. Known addresses are not shared; each node learns them from the logins it handles.

mod failures;
mod floods;
mod source;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::limits::{Bound, Limit, Unit};
use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::sasl::scram::Hash;
use storage::AccountId;
use transport::{Network, client_network};

use crate::Settings;
pub use failures::{LoginEvent, Outcome, SharedFailures, SourceFailures};
pub use source::{LoginKind, LoginSource};
use table::Table;

/// Maximum number of sources tracked. They use up to 20 MB under attack, and negligible memory otherwise.
const MAX_SOURCES: usize = 16_384;
/// Maximum number of known (account, IP address) pairs, which use a few megabytes.
const MAX_KNOWN_ADDRESSES: usize = 65_536;
/// How long an IP address stays known for an account after its last login.
const KNOWN_ADDRESS_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Additional delay for each guess beyond the per-account threshold.
const DELAY_STEP: Duration = Duration::from_millis(500);
/// Maximum number of delayed attempts that can queue for one account before further ones are rejected.
const MAX_QUEUED_ATTEMPTS: u32 = 3;
/// Minimum interval between logged failures for the same account and IP address.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Multiple of `failures_per_account` at which an IP address is blocked for the account.
const BLOCK_FACTOR: u32 = 10;
/// Number of migrating accounts that are excused, as a multiple of `failures_per_address`.
const MIGRATION_FACTOR: u32 = 4;
/// Number of known users required for each additional excused account.
const USERS_PER_EXCUSED_ACCOUNT: u32 = 4;

pub(crate) const FAILED_ACCOUNTS: Limit = Limit {
    name: "auth_failed_accounts",
    subject: "Accounts with failed logins, not counting excused accounts",
    unit: Unit::Count,
    bounds: &[("IP address", Bound::Property("lockout.failures_per_ip"))],
    when_exceeded: "Accounts with no previous login from the IP address are rejected until the time window expires.",
};

pub(crate) const GUESSES: Limit = Limit {
    name: "auth_guesses",
    subject: "Wrong passwords",
    unit: Unit::Count,
    bounds: &[(
        "account, from one IP address",
        Bound::Property("lockout.failures_per_account"),
    )],
    when_exceeded: "Further attempts are delayed, and are rejected at ten times the limit. Repeats of the same password are \
         delayed once they reach three times the limit within a minute.",
};

/// Keyed hash of an account name, identical on every node. The account need not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Target(u64);

/// The source and target account of a login attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Attempt {
    pub(crate) source: LoginSource,
    pub(crate) target: Target,
}

/// Identifies a guess so that repeats are only counted once.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Guess<'a> {
    /// The attempted password or other secret.
    Secret(&'a str),
    /// The client's socket address, used when the mechanism does not reveal the password.
    Stream(SocketAddr),
}

/// Tracks failed logins and each account's known IP addresses.
pub(crate) struct Lockout {
    secret: Vec<u8>,
    state: Mutex<State>,
    shared: OnceLock<Arc<dyn SharedFailures>>,
}

struct State {
    sources: Table<LoginSource, SourceFailures>,
    /// When the last queued attempt's delay ends.
    delayed_until: Table<Attempt, Timestamp>,
    /// Number of recent failures, including repeats.
    recent_failures: Table<Attempt, u32>,
    /// Sources currently reported as flooding.
    floods: Table<LoginSource, ()>,
    /// Attempts logged within the last `LOG_INTERVAL`.
    recently_logged: Table<Attempt, ()>,
    known_addresses: Table<(Target, IpAddr), ()>,
    /// Number of known users who have logged in from each source.
    known_users: Table<LoginSource, u32>,
}

/// The thresholds that a failed login has just crossed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct CrossedThresholds {
    /// The IP address is now blocked.
    pub(crate) is_address_blocked: bool,
    /// Attempts on the account from this IP address are now delayed.
    pub(crate) is_account_delayed: bool,
}

/// An IP address that is blocked or throttled after failed logins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LimitedSource {
    /// The IP address and login kind.
    pub source: LoginSource,
    /// Whether the IP address is blocked for all accounts with no previous login from it.
    pub is_blocked: bool,
    /// Number of distinct accounts with failed logins.
    pub accounts: u32,
    /// Accounts for which this IP address is delayed or blocked, each with its number of distinct guesses.
    pub targeted_accounts: Vec<(AccountId, u32)>,
    /// When the restrictions expire.
    pub until: Timestamp,
}

/// Effective failure counts: the maximum of the local and cluster-wide values.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    accounts: u32,
    guesses: u32,
}

impl Counts {
    fn max_of(failures: [&SourceFailures; 2], target: Target) -> Self {
        let [local, shared] = failures;
        Self {
            accounts: local.account_count().max(shared.account_count()),
            guesses: local.guesses(target.0).max(shared.guesses(target.0)),
        }
    }
}

impl Lockout {
    /// Creates an empty tracker. `secret` must be the same on all nodes.
    pub(crate) fn new(secret: Vec<u8>) -> Self {
        Self {
            secret,
            shared: OnceLock::new(),
            state: Mutex::new(State {
                sources: Table::new(MAX_SOURCES),
                delayed_until: Table::new(MAX_SOURCES),
                recent_failures: Table::new(MAX_SOURCES),
                floods: Table::new(MAX_SOURCES),
                recently_logged: Table::new(MAX_SOURCES),
                known_addresses: Table::new(MAX_KNOWN_ADDRESSES),
                known_users: Table::new(MAX_KNOWN_ADDRESSES),
            }),
        }
    }

    /// Starts sharing counts with peers.
    pub(crate) fn share(&self, shared: Arc<dyn SharedFailures>) {
        // Only the first call has any effect.
        let _ = self.shared.set(shared);
    }

    /// Hashes an account name. The account need not exist.
    pub(crate) fn target(&self, host: &str, username: &str) -> Target {
        Target(self.hash(&[b"lockout\0", host.as_bytes(), b"\0", username.as_bytes()]))
    }

    /// Returns `true` if `source` has failed logins against too many accounts.
    pub(crate) fn is_address_blocked(&self, source: LoginSource, now: Timestamp, settings: &Settings) -> bool {
        let local = self
            .state
            .lock()
            .sources
            .get(&source, now)
            .map_or(0, SourceFailures::account_count);
        let accounts = local.max(self.shared_failures(source).account_count());
        accounts >= settings.failures_per_address && !is_exempt(source, settings)
    }

    /// Returns `true` if the attempt's IP address is blocked for its target account.
    pub(crate) fn is_blocked(&self, attempt: Attempt, now: Timestamp, settings: &Settings) -> bool {
        let Counts { accounts, guesses } = self.counts(attempt, now);
        let is_over_limit = accounts >= settings.failures_per_address
            || guesses >= settings.failures_per_account.saturating_mul(BLOCK_FACTOR);
        is_over_limit
            && !is_exempt(attempt.source, settings)
            && !self.is_known_address(attempt.target, attempt.source.network, now)
    }

    /// Returns `true` if the account has logged in from `address` before.
    pub(crate) fn is_known_address(&self, target: Target, address: IpAddr, now: Timestamp) -> bool {
        let key = (target, client_network(address));
        self.state.lock().known_addresses.get(&key, now).is_some()
    }

    /// Queues an attempt and returns how long it must wait, which is zero unless the IP address is throttled for the
    /// account. Returns `None` if too many attempts are already queued.
    pub(crate) fn schedule_attempt(&self, attempt: Attempt, now: Timestamp, settings: &Settings) -> Option<Duration> {
        let guesses = self.counts(attempt, now).guesses;
        let excess = guesses.saturating_add(1).saturating_sub(settings.failures_per_account);
        let excess = excess.max(u32::from(self.is_flooded(attempt, now, settings)));
        let delay = DELAY_STEP.saturating_mul(excess).min(settings.account_delay);
        if delay.is_zero() {
            return Some(delay);
        }

        let mut state = self.state.lock();
        let start = state.delayed_until.get(&attempt, now).copied().unwrap_or(now);
        if start >= now + delay * MAX_QUEUED_ATTEMPTS {
            return None;
        }
        let scheduled_at = start + delay;
        state.delayed_until.replace(attempt, scheduled_at, now, scheduled_at);
        Some(Duration::try_from(scheduled_at.duration_since(now)).unwrap_or_default())
    }

    /// Records a failed login. `account` is `None` if the account does not exist.
    pub(crate) fn record_failure(
        &self,
        attempt: Attempt,
        account: Option<AccountId>,
        guess: Guess<'_>,
        now: Timestamp,
        settings: &Settings,
    ) -> CrossedThresholds {
        self.record_failed_login(attempt, (account, false), guess, now, settings)
    }

    /// Like [`Self::record_failure`], for an account that may be migrating.
    pub(crate) fn record_failed_login(
        &self,
        attempt: Attempt,
        (account, is_migrating): (Option<AccountId>, bool),
        guess: Guess<'_>,
        now: Timestamp,
        settings: &Settings,
    ) -> CrossedThresholds {
        let users = self.state.lock().known_users.get(&attempt.source, now).copied();
        let mut max_excused = users.unwrap_or(0) / USERS_PER_EXCUSED_ACCOUNT;
        if is_migrating && attempt.source.kind == LoginKind::Xmpp {
            max_excused = max_excused.saturating_add(settings.failures_per_address.saturating_mul(MIGRATION_FACTOR));
        }
        let login = LoginEvent {
            source: attempt.source,
            target: attempt.target.0,
            outcome: Outcome::Failure {
                account: account.map(AccountId::get),
                guess: self.hash_guess(attempt.target, guess),
                max_excused,
            },
            until: storage::later(now, settings.failure_window),
        };

        let mut shared = self.shared_failures(attempt.source);
        let (before, after) = {
            let mut state = self.state.lock();
            let local = state.sources.entry(attempt.source, now, login.until);
            let before = Counts::max_of([local, &shared], attempt.target);
            local.apply(&login);
            shared.apply(&login);
            (before, Counts::max_of([local, &shared], attempt.target))
        };
        self.record_shared(login);

        let has_reached = |before: u32, after: u32, limit: u32| before < limit && after >= limit;
        CrossedThresholds {
            is_address_blocked: has_reached(before.accounts, after.accounts, settings.failures_per_address)
                && !is_exempt(attempt.source, settings),
            is_account_delayed: has_reached(before.guesses, after.guesses, settings.failures_per_account),
        }
    }

    /// Adds the account to the IP address's count of known users, unless it has been counted already. Must be called
    /// before [`Self::record_success`], which marks the account as counted.
    pub(crate) fn count_known_user(&self, Attempt { source, target }: Attempt, now: Timestamp) {
        // Only XMPP clients keep retrying a stale password.
        if source.kind != LoginKind::Xmpp {
            return;
        }
        let mut state = self.state.lock();
        let is_new = state.known_addresses.get(&(target, source.network), now).is_none();
        let users = state.known_users.get(&source, now).copied().unwrap_or(0);
        let until = storage::later(now, KNOWN_ADDRESS_LIFETIME);
        state
            .known_users
            .replace(source, users.saturating_add(is_new.into()), now, until);
    }

    /// Records a successful login and clears the IP address's failures for that account, treating them as typos.
    ///
    /// Failures for other accounts are kept, or attackers could reset their count by logging in to their own account.
    pub(crate) fn record_success(&self, attempt: Attempt, now: Timestamp) {
        let Attempt { source, target } = attempt;
        let login = LoginEvent {
            source,
            target: target.0,
            outcome: Outcome::Success,
            until: now,
        };
        let mut state = self.state.lock();
        if let Some(failures) = state.sources.get_mut(&source, now) {
            failures.apply(&login);
        }
        state.known_addresses.replace(
            (target, source.network),
            (),
            now,
            storage::later(now, KNOWN_ADDRESS_LIFETIME),
        );
        drop(state);
        // Only notify peers if the shared counts have failures to clear.
        if self.shared_failures(source).guesses(target.0) > 0 {
            self.record_shared(login);
        }
    }

    /// Returns every source that is blocked, flooding, or delayed for at least one account.
    pub(crate) fn limited_sources(&self, now: Timestamp, settings: &Settings) -> Vec<LimitedSource> {
        let mut all: BTreeMap<LoginSource, (SourceFailures, Timestamp)> = BTreeMap::new();
        let shared = self.shared.get().map_or_default(|shared| shared.all());
        let local = self.state.lock().sources.to_vec(now);
        for (source, failures, until) in shared.into_iter().chain(local) {
            let highest = all.entry(source).or_insert_with(|| (SourceFailures::default(), until));
            if (failures.account_count(), failures.total_guesses())
                > (highest.0.account_count(), highest.0.total_guesses())
            {
                *highest = (failures, until);
            }
        }

        let floods = self.state.lock().floods.to_vec(now);
        let mut flooding = BTreeSet::new();
        for (source, (), until) in floods {
            all.entry(source).or_insert_with(|| (SourceFailures::default(), until));
            flooding.insert(source);
        }

        let limited = all.into_iter().map(|(source, (failures, until))| LimitedSource {
            source,
            is_blocked: failures.account_count() >= settings.failures_per_address,
            accounts: failures.account_count(),
            targeted_accounts: failures
                .targeted_accounts(settings.failures_per_account)
                .map(|(account, guesses)| (AccountId::new(account), guesses))
                .collect(),
            until,
        });
        limited
            .filter(|limited| {
                limited.is_blocked || !limited.targeted_accounts.is_empty() || flooding.contains(&limited.source)
            })
            .filter(|limited| !is_exempt(limited.source, settings))
            .collect()
    }

    /// Rate-limits failure logging. Returns `true` if this failure should be logged.
    pub(crate) fn should_log(&self, attempt: Attempt, now: Timestamp) -> bool {
        let mut state = self.state.lock();
        let is_new = state.recently_logged.get(&attempt, now).is_none();
        if is_new {
            let until = storage::later(now, LOG_INTERVAL);
            state.recently_logged.replace(attempt, (), now, until);
        }
        is_new
    }

    /// Clears this node's failure counts for `address`, or all of them if it is `None`.
    pub(crate) fn clear(&self, address: Option<IpAddr>) {
        let network = address.map(client_network);
        let should_keep = |source: &LoginSource| network.is_some_and(|network| source.network != network);
        let mut state = self.state.lock();
        state.sources.retain(should_keep);
        state.floods.retain(should_keep);
        state.recent_failures.retain(|attempt| should_keep(&attempt.source));
        state.delayed_until.retain(|attempt| should_keep(&attempt.source));
    }

    fn counts(&self, attempt: Attempt, now: Timestamp) -> Counts {
        let shared = self.shared_failures(attempt.source);
        let no_failures = SourceFailures::default();
        let state = self.state.lock();
        let local = state.sources.get(&attempt.source, now).unwrap_or(&no_failures);
        Counts::max_of([local, &shared], attempt.target)
    }

    fn shared_failures(&self, source: LoginSource) -> SourceFailures {
        let shared = self.shared.get();
        shared.map_or_default(|shared| shared.failures(source))
    }

    fn record_shared(&self, login: LoginEvent) {
        if let Some(shared) = self.shared.get() {
            shared.record(login);
        }
    }

    /// Returns a short hash of a guess. The result is never 0, which marks an empty slot.
    fn hash_guess(&self, Target(target): Target, guess: Guess<'_>) -> u32 {
        let target = target.to_be_bytes();
        let hash = match guess {
            Guess::Secret(secret) => self.hash(&[b"guess\0", &target, secret.as_bytes()]),
            Guess::Stream(client) => self.hash(&[b"stream\0", &target, client.to_string().as_bytes()]),
        };
        u32::try_from(hash >> 32)
            .expect("the upper half of a u64 fits in a u32")
            .max(1)
    }

    fn hash(&self, parts: &[&[u8]]) -> u64 {
        let hash = Hash::Sha256.hmac(&self.secret, parts);
        let (first, _) = hash.split_first_chunk().expect("SHA-256 output is 32 bytes");
        u64::from_be_bytes(*first)
    }
}

/// Returns whether `source` is in a network that is never blocked.
pub(crate) fn is_exempt(source: LoginSource, settings: &Settings) -> bool {
    // IPv6 addresses are counted per /64, so exempting a smaller network exempts its whole /64.
    let covers = |network: &Network| {
        network.contains(source.network) || client_network(*network.addresses().start()) == source.network
    };
    settings
        .exempt_addresses
        .iter()
        .chain(&settings.trusted_networks)
        .any(covers)
}

#[cfg(test)]
mod tests;
