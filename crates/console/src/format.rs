//! Times, sizes and counts as text. Between a number and its unit is a no-break space.

use std::{fmt::Display, mem, time::Duration};

use crate::language::{t, t1, t2};

use jiff::{Span, Timestamp, civil::Date, tz::TimeZone};

/// A time in UTC.
pub(crate) fn time(time: &Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}

/// A time in UTC, to the minute.
pub(crate) fn minute(time: &Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

/// The date in UTC.
pub(crate) fn day(time: &Timestamp) -> String {
    time.strftime("%Y-%m-%d").to_string()
}

/// The time of day in UTC, with milliseconds.
pub(crate) fn clock(time: &Timestamp) -> String {
    time.strftime("%H:%M:%S%.3f").to_string()
}

/// The time of day in UTC, to the second.
pub(crate) fn clock_second(time: &Timestamp) -> String {
    time.strftime("%H:%M:%S").to_string()
}

/// The time of day in UTC, to the minute.
pub(crate) fn clock_minute(time: &Timestamp) -> String {
    time.strftime("%H:%M").to_string()
}

/// Date and time of day in UTC, with milliseconds.
pub(crate) fn moment(time: &Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S%.3f").to_string()
}

/// Start of a day in UTC. `text` is a date such as 2026-11-28; `days_later` is added to it.
pub(crate) fn day_start(text: &str, days_later: i64) -> Option<Timestamp> {
    let day: Date = text.parse().ok()?;
    let day = day.checked_add(Span::new().days(days_later)).ok()?;
    let start = day.to_zoned(TimeZone::UTC).ok()?;
    Some(start.timestamp())
}

/// A time in RFC 3339 format with microseconds, for other programs.
pub(crate) fn exact_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}

/// The product name of a database.
pub(crate) fn database(kind: &str) -> &'static str {
    match kind {
        "sqlite" => "SQLite",
        "postgres" => "PostgreSQL",
        "mysql" => t("MySQL or MariaDB"),
        _ => t("unknown"),
    }
}

/// A duration in seconds, shown in its two largest units. The second one is left out if it is 0.
pub(crate) fn span(secs: u64) -> String {
    let (days, hours, minutes) = (secs / 86_400, secs / 3_600 % 24, secs / 60 % 60);
    with_units(&match (days, hours, minutes, secs % 60) {
        (0, 0, 0, secs) => t1("{0} s", secs),
        (0, 0, minutes, 0) => t1("{0} min", minutes),
        (0, 0, minutes, secs) => t2("{0} min {1} s", minutes, secs),
        (0, hours, 0, _) => t1("{0} h", hours),
        (0, hours, minutes, _) => t2("{0} h {1} min", hours, minutes),
        (days, 0, ..) => t1("{0} d", days),
        (days, hours, ..) => t2("{0} d {1} h", days, hours),
    })
}

/// Joins each number and its unit with a no-break space, so that a line never ends between them.
fn with_units(text: &str) -> String {
    let mut previous = ' ';
    let joined = text
        .chars()
        .map(|next| match (mem::replace(&mut previous, next), next) {
            ('0'..='9', ' ') => '\u{a0}',
            _ => next,
        });
    joined.collect()
}

/// Seconds between two times.
pub(crate) fn secs_between(from: Timestamp, to: Timestamp) -> u64 {
    u64::try_from(to.duration_since(from).as_secs()).unwrap_or(0)
}

/// A duration in seconds, rounded down to minutes.
pub(crate) fn minutes(secs: u64) -> String {
    match secs / 60 {
        0 => t("less than a minute").to_owned(),
        minutes => span(minutes * 60),
    }
}

/// Text for a server that has not reported for this time.
pub(crate) fn silence(secs: u64, now: Timestamp) -> String {
    let since = now.checked_sub(Duration::from_secs(secs)).unwrap_or(Timestamp::MIN);
    t2("silent for {0}, since {1}", span(secs), time(&since))
}

/// A short duration in microseconds, shown in milliseconds.
pub(crate) fn micros(micros: u64) -> String {
    match micros {
        0..100_000 => millis(decimal(micros / 100)),
        _ => millis(micros / 1_000),
    }
}

/// A duration in milliseconds.
pub(crate) fn millis(millis: impl Display) -> String {
    format!("{millis}\u{a0}ms")
}

/// A percentage.
pub(crate) fn percent(percent: impl Display) -> String {
    format!("{percent}\u{a0}%")
}

/// Thousandths as a percentage.
pub(crate) fn cpu(permille: &u64) -> String {
    percent(decimal(*permille))
}

/// Tenths per second as a rate.
pub(crate) fn per_sec(tenths: u64) -> String {
    format!("{}/s", decimal(tenths))
}

/// Tenths as a number, with the decimal separator of the page's language.
fn decimal(tenths: u64) -> String {
    t2("{0}.{1}##decimal number", tenths / 10, tenths % 10)
}

/// A size in bytes, rounded to KiB, MiB or GiB.
pub(crate) fn bytes(count: &u64) -> String {
    const STEP: u64 = 1024;
    match *count {
        count @ 0..STEP => format!("{count}\u{a0}B"),
        count if count < STEP * STEP => tenths(count, STEP, "KiB"),
        count if count < STEP * STEP * STEP => tenths(count, STEP * STEP, "MiB"),
        count => tenths(count, STEP * STEP * STEP, "GiB"),
    }
}

fn tenths(count: u64, unit: u64, name: &str) -> String {
    let tenths = u128::from(count) * 10 / u128::from(unit);
    format!("{}\u{a0}{name}", decimal(u64::try_from(tenths).unwrap_or(u64::MAX)))
}

/// Percentage of a part. `None` if the whole is 0.
pub(crate) fn share(part: u64, whole: u64) -> Option<u64> {
    (whole > 0).then(|| u64::try_from(u128::from(part) * 100 / u128::from(whole)).unwrap_or(100))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_sizes_and_percentages_are_readable() {
        for (secs, expected) in [
            (0, "0\u{a0}s"),
            (59, "59\u{a0}s"),
            (61, "1\u{a0}min 1\u{a0}s"),
            (120, "2\u{a0}min"),
            (3_600, "1\u{a0}h"),
            (3_700, "1\u{a0}h 1\u{a0}min"),
            (172_800, "2\u{a0}d"),
            (90_000, "1\u{a0}d 1\u{a0}h"),
        ] {
            assert_eq!(span(secs), expected);
        }
        for (count, expected) in [
            (0, "0\u{a0}B"),
            (1023, "1023\u{a0}B"),
            (1536, "1.5\u{a0}KiB"),
            (5 << 20, "5.0\u{a0}MiB"),
            (3 << 30, "3.0\u{a0}GiB"),
        ] {
            assert_eq!(bytes(&count), expected);
        }
        for (count, expected) in [
            (0, "0.0\u{a0}ms"),
            (450, "0.4\u{a0}ms"),
            (12_340, "12.3\u{a0}ms"),
            (250_000, "250\u{a0}ms"),
        ] {
            assert_eq!(micros(count), expected);
        }
        assert_eq!(
            [59, 179, 3_700].map(minutes),
            ["less than a minute", "2\u{a0}min", "1\u{a0}h 1\u{a0}min"].map(str::to_owned)
        );
        assert_eq!(minute(&ops::time(59_000_000)), "1970-01-01 00:00 UTC");
        assert_eq!(
            silence(10, ops::time(20_000_000)),
            "silent for 10\u{a0}s, since 1970-01-01 00:00:10 UTC"
        );
        assert_eq!(cpu(&1_234), "123.4\u{a0}%");
        assert_eq!((share(1, 3), share(0, 0), share(3, 3)), (Some(33), None, Some(100)));
        assert_eq!(time(&Timestamp::UNIX_EPOCH), "1970-01-01 00:00:00 UTC");
        assert_eq!(exact_time(ops::time(1_000_001)), "1970-01-01T00:00:01.000001Z");
        assert_eq!(day_start("1970-01-02", 1), "1970-01-03T00:00:00Z".parse().ok());
        assert_eq!((day_start("1970-02-30", 0), day_start("", 0)), (None, None));
        assert_eq!(day_start("9999-12-31", 1), None);
    }
}
