//! Times, sizes and counts as text. Between a number and its unit is a no-break space.

use std::{fmt::Display, mem, time::Duration};

use jiff::{Span, Timestamp, civil::Date, tz::TimeZone};

use crate::language::{self, n, t, t1, t2};

/// Distance from now, in days, beyond which [`ago`] gives the date.
const AGO_DAYS_MAX: u64 = 30;

/// The browser's time zone, or UTC while that is unknown. Pages show and read all times in it.
pub(crate) fn zone() -> TimeZone {
    language::time_zone().unwrap_or(TimeZone::UTC)
}

/// Name of [`zone`].
pub(crate) fn zone_name() -> String {
    zone().iana_name().unwrap_or("UTC").replace('_', " ")
}

fn local(time: &Timestamp, pattern: &str) -> String {
    time.to_zoned(zone()).strftime(pattern).to_string()
}

/// A time that is not the browser's own says so.
fn with_zone(text: String) -> String {
    match language::time_zone() {
        Some(_) => text,
        None => text + " UTC",
    }
}

/// A time, to the second.
pub(crate) fn time(time: &Timestamp) -> String {
    with_zone(local(time, "%Y-%m-%d %H:%M:%S"))
}

/// A time, to the minute.
pub(crate) fn minute(time: &Timestamp) -> String {
    with_zone(local(time, "%Y-%m-%d %H:%M"))
}

/// The date.
pub(crate) fn day(time: &Timestamp) -> String {
    local(time, "%Y-%m-%d")
}

/// The date in UTC, for data that is counted by such days.
pub(crate) fn utc_day(time: &Timestamp) -> String {
    time.strftime("%Y-%m-%d").to_string()
}

/// The time of day, with milliseconds.
pub(crate) fn clock(time: &Timestamp) -> String {
    local(time, "%H:%M:%S%.3f")
}

/// Date and time of day, with milliseconds.
pub(crate) fn moment(time: &Timestamp) -> String {
    local(time, "%Y-%m-%d %H:%M:%S%.3f")
}

/// The distance of a time from now, in its largest unit. The script of the pages keeps it up to date in the same way.
pub(crate) fn ago(time: &Timestamp) -> String {
    distance(*time, Timestamp::now())
}

fn distance(time: Timestamp, now: Timestamp) -> String {
    let minutes = now.duration_since(time).as_secs().unsigned_abs() / 60;
    match (time <= now, minutes / 1_440, minutes / 60, minutes) {
        (.., 0) => t("just now").to_owned(),
        (_, days, ..) if days > AGO_DAYS_MAX => day(&time),
        (true, 0, 0, minutes) => n("{0} minute ago|{0} minutes ago", minutes),
        (true, 0, hours, _) => n("{0} hour ago|{0} hours ago", hours),
        (true, days, ..) => n("{0} day ago|{0} days ago", days),
        (false, 0, 0, minutes) => n("in {0} minute|in {0} minutes", minutes),
        (false, 0, hours, _) => n("in {0} hour|in {0} hours", hours),
        (false, days, ..) => n("in {0} day|in {0} days", days),
    }
}

/// Start of a day. `text` is a date such as 2026-11-28; `days_later` is added to it.
pub(crate) fn day_start(text: &str, days_later: i64) -> Option<Timestamp> {
    let day: Date = text.parse().ok()?;
    let day = day.checked_add(Span::new().days(days_later)).ok()?;
    let start = day.to_zoned(zone()).ok()?;
    Some(start.timestamp())
}

/// Reads a date with a time of day, such as 2026-11-28T14:30.
pub(crate) fn read_time(text: &str) -> Option<Timestamp> {
    zone().to_timestamp(text.parse().ok()?).ok()
}

/// A number, with its digits in groups of three.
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

/// The availability of a session in words. `show` is the element of its presence (RFC 6121 §4.7.2.1).
pub(crate) fn availability(show: Option<&str>) -> &'static str {
    match show {
        Some("away") => t("away"),
        Some("xa") => t("away for long"),
        Some("dnd") => t("do not disturb"),
        Some("chat") => t("free to chat"),
        _ => t("available"),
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

/// Tenths as a number, with the decimal separator of the page's language. A whole number has none.
fn decimal(tenths: u64) -> String {
    match tenths % 10 {
        0 => count(tenths / 10),
        rest => t2("{0}.{1}##decimal number", count(tenths / 10), rest),
    }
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

    #[test]
    fn counts_and_distances_in_time_are_readable() {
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
            assert_eq!(distance(ops::time(secs * 1_000_000), Timestamp::UNIX_EPOCH), expected);
        }
    }

    #[tokio::test]
    async fn times_are_shown_and_read_in_the_time_zone_of_the_browser() {
        let at = |text: &str| text.parse::<Timestamp>().ok();
        let berlin = language::Locale::of("en", "Europe/Berlin").scope(async {
            let shown = ["2026-01-31T23:30Z", "2026-07-31T23:30Z"].map(|time| at(time).map(|time| minute(&time)));
            assert_eq!(
                shown.map(Option::unwrap_or_default),
                ["2026-02-01 00:30", "2026-08-01 01:30"]
            );
            assert_eq!(day_start("2026-03-29", 1), at("2026-03-29T22:00Z"), "a day of 23 hours");
            assert_eq!(read_time("2026-01-31T12:00"), at("2026-01-31T11:00Z"));
        });
        berlin.await;
        let unknown = language::Locale::of("en", "../../etc/passwd").scope(async { minute(&Timestamp::UNIX_EPOCH) });
        assert_eq!(unknown.await, "1970-01-01 00:00 UTC");
    }
}
