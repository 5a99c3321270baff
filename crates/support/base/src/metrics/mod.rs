//! Prometheus metrics.
//!
//! Each metric is declared once, with its help text, and can only be recorded through that declaration. The manual's
//! metrics reference is generated from the declarations.
//!
//! - `counted`: metrics updated as events occur
//! - `measured`: metrics sampled at scrape time
//! - `metric`: metric types and the declaration macro
//! - `exporter`: the Prometheus text format

mod counted;
mod exporter;
mod measured;
mod metric;

pub use counted::*;
pub use exporter::{Exporter, ExporterError, Scrape};
pub use measured::*;
pub use metric::{
    Counter, CounterSeries, Declaration, Gauge, GaugeSeries, Histogram, Kind, Label, LabelledCounter, LabelledGauge,
    Number, SampledMetric,
};

/// Returns all metric declarations, sorted by name.
#[must_use]
pub fn declarations() -> Vec<Declaration> {
    let mut all = [COUNTED, MEASURED].concat();
    all.sort_by_key(|declaration| declaration.name);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_prometheus_conventions() {
        let all = declarations();
        for Declaration { name, kind, .. } in &all {
            assert!(name.starts_with("hearth_"), "{name}");
            assert_eq!(name.ends_with("_total"), *kind == Kind::Counter, "{name}");
            assert!(*kind != Kind::Histogram || name.ends_with("_seconds"), "{name}");
        }
        for pair in all.windows(2) {
            assert_ne!(pair[0].name, pair[1].name);
        }
    }
}
