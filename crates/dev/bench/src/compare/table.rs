//! Renders benchmark results as a text table.

use super::measure::{PerfTarget, Row};
use super::results::Results;
use crate::report::Report;
use std::fmt::Write as _;

const LABEL_WIDTH: usize = 26;
const VALUE_WIDTH: usize = 12;

/// A trial's heading and the rows below it.
pub(crate) struct Section<'a> {
    pub(crate) name: &'a str,
    pub(crate) rows: &'a [Row],
}

/// Renders all trials with one column per server in `candidates`, the first of which is the baseline. Performance
/// targets are checked only for the server named `subject`.
pub(crate) fn render(trials: &[Section<'_>], candidates: &[&str], subject: &str, results: &Results) -> String {
    let mut text = format!("{:LABEL_WIDTH$}", "");
    for name in candidates {
        let _ = write!(text, "{name:>VALUE_WIDTH$}");
        if *name != candidates[0] {
            let _ = write!(text, "{:>8}", "ratio");
        }
    }
    text.push_str("  target\n");
    let subject = candidates.iter().position(|name| *name == subject);
    for (index, trial) in trials.iter().enumerate() {
        let _ = writeln!(text, "{}", trial.name);
        for row in trial.rows {
            write_metric_row(&mut text, index, *row, candidates.len(), subject, results);
        }
        let is_shown = |name: &str| trial.rows.iter().any(|row| row.metric.name() == name);
        for (name, extract) in EXTRA_ROWS.iter().filter(|(name, _)| !is_shown(name)) {
            write_extra_row(&mut text, index, name, *extract, candidates.len(), results);
        }
        write_delivery_row(&mut text, index, candidates.len(), results);
    }
    for (trial, candidate, reason) in &results.failures {
        let trial = trials[*trial].name;
        let candidate = candidates[*candidate];
        let _ = writeln!(text, "{candidate} failed: {trial}: {reason}");
    }
    text
}

/// Writes a metric's values, their ratios to the baseline, and the target, if any.
fn write_metric_row(
    text: &mut String,
    trial: usize,
    row: Row,
    candidates: usize,
    subject: Option<usize>,
    results: &Results,
) {
    let _ = write!(text, "  {:1$}", row.metric.name(), LABEL_WIDTH - 2);
    let baseline = results.value(trial, 0, row.metric);
    for candidate in 0..candidates {
        write_cell(text, results.value(trial, candidate, row.metric));
        if candidate > 0 {
            match results.ratio(trial, candidate, row.metric) {
                Some(ratio) => _ = write!(text, "{ratio:>8.2}"),
                None => _ = write!(text, "{:>8}", ""),
            }
        }
    }
    if let Some(subject) = subject
        && row.target != PerfTarget::None
    {
        let met = results
            .value(trial, subject, row.metric)
            .zip(results.ratio(trial, subject, row.metric))
            .zip(baseline)
            .and_then(|((value, ratio), baseline)| row.target.is_met(value, baseline, ratio));
        let verdict = match met {
            Some(true) => ": met",
            Some(false) => ": MISSED",
            None => "",
        };
        let _ = write!(text, "  {}{verdict}", row.target.label());
    }
    text.push('\n');
}

type Extractor = fn(&Report) -> Option<f64>;

/// Informational rows appended to every trial that does not already show them.
const EXTRA_ROWS: &[(&str, Extractor)] = &[
    ("ops/s", |report| report.unit.map(|_| report.rate())),
    ("p50 µs", |report| report.latency.micros_at(500)),
    ("p99.9 µs", |report| report.latency.micros_at(999)),
    ("generator CPU µs/op", |report| {
        let has_generator = !report.own_cpu.is_zero();
        (has_generator && report.unit.is_some()).then(|| report.own_cpu_per_op())
    }),
];

fn write_extra_row(
    text: &mut String,
    trial: usize,
    name: &str,
    extract: Extractor,
    candidates: usize,
    results: &Results,
) {
    let values: Vec<_> = (0..candidates)
        .map(|candidate| results.median_by(trial, candidate, extract))
        .collect();
    if values.iter().all(Option::is_none) {
        return;
    }
    let _ = write!(text, "  {name:0$}", LABEL_WIDTH - 2);
    for (candidate, value) in values.into_iter().enumerate() {
        write_cell(text, value);
        if candidate > 0 {
            let _ = write!(text, "{:>8}", "");
        }
    }
    text.push('\n');
}

/// Writes the counts of lost, duplicated and reordered messages.
fn write_delivery_row(text: &mut String, trial: usize, candidates: usize, results: &Results) {
    let all: Vec<_> = (0..candidates)
        .map(|candidate| results.deliveries(trial, candidate))
        .collect();
    if all.iter().all(Option::is_none) {
        return;
    }
    let _ = write!(text, "  {:1$}", "lost/dup/reordered", LABEL_WIDTH - 2);
    for (candidate, deliveries) in all.into_iter().enumerate() {
        let deliveries = deliveries.map(|counts| format!("{}/{}/{}", counts.lost, counts.duplicated, counts.reordered));
        let _ = write!(text, "{:>VALUE_WIDTH$}", deliveries.unwrap_or_default());
        if candidate > 0 {
            let _ = write!(text, "{:>8}", "");
        }
    }
    text.push('\n');
}

fn write_cell(text: &mut String, value: Option<f64>) {
    let _ = match value {
        None => write!(text, "{:>VALUE_WIDTH$}", "-"),
        Some(value) if value < 100.0 => write!(text, "{value:>VALUE_WIDTH$.2}"),
        Some(value) => write!(text, "{value:>VALUE_WIDTH$.0}"),
    };
}
