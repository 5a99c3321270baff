//! Small line charts as SVG, drawn on the server, so that they need no script.

use askama::Template;
use jiff::{SignedDuration, Timestamp};
use ops::{cluster::NodeMetrics, hosts::HostDay};

use crate::{
    format,
    language::{Label, filters, t, t1, t2, t3},
};

/// A chart of one metric.
#[derive(Template)]
#[template(path = "chart.html")]
pub(crate) struct Chart {
    id: String,
    label: Label,
    /// The time range in words.
    span: Label,
    now: String,
    max: String,
    /// Lines as SVG points. There is a gap between two lines where data is missing.
    lines: Vec<String>,
    /// Values that are shown under the pointer.
    values: Vec<Value>,
    /// Times at the start, in the middle and at the end of the time axis.
    axis: [String; 3],
    has_points: bool,
}

/// A part of the chart with the highest value in it.
struct Value {
    x: i64,
    width: i64,
    /// Time and value.
    text: String,
}

/// A metric that has a chart.
struct Metric<T> {
    id: &'static str,
    label: Label,
    /// Whether the sum over several servers is recorded.
    has_total: bool,
    value: fn(&T) -> u64,
    format: fn(u64) -> String,
}

/// Values of several metrics at one time.
trait Sample {
    /// The time.
    fn at(&self) -> Timestamp;
}

impl Sample for NodeMetrics {
    fn at(&self) -> Timestamp {
        self.at
    }
}

impl Sample for HostDay {
    fn at(&self) -> Timestamp {
        self.day
    }
}

const WIDTH: i64 = 240;
const HEIGHT: u64 = 44;
/// Width of a part with its own value under the pointer.
const VALUE_WIDTH: i64 = 6;

const METRICS: [Metric<NodeMetrics>; 10] = [
    Metric {
        id: "processor-wait",
        label: Label("Processor wait time"),
        has_total: false,
        value: |node_metrics| node_metrics.processor_wait_micros,
        format: format::micros,
    },
    Metric {
        id: "database-wait",
        label: Label("Database wait time"),
        has_total: false,
        value: |node_metrics| node_metrics.database_wait_micros,
        format: format::micros,
    },
    Metric {
        id: "cpu",
        label: Label("Load"),
        has_total: true,
        value: |node_metrics| node_metrics.cpu_permille,
        format: |permille| t1("{0} of a core", format::cpu(&permille)),
    },
    Metric {
        id: "memory",
        label: Label("Memory"),
        has_total: true,
        value: |node_metrics| node_metrics.memory_bytes,
        format: |bytes| format::bytes(&bytes),
    },
    Metric {
        id: "sessions",
        label: Label("Sessions"),
        has_total: true,
        value: |node_metrics| node_metrics.sessions,
        format: |count| count.to_string(),
    },
    Metric {
        id: "connections",
        label: Label("Client connections"),
        has_total: true,
        value: |node_metrics| node_metrics.connections,
        format: |count| count.to_string(),
    },
    Metric {
        id: "in",
        label: Label("Stanzas from clients"),
        has_total: true,
        value: |node_metrics| node_metrics.tenths_per_sec(node_metrics.stanzas_in),
        format: format::per_sec,
    },
    Metric {
        id: "out",
        label: Label("Stanzas to clients"),
        has_total: true,
        value: |node_metrics| node_metrics.tenths_per_sec(node_metrics.stanzas_out),
        format: format::per_sec,
    },
    Metric {
        id: "tasks",
        label: Label("Tasks"),
        has_total: false,
        value: |node_metrics| node_metrics.tasks,
        format: |count| count.to_string(),
    },
    Metric {
        id: "descriptors",
        label: Label("Open files and sockets"),
        has_total: false,
        value: |node_metrics| node_metrics.descriptors,
        format: |count| count.to_string(),
    },
];

const DAY_METRICS: [Metric<HostDay>; 4] = [
    Metric {
        id: "active",
        label: Label("Active people"),
        has_total: true,
        value: |day| day.active_accounts,
        format: |count| count.to_string(),
    },
    Metric {
        id: "sessions",
        label: Label("Sessions at the same time"),
        has_total: true,
        value: |day| day.sessions,
        format: |count| count.to_string(),
    },
    Metric {
        id: "messages",
        label: Label("Messages"),
        has_total: true,
        value: |day| day.messages,
        format: |count| count.to_string(),
    },
    Metric {
        id: "new",
        label: Label("New accounts"),
        has_total: true,
        value: |day| day.new_accounts,
        format: |count| count.to_string(),
    },
];

/// The time range of a chart.
#[derive(Clone, Copy)]
pub(crate) struct TimeRange {
    /// Part of the chart's HTML id; different for each range on a page.
    pub(crate) id: &'static str,
    /// Description of the range.
    pub(crate) span: Label,
    /// Start and end.
    pub(crate) from: Timestamp,
    pub(crate) to: Timestamp,
    /// Maximum distance of two samples that a line connects.
    pub(crate) gap: SignedDuration,
    /// Writes a time for the axis.
    pub(crate) clock: fn(&Timestamp) -> String,
}

/// Draws a chart for each metric.
pub(crate) fn all(samples: &[NodeMetrics], time: TimeRange) -> Vec<Chart> {
    METRICS.iter().map(|metric| Chart::of(metric, samples, time)).collect()
}

/// Draws charts for the metrics that can be added up over several servers.
pub(crate) fn totals(samples: &[NodeMetrics], time: TimeRange) -> Vec<Chart> {
    let metrics = METRICS.iter().filter(|metric| metric.has_total);
    metrics.map(|metric| Chart::of(metric, samples, time)).collect()
}

/// Draws a chart for each metric of a host, with one value for each day.
pub(crate) fn days(samples: &[HostDay], time: TimeRange) -> Vec<Chart> {
    let metrics = DAY_METRICS.iter();
    metrics.map(|metric| Chart::of(metric, samples, time)).collect()
}

impl TimeRange {
    /// Lets the range begin with its first sample, if that is later. So the chart of a young server fills its width.
    pub(crate) fn since_first(self, samples: &[NodeMetrics]) -> Self {
        let mut times = samples.iter().map(|sample| sample.at);
        let first = times.find(|at| (self.from..=self.to).contains(at));
        Self {
            from: first.unwrap_or(self.from),
            ..self
        }
    }

    /// The time at this position of the chart.
    fn at(&self, x: i64) -> Timestamp {
        self.from + SignedDuration::from_micros(self.offset(self.to) / WIDTH * x)
    }

    /// Microseconds from the start to this time.
    fn offset(&self, time: Timestamp) -> i64 {
        time.as_microsecond() - self.from.as_microsecond()
    }
}

impl Chart {
    /// Text alternative for screen readers.
    fn description(&self) -> String {
        let metric = t2("{0}, {1}", self.label, self.span);
        t3("{0}: now {1}, peak {2}", metric, &self.now, &self.max)
    }

    fn of<T: Sample>(metric: &Metric<T>, samples: &[T], time: TimeRange) -> Self {
        let seen: Vec<(Timestamp, u64)> = samples
            .iter()
            .filter(|sample| (time.from..=time.to).contains(&sample.at()))
            .map(|sample| (sample.at(), (metric.value)(sample)))
            .collect();
        let max = seen.iter().map(|(_, value)| *value).max().unwrap_or(0);
        Self {
            id: format!("{}-{}", time.id, metric.id),
            label: metric.label,
            span: time.span,
            now: match seen.last() {
                Some((_, value)) => (metric.format)(*value),
                None => t("unknown").to_owned(),
            },
            max: (metric.format)(max),
            has_points: !seen.is_empty(),
            lines: lines(&columns(&seen, time), max, time),
            values: values(&seen, metric.format, time),
            axis: [0, WIDTH / 2, WIDTH].map(|x| (time.clock)(&time.at(x))),
        }
    }
}

/// The highest value of each part of the chart, with its time.
fn values(seen: &[(Timestamp, u64)], format: fn(u64) -> String, time: TimeRange) -> Vec<Value> {
    let part = |at| time.offset(at).saturating_mul(WIDTH / VALUE_WIDTH) / (time.offset(time.to) + 1).max(1);
    let highest = |samples: &[(Timestamp, u64)]| samples.iter().copied().max_by_key(|(_, value)| *value);
    let parts = seen.chunk_by(|(one, _), (other, _)| part(*one) == part(*other));
    let value = |(at, value): (Timestamp, u64)| Value {
        x: part(at) * VALUE_WIDTH,
        width: VALUE_WIDTH,
        text: t2("{0}: {1}##time and value", (time.clock)(&at), format(value)),
    };
    parts.filter_map(highest).map(value).collect()
}

/// The maximum of each pixel column, with the time of its first sample. More points than columns would not be visible.
fn columns(seen: &[(Timestamp, u64)], time: TimeRange) -> Vec<(i64, Timestamp, u64)> {
    let mut columns: Vec<(i64, Timestamp, u64)> = Vec::new();
    for (at, value) in seen {
        let x = time.offset(*at).saturating_mul(WIDTH) / time.offset(time.to).max(1);
        match columns.last_mut() {
            Some((last, _, max)) if *last == x => *max = (*max).max(*value),
            _ => columns.push((x, *at, *value)),
        }
    }
    columns
}

fn lines(columns: &[(i64, Timestamp, u64)], max: u64, time: TimeRange) -> Vec<String> {
    let gap = time
        .gap
        .max(SignedDuration::from_micros(time.offset(time.to) * 2 / WIDTH));
    let mut lines: Vec<String> = Vec::new();
    let mut last: Option<Timestamp> = None;
    for (x, at, value) in columns {
        let height = u128::from(*value) * u128::from(HEIGHT) / u128::from(max.max(1));
        let point = format!("{x},{}", HEIGHT - u64::try_from(height).unwrap_or(HEIGHT) + 2);
        match (lines.last_mut(), last) {
            (Some(line), Some(before)) if at.duration_since(before) <= gap => {
                line.push(' ');
                line.push_str(&point);
            }
            // A single sample becomes a line from the point to itself, which is drawn as a dot.
            _ => lines.push(format!("{point} {point}")),
        }
        last = Some(*at);
    }
    lines
}

/// Whether a line consists of a single sample.
pub(crate) fn is_dot(line: &str) -> bool {
    line.split(' ').count() == 2
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: TimeRange = TimeRange {
        id: "t",
        span: Label("some time"),
        from: Timestamp::UNIX_EPOCH,
        to: Timestamp::constant(0, 2_400_000),
        gap: SignedDuration::from_micros(100),
        clock: |at| format!("at {}", at.as_microsecond()),
    };

    fn tasks(samples: &[(i64, u64)]) -> Chart {
        let node_metrics = samples.iter().map(|(at, tasks)| NodeMetrics {
            at: ops::time(*at),
            tasks: *tasks,
            ..NodeMetrics::default()
        });
        let node_metrics: Vec<_> = node_metrics.collect();
        let charts = all(&node_metrics, TIME);
        charts
            .into_iter()
            .find(|chart| chart.label == Label("Tasks"))
            .expect("there is one")
    }

    #[test]
    fn a_line_connects_samples_and_breaks_where_data_is_missing() {
        let chart = tasks(&[(0, 0), (100, 5), (200, 10), (1_000, 10)]);
        assert_eq!(chart.lines, ["0,46 0,46 10,24 20,2", "100,2 100,2"]);
        assert_eq!((chart.now.as_str(), chart.max.as_str()), ("10", "10"));
    }

    #[test]
    fn the_maximum_of_a_pixel_column_is_drawn() {
        let chart = tasks(&[(10, 1), (11, 10), (12, 3)]);
        assert_eq!(chart.lines, ["1,2 1,2"]);
        assert_eq!(chart.now, "3");
    }

    #[test]
    fn the_highest_value_of_each_part_is_under_the_pointer() {
        let chart = tasks(&[(0, 1), (10, 7), (20, 3), (1_200, 5), (2_400, 9)]);
        let values: Vec<_> = chart
            .values
            .iter()
            .map(|value| (value.x, value.text.as_str()))
            .collect();
        assert_eq!(values, [(0, "at 10: 7"), (114, "at 1200: 5"), (234, "at 2400: 9")]);
        assert_eq!(chart.axis, ["at 0", "at 1200", "at 2400"]);
    }

    #[test]
    fn the_chart_of_a_young_server_begins_with_its_first_sample() {
        let sample = |at| NodeMetrics {
            at: ops::time(at),
            ..NodeMetrics::default()
        };
        for (samples, expected) in [
            (&[sample(1_000), sample(1_100)][..], 1_000),
            (&[sample(-5), sample(7)], 7),
            (&[], 0),
            (&[sample(9_999)], 0),
        ] {
            assert_eq!(TIME.since_first(samples).from, ops::time(expected));
        }
    }

    #[test]
    fn a_chart_without_samples_in_its_range_is_empty() {
        for samples in [&[][..], &[(-1, 5), (2_401, 5)]] {
            let chart = tasks(samples);
            assert_eq!(
                (chart.now.as_str(), chart.lines.len(), chart.has_points),
                ("unknown", 0, false)
            );
        }
        let huge = tasks(&[(0, u64::MAX), (10, u64::MAX / 2)]);
        assert_eq!(huge.lines, ["0,2 0,2 1,25"]);
    }
}
