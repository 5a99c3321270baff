//! Schedule of certificate orders. Times are microseconds since 1970.

use storage::AcmeOrder;

/// Validity of the present certificate, and the time when it was stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Present {
    pub(super) from: i64,
    pub(super) until: i64,
    pub(super) stored_at: i64,
}

const MINUTE: i64 = 60_000_000;
const DAY: i64 = 24 * 60 * MINUTE;
/// Pause after the first failure. It is short, because a new server may order before its load balancer is up.
const FIRST_RETRY_DELAY: i64 = 2 * MINUTE;
/// Pause after the second failure; each further failure doubles it. No authority then counts more than four failures in
/// an hour.
const SECOND_RETRY_DELAY: i64 = 10 * MINUTE;
const MAX_RETRY_DELAY: i64 = DAY;

/// Time of the next order; in the past if it is due now. A request by an operator waits only for a pause that the
/// authority demanded.
pub(super) fn next_order_at(present: Option<Present>, order: Option<&AcmeOrder>) -> i64 {
    let held = order.map_or(0, |order| order.held_until);
    if order.is_some_and(|order| order.requested_at.is_some()) {
        return held;
    }
    let retry_at = order.map_or(0, |order| order.next_at);
    renewal_at(present).max(retry_at).max(held)
}

/// Regular renewal: when a third of the lifetime is left, and up to a thirtieth earlier, so that not all hosts order at
/// once.
fn renewal_at(present: Option<Present>) -> i64 {
    let Some(Present { from, until, stored_at }) = present else {
        return 0;
    };
    let lifetime = until.saturating_sub(from).max(0);
    let spread = (lifetime / 30).min(DAY);
    let sooner = if spread > 0 { stored_at.rem_euclid(spread) } else { 0 };
    until - lifetime / 3 - sooner
}

/// Pause after this number of failures. `chance`, from 0 to 999, adds up to a tenth.
pub(super) fn retry_delay(failures: u32, chance: i64) -> i64 {
    let delay = match failures.checked_sub(2) {
        Some(doublings) => (SECOND_RETRY_DELAY << doublings.min(20)).min(MAX_RETRY_DELAY),
        None => FIRST_RETRY_DELAY,
    };
    delay + delay / 10 * chance.clamp(0, 999) / 1000
}

#[cfg(test)]
mod tests {
    use storage::HostId;

    use super::*;

    fn order(next_at: i64, held_until: i64, requested_at: Option<i64>) -> AcmeOrder {
        AcmeOrder {
            host: HostId::new(1),
            failures: 0,
            failed_at: None,
            why: None,
            next_at,
            held_until,
            requested_at,
            is_claimed: false,
        }
    }

    fn check(present: Option<(i64, i64)>, order: Option<&AcmeOrder>, expected: i64) {
        let present = present.map(|(from, until)| Present {
            from,
            until,
            stored_at: 0,
        });
        assert_eq!(next_order_at(present, order), expected, "{present:?} {order:?}");
    }

    #[test]
    fn certificate_is_renewed_with_a_third_of_its_lifetime_left_and_after_retry_delays() {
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
            let at = renewal_at(Some(Present {
                from: 0,
                until: 90 * DAY,
                stored_at,
            }));
            assert!((59 * DAY..=60 * DAY).contains(&at), "{stored_at}: {at}");
        }
        let twenty = Present {
            from: 0,
            until: 20_000_000,
            stored_at: 123_456_789,
        };
        assert!(
            (12_600_000..=13_333_334).contains(&renewal_at(Some(twenty))),
            "and short ones too"
        );
    }

    #[test]
    fn retry_delays_grow_up_to_a_day() {
        for (failures, minutes) in [(1, 2), (2, 10), (3, 20), (9, 1280), (10, 1440), (1000, 1440)] {
            assert_eq!(retry_delay(failures, 0), minutes * MINUTE, "{failures}");
        }
        assert!(retry_delay(2, 999) < 11 * MINUTE && retry_delay(2, 500) > 10 * MINUTE);
    }
}
