//! Token bucket rate limiting, which allows a sustained rate plus a burst after an idle period.
//!
//! Instead of counting tokens, a bucket tracks its *debt*: the time it needs to refill completely (as in GCRA).

use std::time::{Duration, Instant};

/// Upper bound on throttling delays, which also limits the effect of the clock jumping backward.
pub const MAX_THROTTLE_DELAY: Duration = Duration::from_secs(60);

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// Rate and burst size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// Tokens added per period, or 0 for no limit.
    pub amount: u32,
    /// Length of the period in seconds.
    pub period_secs: u32,
    /// Bucket capacity in tokens.
    pub burst: u32,
}

impl Rate {
    /// No limit.
    pub const UNLIMITED: Self = Self::per_second(0, 0);

    /// Creates a rate of `amount` tokens per second.
    #[must_use]
    pub const fn per_second(amount: u32, burst: u32) -> Self {
        Self::per(amount, 1, burst)
    }

    /// Creates a rate of `amount` tokens every `period_secs` seconds.
    #[must_use]
    pub const fn per(amount: u32, period_secs: u32, burst: u32) -> Self {
        Self {
            amount,
            period_secs,
            burst,
        }
    }

    fn refill_time(self, amount: usize) -> Duration {
        let nanos = amount as u128 * u128::from(self.period_secs) * NANOS_PER_SECOND / u128::from(self.amount.max(1));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    fn burst_time(self) -> Duration {
        self.refill_time(self.burst as usize)
    }
}

/// A token bucket, kept small because every connection has one.
#[derive(Debug, Clone, Copy)]
pub struct RateLimit {
    pub(super) rate: Rate,
    /// Time at which the bucket will have refilled, or `None` if it has never been used.
    pub(super) full_at: Option<Instant>,
}

impl RateLimit {
    /// Creates a full bucket.
    pub fn new(rate: Rate) -> Self {
        Self { rate, full_at: None }
    }

    /// Changes the rate, preserving any debt.
    pub fn set_rate(&mut self, rate: Rate) {
        self.rate = rate;
    }

    /// Adopts the debt of `other` if it is larger.
    pub fn merge(&mut self, other: Self) {
        self.full_at = self.full_at.max(other.full_at);
    }

    /// Takes `amount` tokens, overdrawing the bucket if necessary, and returns how long to wait before taking more.
    ///
    /// Use this to throttle reads: TCP flow control then applies backpressure to the sender.
    pub fn spend(&mut self, now: Instant, amount: usize) -> Duration {
        if self.rate.amount == 0 {
            return Duration::ZERO;
        }
        let burst = self.rate.burst_time();
        let debt = self.debt(now).saturating_add(self.rate.refill_time(amount));
        let debt = debt.min(burst.saturating_add(MAX_THROTTLE_DELAY));
        self.full_at = now.checked_add(debt);
        debt.saturating_sub(burst)
    }

    /// Takes `amount` tokens if they are available. A full bucket grants any amount, so that requests larger than the
    /// burst size eventually succeed.
    ///
    /// # Errors
    /// Returns the time until `amount` is available, leaving the bucket unchanged.
    pub fn try_spend(&mut self, now: Instant, amount: usize) -> Result<(), Duration> {
        if self.rate.amount == 0 {
            return Ok(());
        }
        let before = self.debt(now);
        let debt = before.saturating_add(self.rate.refill_time(amount));
        let retry_after = debt.saturating_sub(self.rate.burst_time()).min(before);
        if !retry_after.is_zero() {
            return Err(retry_after);
        }
        self.full_at = now.checked_add(debt);
        Ok(())
    }

    /// Returns the current throttling delay without taking any tokens.
    pub fn wait(&self, now: Instant) -> Duration {
        let mut probe = *self;
        probe.spend(now, 0)
    }

    /// Returns whether the bucket has refilled, in which case its state can be discarded.
    pub fn is_full(&self, now: Instant) -> bool {
        self.full_at.is_none_or(|at| at <= now)
    }

    fn debt(&self, now: Instant) -> Duration {
        (self.full_at).map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    const RATE: Rate = Rate::per_second(1000, 500);

    fn at(start: Instant, millis: u64) -> Instant {
        start + Duration::from_millis(millis)
    }

    /// Runs each `(time, amount, expected delay)` step in order. Times and delays are in milliseconds.
    fn check(rate: Rate, steps: &[(u64, usize, u64)]) {
        let start = Instant::now();
        let mut limit = RateLimit::new(rate);
        for (when, amount, wait) in steps {
            let waited = limit.spend(at(start, *when), *amount);
            assert_eq!(waited, Duration::from_millis(*wait), "{amount} at {when}");
            assert_eq!(
                limit.wait(at(start, *when)),
                waited,
                "wait() must not modify the bucket"
            );
        }
    }

    #[test]
    fn burst_passes_and_excess_is_delayed() {
        check(
            RATE,
            &[
                (0, 500, 0),
                (0, 1, 1),
                (0, 99, 100),
                (100, 0, 0),
                (100, 100, 100),
                (10_000, 500, 0),
            ],
        );
        check(RATE, &[(0, 1500, 1000), (999, 0, 1), (1000, 0, 0), (1500, 500, 0)]);
        check(Rate::per_second(10, 0), &[(0, 1, 100), (100, 1, 100)]);
        check(Rate::UNLIMITED, &[(0, usize::MAX, 0), (0, usize::MAX, 0)]);
    }

    #[test]
    fn rejection_takes_no_tokens_and_returns_retry_delay() {
        let start = Instant::now();
        let mut limit = RateLimit::new(Rate::per(1, 600, 2));
        for (secs, amount, expected) in [
            (0, 1, Ok(())),
            (0, 2, Err(600)),
            (0, 1, Ok(())),
            (100, 1, Err(500)),
            (600, 1, Ok(())),
            (600, 9, Err(1200)),
            (1800, 9, Ok(())),
            (1800, 1, Err(4800)),
        ] {
            let spent = limit.try_spend(at(start, secs * 1000), amount);
            assert_eq!(spent, expected.map_err(Duration::from_secs), "{amount} at {secs}");
        }
    }

    #[test]
    fn extreme_values_saturate_and_delay_is_capped() {
        let longest = u64::try_from(MAX_THROTTLE_DELAY.as_millis()).unwrap();
        check(
            RATE,
            &[(0, usize::MAX, longest), (0, usize::MAX, longest), (longest, 0, 0)],
        );
        check(Rate::per_second(1, u32::MAX), &[(0, 1 << 32, 1000)]);
        check(Rate::per_second(u32::MAX, u32::MAX), &[(0, 1 << 31, 0)]);
    }

    #[test]
    fn clock_jump_causes_bounded_delay() {
        let day = 86_400_000;
        let longest = u64::try_from(MAX_THROTTLE_DELAY.as_millis()).unwrap();
        check(
            RATE,
            &[(day, 600, 100), (0, 1, longest), (longest, 0, 0), (day, 500, 0)],
        );
    }

    #[test]
    fn changing_rate_keeps_debt() {
        let start = Instant::now();
        let mut limit = RateLimit::new(RATE);
        limit.spend(start, 1500);
        limit.set_rate(Rate::per_second(1000, 0));
        assert_eq!(limit.wait(start), Duration::from_millis(1500));
        limit.set_rate(Rate::UNLIMITED);
        assert_eq!(limit.spend(start, 1), Duration::ZERO);
    }

    proptest! {
        /// A sender that respects the delays never exceeds the burst plus the sustained rate by more than one read.
        #[test]
        fn throughput_is_bounded_by_rate(
            per_second in 1_u32..100_000,
            burst in 0_u32..100_000,
            reads in proptest::collection::vec((1_usize..10_000, 0_u64..5_000), 1..100),
        ) {
            let start = Instant::now();
            let mut limit = RateLimit::new(Rate::per_second(per_second, burst));
            let mut now = start;
            let mut passed = 0_u128;
            for (amount, pause) in reads {
                // A read whose delay is capped at `MAX_THROTTLE_DELAY` would exceed the rate.
                let amount = amount.min(50 * usize::try_from(per_second).unwrap());
                let wait = limit.spend(now, amount);
                prop_assert!(wait <= MAX_THROTTLE_DELAY);
                passed += u128::try_from(amount).unwrap();
                now += wait;
                let refilled = u128::from(per_second) * (now - start).as_nanos() / NANOS_PER_SECOND;
                prop_assert!(passed <= refilled + u128::from(burst) + 1 + u128::from(per_second) / 1_000_000);
                now += Duration::from_millis(pause);
            }
        }

        #[test]
        fn arbitrary_input_does_not_panic(
            per_second: u32, burst: u32, spent in proptest::collection::vec((any::<usize>(), any::<u32>()), 0..50),
        ) {
            let start = Instant::now();
            let mut limit = RateLimit::new(Rate::per_second(per_second, burst));
            for (amount, millis) in spent {
                prop_assert!(limit.spend(at(start, millis.into()), amount) <= MAX_THROTTLE_DELAY);
            }
        }
    }
}
