//! Maps log IDs to timestamps across clock corrections.
//!
//! IDs must keep increasing, but a clock that ran ahead is eventually set back. A [`Correction`] reconciles the two:
//! later IDs run ahead of the clock by a fixed offset, which is subtracted whenever an ID is read as a time. No stored ID
//! changes, so archive order and the IDs that clients hold for MAM paging (XEP-0313 §4.3) stay valid.
//!
//! All values are Unix time in microseconds. A *tick* is the uncorrected time in an ID.

use super::{HOUR, JUMP_MAX};

/// Records that IDs were found to be ahead of a trusted clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Correction {
    /// First tick that the offset applies to.
    pub(super) first_tick: i64,
    /// Amount to subtract from a tick to get its time.
    pub(super) offset: i64,
    /// Time of the correction.
    pub(super) at: i64,
    /// Whether the timestamps of earlier IDs are clamped to `at`.
    pub(super) redates: bool,
}

/// All corrections, ordered by tick. The first entry covers the IDs from before any correction.
#[derive(Debug, Clone)]
pub(super) struct Timeline(Vec<Correction>);

impl Timeline {
    pub(super) fn new(corrections: impl IntoIterator<Item = Correction>) -> Self {
        let mut all = vec![Correction {
            first_tick: i64::MIN,
            offset: 0,
            at: i64::MIN,
            redates: false,
        }];
        all.extend(corrections);
        all.sort_unstable();
        all.dedup_by_key(|correction| correction.first_tick);
        Self(all)
    }

    pub(super) fn corrections(&self) -> &[Correction] {
        &self.0[1..]
    }

    /// Returns the offset that applies to new IDs.
    pub(super) fn offset(&self) -> i64 {
        self.0.last().map_or(0, |correction| correction.offset)
    }

    /// Builds a correction under which IDs after `last_tick` are dated `now` or later.
    pub(super) fn correction(&self, last_tick: i64, now: i64) -> Correction {
        Correction {
            first_tick: last_tick + 1,
            // Rounding up to whole hours keeps IDs tied to the clock. If a failover loses this correction, its
            // replacement won't restart at `first_tick` and reissue the lost IDs.
            offset: ((last_tick - now) / HOUR + 1) * HOUR,
            at: now,
            // After a small backward step, either reading could be the wrong one, so keep existing timestamps.
            redates: self.time_of(last_tick) - now > JUMP_MAX,
        }
    }

    pub(super) fn time_of(&self, tick: i64) -> i64 {
        let next = self.0.partition_point(|correction| correction.first_tick <= tick);
        let current = self.0[next - 1];
        let written_at = tick.saturating_sub(current.offset).max(current.at);
        self.0[next..]
            .iter()
            .filter(|later| later.redates)
            .fold(written_at, |time, later| time.min(later.at))
    }

    /// Returns the first tick dated `time` or later.
    pub(super) fn first_tick_at(&self, time: i64) -> i64 {
        self.boundaries(time)
            .filter(|tick| self.time_of(*tick) >= time)
            .min()
            .unwrap_or(i64::MAX)
    }

    /// Returns one past the last tick dated before `time`.
    pub(super) fn end_tick_at(&self, time: i64) -> i64 {
        self.boundaries(time)
            .filter(|tick| self.time_of(tick.saturating_sub(1)) < time)
            .max()
            .unwrap_or(i64::MIN)
    }

    /// Yields every tick at which the timeline can cross `time`.
    fn boundaries(&self, time: i64) -> impl Iterator<Item = i64> {
        self.0
            .iter()
            .flat_map(move |correction| [correction.first_tick, time.saturating_add(correction.offset)])
    }
}
