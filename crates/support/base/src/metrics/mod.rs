//! All metrics of the server. Each is declared once, with its help text, and can be recorded only through that
//! declaration. The reference in the manual is generated from the declarations.
//!
//! | to find | look in |
//! |---|---|
//! | metrics that the code records when something happens | `counted` |
//! | metrics that are read when Prometheus asks for them | `measured` |
//! | types of both | `metric` |
//! | Prometheus' text format | `exporter` |

mod counted;
mod exporter;
mod measured;
mod metric;

pub use counted::*;
pub use exporter::{Exporter, ExporterError, Scrape};
pub use measured::*;
pub use metric::{
    Counter, CounterSeries, Declaration, Gauge, GaugeSeries, Histogram, Kind, Label, LabelledCounter, LabelledGauge,
    Measured, Number,
};

/// Declarations of all metrics, sorted by name.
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
    fn names_follow_the_conventions_of_prometheus() {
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
