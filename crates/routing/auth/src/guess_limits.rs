//! Applies the brute-force limits to a SASL exchange by counting, delaying and rejecting password attempts (*guesses*).
//! The `lockout` module describes the limits and holds the counts.

use std::net::SocketAddr;
use std::time::Duration;

use base::limits::{Bound, Budget, Limit, Permit, UNLIMITED, Unit};
use protocol::sasl::{Failure, FailureCondition, Mechanism};
use storage::LoginFailure;
use tokio::time::timeout;

use crate::account_lookup::AccountLookup;
use crate::authenticator::address_blocked;
use crate::exchange::Exchange;
use crate::lockout::{Attempt, FAILED_ACCOUNTS, GUESSES, Guess, LoginSource, is_exempt};
use crate::scram::keys_for;

/// How long an account that was imported or provisioned by a backend counts as *migrating*, unless it logs in first.
/// Clients often have a stale password for such accounts, so more failures are tolerated before an IP address is
/// blocked.
const MIGRATION_PERIOD: Duration = storage::days(30);

/// Maximum concurrent password checks per account and IP address.
const MAX_CONCURRENT_GUESSES: usize = 4;
/// Maximum time to wait for a slot.
const SLOT_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) const CONCURRENT_GUESSES: Limit = Limit {
    name: "auth_concurrent_guesses",
    subject: "Concurrent password checks",
    unit: Unit::Count,
    bounds: &[("account, from one IP address", Bound::Fixed(MAX_CONCURRENT_GUESSES))],
    when_exceeded: "Further checks wait, and are rejected if the wrong password limit is reached in the meantime.",
};

pub(crate) const FIRST_LOGINS: Limit = Limit {
    name: "auth_first_logins",
    subject: "Concurrent password checks for accounts with no previous login from the IP address",
    unit: Unit::Count,
    bounds: &[("IP address", Bound::Property("lockout.failures_per_ip"))],
    when_exceeded: "Further checks wait, and are rejected if the IP address is blocked in the meantime.",
};

/// Bounds in-flight password checks. The lockout only counts completed checks, so concurrent guesses could otherwise
/// bypass it.
pub(crate) struct GuessSlots {
    accounts: Budget<Attempt>,
    addresses: Budget<LoginSource>,
}

impl GuessSlots {
    pub(crate) fn new() -> Self {
        Self {
            accounts: Budget::new(&CONCURRENT_GUESSES, UNLIMITED, MAX_CONCURRENT_GUESSES),
            addresses: Budget::new(&FIRST_LOGINS, UNLIMITED, 1),
        }
    }
}

impl Exchange {
    /// Reserves one password attempt for an account. Hold the permit until the outcome has been recorded.
    pub(crate) async fn reserve_guess(&self, lookup: &AccountLookup) -> Result<Permit<Attempt>, Failure> {
        let inner = &self.inner;
        let attempt = self.attempt(lookup);
        let guesses_left = || {
            inner
                .lockout
                .guesses_left(attempt, inner.clock.now(), &inner.settings.load()) as usize
        };
        let was_over_limit = guesses_left() == 0;
        self.wait_if_throttled(lookup).await?;

        let reserve = async {
            let slot = inner.guess_slots.accounts.acquire(attempt, 1).await;
            if guesses_left() >= MAX_CONCURRENT_GUESSES {
                return slot;
            }
            // Near the limit, take every slot so that guesses are serialized.
            drop(slot);
            inner
                .guess_slots
                .accounts
                .acquire(attempt, MAX_CONCURRENT_GUESSES)
                .await
        };
        let slot = timeout(SLOT_TIMEOUT, reserve).await.map_err(|_| too_many_attempts())?;
        if guesses_left() == 0 && !was_over_limit {
            GUESSES.count_rejection();
            return Err(too_many_attempts());
        }
        self.ensure_not_blocked(lookup)?;
        Ok(slot)
    }

    /// Limits concurrent password checks for accounts that have never logged in from the client's IP address. Returns
    /// `None` if the limit does not apply.
    ///
    /// Without this limit, a password-spraying attacker could start any number of expensive checks before the first
    /// failures get the IP address blocked.
    pub(crate) async fn reserve_first_login(
        &self,
        lookup: &AccountLookup,
    ) -> Result<Option<Permit<LoginSource>>, Failure> {
        let settings = self.inner.settings.load_full();
        let source = self.attempt(lookup).source;
        if self.is_known_address(lookup.target) || is_exempt(source, &settings) {
            return Ok(None);
        }
        let slots = &self.inner.guess_slots.addresses;
        slots.resize(UNLIMITED, settings.failures_per_address as usize);
        let slot = timeout(SLOT_TIMEOUT, slots.acquire(source, 1))
            .await
            .map_err(|_| crate::plain::busy())?;
        self.ensure_not_blocked(lookup)?;
        Ok(Some(slot))
    }

    /// Fails if the client's IP address is blocked from logging in to this account.
    pub(crate) fn ensure_not_blocked(&self, lookup: &AccountLookup) -> Result<(), Failure> {
        let now = self.inner.clock.now();
        let settings = self.inner.settings.load();
        if self.inner.lockout.is_blocked(self.attempt(lookup), now, &settings) {
            self.report_failure(lookup, LoginFailure::Blocked);
            FAILED_ACCOUNTS.count_rejection();
            Err(address_blocked())
        } else {
            Ok(())
        }
    }

    /// Delays the password check if the client's IP address is throttled for this account.
    async fn wait_if_throttled(&self, lookup: &AccountLookup) -> Result<(), Failure> {
        let now = self.inner.clock.now();
        let scheduled_delay =
            self.inner
                .lockout
                .schedule_attempt(self.attempt(lookup), now, &self.inner.settings.load());
        let delay = scheduled_delay.ok_or_else(too_many_attempts)?;
        if !delay.is_zero() {
            GUESSES.count_rejection();
            tokio::time::sleep(delay).await;
        }
        Ok(())
    }

    /// Records a wrong password. The returned failure is the same for every cause, so it reveals nothing to an
    /// attacker.
    pub(crate) fn fail(&self, lookup: &AccountLookup, guess: Guess<'_>) -> Failure {
        self.fail_with_reason(lookup, guess, self.failure_reason(lookup))
    }

    /// Like `fail`, but with an explicit reason to show to administrators.
    pub(crate) fn fail_with_reason(&self, lookup: &AccountLookup, guess: Guess<'_>, reason: LoginFailure) -> Failure {
        let now = self.inner.clock.now();
        let settings = self.inner.settings.load();
        self.report_failure(lookup, reason);
        let attempt = self.attempt(lookup);
        let address = self.connection.address;
        let account = lookup.found.as_ref().map(|found| found.login.account);
        let is_blocked = self.inner.lockout.is_address_blocked(attempt.source, now, &settings);
        let is_migrating = match &lookup.found {
            Some(found) => found
                .login
                .imported_at
                .is_some_and(|since| self.inner.clock.now() - MIGRATION_PERIOD < since),
            // The user exists in a backend, and their first successful login will create the account.
            None => reason == LoginFailure::WrongPassword,
        };

        let lockout = &self.inner.lockout;
        // Flood detection only covers plaintext secrets. SCRAM does not need it, because a proof is cheap to check and
        // each new stream already counts as a new guess.
        if matches!(guess, Guess::Secret(_)) {
            lockout.count_toward_flood(attempt, now, &settings);
        }
        let crossed = lockout.record_failed_login(attempt, (account, is_migrating), guess, now, &settings);
        if crossed.is_address_blocked {
            tracing::warn!(target: "auth", %address, "failed logins to too many accounts; IP address blocked temporarily");
            base::metrics::AUTH_ADDRESS_BLOCKS.increment();
        }
        if crossed.is_account_delayed {
            tracing::warn!(target: "auth", %address, host = self.connection.host, "password guessing detected; delaying logins to the account from this IP address");
            base::metrics::AUTH_ACCOUNT_DELAYS.increment();
        }
        // An account that has logged in from this IP address before is exempt from its block, so the password check has
        // still run. Respond as for any other account, or an attacker could learn which accounts are exempt.
        if is_blocked {
            address_blocked()
        } else {
            Failure::not_authorized()
        }
    }

    /// Determines why the password was rejected.
    fn failure_reason(&self, lookup: &AccountLookup) -> LoginFailure {
        let Some(found) = &lookup.found else {
            return LoginFailure::NoAccount;
        };
        let credentials = &found.login.credentials;
        if credentials.is_empty() && found.login.link.backend.is_none() {
            return LoginFailure::NoPassword;
        }
        match self.mechanism {
            Mechanism::Scram { hash, .. } if !credentials.is_empty() && keys_for(hash, credentials).is_none() => {
                LoginFailure::NoKey
            }
            _ => LoginFailure::WrongPassword,
        }
    }

    /// Identifies a guess by the client's socket address, for mechanisms that do not reveal the password. All such
    /// failures on one connection count once.
    pub(crate) fn stream_guess(&self) -> Guess<'static> {
        Guess::Stream(SocketAddr::new(self.connection.address, self.connection.port))
    }

    pub(crate) fn attempt(&self, lookup: &AccountLookup) -> Attempt {
        Attempt {
            source: LoginSource::new(self.connection.kind, self.connection.address),
            target: lookup.target,
        }
    }
}

fn too_many_attempts() -> Failure {
    Failure::new(
        FailureCondition::TemporaryAuthFailure,
        "too many logins to this account at the same time; try again in a minute",
    )
}
