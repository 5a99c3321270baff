//! Times from which the end of a certificate is a problem. Pages, checks, log and metrics all use them.

use super::Severity;

const DAY_MICROS: i64 = 86_400_000_000;
/// Time before the end at which warnings begin: enough to get a new certificate from any authority.
const WARN_MICROS: i64 = 30 * DAY_MICROS;
/// Time before the end at which the renewal is urgent.
const URGENT_MICROS: i64 = 7 * DAY_MICROS;

/// Times before the end of a certificate, in microseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// Start of the warnings.
    pub warns_at: i64,
    urgent_at: i64,
}

impl Expiry {
    /// Times for a certificate with this validity. `is_ordered`: the server has got it by ACME. It renews such a
    /// certificate when a third of the lifetime is left, so only a later time is a problem.
    #[must_use]
    pub fn of(not_before: i64, not_after: i64, is_ordered: bool) -> Self {
        let lifetime = not_after.saturating_sub(not_before);
        let before_end = |micros: i64, part: i64| {
            not_after.saturating_sub(if is_ordered {
                micros.min(lifetime / part)
            } else {
                micros
            })
        };
        Self {
            warns_at: before_end(WARN_MICROS, 4),
            urgent_at: before_end(URGENT_MICROS, 10),
        }
    }

    /// Severity at the time `now`, in microseconds since 1970.
    #[must_use]
    pub fn severity(self, now: i64) -> Severity {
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
            let end = days * DAY_MICROS;
            let severity = Expiry::of(0, end, is_ordered).severity(end - hours_left * DAY_MICROS / 24);
            assert_eq!(severity, expected, "{days} {hours_left} {is_ordered}");
        }
    }
}
