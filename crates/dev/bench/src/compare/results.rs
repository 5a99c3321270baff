//! Collects benchmark reports and aggregates them across rounds.
//!
//! Each report is identified by three indices: the *trial* (workload), the *candidate* (server) and the *round*
//! (repetition).

use super::measure::Metric;
use crate::report::{DeliveryCounts, Report};
use crate::scenario::idle;
use std::collections::BTreeMap;

/// All reports and failures from a benchmark run.
#[derive(Debug, Default)]
pub(crate) struct Results {
    /// Keyed by `(trial, candidate, round)`.
    reports: BTreeMap<(usize, usize, usize), Report>,
    /// `(trial, candidate, message)` for each failure.
    pub(crate) failures: Vec<(usize, usize, String)>,
}

impl Results {
    /// Records the outcome of one round. `Ok(None)` means that the trial was skipped.
    pub(crate) fn add(&mut self, trial: usize, candidate: usize, round: usize, report: anyhow::Result<Option<Report>>) {
        match report {
            Ok(Some(report)) => {
                if let Some(failure) = &report.first_failure {
                    let message = format!("{} sessions: {failure}", report.failed_sessions);
                    self.failures.push((trial, candidate, message));
                }
                self.reports.insert((trial, candidate, round), report);
            }
            Ok(None) => {}
            Err(error) => self.failures.push((trial, candidate, format!("{error:#}"))),
        }
    }

    /// Yields `(round, report)` for each round of a trial.
    fn rounds(&self, trial: usize, candidate: usize) -> impl Iterator<Item = (usize, &Report)> {
        self.reports
            .range((trial, candidate, 0)..=(trial, candidate, usize::MAX))
            .map(|((_, _, round), report)| (*round, report))
    }

    /// Yields `(round, value)` for each round in which the metric is available.
    fn values(&self, trial: usize, candidate: usize, metric: Metric) -> impl Iterator<Item = (usize, f64)> {
        self.rounds(trial, candidate).filter_map(move |(round, report)| {
            let report_for_trial = |trial: usize| self.reports.get(&(trial, candidate, round));
            let previous = trial.checked_sub(1).and_then(report_for_trial);
            let idle = (0..trial)
                .filter_map(report_for_trial)
                .rfind(|earlier| earlier.scenario == idle::NAME);
            Some((round, metric.extract(report, previous, idle)?))
        })
    }

    /// Returns a metric's median across all rounds.
    pub(crate) fn value(&self, trial: usize, candidate: usize, metric: Metric) -> Option<f64> {
        median(self.values(trial, candidate, metric).map(|(_, value)| value))
    }

    /// Returns the median of the per-round ratios to the baseline (candidate 0).
    pub(crate) fn ratio(&self, trial: usize, candidate: usize, metric: Metric) -> Option<f64> {
        let baseline: BTreeMap<usize, f64> = self.values(trial, 0, metric).collect();
        let values = self.values(trial, candidate, metric);
        median(values.filter_map(|(round, value)| Some(value / baseline.get(&round)?)))
    }

    /// Returns the median across all rounds of a value computed by `extract`.
    pub(crate) fn median_by(
        &self,
        trial: usize,
        candidate: usize,
        extract: impl Fn(&Report) -> Option<f64>,
    ) -> Option<f64> {
        median(self.rounds(trial, candidate).filter_map(|(_, report)| extract(report)))
    }

    /// Returns the delivery counts summed over all rounds.
    pub(crate) fn deliveries(&self, trial: usize, candidate: usize) -> Option<DeliveryCounts> {
        let mut deliveries = self
            .rounds(trial, candidate)
            .filter_map(|(_, report)| report.deliveries);
        let first = deliveries.next()?;
        Some(std::iter::once(first).chain(deliveries).sum())
    }
}

fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    if values.len().is_multiple_of(2) {
        let lower = values.get(middle.checked_sub(1)?)?;
        return Some(f64::midpoint(*lower, values[middle]));
    }
    values.get(middle).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn report(micros: u64) -> anyhow::Result<Option<Report>> {
        Ok(Some(Report {
            count: 1,
            cpu: Some(Duration::from_micros(micros)),
            ..Report::default()
        }))
    }

    #[test]
    fn median_handles_empty_odd_and_even_input() {
        for (values, expected) in [
            (vec![], None),
            (vec![3.0], Some(3.0)),
            (vec![3.0, 1.0], Some(2.0)),
            (vec![9.0, 1.0, 2.0], Some(2.0)),
        ] {
            assert_eq!(median(values.into_iter()), expected);
        }
    }

    #[test]
    fn ratios_are_computed_per_round() {
        let mut results = Results::default();
        // The machine runs at half speed for both candidates in the second round.
        for (round, slowdown) in [(0, 1), (1, 2), (2, 1)] {
            results.add(0, 0, round, report(10 * slowdown));
            results.add(0, 1, round, report(20 * slowdown));
        }
        assert_eq!(results.value(0, 1, Metric::Cpu), Some(20.0));
        assert_eq!(results.ratio(0, 1, Metric::Cpu), Some(2.0));
        assert_eq!(results.ratio(0, 2, Metric::Cpu), None);
    }

    #[test]
    fn only_idle_trial_is_subtracted_as_idle_usage() {
        let mut results = Results::default();
        let trials = [("chat", 20), ("chat", 25), ("idle", 10), ("chat", 30), ("chat", 50)];
        for (trial, (scenario, seconds)) in trials.into_iter().enumerate() {
            let report = Report {
                scenario: scenario.to_owned(),
                count: 1_000_000,
                elapsed: Duration::from_secs(1),
                cpu: Some(Duration::from_secs(seconds)),
                ..Report::default()
            };
            results.add(trial, 0, 0, Ok(Some(report)));
        }
        let values = [1, 3, 4].map(|trial| results.value(trial, 0, Metric::CpuWithoutIdle));
        assert_eq!(values, [None, Some(20.0), Some(40.0)]);
    }

    #[test]
    fn growth_is_relative_to_previous_trial() {
        let mut results = Results::default();
        results.add(0, 0, 0, report(10));
        results.add(1, 0, 0, report(15));
        assert_eq!(results.value(1, 0, Metric::CpuGrowth), Some(1.5));
    }
}
