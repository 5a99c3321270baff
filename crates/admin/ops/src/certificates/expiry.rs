//! Certificate expiry thresholds, shared by the console, health checks, logs and metrics.

use jiff::{SignedDuration, Timestamp};

use super::Severity;

/// Warnings start this long before expiry, which is enough time to get a new certificate from any CA.
const WARN_BEFORE: SignedDuration = SignedDuration::from_hours(30 * 24);
/// Renewal becomes urgent this long before expiry.
const URGENT_BEFORE: SignedDuration = SignedDuration::from_hours(7 * 24);

/// The warning thresholds for one certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// When warnings start.
    pub warns_at: Timestamp,
    urgent_at: Timestamp,
}

impl Expiry {
    /// Computes the thresholds for a validity period.
    ///
    /// An ACME certificate is renewed automatically when a third of its lifetime remains, so it should warn only if
    /// that renewal is overdue. Its warning therefore starts with at most a quarter of the lifetime left, and becomes
    /// urgent with at most a tenth left.
    #[must_use]
    pub fn new(not_before: Timestamp, not_after: Timestamp, is_acme: bool) -> Self {
        let lifetime = not_after.duration_since(not_before);
        let threshold = |default_margin: SignedDuration, divisor: i32| {
            let margin = if is_acme {
                default_margin.min(lifetime / divisor)
            } else {
                default_margin
            };
            not_after.checked_sub(margin).unwrap_or(not_after)
        };
        Self {
            warns_at: threshold(WARN_BEFORE, 4),
            urgent_at: threshold(URGENT_BEFORE, 10),
        }
    }

    /// Returns the severity as of `now`.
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
    fn acme_certificate_warns_only_when_renewal_is_overdue() {
        for (days, hours_left, is_acme, expected) in [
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
            let severity = Expiry::new(Timestamp::UNIX_EPOCH, end, is_acme).severity(now);
            assert_eq!(severity, expected, "{days} {hours_left} {is_acme}");
        }
    }
}
