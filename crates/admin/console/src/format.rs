//! Formats times, sizes and counts for display. Numbers are joined to their units with a no-break space.

use std::{fmt::Display, mem, time::Duration};

use jiff::{Span, Timestamp, civil::Date, tz::TimeZone};

use crate::language::{self, n, t, t1, t2};

/// Beyond this many days from now, [`ago`] shows the date instead of a relative time.
const MAX_RELATIVE_DAYS: u64 = 30;

/// Returns the browser's time zone, or UTC if it is not known yet. Pages display and parse all times in this zone.
pub(crate) fn zone() -> TimeZone {
    language::time_zone().unwrap_or(TimeZone::UTC)
}

/// Returns the display name of [`zone`].
pub(crate) fn zone_name() -> String {
    zone().iana_name().unwrap_or("UTC").replace('_', " ")
}

fn local(time: &Timestamp, pattern: &str) -> String {
    time.to_zoned_datetime(zone()).strftime(pattern).to_string()
}

/// Appends "UTC" if the browser's time zone is unknown.
fn with_zone(text: String) -> String {
    match language::time_zone() {
        Some(_) => text,
        None => text + " UTC",
    }
}

/// Formats a date and time with second precision.
pub(crate) fn time(time: &Timestamp) -> String {
    with_zone(local(time, "%Y-%m-%d %H:%M:%S"))
}

/// Formats a date and time with minute precision.
pub(crate) fn minute(time: &Timestamp) -> String {
    with_zone(local(time, "%Y-%m-%d %H:%M"))
}

/// Formats the local date.
pub(crate) fn day(time: &Timestamp) -> String {
    local(time, "%Y-%m-%d")
}

/// Formats the UTC date, for data that is aggregated by UTC day.
pub(crate) fn utc_day(time: &Timestamp) -> String {
    time.strftime("%Y-%m-%d").to_string()
}

/// Formats the time of day with millisecond precision.
pub(crate) fn time_of_day(time: &Timestamp) -> String {
    local(time, "%H:%M:%S%.3f")
}

/// Formats a date and time with millisecond precision.
pub(crate) fn time_with_millis(time: &Timestamp) -> String {
    local(time, "%Y-%m-%d %H:%M:%S%.3f")
}

/// Formats a time relative to now, in the largest whole unit. `live.js` refreshes it using the same rules.
pub(crate) fn ago(time: &Timestamp) -> String {
    relative_time(*time, Timestamp::now())
}

fn relative_time(time: Timestamp, now: Timestamp) -> String {
    let minutes = now.duration_since(time).as_secs().unsigned_abs() / 60;
    match (time <= now, minutes / 1_440, minutes / 60, minutes) {
        (.., 0) => t("just now").to_owned(),
        (_, days, ..) if days > MAX_RELATIVE_DAYS => day(&time),
        (true, 0, 0, minutes) => n("{0} minute ago|{0} minutes ago", minutes),
        (true, 0, hours, _) => n("{0} hour ago|{0} hours ago", hours),
        (true, days, ..) => n("{0} day ago|{0} days ago", days),
        (false, 0, 0, minutes) => n("in {0} minute|in {0} minutes", minutes),
        (false, 0, hours, _) => n("in {0} hour|in {0} hours", hours),
        (false, days, ..) => n("in {0} day|in {0} days", days),
    }
}

/// Parses a date such as 2026-11-28, adds `days_later`, and returns the start of that day in the local time zone.
pub(crate) fn day_start(text: &str, days_later: i64) -> Option<Timestamp> {
    let day: Date = text.parse().ok()?;
    let day = day.checked_add(Span::new().days(days_later)).ok()?;
    let start = day.to_zoned_datetime(zone()).ok()?;
    Some(start.timestamp())
}

/// Parses a local date and time such as 2026-11-28T14:30.
pub(crate) fn parse_time(text: &str) -> Option<Timestamp> {
    zone().to_timestamp(text.parse().ok()?).ok()
}

/// Formats a number with thousands separators.
pub(crate) fn count(count: u64) -> String {
    match count {
        0..1_000 => count.to_string(),
        _ => t2(
            "{0},{1}##thousands",
            self::count(count / 1_000),
            format_args!("{:03}", count % 1_000),
        ),
    }
}

/// Formats a time as RFC 3339 with microsecond precision, for machine-readable output.
pub(crate) fn exact_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}

/// Returns the product name for a database kind.
pub(crate) fn database(kind: &str) -> &'static str {
    match kind {
        "sqlite" => "SQLite",
        "postgres" => "PostgreSQL",
        "mysql" => t("MySQL or MariaDB"),
        _ => t("unknown"),
    }
}

/// Returns the label for a presence `<show/>` value (RFC 6121 §4.7.2.1).
pub(crate) fn availability(show: Option<&str>) -> &'static str {
    match show {
        Some("away") => t("away"),
        Some("xa") => t("extended away"),
        Some("dnd") => t("do not disturb"),
        Some("chat") => t("free to chat"),
        _ => t("available"),
    }
}

/// Formats a duration using its two largest units, such as `1 h 5 min`. The smaller unit is omitted if it is zero.
pub(crate) fn span(secs: u64) -> String {
    let days = secs / 86_400;
    let hours = secs / 3_600 % 24;
    let minutes = secs / 60 % 60;
    join_units(&match (days, hours, minutes, secs % 60) {
        (0, 0, 0, secs) => t1("{0} s", secs),
        (0, 0, minutes, 0) => t1("{0} min", minutes),
        (0, 0, minutes, secs) => t2("{0} min {1} s", minutes, secs),
        (0, hours, 0, _) => t1("{0} h", hours),
        (0, hours, minutes, _) => t2("{0} h {1} min", hours, minutes),
        (days, 0, ..) => t1("{0} d", days),
        (days, hours, ..) => t2("{0} d {1} h", days, hours),
    })
}

/// Joins each number to its unit with a no-break space.
fn join_units(text: &str) -> String {
    let mut previous = ' ';
    let joined = text
        .chars()
        .map(|next| match (mem::replace(&mut previous, next), next) {
            ('0'..='9', ' ') => '\u{a0}',
            _ => next,
        });
    joined.collect()
}

/// Returns the seconds elapsed between two times, or 0 if `to` is earlier.
pub(crate) fn secs_between(from: Timestamp, to: Timestamp) -> u64 {
    u64::try_from(to.duration_since(from).as_secs()).unwrap_or(0)
}

/// Formats a duration, rounded down to whole minutes.
pub(crate) fn minutes(secs: u64) -> String {
    match secs / 60 {
        0 => t("less than a minute").to_owned(),
        minutes => span(minutes * 60),
    }
}

/// Describes a node that has not reported for `secs` seconds.
pub(crate) fn unresponsive_for(secs: u64, now: Timestamp) -> String {
    let since = now.checked_sub(Duration::from_secs(secs)).unwrap_or(Timestamp::MIN);
    t2("unresponsive for {0}, since {1}", span(secs), time(&since))
}

/// Formats microseconds as milliseconds, with one decimal place below 100 ms.
pub(crate) fn micros(micros: u64) -> String {
    match micros {
        0..100_000 => millis(decimal(micros / 100)),
        _ => millis(micros / 1_000),
    }
}

pub(crate) fn millis(millis: impl Display) -> String {
    format!("{millis}\u{a0}ms")
}

pub(crate) fn percent(percent: impl Display) -> String {
    format!("{percent}\u{a0}%")
}

/// Formats per-mille CPU usage as a percentage.
pub(crate) fn cpu(permille: &u64) -> String {
    percent(decimal(*permille))
}

/// Formats a rate given in tenths per second.
pub(crate) fn per_sec(tenths: u64) -> String {
    format!("{}/s", decimal(tenths))
}

/// Formats tenths as a decimal number with the locale's separator, omitting a zero fraction.
fn decimal(tenths: u64) -> String {
    match tenths % 10 {
        0 => count(tenths / 10),
        rest => t2("{0}.{1}##decimal number", count(tenths / 10), rest),
    }
}

/// Formats a size in B, KiB, MiB or GiB, with at most one decimal place.
pub(crate) fn bytes(count: &u64) -> String {
    const STEP: u64 = 1024;
    match *count {
        count @ 0..STEP => format!("{count}\u{a0}B"),
        count if count < STEP * STEP => scaled(count, STEP, "KiB"),
        count if count < STEP * STEP * STEP => scaled(count, STEP * STEP, "MiB"),
        count => scaled(count, STEP * STEP * STEP, "GiB"),
    }
}

fn scaled(count: u64, unit: u64, name: &str) -> String {
    let tenths = u128::from(count) * 10 / u128::from(unit);
    format!("{}\u{a0}{name}", decimal(u64::try_from(tenths).unwrap_or(u64::MAX)))
}

/// Returns `part` as a percentage of `whole`, or `None` if `whole` is 0.
pub(crate) fn percentage(part: u64, whole: u64) -> Option<u64> {
    (whole > 0).then(|| u64::try_from(u128::from(part) * 100 / u128::from(whole)).unwrap_or(100))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_times_sizes_and_percentages() {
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
            (5 << 20, "5\u{a0}MiB"),
            (3 << 30, "3\u{a0}GiB"),
        ] {
            assert_eq!(bytes(&count), expected);
        }
        for (count, expected) in [
            (0, "0\u{a0}ms"),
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
            unresponsive_for(10, ops::time(20_000_000)),
            "unresponsive for 10\u{a0}s, since 1970-01-01 00:00:10 UTC"
        );
        assert_eq!(cpu(&1_234), "123.4\u{a0}%");
        assert_eq!(
            (percentage(1, 3), percentage(0, 0), percentage(3, 3)),
            (Some(33), None, Some(100))
        );
        assert_eq!(time(&Timestamp::UNIX_EPOCH), "1970-01-01 00:00:00 UTC");
        assert_eq!(exact_time(ops::time(1_000_001)), "1970-01-01T00:00:01.000001Z");
        assert_eq!(day_start("1970-01-02", 1), "1970-01-03T00:00:00Z".parse().ok());
        assert_eq!((day_start("1970-02-30", 0), day_start("", 0)), (None, None));
        assert_eq!(day_start("9999-12-31", 1), None);
    }

    #[test]
    fn formats_counts_and_relative_times() {
        assert_eq!([999, 1_000, 12_003_040].map(count), ["999", "1,000", "12,003,040"]);
        for (secs, expected) in [
            (-59, "just now"),
            (-60, "1 minute ago"),
            (-7_199, "1 hour ago"),
            (-3 * 86_400, "3 days ago"),
            (-31 * 86_400, "1969-12-01"),
            (150, "in 2 minutes"),
            (86_400, "in 1 day"),
        ] {
            assert_eq!(
                relative_time(ops::time(secs * 1_000_000), Timestamp::UNIX_EPOCH),
                expected
            );
        }
    }

    #[tokio::test]
    async fn times_use_browser_time_zone() {
        let at = |text: &str| text.parse::<Timestamp>().ok();
        let berlin = language::Locale::new("en", "Europe/Berlin").scope(async {
            let shown = ["2026-01-31T23:30Z", "2026-07-31T23:30Z"].map(|time| at(time).map(|time| minute(&time)));
            assert_eq!(
                shown.map(Option::unwrap_or_default),
                ["2026-02-01 00:30", "2026-08-01 01:30"]
            );
            assert_eq!(
                day_start("2026-03-29", 1),
                at("2026-03-29T22:00Z"),
                "DST makes this a 23-hour day"
            );
            assert_eq!(parse_time("2026-01-31T12:00"), at("2026-01-31T11:00Z"));
        });
        berlin.await;
        let unknown = language::Locale::new("en", "../../etc/passwd").scope(async { minute(&Timestamp::UNIX_EPOCH) });
        assert_eq!(unknown.await, "1970-01-01 00:00 UTC");
    }
}
