//! Chooses round tick values for chart axes.

use jiff::{SignedDuration, Timestamp};

use super::{Tick, TimeAxis, metrics::Unit};

const DAY_SECS: i64 = 86_400;
/// Candidate intervals between time axis ticks.
const TICK_SECS: [i64; 17] = [
    10,
    30,
    60,
    120,
    300,
    900,
    1_800,
    3_600,
    7_200,
    21_600,
    43_200,
    DAY_SECS,
    2 * DAY_SECS,
    7 * DAY_SECS,
    14 * DAY_SECS,
    28 * DAY_SECS,
    91 * DAY_SECS,
];
/// Maximum number of time axis labels that fit on a phone screen.
const MAX_TICKS: i64 = 5;

/// Returns the value at the middle of a y-axis that starts at zero and is tall enough for `peak`. The value is rounded
/// up to a nice number in `unit`.
pub(super) fn midpoint(peak: u64, unit: Unit) -> u64 {
    // Without a minimum, noise from an idle node would fill the chart.
    let minimum = match unit {
        Unit::Count => 1,
        Unit::TenthsPerSecond => 10,
        Unit::Permille => 50,
        Unit::Microseconds => 1_000,
        Unit::Bytes => 1_024,
    };

    let needed = peak.div_ceil(2).max(minimum);
    // Byte counts are rounded within the binary unit (KiB, MiB, …) in which they will be displayed.
    let display_unit = if unit == Unit::Bytes {
        1 << (needed.ilog2() / 10 * 10)
    } else {
        1
    };
    let magnitude = 10_u64.pow((needed / display_unit).ilog10());
    let candidates = [10, 15, 20, 25, 30, 40, 50, 60, 80, 100].into_iter();
    let mut candidates = candidates.map(|tenths| (magnitude.saturating_mul(tenths) / 10).saturating_mul(display_unit));
    candidates.find(|half| *half >= needed).unwrap_or(needed)
}

/// Returns ticks at round times in the axis's time zone.
pub(super) fn ticks(axis: &TimeAxis) -> Vec<Tick> {
    let span = axis.until.duration_since(axis.from).as_secs();
    let step = TICK_SECS
        .into_iter()
        .find(|step| span / step < MAX_TICKS)
        .unwrap_or(span);

    let offset = |time: Timestamp| i64::from(axis.zone.to_offset(time).seconds());
    let local = axis.from.as_second() + offset(axis.from);
    let first = axis.from + SignedDuration::from_secs((-local).rem_euclid(step));
    let times = (0..MAX_TICKS).map(|index| {
        let time = first + SignedDuration::from_secs(index * step);
        // Keep daily ticks at midnight across DST transitions.
        let shift = if step < DAY_SECS {
            0
        } else {
            offset(axis.from) - offset(time)
        };
        time + SignedDuration::from_secs(shift)
    });

    let tick = |time: Timestamp| {
        let local = time.to_zoned_datetime(axis.zone.clone());
        let is_midnight = (local.hour(), local.minute()) == (0, 0);
        let pattern = match step {
            ..60 => "%H:%M:%S",
            _ if is_midnight => "%m-%d",
            _ => "%H:%M",
        };
        Tick {
            x: axis.position(time),
            text: local.strftime(pattern).to_string(),
        }
    };
    times.filter(|time| *time <= axis.until).map(tick).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jiff::tz::{self, TimeZone};

    use super::*;

    #[test]
    fn midpoint_is_round_in_its_unit() {
        for (peak, unit, expected) in [
            (0, Unit::Count, "1"),
            (3, Unit::Count, "2"),
            (2_002, Unit::Count, "1,500"),
            (170 << 20, Unit::Bytes, "100\u{a0}MiB"),
            (3 << 30, Unit::Bytes, "2\u{a0}GiB"),
            (4, Unit::Permille, "5\u{a0}%"),
            (7_300, Unit::Microseconds, "4\u{a0}ms"),
        ] {
            assert_eq!(unit.format(midpoint(peak, unit)), expected, "{peak}");
        }
        assert!(midpoint(u64::MAX, Unit::Bytes) >= u64::MAX / 2);
    }

    #[test]
    fn ticks_align_to_local_time() {
        for (from, hours, expected) in [
            ("2026-12-01T08:10Z", 1, "13:45 14:00 14:15 14:30"),
            ("2026-12-01T08:10Z", 24, "18:00 12-02 06:00 12:00"),
            ("2026-12-01T08:10Z", 7 * 24, "12-03 12-05 12-07"),
        ] {
            let from: Timestamp = from.parse().expect("valid timestamp");
            let axis = TimeAxis {
                from,
                until: from + SignedDuration::from_hours(hours),
                step: Duration::from_mins(1),
                zone: TimeZone::fixed(tz::Offset::from_seconds(5 * 3600 + 30 * 60).expect("valid offset")),
            };
            let labels: Vec<String> = ticks(&axis).into_iter().map(|tick| tick.text).collect();
            assert_eq!(labels.join(" "), expected);
        }
    }
}
