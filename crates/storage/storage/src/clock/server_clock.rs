//! This node's view of the current time, and whether that time is trusted for age-based deletion. Performs no I/O.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::{Stream, stream};
use jiff::{SignedDuration, Timestamp};
use tokio::sync::watch;

use super::timeline::Timeline;
use super::{Clock, MAX_JUMP, MAX_SKEW, earlier, time};
use crate::LogId;

/// The system clock, cross-checked by [`ClockChecks`](super::ClockChecks).
///
/// Between checks it follows the monotonic clock, so a jump has no effect until it has been assessed.
pub struct ServerClock {
    pub(super) system: Arc<dyn Clock>,
    pub(super) timeline: ArcSwap<Timeline>,
    assessment: ArcSwap<Assessment>,
    /// Signaled when the clock becomes trusted again, which lets age-based deletion resume.
    trust_restored: watch::Sender<()>,
}

/// Result of the last clock check. Age-based deletion is paused in every state but `Trusted`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockStatus {
    /// All clocks agree.
    Trusted,
    /// The system clock is ahead of the database's by this much (behind, if negative).
    Skewed(SignedDuration),
    /// The clock is ahead of the last trusted time by this much (behind, if negative).
    Jumped(SignedDuration),
}

/// Permission to delete data older than a given time. Every age-based deletion must obtain one from
/// [`ServerClock::cutoff`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cutoff(Timestamp);

/// The result of a clock check, with the clock readings at that instant in microseconds.
#[derive(Clone, Copy)]
pub(super) struct Assessment {
    pub(super) status: ClockStatus,
    pub(super) monotonic: i64,
    /// The time used to stamp new data.
    pub(super) now: i64,
    /// The last trusted time, advanced by the monotonic clock.
    pub(super) expected: i64,
}

impl ServerClock {
    /// Creates a clock that trusts `system` until the first check.
    #[must_use]
    pub fn new(system: Arc<dyn Clock>) -> Self {
        let now = system.now().as_microsecond();
        Self {
            assessment: ArcSwap::from_pointee(Assessment {
                status: ClockStatus::Trusted,
                monotonic: system.monotonic_micros().unwrap_or(0),
                now,
                expected: now,
            }),
            timeline: ArcSwap::from_pointee(Timeline::new([])),
            trust_restored: watch::Sender::new(()),
            system,
        }
    }

    /// Returns the time with which to stamp new data.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        time(self.current().now)
    }

    /// Returns the cutoff for data older than `age`. The cutoff matches nothing while the clock is untrusted.
    #[must_use]
    pub fn cutoff(&self, age: Duration) -> Cutoff {
        let current = self.current();
        match current.status {
            ClockStatus::Trusted => Cutoff(earlier(time(current.now), age)),
            ClockStatus::Skewed(_) | ClockStatus::Jumped(_) => Cutoff(Timestamp::MIN),
        }
    }

    /// Returns the cutoff for data that carries its own expiry time.
    pub(crate) fn expiry_cutoff(&self) -> Cutoff {
        self.cutoff(Duration::ZERO)
    }

    /// Returns the time against which to check whether stored content has expired when reading it.
    ///
    /// This ignores a forward jump that no administrator has confirmed. Deletion is paused after such a jump, and the
    /// content should stay visible as well. Credential expiry must use [`Clock::now`] instead.
    #[must_use]
    pub fn content_time(&self) -> Timestamp {
        let current = self.current();
        if current.now - current.expected > MAX_JUMP {
            time(current.expected)
        } else {
            time(current.now)
        }
    }

    /// Returns the result of the last check.
    #[must_use]
    pub fn status(&self) -> ClockStatus {
        self.assessment.load().status
    }

    /// Returns a stream that yields an item whenever the clock becomes trusted again.
    pub fn trust_restored_events(&self) -> impl Stream<Item = ()> + Send + use<> {
        stream::unfold(self.trust_restored.subscribe(), |mut receiver| async move {
            receiver.changed().await.ok()?;
            Some(((), receiver))
        })
    }

    /// Returns the raw, unchecked system time.
    #[must_use]
    pub fn system_time(&self) -> Timestamp {
        self.system.now()
    }

    /// Converts a recent reading of the system clock to this clock.
    #[must_use]
    pub fn adjust(&self, reading: Timestamp) -> Timestamp {
        match self.status() {
            ClockStatus::Trusted => reading,
            ClockStatus::Skewed(_) | ClockStatus::Jumped(_) => reading + self.now().duration_since(self.system.now()),
        }
    }

    /// Returns the time at which `id` was assigned.
    #[must_use]
    pub fn id_to_time(&self, id: LogId) -> Timestamp {
        time(self.timeline.load().tick_to_time(id.tick()))
    }

    /// Returns the inclusive lower bound of IDs dated `time` or later.
    #[must_use]
    pub fn first_id_at(&self, time: Timestamp) -> LogId {
        LogId::first_at_tick(self.timeline.load().first_tick_at(time.as_microsecond()))
    }

    /// Returns the exclusive upper bound of IDs dated before `time`. Differs from [`Self::first_id_at`] if the clock
    /// was set back and therefore passed `time` twice.
    #[must_use]
    pub fn end_id_at(&self, time: Timestamp) -> LogId {
        LogId::first_at_tick(self.timeline.load().end_tick_at(time.as_microsecond()))
    }

    /// Adjusts the ID of an imported message so that it maps back to the message's original time.
    ///
    /// Importers derive IDs from timestamps with [`LogId::first_at`], which is unaware of the offsets that this
    /// database applies to IDs after its clock has been set back (see `timeline`).
    #[must_use]
    pub fn backdated_id(&self, id: LogId) -> LogId {
        let first = self.first_id_at(id.timestamp());
        LogId::from_raw(first.raw() | i64::from(id.node()))
    }

    /// Returns the last assessment, extrapolated to the present.
    pub(super) fn current(&self) -> Assessment {
        let last = **self.assessment.load();
        let system = self.system.now().as_microsecond();
        let Some(monotonic) = self.system.monotonic_micros() else {
            return Assessment {
                now: system,
                expected: system,
                ..last
            };
        };

        // Checks run every few seconds, so a longer interval means that the monotonic clock has jumped too.
        let elapsed = match monotonic - last.monotonic {
            elapsed @ 0..=MAX_JUMP => elapsed,
            _ => 0,
        };
        let predicted = last.now + elapsed;
        Assessment {
            status: last.status,
            monotonic,
            now: if (system - predicted).abs() <= MAX_SKEW {
                system
            } else {
                predicted
            },
            expected: last.expected + elapsed,
        }
    }

    pub(super) fn publish(&self, assessment: Assessment) {
        let previous = self.assessment.swap(Arc::new(assessment));
        if previous.status != ClockStatus::Trusted && assessment.status == ClockStatus::Trusted {
            self.trust_restored.send_replace(());
        }
    }
}

impl Clock for ServerClock {
    fn now(&self) -> Timestamp {
        time(self.current().now)
    }

    fn monotonic_micros(&self) -> Option<i64> {
        self.system.monotonic_micros()
    }
}

impl fmt::Debug for ServerClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ServerClock").field(&self.status()).finish()
    }
}

impl Cutoff {
    /// Matches data of any age, and so depends on no clock.
    pub const EVERYTHING: Self = Self(Timestamp::MAX);

    /// A cutoff that bypasses the clock checks.
    #[doc(hidden)]
    #[must_use]
    pub fn for_test(time: Timestamp) -> Self {
        Self(time)
    }

    /// Returns the time before which data may be deleted.
    #[must_use]
    pub fn time(self) -> Timestamp {
        self.0
    }
}
