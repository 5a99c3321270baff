//! A log-linear latency histogram with a relative error of at most 3%.

use std::time::Duration;

/// Buckets per power of two.
const STEPS: usize = 32;
const STEP_BITS: u32 = STEPS.ilog2();

/// A distribution of latency samples.
#[derive(Clone, Debug)]
pub struct Histogram {
    counts: Vec<u64>,
    total: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self {
            counts: vec![0; bucket(u64::MAX) + 1],
            total: 0,
        }
    }
}

impl Histogram {
    /// Records a sample given in nanoseconds.
    pub fn record(&mut self, nanos: u64) {
        self.counts[bucket(nanos)] += 1;
        self.total += 1;
    }

    /// Records a sample given as a `Duration`.
    pub fn record_time(&mut self, time: Duration) {
        self.record(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Adds all samples from `other`.
    pub fn merge(&mut self, other: &Self) {
        for (count, other_count) in self.counts.iter_mut().zip(&other.counts) {
            *count += other_count;
        }
        self.total += other.total;
    }

    /// Discards all samples.
    pub fn clear(&mut self) {
        self.counts.fill(0);
        self.total = 0;
    }

    /// Returns the number of samples.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns the latency in microseconds at quantile `per_mille` (990 for p99), or `None` if there are no samples.
    #[must_use]
    pub fn micros_at(&self, per_mille: u64) -> Option<f64> {
        if self.total == 0 {
            return None;
        }
        let rank = (self.total * per_mille).div_ceil(1000).max(1);
        let mut seen = 0;
        let found = self.counts.iter().position(|count| {
            seen += count;
            seen >= rank
        });
        found.map(|bucket| midpoint(bucket) / 1000.0)
    }

    /// Like [`Histogram::micros_at`], but in milliseconds.
    #[must_use]
    pub fn millis_at(&self, per_mille: u64) -> Option<f64> {
        self.micros_at(per_mille).map(|micros| micros / 1000.0)
    }
}

fn bucket(nanos: u64) -> usize {
    let small = 2 * STEPS as u64;
    if nanos < small {
        return usize::try_from(nanos).expect("value is below 64");
    }
    let shift = nanos.ilog2() - STEP_BITS;
    let step = usize::try_from(nanos >> shift).expect("step is below 64");
    shift as usize * STEPS + step
}

#[expect(clippy::cast_precision_loss, reason = "the loss is smaller than the bucket width")]
fn midpoint(bucket: usize) -> f64 {
    if bucket < 2 * STEPS {
        return bucket as f64;
    }
    let shift = bucket / STEPS - 1;
    let step = bucket - shift * STEPS;
    (step as f64 + 0.5) * 2_f64.powi(i32::try_from(shift).expect("shift is below 64"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_midpoint_is_within_three_percent() {
        let mut nanos = 1_u64;
        let mut last = 0;
        while nanos < 1 << 60 {
            let actual = midpoint(bucket(nanos));
            #[expect(clippy::cast_precision_loss, reason = "the test tolerates a 3% error")]
            let error = (actual - nanos as f64).abs() / nanos as f64;
            assert!(error < 0.03, "{nanos} became {actual}");
            assert!(bucket(nanos) >= last, "bucket index must be monotonic");
            last = bucket(nanos);
            nanos += nanos / 7 + 1;
        }
    }

    #[test]
    fn percentiles_match_uniform_distribution() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.micros_at(500), None);
        for micros in 1..=1000 {
            histogram.record(micros * 1000);
        }
        for (per_mille, expected) in [(500, 500.0), (990, 990.0), (999, 999.0), (1000, 1000.0)] {
            let actual = histogram.micros_at(per_mille).expect("histogram is not empty");
            assert!((actual / expected - 1.0_f64).abs() < 0.03, "{per_mille}: {actual}");
        }
    }
}
