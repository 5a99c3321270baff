//! Detects login floods. A repeated wrong password counts only once toward the brute-force limits, but the server still
//! has to check it every time. This module counts every failure, so that a client that retries in a loop is throttled.

use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;

use super::{Attempt, Lockout, LoginSource, is_exempt};
use crate::Settings;

/// Number of failures for one account within [`WINDOW`] that constitutes a flood, as a multiple of
/// `failures_per_account`.
const FLOOD_FACTOR: u32 = 3;
const WINDOW: Duration = Duration::from_secs(60);
/// How long a flood stays throttled and reported.
const FLOOD_DURATION: Duration = Duration::from_secs(600);

impl Lockout {
    /// Counts a wrong secret toward the flood threshold, whether or not it was tried before.
    pub(crate) fn count_toward_flood(&self, attempt: Attempt, now: Timestamp, settings: &Settings) {
        let mut state = self.state.lock();
        let failures = state.recent_failures.entry(attempt, now, now + WINDOW);
        *failures = failures.saturating_add(1);
        if *failures != threshold(settings) {
            return;
        }
        state
            .recent_failures
            .replace(attempt, threshold(settings), now, now + FLOOD_DURATION);
        drop(state);
        if !is_exempt(attempt.source, settings) {
            self.record_flood(attempt.source, now);
        }
    }

    /// Returns how many more guesses the IP address can make for the account before being delayed.
    pub(crate) fn guesses_left(&self, attempt: Attempt, now: Timestamp, settings: &Settings) -> u32 {
        if self.is_flooded(attempt, now, settings) {
            return 0;
        }
        settings
            .failures_per_account
            .saturating_sub(self.counts(attempt, now).guesses)
    }

    pub(super) fn is_flooded(&self, attempt: Attempt, now: Timestamp, settings: &Settings) -> bool {
        let state = self.state.lock();
        state
            .recent_failures
            .get(&attempt, now)
            .is_some_and(|failures| *failures >= threshold(settings))
    }

    /// Marks `source` as flooding so that it is reported to administrators.
    pub(crate) fn record_flood(&self, source: LoginSource, now: Timestamp) {
        let mut state = self.state.lock();
        let is_new = state.floods.get(&source, now).is_none();
        state.floods.replace(source, (), now, now + FLOOD_DURATION);
        drop(state);
        if is_new {
            tracing::warn!(target: "auth", address = %source.network, login = %source.kind, "login flood detected; throttling attempts from this IP address");
        }
    }

    /// Returns the IP address that flooded most recently.
    pub(crate) fn flooding_address(&self, now: Timestamp) -> Option<IpAddr> {
        let floods = self.state.lock().floods.to_vec(now);
        let (source, (), _) = floods.into_iter().max_by_key(|(_, (), until)| *until)?;
        Some(source.network)
    }
}

fn threshold(settings: &Settings) -> u32 {
    settings.failures_per_account.saturating_mul(FLOOD_FACTOR)
}
