//! Maps log IDs to timestamps across clock corrections.
//!
//! A log ID embeds the time at which it was assigned, and IDs must keep increasing. When a clock that ran ahead is set
//! back, new IDs therefore cannot follow it. Instead they stay ahead of the clock by a fixed offset, which is recorded
//! as a [`Correction`] and subtracted whenever an ID is converted to a time. No stored ID changes, so archive order and
//! the IDs that clients hold for MAM paging (XEP-0313 §4.3) stay valid.
//!
//! All values are Unix time in microseconds. A *tick* is the uncorrected time in an ID.

use super::{HOUR, MAX_JUMP};

/// Records that IDs were found to be ahead of a trusted clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Correction {
    /// First tick that the offset applies to.
    pub(super) first_tick: i64,
    /// Amount to subtract from a tick to get its time.
    pub(super) offset: i64,
    /// Time of the correction.
    pub(super) at: i64,
    /// Whether earlier IDs that are dated after `at` are reported as dated `at` instead.
    pub(super) clamps_earlier_ids: bool,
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
            clamps_earlier_ids: false,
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
            // Round the offset up to whole hours, so that ticks still depend on the clock. With an exact offset, a
            // correction that is recreated after being lost in a database failover would start again at `first_tick`
            // and reissue IDs that were already used.
            offset: ((last_tick - now) / HOUR + 1) * HOUR,
            at: now,
            // If the clock was set back only a little, we cannot tell whether the old or the new time is the wrong one,
            // so existing IDs keep their timestamps.
            clamps_earlier_ids: self.tick_to_time(last_tick) - now > MAX_JUMP,
        }
    }

    /// Returns the corrected time for `tick`.
    pub(super) fn tick_to_time(&self, tick: i64) -> i64 {
        let next = self.0.partition_point(|correction| correction.first_tick <= tick);
        let current = self.0[next - 1];
        let written_at = tick.saturating_sub(current.offset).max(current.at);
        self.0[next..]
            .iter()
            .filter(|later| later.clamps_earlier_ids)
            .fold(written_at, |time, later| time.min(later.at))
    }

    /// Returns the first tick dated `time` or later.
    pub(super) fn first_tick_at(&self, time: i64) -> i64 {
        self.boundaries(time)
            .filter(|tick| self.tick_to_time(*tick) >= time)
            .min()
            .unwrap_or(i64::MAX)
    }

    /// Returns one past the last tick dated before `time`.
    pub(super) fn end_tick_at(&self, time: i64) -> i64 {
        self.boundaries(time)
            .filter(|tick| self.tick_to_time(tick.saturating_sub(1)) < time)
            .max()
            .unwrap_or(i64::MIN)
    }

    /// Yields every tick at which the corrected time may cross `time`. For each correction, these are its first tick
    /// and the tick that its offset maps to `time`.
    fn boundaries(&self, time: i64) -> impl Iterator<Item = i64> {
        self.0
            .iter()
            .flat_map(move |correction| [correction.first_tick, time.saturating_add(correction.offset)])
    }
}
