//! Renewal scheduling and retry backoff for certificate orders.

use std::time::Duration;

use jiff::Timestamp;
use storage::AcmeOrder;

/// The current certificate's validity period, and when it was stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Validity {
    pub(super) from: Timestamp,
    pub(super) until: Timestamp,
    pub(super) stored_at: Timestamp,
}

const DAY: Duration = storage::days(1);
/// Delay after the first failure. It is short because a new node may place its first order before the load balancer
/// forwards the CA's challenge requests to it.
const FIRST_RETRY_DELAY: Duration = Duration::from_mins(2);
/// Delay after the second failure, doubled for each later one. The CA therefore sees at most four failures per hour.
const SECOND_RETRY_DELAY: Duration = Duration::from_mins(10);
const MAX_RETRY_DELAY: Duration = DAY;

/// Returns when the next order is due, which may be in the past. A manually requested order waits only for the CA's
/// `Retry-After`.
pub(super) fn next_order_at(current: Option<Validity>, order: Option<&AcmeOrder>) -> Timestamp {
    match order {
        None => renewal_at(current),
        Some(order) if order.requested_at.is_some() => order.retry_after,
        Some(order) => renewal_at(current).max(order.next_at).max(order.retry_after),
    }
}

/// Returns the renewal time, at which a third of the lifetime remains. Jitter brings it forward by up to 1/30 of the
/// lifetime (at most a day), so that hosts do not all renew together.
fn renewal_at(current: Option<Validity>) -> Timestamp {
    let Some(Validity { from, until, stored_at }) = current else {
        return Timestamp::UNIX_EPOCH;
    };
    let lifetime = Duration::try_from(until.duration_since(from)).unwrap_or_default();
    let spread = u64::try_from((lifetime / 30).min(DAY).as_micros()).unwrap_or(0);
    let jitter = stored_at.as_microsecond().unsigned_abs().checked_rem(spread);
    until - lifetime / 3 - Duration::from_micros(jitter.unwrap_or(0))
}

/// Returns the backoff after `failures` consecutive failures. `jitter`, from 0 to 999, adds up to 10%.
pub(super) fn retry_delay(failures: u32, jitter: u32) -> Duration {
    let delay = match failures.checked_sub(2) {
        Some(doublings) => (SECOND_RETRY_DELAY * (1 << doublings.min(20))).min(MAX_RETRY_DELAY),
        None => FIRST_RETRY_DELAY,
    };
    delay + delay / 10 * jitter.min(999) / 1000
}

#[cfg(test)]
mod tests {
    use storage::{HostId, time};

    use super::*;

    const DAY: i64 = 86_400_000_000;
    const MINUTE: Duration = Duration::from_mins(1);

    fn order(next_at: i64, held_until: i64, requested_at: Option<i64>) -> AcmeOrder {
        AcmeOrder {
            host: HostId::new(1),
            failures: 0,
            failed_at: None,
            error: None,
            next_at: time(next_at),
            retry_after: time(held_until),
            requested_at: requested_at.map(time),
            is_claimed: false,
        }
    }

    fn check(current: Option<(i64, i64)>, order: Option<&AcmeOrder>, expected: i64) {
        let current = current.map(|(from, until)| Validity {
            from: time(from),
            until: time(until),
            stored_at: time(0),
        });
        assert_eq!(next_order_at(current, order), time(expected), "{current:?} {order:?}");
    }

    #[test]
    fn next_order_respects_renewal_time_and_backoff() {
        check(None, None, 0);
        check(Some((0, 90 * DAY)), None, 60 * DAY);
        check(Some((5 * DAY, 11 * DAY)), None, 9 * DAY);
        check(Some((0, 0)), None, 0);
        check(Some((0, 90 * DAY)), Some(&order(0, 0, None)), 60 * DAY);
        check(Some((0, 90 * DAY)), Some(&order(61 * DAY, 0, None)), 61 * DAY);
        check(Some((0, 90 * DAY)), Some(&order(61 * DAY, 62 * DAY, None)), 62 * DAY);
        check(None, Some(&order(5, 0, None)), 5);
        check(Some((0, 90 * DAY)), Some(&order(61 * DAY, 0, Some(1))), 0);
        check(Some((0, 90 * DAY)), Some(&order(61 * DAY, 3, Some(1))), 3);
    }

    #[test]
    fn renewals_are_spread_but_never_late() {
        for stored_at in [0, 1, 7 * DAY + 12_345, i64::MAX] {
            let at = renewal_at(Some(Validity {
                from: time(0),
                until: time(90 * DAY),
                stored_at: time(stored_at),
            }));
            assert!(
                (59 * DAY..=60 * DAY).contains(&at.as_microsecond()),
                "{stored_at}: {at}"
            );
        }
        let short_lived = Validity {
            from: time(0),
            until: time(20_000_000),
            stored_at: time(123_456_789),
        };
        assert!(
            (12_600_000..=13_333_334).contains(&renewal_at(Some(short_lived)).as_microsecond()),
            "jitter scales down for short lifetimes"
        );
    }

    #[test]
    fn retry_delay_is_capped_at_one_day() {
        for (failures, minutes) in [(1, 2), (2, 10), (3, 20), (9, 1280), (10, 1440), (1000, 1440)] {
            assert_eq!(retry_delay(failures, 0), minutes * MINUTE, "{failures}");
        }
        assert!(retry_delay(2, 999) < 11 * MINUTE && retry_delay(2, 500) > 10 * MINUTE);
    }
}
