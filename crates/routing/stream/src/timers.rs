//! Timeouts and inbound rate limiting for a stream, multiplexed onto a single Tokio timer.
//!
//! "Peer" here means the other end of the stream: a client, a remote server or a component.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use base::limits::RateLimit;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::Connection;

/// Delay before requesting an ack for a small batch of stanzas.
///
/// Every request wakes the client's radio and costs us a read and a write. Waiting is safe, because a resuming client
/// reports what it has received.
const ACK_REQUEST_DELAY: Duration = Duration::from_secs(10);

/// Maximum refund that a peer can save up, which adds to its burst allowance.
const MAX_CREDIT_BYTES: usize = 256 * 1024;

/// The timeouts that `StreamTimers` enforces.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// Idle time after which the peer is pinged.
    pub idle: Duration,
    /// Time allowed for a response to the ping.
    pub ping: Duration,
    /// Time for which a write may stay blocked.
    pub write: Duration,
    /// Time allowed for the peer to complete a partially sent element.
    pub element: Duration,
    /// Time for which the peer may make no progress while its inbox (the queue of stanzas waiting to be sent to it) is
    /// overflowing.
    pub overflow: Duration,
}

/// An expired stream timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimerEvent {
    /// The peer has been idle and should be pinged.
    Idle,
    /// The peer did not respond to the ping.
    PingTimeout,
    /// The peer has stopped reading.
    WriteTimeout,
    /// The peer has stalled for too long while its inbox is overflowing.
    OverflowTimeout,
    /// The peer did not complete an element in time.
    ElementTimeout,
    /// There are unacked stanzas, and an ack should now be requested.
    AckRequestDue,
    /// A throttling pause has ended, so reading may resume.
    MayRead,
}

/// Tracks one stream's deadlines and inbound rate limit.
pub struct StreamTimers {
    timeouts: Timeouts,
    rate: RateLimit,
    /// Refunded bytes, which are deducted from the next reads.
    credit: usize,
    pinged_at: Option<Instant>,
    write_blocked_since: Option<Instant>,
    overflowing_since: Option<Instant>,
    paused_until: Option<Instant>,
    element_since: Option<Instant>,
    unacked_since: Option<Instant>,
    timer: Pin<Box<Sleep>>,
}

impl StreamTimers {
    /// Starts a stream's timers. If the inbound limiter `rate` is already exhausted, reading starts out paused.
    #[must_use]
    pub fn new(timeouts: Timeouts, rate: RateLimit) -> Self {
        let now = Instant::now();
        let pause = rate.wait(now.into_std());
        Self {
            timeouts,
            rate,
            credit: 0,
            pinged_at: None,
            write_blocked_since: None,
            overflowing_since: None,
            paused_until: (!pause.is_zero()).then(|| now + pause),
            element_since: None,
            unacked_since: None,
            timer: Box::pin(sleep_until(now + timeouts.idle)),
        }
    }

    /// Returns `false` while reading is paused.
    #[must_use]
    pub fn may_read(&self) -> bool {
        self.paused_until.is_none()
    }

    /// Returns the rate limiter's current state, so that it can carry over to the peer's next connection.
    #[must_use]
    pub fn rate(&self) -> RateLimit {
        self.rate
    }

    /// Charges the latest read to the rate limit and returns its size in bytes.
    pub fn record_read(&mut self, connection: &mut dyn Connection) -> usize {
        self.pinged_at = None;
        let now = connection.last_read();
        let bytes = connection.take_bytes_read();
        let credited = bytes.min(self.credit);
        self.credit -= credited;
        self.spend(now, bytes - credited);
        if connection.is_mid_element() {
            self.element_since.get_or_insert(now);
        } else {
            self.element_since = None;
        }
        bytes
    }

    /// Restarts the element timeout after a complete frame. On a busy stream every read may end mid-element, and each
    /// element is entitled to the full timeout.
    pub fn record_frame(&mut self, connection: &dyn Connection) {
        self.element_since = self.element_since.map(|since| since.max(connection.last_read()));
    }

    /// Charges the rate limit for processing work caused by the peer, expressed as an equivalent number of bytes.
    pub fn record_work(&mut self, bytes: usize) {
        if bytes > 0 {
            self.spend(Instant::now(), bytes);
        }
    }

    /// Refunds bytes that were charged to the rate limit but belong to another budget.
    pub fn refund(&mut self, bytes: usize) {
        self.credit = (self.credit + bytes).min(MAX_CREDIT_BYTES);
    }

    /// Restarts the timeouts that only input can clear. Call this while backpressure keeps this end from reading.
    pub fn defer_read_timeouts(&mut self) {
        for since in [&mut self.pinged_at, &mut self.element_since].into_iter().flatten() {
            *since = Instant::now();
        }
    }

    /// Pauses reading for at least `pause`.
    pub fn pause_reading(&mut self, pause: Duration) {
        if !pause.is_zero() {
            let until = Instant::now() + pause;
            // Exclude the pause from the element timeout, since the peer cannot make progress during it.
            self.element_since = self.element_since.map(|since| (since + pause).min(until));
            self.paused_until = Some(self.paused_until.map_or(until, |other| other.max(until)));
        }
    }

    fn spend(&mut self, now: Instant, bytes: usize) {
        let pause = self.rate.spend(now.into_std(), bytes);
        if !pause.is_zero() {
            self.paused_until = Some(now + pause);
        }
    }

    /// Restarts the running timeouts after a period in which this end neither read nor wrote.
    pub fn restart_timeouts(&mut self) {
        let now = Instant::now();
        let running = [
            &mut self.pinged_at,
            &mut self.write_blocked_since,
            &mut self.overflowing_since,
            &mut self.element_since,
        ];
        for since in running.into_iter().flatten() {
            *since = now;
        }
    }

    /// Clears the write timeout after the output has been flushed.
    pub fn record_flushed(&mut self) {
        self.write_blocked_since = None;
    }

    /// Starts the write timeout, unless it is already running.
    pub fn record_write_blocked(&mut self) {
        self.write_blocked_since.get_or_insert_with(Instant::now);
    }

    /// Starts or clears the overflow timeout, depending on whether the peer is stalled with an overflowing inbox.
    pub fn record_overflow(&mut self, is_overflowing: bool) {
        if is_overflowing {
            self.overflowing_since.get_or_insert_with(Instant::now);
        } else {
            self.overflowing_since = None;
        }
    }

    /// Polls for the next timer event. Set `needs_ack_request` if there are unacked stanzas and no `<r/>` is
    /// outstanding.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        connection: &dyn Connection,
        needs_ack_request: bool,
    ) -> Poll<TimerEvent> {
        if needs_ack_request {
            self.unacked_since.get_or_insert_with(Instant::now);
        } else {
            self.unacked_since = None;
        }
        loop {
            let (deadline, event) = self.next_deadline(connection);
            // Resetting a timer costs more than a spurious wakeup, so reset it eagerly only if the deadline moved
            // earlier.
            if deadline < self.timer.deadline() {
                self.timer.as_mut().reset(deadline);
            }
            if self.timer.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            if Instant::now() < deadline {
                self.timer.as_mut().reset(deadline);
                continue;
            }
            self.record_event(event);
            return Poll::Ready(event);
        }
    }

    fn next_deadline(&self, connection: &dyn Connection) -> (Instant, TimerEvent) {
        let timeouts = &self.timeouts;
        let liveness = match self.pinged_at {
            Some(pinged) => (pinged + timeouts.ping, TimerEvent::PingTimeout),
            None => (connection.last_read() + timeouts.idle, TimerEvent::Idle),
        };
        let after = |since: Option<Instant>, delay, event| since.map(|since| (since + delay, event));
        [
            after(self.paused_until, Duration::ZERO, TimerEvent::MayRead),
            after(self.write_blocked_since, timeouts.write, TimerEvent::WriteTimeout),
            after(self.overflowing_since, timeouts.overflow, TimerEvent::OverflowTimeout),
            after(self.element_since, timeouts.element, TimerEvent::ElementTimeout),
            after(self.unacked_since, ACK_REQUEST_DELAY, TimerEvent::AckRequestDue),
        ]
        .into_iter()
        .flatten()
        .fold(liveness, |first, other| if other.0 < first.0 { other } else { first })
    }

    fn record_event(&mut self, event: TimerEvent) {
        match event {
            TimerEvent::Idle => self.pinged_at = Some(Instant::now()),
            TimerEvent::MayRead => self.paused_until = None,
            TimerEvent::AckRequestDue => self.unacked_since = None,
            TimerEvent::PingTimeout
            | TimerEvent::WriteTimeout
            | TimerEvent::OverflowTimeout
            | TimerEvent::ElementTimeout => {}
        }
    }
}
