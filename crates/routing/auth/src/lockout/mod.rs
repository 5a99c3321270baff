//! Limits on password guessing.
//!
//! Failed logins are counted for the address that they come from, and there for each account. The limits are settings:
//!
//! | from one address, within the time window | effect |
//! |---|---|
//! | the same wrong password at an account again | counts as one guess; rapid repeats are delayed (`floods`) |
//! | `failures_per_account` different wrong passwords at one account | further tries at it take turns, each with a delay |
//! | ten times as many | the account is blocked for this address |
//! | failures at `failures_per_address` different accounts | all accounts are blocked for this address |
//!
//! A blocked address cannot log in until the time window ends. But an account that has logged in from there before is
//! never blocked there. So somebody who guesses in an office keeps nobody else in that office out.
//!
//! On the day of a move, nobody has logged in from the office yet, and many clients have an old password. So some accounts
//! are *excused*: they do not count against the address. The limits on guesses at each of them still hold.
//!
//! | excused accounts of one address | for |
//! |---|---|
//! | four times `failures_per_address` | new accounts from an import or a directory, until their first login |
//! | one for every four known users who have logged in from there | any account |
//!
//! A known user has an account that an administrator answers for. So registering accounts earns an attacker nothing.
//!
//! Failures from one address have no effect on other addresses. An account itself is never locked, because then anybody
//! could lock its owner out (XEP-0205 §4.2).
//!
//! With SCRAM, the server does not see the wrong password. Then all failures on one stream count once.
//!
//! Each node counts for itself at once. In a cluster, the shared counts of all nodes follow a moment later
//! ([`SharedFailures`]), and the higher count applies. Known addresses are not shared: each node learns them from its
//! own logins.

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
pub use failures::{CountedLogin, Outcome, SharedFailures, SourceFailures};
pub use source::{LoginKind, LoginSource};
use table::Table;

/// Maximum number of sources with failures. Under attack they take up to 20 megabytes, otherwise next to nothing.
const SOURCES_MAX: usize = 16_384;
/// Maximum number of known addresses of all accounts, a few megabytes.
const KNOWN_ADDRESSES_MAX: usize = 65_536;
/// Time without a login after which an address is no longer known to an account.
const KNOWN_ADDRESS_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Delay that each further guess adds to the tries at an account.
const DELAY_STEP: Duration = Duration::from_millis(500);
/// Tries at one account that may wait for their turn. Further ones are refused.
const TURNS_MAX: u32 = 3;
/// Failures at one account from one address are logged once in this interval.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// An account is blocked for an address after this many times `failures_per_account`.
const BLOCK_FACTOR: u32 = 10;
/// Accounts that are moving in are excused up to this many times `failures_per_address`.
const MOVING_IN_FACTOR: u32 = 4;
/// Known users who earn their address one excused account.
const USERS_PER_EXCUSE: u32 = 4;

pub(crate) const FAILED_ACCOUNTS: Limit = Limit {
    name: "auth_failed_accounts",
    subject: "Accounts with failed logins, except those that are excused",
    unit: Unit::Count,
    bounds: &[("IP address", Bound::Property("lockout.failures_per_ip"))],
    excess: "Accounts that have not logged in from there before are refused, until the time window ends.",
};

pub(crate) const GUESSES: Limit = Limit {
    name: "auth_guesses",
    subject: "Wrong passwords",
    unit: Unit::Count,
    bounds: &[(
        "account, from one IP address",
        Bound::Property("lockout.failures_per_account"),
    )],
    excess: "Further tries are delayed. After ten times as many, they are refused. Repeats of one password are \
             delayed after three times as many in a minute.",
};

/// Hash of an account's name, the same on every node. The account does not have to exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Target(u64);

/// A login that is in progress: the account, and where the login comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Attempt {
    pub(crate) source: LoginSource,
    pub(crate) target: Target,
}

/// Difference between a new guess and a repeated one.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Guess<'a> {
    /// The wrong password, or another secret.
    Secret(&'a str),
    /// The stream, because the password is not known.
    Stream(SocketAddr),
}

/// Failed logins, and the known addresses of each account.
pub(crate) struct Lockout {
    secret: Vec<u8>,
    memory: Mutex<Memory>,
    shared: OnceLock<Arc<dyn SharedFailures>>,
}

struct Memory {
    sources: Table<LoginSource, SourceFailures>,
    /// Time at which the last turn at an account ends, while others wait.
    turns: Table<Attempt, Timestamp>,
    /// Number of recent failures, including repeats.
    recent: Table<Attempt, u32>,
    floods: Table<LoginSource, ()>,
    /// Failures that were logged a moment ago.
    logged: Table<Attempt, ()>,
    known_addresses: Table<(Target, IpAddr), ()>,
    /// Number of known users who have logged in from each source.
    known_users: Table<LoginSource, u32>,
}

/// Limits that a failed login has just reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Alarm {
    /// The address is now blocked.
    pub(crate) is_address_blocked: bool,
    /// Tries at the account from this address are now delayed.
    pub(crate) is_account_delayed: bool,
}

/// An address with limits after failed logins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LimitedSource {
    /// The address, and what it logs in to.
    pub source: LoginSource,
    /// Whether the address is blocked for all accounts that have not logged in from there before.
    pub is_blocked: bool,
    /// Number of different accounts with failed logins.
    pub accounts: u32,
    /// Accounts at which tries from this address are delayed or blocked, with the number of different guesses.
    pub guessed: Vec<(AccountId, u32)>,
    /// End of the limits.
    pub until: Timestamp,
}

/// The higher counts of this node and of all nodes together.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    accounts: u32,
    guesses: u32,
}

impl Counts {
    fn of(failures: [&SourceFailures; 2], target: Target) -> Self {
        let [here, shared] = failures;
        Self {
            accounts: here.accounts().max(shared.accounts()),
            guesses: here.guesses(target.0).max(shared.guesses(target.0)),
        }
    }
}

impl Lockout {
    /// `secret` is the same on all nodes of a deployment.
    pub(crate) fn new(secret: Vec<u8>) -> Self {
        Self {
            secret,
            shared: OnceLock::new(),
            memory: Mutex::new(Memory {
                sources: Table::new(SOURCES_MAX),
                turns: Table::new(SOURCES_MAX),
                recent: Table::new(SOURCES_MAX),
                floods: Table::new(SOURCES_MAX),
                logged: Table::new(SOURCES_MAX),
                known_addresses: Table::new(KNOWN_ADDRESSES_MAX),
                known_users: Table::new(KNOWN_ADDRESSES_MAX),
            }),
        }
    }

    /// Shares the counts with other nodes from now on.
    pub(crate) fn share(&self, shared: Arc<dyn SharedFailures>) {
        // It is set once per process; a second call has no effect.
        let _ = self.shared.set(shared);
    }

    /// Hashes an account's name. The account does not have to exist.
    pub(crate) fn target(&self, host: &str, username: &str) -> Target {
        Target(self.hash(&[b"lockout\0", host.as_bytes(), b"\0", username.as_bytes()]))
    }

    /// Returns `true` if the address had failures at too many accounts.
    pub(crate) fn is_address_blocked(&self, source: LoginSource, now: Timestamp, settings: &Settings) -> bool {
        let here = self
            .memory
            .lock()
            .sources
            .get(&source, now)
            .map_or(0, SourceFailures::accounts);
        let accounts = here.max(self.shared(source).accounts());
        accounts >= settings.failures_per_address && !is_exempt(source, settings)
    }

    /// Returns `true` if the account is blocked for this address.
    pub(crate) fn is_blocked(&self, attempt: Attempt, now: Timestamp, settings: &Settings) -> bool {
        let Counts { accounts, guesses } = self.counts(attempt, now);
        let is_over_limit = accounts >= settings.failures_per_address
            || guesses >= settings.failures_per_account.saturating_mul(BLOCK_FACTOR);
        is_over_limit
            && !is_exempt(attempt.source, settings)
            && !self.is_known_address(attempt.target, attempt.source.network, now)
    }

    /// Returns `true` if the account had a successful login from this address before.
    pub(crate) fn is_known_address(&self, target: Target, address: IpAddr, now: Timestamp) -> bool {
        let known = (target, client_network(address));
        self.memory.lock().known_addresses.get(&known, now).is_some()
    }

    /// Reserves the next turn at an account. Returns the delay until then: zero, unless the account was guessed at from
    /// this address. `None`: too many others wait.
    pub(crate) fn reserve_turn(&self, attempt: Attempt, now: Timestamp, settings: &Settings) -> Option<Duration> {
        let guesses = self.counts(attempt, now).guesses;
        let excess = guesses.saturating_add(1).saturating_sub(settings.failures_per_account);
        let excess = excess.max(u32::from(self.is_flooded(attempt, now, settings)));
        let delay = DELAY_STEP.saturating_mul(excess).min(settings.account_delay);
        if delay.is_zero() {
            return Some(delay);
        }
        let mut memory = self.memory.lock();
        let begins = memory.turns.get(&attempt, now).copied().unwrap_or(now);
        if begins >= now + delay * TURNS_MAX {
            return None;
        }
        let turn = begins + delay;
        memory.turns.replace(attempt, turn, now, turn);
        Some(Duration::try_from(turn.duration_since(now)).unwrap_or_default())
    }

    /// Counts a failed login. `account` is `None` if there is no such account.
    pub(crate) fn record_failure(
        &self,
        attempt: Attempt,
        account: Option<AccountId>,
        guess: Guess<'_>,
        now: Timestamp,
        settings: &Settings,
    ) -> Alarm {
        self.record_failed_login(attempt, (account, false), guess, now, settings)
    }

    /// Like [`Self::record_failure`], for an account that may be moving in.
    pub(crate) fn record_failed_login(
        &self,
        attempt: Attempt,
        (account, is_moving_in): (Option<AccountId>, bool),
        guess: Guess<'_>,
        now: Timestamp,
        settings: &Settings,
    ) -> Alarm {
        let users = self.memory.lock().known_users.get(&attempt.source, now).copied();
        let mut excuses = users.unwrap_or(0) / USERS_PER_EXCUSE;
        if is_moving_in && attempt.source.kind == LoginKind::Xmpp {
            excuses = excuses.saturating_add(settings.failures_per_address.saturating_mul(MOVING_IN_FACTOR));
        }
        let login = CountedLogin {
            source: attempt.source,
            target: attempt.target.0,
            outcome: Outcome::Failure {
                account: account.map(AccountId::get),
                guess: self.hash_of_guess(attempt.target, guess),
                excuses,
            },
            until: storage::later(now, settings.failure_window),
        };
        let mut shared = self.shared(attempt.source);
        let (before, after) = {
            let mut memory = self.memory.lock();
            let here = memory.sources.entry(attempt.source, now, login.until);
            let before = Counts::of([here, &shared], attempt.target);
            here.count(&login);
            shared.count(&login);
            (before, Counts::of([here, &shared], attempt.target))
        };
        self.record(login);
        let has_reached = |before: u32, after: u32, limit: u32| before < limit && after >= limit;
        Alarm {
            is_address_blocked: has_reached(before.accounts, after.accounts, settings.failures_per_address)
                && !is_exempt(attempt.source, settings),
            is_account_delayed: has_reached(before.guesses, after.guesses, settings.failures_per_account),
        }
    }

    /// Counts a known user for an address, once. Call it before [`Self::record_success`].
    pub(crate) fn count_known_user(&self, Attempt { source, target }: Attempt, now: Timestamp) {
        // Only chat clients keep trying an old password.
        if source.kind != LoginKind::Xmpp {
            return;
        }
        let mut memory = self.memory.lock();
        let is_new = memory.known_addresses.get(&(target, source.network), now).is_none();
        let users = memory.known_users.get(&source, now).copied().unwrap_or(0);
        let until = storage::later(now, KNOWN_ADDRESS_LIFETIME);
        memory
            .known_users
            .replace(source, users.saturating_add(is_new.into()), now, until);
    }

    /// Records a successful login. Removes this address's failures at the same account: they were typing errors.
    /// Failures at other accounts stay; otherwise attackers could reset their count by logging in to an account of their
    /// own.
    pub(crate) fn record_success(&self, attempt: Attempt, now: Timestamp) {
        let Attempt { source, target } = attempt;
        let login = CountedLogin {
            source,
            target: target.0,
            outcome: Outcome::Success,
            until: now,
        };
        let mut memory = self.memory.lock();
        if let Some(failures) = memory.sources.get_mut(&source, now) {
            failures.count(&login);
        }
        memory.known_addresses.replace(
            (target, source.network),
            (),
            now,
            storage::later(now, KNOWN_ADDRESS_LIFETIME),
        );
        drop(memory);
        // If the other nodes count no failures at this account, there is nothing to remove.
        if self.shared(source).guesses(target.0) > 0 {
            self.record(login);
        }
    }

    /// All addresses that are blocked, flooding, or delayed at some account.
    pub(crate) fn limited_sources(&self, now: Timestamp, settings: &Settings) -> Vec<LimitedSource> {
        let mut all: BTreeMap<LoginSource, (SourceFailures, Timestamp)> = BTreeMap::new();
        let shared = self.shared.get().map(|shared| shared.all()).unwrap_or_default();
        let here = self.memory.lock().sources.to_vec(now);
        for (source, failures, until) in shared.into_iter().chain(here) {
            let kept = all.entry(source).or_insert_with(|| (SourceFailures::default(), until));
            if (failures.accounts(), failures.all_guesses()) > (kept.0.accounts(), kept.0.all_guesses()) {
                *kept = (failures, until);
            }
        }
        let floods = self.memory.lock().floods.to_vec(now);
        let mut flooding = BTreeSet::new();
        for (source, (), until) in floods {
            all.entry(source).or_insert_with(|| (SourceFailures::default(), until));
            flooding.insert(source);
        }
        let limited = all.into_iter().map(|(source, (failures, until))| LimitedSource {
            source,
            is_blocked: failures.accounts() >= settings.failures_per_address,
            accounts: failures.accounts(),
            guessed: failures
                .guessed(settings.failures_per_account)
                .map(|(account, guesses)| (AccountId::new(account), guesses))
                .collect(),
            until,
        });
        limited
            .filter(|limited| limited.is_blocked || !limited.guessed.is_empty() || flooding.contains(&limited.source))
            .filter(|limited| !is_exempt(limited.source, settings))
            .collect()
    }

    /// Returns `true` if a failure is to be logged, and counts it as logged.
    pub(crate) fn mark_logged(&self, attempt: Attempt, now: Timestamp) -> bool {
        let mut memory = self.memory.lock();
        let is_new = memory.logged.get(&attempt, now).is_none();
        if is_new {
            let until = storage::later(now, LOG_INTERVAL);
            memory.logged.replace(attempt, (), now, until);
        }
        is_new
    }

    /// Forgets the failures that this node has counted from an address, or all.
    pub(crate) fn forget(&self, address: Option<IpAddr>) {
        let network = address.map(client_network);
        let is_kept = |source: &LoginSource| network.is_some_and(|network| source.network != network);
        let mut memory = self.memory.lock();
        memory.sources.retain(is_kept);
        memory.floods.retain(is_kept);
        memory.recent.retain(|attempt| is_kept(&attempt.source));
        memory.turns.retain(|attempt| is_kept(&attempt.source));
    }

    fn counts(&self, attempt: Attempt, now: Timestamp) -> Counts {
        let shared = self.shared(attempt.source);
        let none = SourceFailures::default();
        let memory = self.memory.lock();
        let here = memory.sources.get(&attempt.source, now).unwrap_or(&none);
        Counts::of([here, &shared], attempt.target)
    }

    fn shared(&self, source: LoginSource) -> SourceFailures {
        let shared = self.shared.get();
        shared.map(|shared| shared.failures(source)).unwrap_or_default()
    }

    fn record(&self, login: CountedLogin) {
        if let Some(shared) = self.shared.get() {
            shared.record(login);
        }
    }

    /// Short hash of a guess at an account. It is never 0, which means that there is none.
    fn hash_of_guess(&self, Target(target): Target, guess: Guess<'_>) -> u32 {
        let target = target.to_be_bytes();
        let hash = match guess {
            Guess::Secret(secret) => self.hash(&[b"guess\0", &target, secret.as_bytes()]),
            Guess::Stream(client) => self.hash(&[b"stream\0", &target, client.to_string().as_bytes()]),
        };
        u32::try_from(hash >> 32).expect("32 of 64 bits are left").max(1)
    }

    fn hash(&self, parts: &[&[u8]]) -> u64 {
        let hash = Hash::Sha256.hmac(&self.secret, parts);
        let (first, _) = hash.split_first_chunk().expect("a hash has 32 bytes");
        u64::from_be_bytes(*first)
    }
}

pub(crate) fn is_exempt(source: LoginSource, settings: &Settings) -> bool {
    // An IPv6 network that is smaller than a /64 exempts all of that: its addresses are counted together.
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
