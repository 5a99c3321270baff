//! Units for numeric properties, inferred from the property name.

use crate::{
    format,
    language::{Label, n, t1},
};

/// The base unit of a numeric property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BaseUnit {
    Count,
    Days,
    Seconds,
    Milliseconds,
    Bytes,
    PerSecond,
    BytesPerSecond,
}

/// Maps property name suffixes to units. The first match wins.
const SUFFIXES: &[(&str, BaseUnit)] = &[
    ("bytes_per_second", BaseUnit::BytesPerSecond),
    ("_per_second", BaseUnit::PerSecond),
    ("bytes_per_day", BaseUnit::Bytes),
    ("_bytes", BaseUnit::Bytes),
    ("_secs", BaseUnit::Seconds),
    ("_ms", BaseUnit::Milliseconds),
    ("_days", BaseUnit::Days),
];

const KIB: i64 = 1 << 10;
const MIB: i64 = 1 << 20;
const GIB: i64 = 1 << 30;

// The units offered in forms, each with its multiplier relative to the base unit.
const DAYS: &[(i64, Label)] = &[(1, Label("days"))];
const TIMES: &[(i64, Label)] = &[
    (1, Label("seconds")),
    (60, Label("minutes")),
    (3_600, Label("hours")),
    (86_400, Label("days")),
];
const SHORT_TIMES: &[(i64, Label)] = &[(1, Label("milliseconds")), (1_000, Label("seconds"))];
const SIZES: &[(i64, Label)] = &[
    (1, Label("bytes")),
    (KIB, Label("KiB")),
    (MIB, Label("MiB")),
    (GIB, Label("GiB")),
];
const RATES: &[(i64, Label)] = &[(1, Label("per second"))];
const SPEEDS: &[(i64, Label)] = &[
    (1, Label("bytes per second")),
    (KIB, Label("KiB per second")),
    (MIB, Label("MiB per second")),
];

impl BaseUnit {
    /// Infers the unit from a property's name.
    pub(crate) fn for_property(name: &str) -> Self {
        let entry = SUFFIXES.iter().find(|(suffix, _)| name.ends_with(suffix));
        entry.map_or(Self::Count, |(_, unit)| *unit)
    }

    /// Returns the units to offer and their multipliers, smallest first.
    pub(crate) fn units(self) -> &'static [(i64, Label)] {
        match self {
            Self::Count => &[],
            Self::Days => DAYS,
            Self::Seconds => TIMES,
            Self::Milliseconds => SHORT_TIMES,
            Self::Bytes => SIZES,
            Self::PerSecond => RATES,
            Self::BytesPerSecond => SPEEDS,
        }
    }

    /// Splits `value` into `(number, multiplier)`, using the largest unit that divides it evenly.
    pub(crate) fn split(self, value: i64) -> (i64, i64) {
        let mut multipliers = self.units().iter().rev().map(|(multiplier, _)| *multiplier);
        let multiplier = multipliers
            .find(|multiplier| value != 0 && value % multiplier == 0)
            .unwrap_or(1);
        (value / multiplier, multiplier)
    }

    /// Formats `value` with its unit.
    pub(crate) fn format(self, value: i64) -> String {
        let count = u64::try_from(value).unwrap_or(0);
        match self {
            Self::Count => value.to_string(),
            Self::Days => n("{0} day|{0} days", count),
            Self::Seconds => format::span(count),
            Self::Milliseconds => format::millis(value),
            Self::Bytes => format::bytes(&count),
            Self::PerSecond => t1("{0} per second", value),
            Self::BytesPerSecond => t1("{0} per second", format::bytes(&count)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_use_largest_exact_unit() {
        for (name, value, expected, text) in [
            ("fast.lifetime_secs", 1_814_400, (21, 86_400), "21\u{a0}d"),
            ("c2s.idle_timeout_secs", 90, (90, 1), "1\u{a0}min 30\u{a0}s"),
            ("sm.resume_secs", 0, (0, 1), "0\u{a0}s"),
            ("files.max_bytes", 100 * MIB, (100, MIB), "100\u{a0}MiB"),
            ("files.bytes_per_day", KIB, (1, KIB), "1\u{a0}KiB"),
            ("c2s.bytes_per_second", 1_000, (1_000, 1), "1000\u{a0}B per second"),
            ("connections.accepts_per_second", 60, (60, 1), "60 per second"),
            ("database.slow_statement_ms", 2_000, (2, 1_000), "2000\u{a0}ms"),
            ("audit.retention_days", 1, (1, 1), "1 day"),
            ("c2s.conflict_policy", -1, (-1, 1), "-1"),
        ] {
            let unit = BaseUnit::for_property(name);
            assert_eq!(unit.split(value), expected, "{name}");
            assert_eq!(unit.format(value), text, "{name}");
        }
    }
}
