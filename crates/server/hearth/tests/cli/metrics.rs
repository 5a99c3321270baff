//! Checks `/metrics` on a fresh server, the generated metrics reference, and the files that refer to metrics by name.

use std::{fmt::Write as _, fs, path::Path};

use base::metrics::{Declaration, Kind, Label, declarations};
use protocol::{Condition, StreamCondition, sasl::FailureCondition};
use testkit::snapshot;

use crate::home::Home;

#[test]
fn every_metric_is_exported_at_startup_with_help() {
    let home = Home::new();
    let server = home.start(&[]);
    let page = server.get("/metrics");
    server.stop();
    assert!(page.contains("content-type: text/plain; version=0.0.4"), "{page}");
    assert_eq!(page.matches("# TYPE ").count(), declarations().len(), "{page}");
    for metric in declarations() {
        let name = metric.name;
        let help = metric.help();
        let kind = metric.kind.as_str();
        assert!(
            page.contains(&format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")),
            "{name}: {page}"
        );
        // A standalone node has no peer links.
        if metric.labels.iter().any(|label| label.name == "peer") {
            continue;
        }
        let series = series(&page, &metric);
        assert!(!series.is_empty(), "{name} has no value: {page}");
        // SQLite has only one pool.
        for label in metric.labels.iter().filter(|label| label.name != "pool") {
            for value in label.values {
                let pair = format!("{}=\"{value}\"", label.name);
                assert!(series.iter().any(|line| line.contains(&pair)), "{name} lacks {pair}");
            }
        }
        if name.starts_with("hearth_process_") || name.starts_with("hearth_certificate_") {
            assert!(!series[0].ends_with(" 0"), "{series:?}");
        }
    }
}

fn series<'a>(page: &'a str, metric: &Declaration) -> Vec<&'a str> {
    let suffix = if metric.kind == Kind::Histogram { "_count" } else { "" };
    let name = format!("{}{suffix}", metric.name);
    page.lines()
        .filter(|line| line.split([' ', '{']).next() == Some(&name))
        .collect()
}

#[test]
fn condition_labels_cover_all_protocol_errors() {
    let values = |name| declarations().iter().find(|it| it.name == name).unwrap().labels[0].values;
    let stanza: Vec<_> = Condition::ALL.iter().map(|it| it.as_str()).collect();
    let stream: Vec<_> = StreamCondition::ALL.iter().map(|it| it.as_str()).collect();
    let sasl: Vec<_> = FailureCondition::ALL.iter().map(|it| it.as_str()).collect();
    assert_eq!(values("hearth_stanzas_refused_total"), stanza);
    assert_eq!(values("hearth_c2s_stream_errors_total"), stream);
    assert_eq!(values("hearth_auth_failures_total"), sasl);
}

#[test]
fn dashboard_alerts_and_manual_use_only_existing_metrics() {
    let all = declarations();
    for file in [
        "docker/grafana/hearth.json",
        "docker/prometheus/alerts.yml",
        "web/manual/src/monitoring.md",
    ] {
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(file)).unwrap();
        let words = text.split(|ch: char| !ch.is_ascii_alphanumeric() && ch != '_');
        let names: Vec<&str> = words
            .filter(|word| word.starts_with("hearth_") && *word != "hearth_")
            .collect();
        assert!(!names.is_empty(), "{file}");
        for name in names {
            let matches_name = |metric: &Declaration| match name.strip_prefix(metric.name) {
                Some(rest) if metric.kind == Kind::Histogram => ["", "_bucket", "_count", "_sum"].contains(&rest),
                rest => rest == Some(""),
            };
            assert!(all.iter().any(matches_name), "{file}: unknown metric {name}");
        }
    }
}

#[test]
fn metrics_page_matches_snapshot() {
    let mut page = format!(
        "{}\n\n# Metrics\n\nThis page lists the Prometheus metrics exported at `/metrics`. See \
         [Monitoring](../monitoring.md) for how to scrape them.\nValues are per node unless stated otherwise, and \
         counters reset to 0 on restart. The `condition` label holds an error\ncondition from RFC 6120.\n\n| Name \
         | Type | Labels | Description |\n|---|---|---|---|\n",
        snapshot::HEADER
    );
    for metric in declarations() {
        let labels: Vec<String> = metric.labels.iter().map(describe).collect();
        let name = metric.name;
        let kind = metric.kind.as_str();
        let help = metric.help();
        writeln!(page, "| `{name}` | {kind} | {} | {help} |", labels.join("; ")).unwrap();
    }
    snapshot::check("web/manual/src/reference/metrics.md", &page);
}

fn describe(label: &Label) -> String {
    // The page refers to RFC 6120 for the long lists of conditions.
    if label.values.is_empty() || label.name == "condition" {
        return format!("`{}`", label.name);
    }
    format!("`{}`: {}", label.name, label.values.join(", "))
}
