//! Collects the limits that each crate declares. A snapshot test generates the manual's reference table from them.

use base::limits::Limit;

/// Returns all limits in the order in which the manual lists them.
pub(crate) fn all() -> impl Iterator<Item = &'static Limit> {
    let crates = [
        transport::LIMITS,
        http_server::LIMITS,
        auth::LIMITS,
        c2s::LIMITS,
        router::LIMITS,
        antispam::LIMITS,
        push::LIMITS,
        im::LIMITS,
        muc::LIMITS,
        pubsub::LIMITS,
        s2s::LIMITS,
        component::LIMITS,
        uploads::LIMITS,
        im::proxy65::LIMITS,
        storage::LIMITS,
        auth_backends::LIMITS,
        integrations::LIMITS,
        ops::LIMITS,
        logins::LIMITS,
    ];
    crates.into_iter().flatten().copied()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::{collections::BTreeSet, fmt::Write as _, fs, path::Path};

    use base::limits::{Bound, Rate, Unit};
    use testkit::snapshot;

    use super::*;
    use crate::properties::catalog;

    const INTRODUCTION: &str = "\
# Limits

These rate limits and quotas protect shared resources: memory, connections, processing time and storage. For
background, see [the anti-spam guide](../public-server.md). The table shows the defaults, with a link to the property
if a limit is configurable. Simple per-item bounds, such as the maximum stanza size, are listed under
[properties](properties.md).

Each limit's name appears in the log, in the admin console, and in the [metrics](metrics.md) `hearth_limit_used` and
`hearth_limit_refusals_total`. In a cluster, limits apply per node, except for those on data stored in the database.
";

    #[test]
    fn limits_page_matches_snapshot() {
        let mut page = format!("{}\n\n{INTRODUCTION}\n", snapshot::HEADER);
        page += "| Limit | Default | When exceeded |\n|---|---|---|\n";
        for limit in all() {
            let bounds = limit.bounds.iter();
            let sizes = bounds.map(|(holder, bound)| format!("{holder}: {}", format_bound(*bound, limit.unit)));
            let sizes = sizes.collect::<Vec<_>>().join("<br>");
            let name = limit.name;
            let subject = limit.subject;
            let when_exceeded = limit.when_exceeded;
            writeln!(page, "| {subject}<br>`{name}` | {sizes} | {when_exceeded} |").unwrap();
        }
        snapshot::check("web/manual/src/reference/limits.md", &page);
    }

    #[test]
    fn every_declared_limit_is_listed_once() {
        let mut declared = BTreeSet::new();
        find_names(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), &mut declared);
        let mut listed: Vec<&str> = all().map(|limit| limit.name).collect();
        listed.sort_unstable();
        assert_eq!(listed, Vec::from_iter(&declared));
    }

    fn find_names(path: &Path, names: &mut BTreeSet<String>) {
        // These declare limits only as examples or fixtures.
        let is_example = path.ends_with("base/src/limits") || path.ends_with("README.md");
        if is_example || path.ends_with("tests") {
            return;
        }

        for entry in fs::read_dir(path).into_iter().flatten() {
            find_names(&entry.unwrap().path(), names);
        }
        let source = fs::read_to_string(path).unwrap_or_default();
        let declarations = source.split(concat!("Limit = ", "Limit {")).skip(1);
        names.extend(declarations.map(|rest| rest.split('"').nth(1).unwrap().to_owned()));
    }

    fn format_bound(bound: Bound, unit: Unit) -> String {
        match bound {
            Bound::Fixed(size) => format_amount(size, unit),
            Bound::Rate(rate) => format_rate(rate, unit),
            Bound::Property(name) => format!("{} ({})", default_fraction(name, 1, unit), link(name)),
            Bound::FractionOf(name, divisor) => {
                format!(
                    "{} (1/{divisor} of {})",
                    default_fraction(name, divisor, unit),
                    link(name)
                )
            }
        }
    }

    fn link(property: &str) -> String {
        format!("[`{property}`](properties.md#{})", property.replace('.', ""))
    }

    fn default_fraction(property: &str, divisor: usize, unit: Unit) -> String {
        let default = catalog().find(property).and_then(|found| found.default.as_int());
        let default = default.unwrap_or_else(|| panic!("{property} is not an integer property"));
        match usize::try_from(default).unwrap() {
            0 => "none".to_owned(),
            default => format_amount(default.div_ceil(divisor), unit),
        }
    }

    fn format_rate(rate: Rate, unit: Unit) -> String {
        let period = match rate.period_secs {
            1 => "second".to_owned(),
            60 => "minute".to_owned(),
            3600 => "hour".to_owned(),
            86_400 => "day".to_owned(),
            secs => format!("{secs} seconds"),
        };
        let [steady, burst] = [rate.amount, rate.burst].map(|size| format_amount(size as usize, unit));
        match rate.amount == rate.burst {
            true => format!("{steady} per {period}"),
            false => format!("{steady} per {period}, burst of {burst}"),
        }
    }

    fn format_amount(size: usize, unit: Unit) -> String {
        if unit == Unit::Count {
            return with_thousands_separators(size);
        }
        let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")].into_iter();
        let mut fitting = units.filter(|(bytes, _)| size >= 10 * bytes || size > 0 && size.is_multiple_of(*bytes));
        let (bytes, name) = fitting.next().unwrap_or((1, "bytes"));
        format!("{} {name}", with_thousands_separators(size / bytes))
    }

    fn with_thousands_separators(number: usize) -> String {
        match number {
            ..1000 => number.to_string(),
            _ => format!("{},{:03}", with_thousands_separators(number / 1000), number % 1000),
        }
    }
}
