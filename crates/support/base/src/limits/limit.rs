//! Declarations of limits, and their metrics.

use crate::metrics::{CounterSeries, GaugeSeries};

use crate::limits::Rate;

/// Declaration of a limit: one row of the table in the manual.
///
/// ```
/// use base::limits::{Bound, Limit, Unit};
///
/// const UPLOADS: Limit = Limit {
///     name: "files_uploads",
///     subject: "Uploads at the same time",
///     unit: Unit::Count,
///     bounds: &[("server", Bound::Fixed(32)), ("account", Bound::Fixed(8))],
///     excess: "The upload waits.",
/// };
/// ```
#[derive(Debug)]
pub struct Limit {
    /// Name in metrics and logs. It begins with the name of its subject, such as `muc_`.
    pub name: &'static str,
    /// The thing that is limited, as a noun.
    pub subject: &'static str,
    /// Unit of the bounds.
    pub unit: Unit,
    /// The bounds, widest first, each with what it holds for: `server`, `room`, `remote domain`.
    pub bounds: &'static [(&'static str, Bound)],
    /// Consequence of an excess, in whole sentences.
    pub excess: &'static str,
}

/// Unit of a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A number of things.
    Count,
    /// Bytes.
    Bytes,
}

/// Size of a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// A constant.
    Fixed(usize),
    /// A constant rate.
    Rate(Rate),
    /// The value of the property with this name.
    Property(&'static str),
    /// The value of the property with this name, divided by the number.
    PartOf(&'static str, usize),
}

impl Limit {
    /// Counts a refusal in the metrics. The mechanisms of this module do that themselves. It is for quotas that are
    /// counted elsewhere, such as in the database.
    pub fn count_refusal(&self) {
        crate::metrics::LIMIT_REFUSALS.series(self.name).increment();
    }

    /// Creates the metrics with the value 0, so that a rule of Prometheus sees the first refusal.
    pub fn register(&self) {
        Meter::new(self);
    }
}

/// Metrics of a limit. Instances of the same limit add up.
pub(super) struct Meter {
    pub(super) used: GaugeSeries,
    pub(super) refusals: CounterSeries,
}

impl Meter {
    pub(super) fn new(limit: &Limit) -> Self {
        Self {
            used: crate::metrics::LIMIT_USED.series(limit.name),
            refusals: crate::metrics::LIMIT_REFUSALS.series(limit.name),
        }
    }
}

#[cfg(test)]
pub(super) const FOR_TESTS: Limit = Limit {
    name: "test",
    subject: "Things",
    unit: Unit::Count,
    bounds: &[],
    excess: "They are refused.",
};
