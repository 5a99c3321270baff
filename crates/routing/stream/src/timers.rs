//! Timeouts and the byte rate of one open stream. All of them share one tokio timer.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use base::limits::RateLimit;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::Connection;

/// Delay before an acknowledgement of a few stanzas is requested. Each request costs the client's radio, and this
/// server a read and a write. Nothing is lost by waiting: a resumed stream says what it has received.
const ACK_REQUEST_DELAY: Duration = Duration::from_secs(10);

/// Timeouts of a stream.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// Silence before the peer is pinged.
    pub idle: Duration,
    /// Silence after the ping.
    pub ping: Duration,
    /// Time for the socket to accept output.
    pub write: Duration,
    /// Time for the peer to complete an element.
    pub element: Duration,
    /// Time during which the peer accepts nothing while its inbox is overflowing.
    pub overflow: Duration,
}

/// Event of a stream's timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimerEvent {
    /// The peer was silent for long. Ping it.
    Idle,
    /// The peer did not answer the ping.
    PingTimeout,
    /// The peer does not read.
    WriteTimeout,
    /// The peer accepts nothing while its inbox is overflowing.
    OverflowTimeout,
    /// The peer does not complete an element.
    ElementTimeout,
    /// Sent stanzas are not acknowledged. Request an acknowledgement.
    AckRequestDue,
    /// Reading may continue.
    MayRead,
}

/// Timeouts and byte rate of one stream.
pub struct StreamTimers {
    timeouts: Timeouts,
    rate: RateLimit,
    pinged_at: Option<Instant>,
    write_blocked_since: Option<Instant>,
    overflowing_since: Option<Instant>,
    paused_until: Option<Instant>,
    element_since: Option<Instant>,
    unacked_since: Option<Instant>,
    timer: Pin<Box<Sleep>>,
}

impl StreamTimers {
    /// Starts the timers of a stream. `rate` limits what the peer may send. If it has a delay, reading begins after
    /// that.
    #[must_use]
    pub fn new(timeouts: Timeouts, rate: RateLimit) -> Self {
        let now = Instant::now();
        let pause = rate.wait(now.into_std());
        Self {
            timeouts,
            rate,
            pinged_at: None,
            write_blocked_since: None,
            overflowing_since: None,
            paused_until: (!pause.is_zero()).then(|| now + pause),
            element_since: None,
            unacked_since: None,
            timer: Box::pin(sleep_until(now + timeouts.idle)),
        }
    }

    /// Whether the peer is within its byte rate.
    #[must_use]
    pub fn may_read(&self) -> bool {
        self.paused_until.is_none()
    }

    /// Rate limit with the amount that the peer has used. Its next connection continues with it.
    #[must_use]
    pub fn rate(&self) -> RateLimit {
        self.rate
    }

    /// Records a read, and returns its number of bytes.
    pub fn record_read(&mut self, connection: &mut dyn Connection) -> usize {
        self.pinged_at = None;
        let (now, bytes) = (connection.last_read(), connection.take_bytes_read());
        self.spend(now, bytes);
        if connection.is_mid_element() {
            self.element_since.get_or_insert(now);
        } else {
            self.element_since = None;
        }
        bytes
    }

    /// Records a complete element. On a busy stream each read ends inside another one, which has its own time.
    pub fn record_frame(&mut self, connection: &dyn Connection) {
        self.element_since = self.element_since.map(|since| since.max(connection.last_read()));
    }

    /// Records work that the peer's stanzas have caused, as a number of bytes that would cost as much.
    pub fn record_work(&mut self, bytes: usize) {
        if bytes > 0 {
            self.spend(Instant::now(), bytes);
        }
    }

    /// Pauses reading.
    pub fn pause_reading(&mut self, pause: Duration) {
        if !pause.is_zero() {
            let until = Instant::now() + pause;
            // The peer cannot complete an element meanwhile.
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

    /// Records that the whole output was written.
    pub fn record_flushed(&mut self) {
        self.write_blocked_since = None;
    }

    /// Records that the socket accepts no output.
    pub fn record_write_blocked(&mut self) {
        self.write_blocked_since.get_or_insert_with(Instant::now);
    }

    /// Records whether the inbox is overflowing while the peer accepts nothing.
    pub fn record_overflow(&mut self, is_overflowing: bool) {
        if is_overflowing {
            self.overflowing_since.get_or_insert_with(Instant::now);
        } else {
            self.overflowing_since = None;
        }
    }

    /// Waits for the next event. `needs_ack_request`: there are unacknowledged stanzas and no request is in progress.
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
            let (at, event) = self.next(connection);
            // Moving a timer costs more than an early wake-up. So it is moved forward only.
            if at < self.timer.deadline() {
                self.timer.as_mut().reset(at);
            }
            if self.timer.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            if Instant::now() < at {
                self.timer.as_mut().reset(at);
                continue;
            }
            self.record_event(event);
            return Poll::Ready(event);
        }
    }

    fn next(&self, connection: &dyn Connection) -> (Instant, TimerEvent) {
        let timeouts = &self.timeouts;
        let silence = match self.pinged_at {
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
        .fold(silence, |first, other| if other.0 < first.0 { other } else { first })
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
