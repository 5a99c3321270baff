//! Exports metrics in the Prometheus text format.

use std::{collections::BTreeMap, fmt::Write as _};

use metrics::Recorder;
use metrics_exporter_prometheus::{
    PrometheusBuilder, PrometheusHandle, PrometheusRecorder,
    formatting::{sanitize_description, sanitize_label_value},
};

use crate::metrics::{
    COUNTED, Declaration, Kind, MEASURED, Number, SampledMetric,
    metric::{METADATA, key},
};

/// Histogram bucket upper bounds, in seconds.
const BUCKETS: [f64; 14] = [
    0.000_1, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0,
];

/// A cloneable handle to the process-wide metrics recorder.
#[derive(Clone)]
pub struct Exporter(PrometheusHandle);

/// Error returned when an exporter is already installed.
#[derive(Debug, thiserror::Error)]
#[error("a metrics recorder is already installed")]
pub struct ExporterError;

/// Metric values sampled for a single scrape.
///
/// These bypass the recorder because it cannot remove a series, such as one for a node that has left the cluster.
#[derive(Debug, Default)]
pub struct Scrape(BTreeMap<&'static str, BTreeMap<String, f64>>);

impl Exporter {
    /// Installs the global recorder. Must be called before any metric is recorded.
    ///
    /// All series are initialized to 0 so that Prometheus rules can detect their first event.
    ///
    /// # Errors
    /// Fails if a recorder is already installed.
    pub fn install() -> Result<Self, ExporterError> {
        let recorder = recorder();
        let handle = recorder.handle();
        metrics::set_global_recorder(recorder).map_err(|_| ExporterError)?;
        Ok(Self(handle))
    }

    /// Creates an exporter that records nothing, for a server that shares its process with others.
    #[must_use]
    pub fn detached() -> Self {
        Self(recorder().handle())
    }

    /// Drains buffered histogram samples into their buckets. Call this every few seconds, or samples accumulate until
    /// the next scrape.
    pub fn upkeep(&self) {
        self.0.run_upkeep();
    }

    /// Renders all metrics in the Prometheus text format.
    #[must_use]
    pub fn render(&self, scrape: &Scrape) -> String {
        let mut text = self.0.render();
        for metric in MEASURED {
            let name = metric.name;
            let help = sanitize_description(metric.help());
            let kind = metric.kind.as_str();
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
            for (labels, value) in scrape.0.get(name).into_iter().flatten() {
                let _ = writeln!(text, "{name}{labels} {value}");
            }
        }
        text
    }
}

impl Scrape {
    /// Sets the value of a metric without labels.
    pub fn set(&mut self, metric: &SampledMetric<0>, value: impl Number) {
        self.set_for(metric, [], value);
    }

    /// Sets the value of one series. `labels` holds the label values in declaration order.
    pub fn set_for<const LABELS: usize>(
        &mut self,
        metric: &SampledMetric<LABELS>,
        labels: [&str; LABELS],
        value: impl Number,
    ) {
        let pairs = metric.0.labels.iter().zip(labels).map(|(label, value)| {
            let is_listed = label.values.is_empty() || label.values.contains(&value);
            debug_assert!(is_listed, "{} does not declare the label value {value}", metric.0.name);
            format!("{}=\"{}\"", label.name, sanitize_label_value(value))
        });
        let labels = match LABELS {
            0 => String::new(),
            _ => format!("{{{}}}", pairs.collect::<Vec<_>>().join(",")),
        };
        self.0.entry(metric.0.name).or_default().insert(labels, value.to_f64());
    }
}

fn recorder() -> PrometheusRecorder {
    let builder = PrometheusBuilder::new().set_buckets(&BUCKETS);
    let recorder = builder.expect("the bucket list is not empty").build_recorder();
    COUNTED.iter().for_each(|metric| register(&recorder, metric));
    recorder
}

/// Registers a counted metric's help text and all of its declared series.
fn register(recorder: &PrometheusRecorder, metric: &Declaration) {
    let name = metric.name;
    let help = metric.help().into();
    match (metric.kind, metric.labels.first()) {
        (Kind::Counter, None) => {
            recorder.describe_counter(name.into(), None, help);
            let _ = recorder.register_counter(&key(name, None), &METADATA);
        }
        (Kind::Counter, Some(label)) => {
            recorder.describe_counter(name.into(), None, help);
            for value in label.values {
                let _ = recorder.register_counter(&key(name, Some((label.name, value))), &METADATA);
            }
        }
        (Kind::Gauge, Some(_)) => recorder.describe_gauge(name.into(), None, help),
        (Kind::Gauge, None) => {
            recorder.describe_gauge(name.into(), None, help);
            let _ = recorder.register_gauge(&key(name, None), &METADATA);
        }
        (Kind::Histogram, _) => {
            recorder.describe_histogram(name.into(), None, help);
            let _ = recorder.register_histogram(&key(name, None), &METADATA);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn check(record: impl FnOnce(&mut Scrape), expected: &[&str]) {
        let recorder = recorder();
        let mut scrape = Scrape::default();
        metrics::with_local_recorder(&recorder, || record(&mut scrape));
        let text = Exporter(recorder.handle()).render(&scrape);
        for line in expected {
            assert_eq!(text.lines().filter(|found| found == line).count(), 1, "{line}\n{text}");
        }
    }

    #[test]
    fn event_updates_only_its_own_series() {
        let record = |_: &mut Scrape| {
            crate::metrics::PUSH_NOTIFICATIONS.with("failed").increment();
            crate::metrics::DELIVERY_TIME.record(Duration::from_millis(2));
        };
        let expected = [
            "hearth_push_notifications_total{result=\"failed\"} 1",
            "hearth_push_notifications_total{result=\"accepted\"} 0",
            "hearth_panics_total 0",
            "hearth_message_delivery_seconds_bucket{le=\"0.001\"} 0",
            "hearth_message_delivery_seconds_bucket{le=\"0.0025\"} 1",
        ];
        check(record, &expected);
    }

    #[test]
    fn counter_never_decreases() {
        let record = |_: &mut Scrape| {
            [7, 5]
                .into_iter()
                .for_each(|total| crate::metrics::PANICS.raise_to(total));
        };
        check(record, &["hearth_panics_total 7"]);
    }

    #[test]
    fn label_values_are_escaped() {
        let record = |scrape: &mut Scrape| scrape.set_for(&crate::metrics::LINK_UP, ["a\"b\n"], true);
        check(record, &[r#"hearth_cluster_link_up{peer="a\"b\n"} 1"#]);
    }
}
