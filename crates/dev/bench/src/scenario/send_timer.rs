//! Paces messages at a fixed rate, with finer resolution than epoll's millisecond timeout.

use std::time::{Duration, Instant};

use crate::wire::EventLoop;

/// Shortest timer interval. Messages that are due within one interval are sent together.
const MIN_INTERVAL: Duration = Duration::from_micros(100);

/// An open-loop pacer that spaces messages evenly, regardless of how fast the server responds.
#[derive(Debug)]
pub(super) struct SendTimer {
    ticker: Ticker,
    started: Instant,
    per_second: u32,
    sent: u64,
}

impl SendTimer {
    /// Starts the timer, which wakes the event loop.
    pub(super) fn start(event_loop: &mut EventLoop, per_second: u32) -> anyhow::Result<Self> {
        let interval = (Duration::from_secs(1) / per_second).max(MIN_INTERVAL);
        Ok(Self {
            ticker: Ticker::start(event_loop, interval)?,
            started: Instant::now(),
            per_second,
            sent: 0,
        })
    }

    /// Returns the number of messages that have become due since the last call.
    pub(super) fn take_due(&mut self) -> u64 {
        self.ticker.rearm();
        let nanos = self.started.elapsed().as_nanos() * u128::from(self.per_second);
        let due = u64::try_from(nanos / 1_000_000_000).unwrap_or(u64::MAX);
        let newly_due = due.saturating_sub(self.sent);
        self.sent += newly_due;
        newly_due
    }
}

/// Wakes the event loop periodically.
#[cfg(target_os = "linux")]
#[derive(Debug)]
struct Ticker(nix::sys::timerfd::TimerFd);

#[cfg(target_os = "linux")]
impl Ticker {
    fn start(event_loop: &mut EventLoop, interval: Duration) -> anyhow::Result<Self> {
        use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
        use std::os::fd::{AsFd, AsRawFd};

        let timer = TimerFd::new(
            ClockId::CLOCK_MONOTONIC,
            TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC,
        )?;
        timer.set(Expiration::Interval(interval.into()), TimerSetTimeFlags::empty())?;
        event_loop.watch(&mut mio::unix::SourceFd(&timer.as_fd().as_raw_fd()), 1)?;
        Ok(Self(timer))
    }

    fn rearm(&self) {
        // An error only means that the timer has not fired.
        let _ = self.0.wait();
    }
}

/// Cannot be constructed: there is no `timerfd` on this platform.
#[cfg(not(target_os = "linux"))]
#[derive(Debug)]
enum Ticker {}

#[cfg(not(target_os = "linux"))]
impl Ticker {
    fn start(_event_loop: &mut EventLoop, _interval: Duration) -> anyhow::Result<Self> {
        anyhow::bail!("fixed-rate sending requires Linux")
    }

    fn rearm(&self) {
        match *self {}
    }
}
