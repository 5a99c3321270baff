//! Limit declarations and their metrics.

use crate::metrics::{CounterSeries, GaugeSeries};

use crate::limits::Rate;

/// Describes a limit. Each declaration becomes a row in the manual's table of limits.
///
/// ```
/// use base::limits::{Bound, Limit, Unit};
///
/// const UPLOADS: Limit = Limit {
///     name: "files_uploads",
///     subject: "Concurrent uploads",
///     unit: Unit::Count,
///     bounds: &[("server", Bound::Fixed(32)), ("account", Bound::Fixed(8))],
///     when_exceeded: "The upload waits.",
/// };
/// ```
#[derive(Debug)]
pub struct Limit {
    /// Name used in metrics and logs, with a subsystem prefix such as `muc_`.
    pub name: &'static str,
    /// The limited resource, as a noun phrase.
    pub subject: &'static str,
    /// Unit of the bounds.
    pub unit: Unit,
    /// The bounds, widest first, each paired with its scope, such as `server`, `room` or `remote domain`.
    pub bounds: &'static [(&'static str, Bound)],
    /// Describes, in full sentences, what happens when the limit is exceeded.
    pub when_exceeded: &'static str,
}

/// The unit in which a limit is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A number of items.
    Count,
    /// A size in bytes.
    Bytes,
}

/// The value of a limit, either constant or derived from a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// A constant amount.
    Fixed(usize),
    /// A constant rate.
    Rate(Rate),
    /// The value of the named property.
    Property(&'static str),
    /// The value of the named property, divided by the given divisor.
    FractionOf(&'static str, usize),
}

impl Limit {
    /// Counts a rejection for a quota that is enforced elsewhere, such as in the database. The limiters in this module
    /// count their own rejections.
    pub fn count_rejection(&self) {
        crate::metrics::LIMIT_REJECTIONS.series(self.name).increment();
    }

    /// Initializes the metrics to 0 so that Prometheus rules can detect the first rejection.
    pub fn register(&self) {
        Meter::new(self);
    }
}

/// Metric handles for a limit. All instances of the same limit contribute to the same series.
pub(super) struct Meter {
    pub(super) used: GaugeSeries,
    pub(super) rejections: CounterSeries,
}

impl Meter {
    pub(super) fn new(limit: &Limit) -> Self {
        Self {
            used: crate::metrics::LIMIT_USED.series(limit.name),
            rejections: crate::metrics::LIMIT_REJECTIONS.series(limit.name),
        }
    }
}

#[cfg(test)]
pub(super) const TEST_LIMIT: Limit = Limit {
    name: "test",
    subject: "Items",
    unit: Unit::Count,
    bounds: &[],
    when_exceeded: "The item is rejected.",
};
