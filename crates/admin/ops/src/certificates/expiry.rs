//! Times from which the end of a certificate is a problem. Pages, checks, log and metrics all use them.

use jiff::{SignedDuration, Timestamp};

use super::Severity;

/// Time before the end at which warnings begin: enough to get a new certificate from any authority.
const WARN_BEFORE: SignedDuration = SignedDuration::from_hours(30 * 24);
/// Time before the end at which the renewal is urgent.
const URGENT_BEFORE: SignedDuration = SignedDuration::from_hours(7 * 24);

/// Times before the end of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// Start of the warnings.
    pub warns_at: Timestamp,
    urgent_at: Timestamp,
}

impl Expiry {
    /// Times for a certificate with this validity. `is_ordered`: the server has got it by ACME. It renews such a
    /// certificate when a third of the lifetime is left, so only a later time is a problem.
    #[must_use]
    pub fn of(not_before: Timestamp, not_after: Timestamp, is_ordered: bool) -> Self {
        let lifetime = not_after.duration_since(not_before);
        let before_end = |usual: SignedDuration, part: i32| {
            let before = if is_ordered { usual.min(lifetime / part) } else { usual };
            not_after.checked_sub(before).unwrap_or(not_after)
        };
        Self {
            warns_at: before_end(WARN_BEFORE, 4),
            urgent_at: before_end(URGENT_BEFORE, 10),
        }
    }

    /// Severity at the time `now`.
    #[must_use]
    pub fn severity(self, now: Timestamp) -> Severity {
        if now > self.urgent_at {
            Severity::Bad
        } else if now > self.warns_at {
            Severity::Warn
        } else {
            Severity::Good
        }
    }
}

#[cfg(test)]
mod tests {
    use Severity::{Bad, Good, Warn};

    use super::*;

    #[test]
    fn an_ordered_certificate_is_a_problem_only_if_its_renewal_is_late() {
        for (days, hours_left, is_ordered, expected) in [
            (365, 31 * 24, false, Good),
            (365, 19 * 24, false, Warn),
            (19, 19 * 24, false, Warn),
            (90, 6 * 24, false, Bad),
            (90, 29 * 24, true, Good),
            (90, 19 * 24, true, Warn),
            (90, 6 * 24, true, Bad),
            (365, 29 * 24, true, Warn),
            (45, 15 * 24, true, Good),
            (6, 47, true, Good),
            (6, 35, true, Warn),
            (6, 14, true, Bad),
            (6, -1, true, Bad),
        ] {
            let end = Timestamp::UNIX_EPOCH + SignedDuration::from_hours(days * 24);
            let now = end - SignedDuration::from_hours(hours_left);
            let severity = Expiry::of(Timestamp::UNIX_EPOCH, end, is_ordered).severity(now);
            assert_eq!(severity, expected, "{days} {hours_left} {is_ordered}");
        }
    }
}
