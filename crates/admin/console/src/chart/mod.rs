//! SVG line charts. They are rendered server-side, so they work without JavaScript and receive live updates like any
//! other markup.

mod metrics;
mod scale;

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use askama::Template;
use jiff::{Timestamp, tz::TimeZone};
use ops::cluster::{ClusterHistory, NodeMetrics, OutageCause};

pub(crate) use self::metrics::{DAILY_METRICS, MAIN_METRICS, METRICS, Metric, Sample};
use crate::{
    fields::Fields,
    format,
    language::{Label, filters, t3, translate_message},
};

/// One chart per metric, all sharing the same series and time range.
#[derive(Template, Default)]
#[template(path = "charts.html")]
pub(crate) struct Charts {
    charts: Vec<Chart>,
    /// Series names, in color order.
    names: Vec<String>,
    ticks: Vec<Tick>,
    marks: Vec<OutageMark>,
    /// The error to show if the metrics could not be loaded.
    error: Option<String>,
}

/// A chart of one metric.
struct Chart {
    label: Label,
    /// The latest value, aggregated across series as either a sum or a maximum.
    current_value: String,
    /// Names the aggregation used for `current_value`. `None` for a single series.
    aggregation: Option<Label>,
    /// Text alternative for screen readers.
    description: String,
    /// Y-axis labels, top to bottom.
    scale: [String; 3],
    /// SVG path data for each series.
    lines: Vec<String>,
    /// Tab-separated data for the hover tooltip.
    tooltip_data: String,
}

/// A label on the time axis.
struct Tick {
    /// Position as a percentage of the chart width.
    x: f64,
    text: String,
}

/// A shaded band that marks a node outage.
struct OutageMark {
    /// Left edge. Like `width`, a percentage of the chart width.
    x: f64,
    width: f64,
    is_failure: bool,
    text: String,
}

/// The x-axis shared by a set of charts.
pub(crate) struct TimeAxis {
    pub(crate) from: Timestamp,
    pub(crate) until: Timestamp,
    /// Sampling interval. A line is broken where two or more consecutive samples are missing.
    pub(crate) step: Duration,
    pub(crate) zone: TimeZone,
}

/// A time range that the user can choose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Range {
    /// Value of the `range` query parameter.
    pub(crate) key: &'static str,
    pub(crate) label: Label,
    pub(crate) span: Duration,
}

/// Time ranges offered for stored node metrics.
pub(crate) const RANGES: &[Range] = &[
    Range::hours("1h", Label("1 hour"), 1),
    Range::hours("6h", Label("6 hours"), 6),
    Range::DAY,
    Range::hours("7d", Label("7 days"), 7 * 24),
    Range::hours("30d", Label("30 days"), 30 * 24),
];

/// Number of series colors that the stylesheet defines.
const COLORS: usize = 8;

impl Range {
    pub(crate) const DAY: Self = Self::hours("24h", Label("24 hours"), 24);

    const fn hours(key: &'static str, label: Label, hours: u64) -> Self {
        let span = Duration::from_hours(hours);
        Self { key, label, span }
    }

    /// Returns the range selected by the `range` query parameter.
    pub(crate) fn from_query(query: &Fields) -> Option<Self> {
        RANGES.iter().find(|range| range.key == query.raw("range")).copied()
    }
}

impl Charts {
    /// Builds a chart for each metric. A series is a name and its samples, oldest first.
    pub(crate) fn new<T: Sample>(metrics: &[Metric<T>], series: &[(&str, &[T])], axis: &TimeAxis) -> Self {
        if series.iter().all(|(_, samples)| samples.is_empty()) {
            return Self::default();
        }
        Self {
            charts: metrics.iter().map(|metric| Chart::new(metric, series, axis)).collect(),
            names: series.iter().map(|(name, _)| (*name).to_owned()).collect(),
            ticks: scale::ticks(axis),
            ..Self::default()
        }
    }

    /// Builds charts with one series per node and marks outages. `only` restricts them to the named node.
    pub(crate) fn for_nodes(metrics: &[Metric<NodeMetrics>], history: &ClusterHistory, only: Option<&str>) -> Self {
        let is_shown = |name: &str| only.is_none_or(|only| only == name);
        let nodes = history.nodes.iter().filter(|(name, _)| is_shown(name));
        let series: Vec<_> = nodes
            .map(|(name, samples)| (name.as_str(), samples.as_slice()))
            .collect();
        let axis = TimeAxis {
            from: history.from,
            until: history.until,
            step: history.step,
            zone: format::zone(),
        };

        let outages = history.outages.iter().filter(|outage| is_shown(&outage.server));
        let marks = outages.map(|outage| {
            let x = axis.position(outage.began_at);
            OutageMark {
                x,
                width: ((axis.position(outage.ended_at.unwrap_or(axis.until)) - x) * 10.0).round() / 10.0,
                is_failure: outage.cause != OutageCause::Stopped,
                text: t3(
                    "{0}: {1}, {2}##node, cause and time",
                    &outage.server,
                    translate_message(outage.cause),
                    format::minute(&outage.began_at),
                ),
            }
        });
        Self {
            marks: marks.collect(),
            ..Self::new(metrics, &series, &axis)
        }
    }

    /// Creates a placeholder that shows an error instead of charts.
    pub(crate) fn unavailable(error: String) -> Self {
        Self {
            error: Some(error),
            ..Self::default()
        }
    }

    fn has_marks(&self, is_failure: bool) -> bool {
        self.marks.iter().any(|mark| mark.is_failure == is_failure)
    }
}

impl TimeAxis {
    /// Returns the x-coordinate of `time` as a percentage of the width, rounded to one decimal place.
    fn position(&self, time: Timestamp) -> f64 {
        let span_secs = self.until.duration_since(self.from).as_secs_f64().max(1.0);
        let permille = time.duration_since(self.from).as_secs_f64() / span_secs * 1_000.0;
        permille.round().clamp(0.0, 1_000.0) / 10.0
    }

    /// Returns whether two samples are close enough to be joined by a line.
    fn connects(&self, earlier: Timestamp, later: Timestamp) -> bool {
        later.duration_since(earlier).unsigned_abs() < self.step * 3
    }

    /// Formats `time` with a precision that matches the sampling interval.
    fn format_time(&self, time: Timestamp) -> String {
        let pattern = match self.step.as_secs() {
            0..60 => "%H:%M:%S",
            60..86_400 => "%Y-%m-%d %H:%M",
            _ => "%Y-%m-%d",
        };
        time.to_zoned_datetime(self.zone.clone()).strftime(pattern).to_string()
    }
}

impl Chart {
    fn new<T: Sample>(metric: &Metric<T>, series: &[(&str, &[T])], axis: &TimeAxis) -> Self {
        let points = |samples: &[T]| {
            samples
                .iter()
                .map(|sample| (sample.at(), (metric.value)(sample)))
                .collect()
        };
        let lines: Vec<Vec<(Timestamp, u64)>> = series.iter().map(|(_, samples)| points(samples)).collect();
        let peak = lines.iter().flatten().map(|(_, value)| *value).max().unwrap_or(0);
        let half = scale::midpoint(peak, metric.unit);

        let latest = lines.iter().filter_map(|line| line.last());
        let latest = latest
            .filter(|(at, _)| axis.connects(*at, axis.until))
            .map(|(_, value)| *value);
        let current_value = if metric.is_summed {
            latest.reduce(u64::saturating_add)
        } else {
            latest.max()
        };
        let current_value =
            current_value.map_or_else(|| "–".to_owned(), |current_value| metric.unit.format(current_value));

        let top = half.saturating_mul(2);
        Self {
            label: metric.label,
            description: t3(
                "{0}: now {1}, peak {2}",
                metric.label,
                &current_value,
                metric.unit.format(peak),
            ),
            current_value,
            aggregation: (lines.len() > 1).then_some(match metric.is_summed {
                true => Label("total##of all nodes"),
                false => Label("highest##of all nodes"),
            }),
            scale: [top, half, 0].map(|value| metric.unit.format(value)),
            lines: lines.iter().map(|line| path(line, top, axis)).collect(),
            tooltip_data: tooltip_data(series.iter().map(|(name, _)| *name), &lines, metric, axis),
        }
    }
}

/// Builds SVG path data for a 100×100 view box. Each subpath starts with a zero-length segment so that an isolated
/// sample shows as a dot.
fn path(line: &[(Timestamp, u64)], top: u64, axis: &TimeAxis) -> String {
    let mut path = String::new();
    for part in line.chunk_by(|(earlier, _), (later, _)| axis.connects(*earlier, *later)) {
        for (index, (at, value)) in part.iter().enumerate() {
            let x = axis.position(*at);
            let y = 100.0 - *value as f64 / top as f64 * 100.0;
            // Writing to a `String` cannot fail.
            let _ = match index {
                0 => write!(path, "M{x:.1} {y:.1}h0"),
                _ => write!(path, "L{x:.1} {y:.1}"),
            };
        }
    }
    path
}

/// Builds the tab-separated tooltip data: a header row of series names, then one row per timestamp with its position,
/// the formatted time and each series' value.
fn tooltip_data<'a, T>(
    names: impl Iterator<Item = &'a str>,
    lines: &[Vec<(Timestamp, u64)>],
    metric: &Metric<T>,
    axis: &TimeAxis,
) -> String {
    let mut rows = BTreeMap::<Timestamp, Vec<String>>::new();
    for (index, line) in lines.iter().enumerate() {
        for (at, value) in line {
            rows.entry(*at).or_insert_with(|| vec![String::new(); lines.len()])[index] = metric.unit.format(*value);
        }
    }
    let row = |(at, values): (Timestamp, Vec<String>)| {
        format!(
            "{:.1}\t{}\t{}",
            axis.position(at),
            axis.format_time(at),
            values.join("\t")
        )
    };
    let names = names.collect::<Vec<_>>().join("\t");
    std::iter::once(names)
        .chain(rows.into_iter().map(row))
        .collect::<Vec<_>>()
        .join("\n")
}

#[cfg(test)]
mod tests {
    use ops::cluster::OutagePeriod;

    use super::*;

    fn minute(minute: i64) -> Timestamp {
        ops::time(minute * 60_000_000)
    }

    /// Builds a history covering the 100 minutes after the Unix epoch, from `(minute, sessions)` samples.
    fn history(servers: &[(&str, &[(i64, u64)])]) -> ClusterHistory {
        let sample = |&(at, sessions): &(i64, u64)| NodeMetrics {
            at: minute(at),
            sessions,
            ..NodeMetrics::default()
        };
        let server =
            |(name, samples): &(&str, &[(i64, u64)])| ((*name).to_owned(), samples.iter().map(sample).collect());
        ClusterHistory {
            from: minute(0),
            until: minute(100),
            step: Duration::from_mins(1),
            nodes: servers.iter().map(server).collect(),
            outages: Vec::new(),
        }
    }

    #[test]
    fn node_lines_break_at_missing_samples() {
        let history = history(&[
            ("a", &[(0, 0), (1, 20), (50, 37)]),
            ("b", &[(1, 10), (99, 4)]),
            ("c", &[(99, 1)]),
        ]);
        let charts = Charts::for_nodes(MAIN_METRICS, &history, None);
        let sessions = &charts.charts[0];
        assert_eq!(sessions.scale, ["40", "20", "0"]);
        assert_eq!(sessions.lines[0], "M0.0 100.0h0L1.0 50.0M50.0 7.5h0");
        assert_eq!(
            sessions.description, "Sessions: now 5, peak 37",
            "node a has no recent sample"
        );
        let rows: Vec<&str> = sessions.tooltip_data.lines().collect();
        assert_eq!((rows[0], rows[2]), ("a\tb\tc", "1.0\t1970-01-01 00:01\t20\t10\t"));
        assert_eq!(Charts::for_nodes(MAIN_METRICS, &history, Some("b")).names, ["b"]);
        assert!(Charts::for_nodes(MAIN_METRICS, &history, Some("d")).charts.is_empty());
    }

    #[test]
    fn outage_mark_spans_start_to_end() {
        let outage = |cause, began, ended: Option<i64>| OutagePeriod {
            server: "a".to_owned(),
            cause,
            began_at: minute(began),
            ended_at: ended.map(minute),
        };
        let history = ClusterHistory {
            outages: vec![
                outage(OutageCause::Failed, 75, None),
                outage(OutageCause::Stopped, -5, Some(25)),
            ],
            ..history(&[("a", &[(30, u64::MAX)])])
        };
        let marks = Charts::for_nodes(MAIN_METRICS, &history, None).marks;
        let marks: Vec<_> = marks
            .iter()
            .map(|mark| format!("{} {} {}", mark.x, mark.width, mark.is_failure))
            .collect();
        assert_eq!(marks, ["75 25 true", "0 25 false"]);
    }
}
