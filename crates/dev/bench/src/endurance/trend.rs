//! Decides whether a series of samples has leveled off.
//!
//! The first half of a run is its warm-up, in which caches fill. Over the second half, the Theil–Sen estimator (the
//! median of the slopes between all pairs of samples) gives the trend. Unlike a least-squares fit or a comparison of
//! two samples, it is insensitive to spikes. It finds a steady leak even if the noise exceeds the tolerance.
//!
//! That estimator also ignores a single lasting jump, as when a leaking hash table doubles. The medians of the second
//! half's first and last quarters are therefore compared as well.

/// Minimum number of samples in a run, including the warm-up.
pub(super) const MIN_SAMPLES: usize = 20;

/// One sample of a series.
#[derive(Clone, Copy, Debug)]
pub(super) struct Point {
    pub(super) seconds: f64,
    pub(super) value: f64,
}

/// How much a series may grow in the second half of a run. The larger allowance applies.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    /// In the unit of the series.
    pub(super) absolute: f64,
    /// As a percentage of the series' level.
    pub(super) percent: f64,
}

/// The second half of a series.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trend {
    /// The median value.
    pub(super) level: f64,
    /// The rise of the trend line, or from the first quarter's median to the last one's if that is greater.
    pub(super) growth: f64,
}

impl Trend {
    /// Fits a trend to samples in chronological order. Returns `None` if the second half has fewer than two.
    pub(super) fn fit(series: &[Point]) -> Option<Self> {
        let window = &series[series.len() / 2..];
        let mut slopes = Vec::new();
        for (index, earlier) in window.iter().enumerate() {
            for later in &window[index + 1..] {
                slopes.push((later.value - earlier.value) / (later.seconds - earlier.seconds));
            }
        }

        let duration = window.last()?.seconds - window.first()?.seconds;
        let level = |points: &[Point]| median(points.iter().map(|point| point.value).collect());
        let quarter = window.len().div_ceil(4);
        let jump = level(&window[window.len() - quarter..])? - level(&window[..quarter])?;
        Some(Self {
            level: level(window)?,
            growth: jump.max(median(slopes)? * duration),
        })
    }

    pub(super) fn allowance(self, tolerance: Tolerance) -> f64 {
        tolerance.absolute.max(self.level * tolerance.percent / 100.0)
    }

    pub(super) fn has_leveled_off(self, tolerance: Tolerance) -> bool {
        self.growth <= self.allowance(tolerance)
    }
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOLERANCE: Tolerance = Tolerance {
        absolute: 2.0,
        percent: 5.0,
    };

    /// Judges an hour of samples, given the value at each minute.
    fn levels_off(value: impl Fn(f64) -> f64) -> bool {
        let minutes = (1..=120).map(|sample| f64::from(sample) / 2.0);
        let point = |minute| Point {
            seconds: minute * 60.0,
            value: value(minute),
        };
        let series: Vec<Point> = minutes.map(point).collect();
        Trend::fit(&series).expect("enough samples").has_leveled_off(TOLERANCE)
    }

    /// Swings by twice the tolerance in both directions, at a level of 100.
    fn noise(minute: f64) -> f64 {
        10.0 * (minute * 4.7).sin()
    }

    #[test]
    fn constant_and_shrinking_series_level_off() {
        assert!(levels_off(|_| 0.0));
        assert!(levels_off(|_| 100.0));
        assert!(levels_off(|minute| 100.0 - minute));
    }

    #[test]
    fn cache_that_fills_during_the_warm_up_levels_off() {
        assert!(levels_off(|minute| 4.0 * minute.min(25.0)));
        assert!(levels_off(|minute| 100.0 * (1.0 - (-minute / 8.0).exp())));
    }

    #[test]
    fn noise_spikes_and_periodic_cleanup_are_not_leaks() {
        assert!(levels_off(|minute| 100.0 + noise(minute)));
        assert!(levels_off(|minute| if minute > 58.0 { 500.0 } else { 100.0 }));
        assert!(levels_off(|minute| 100.0 + 4.0 * (minute % 5.0)));
    }

    #[test]
    fn steady_leak_is_found_even_below_the_noise() {
        assert!(!levels_off(|minute| 100.0 + 0.25 * minute));
        assert!(!levels_off(|minute| 100.0 + 0.25 * minute + noise(minute)));
        assert!(!levels_off(|minute| 100.0 + minute + 4.0 * (minute % 5.0)));
    }

    #[test]
    fn leak_that_grows_in_steps_or_starts_late_is_found() {
        assert!(!levels_off(|minute| 100.0 + 5.0 * (minute / 10.0).floor()));
        assert!(!levels_off(|minute| 100.0 + (minute - 40.0).max(0.0)));
    }

    #[test]
    fn single_lasting_jump_is_found() {
        for start in [35.0, 45.0, 55.0] {
            let value = |minute| if minute > start { 400.0 } else { 100.0 };
            assert!(!levels_off(value), "at minute {start}");
        }
    }

    #[test]
    fn small_series_may_grow_by_the_absolute_tolerance() {
        assert!(levels_off(|minute| minute / 20.0));
        assert!(!levels_off(|minute| minute / 10.0));
    }

    #[test]
    fn short_series_has_no_trend() {
        let point = |seconds| Point { seconds, value: 1.0 };
        assert!(Trend::fit(&[]).is_none());
        assert!(Trend::fit(&[point(1.0), point(2.0)]).is_none());
    }
}
