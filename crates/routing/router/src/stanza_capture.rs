//! Captures one session's stanzas so that an administrator can debug a problem.
//!
//! Captures are bounded in size and expire automatically. While none is running, which is nearly always, the cost is
//! one relaxed load per stanza.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::Stanza;
use storage::{Clock, SystemClock};
use tokio::time::Instant;

/// Maximum number of captured stanzas. The oldest are evicted first.
pub const MAX_CAPTURED_STANZAS: usize = 256;
/// Maximum total size of the captured stanzas, in bytes.
pub const MAX_CAPTURED_BYTES: usize = 512 * 1024;

/// Captures a session's stanzas on demand.
#[derive(Debug, Default)]
pub struct StanzaCapture {
    is_open: AtomicBool,
    recording: Mutex<Option<Recording>>,
}

/// Direction of a stanza.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the client.
    In,
    /// To the client.
    Out,
}

/// A stanza recorded during a capture.
#[derive(Debug, Clone)]
pub struct CapturedStanza {
    /// The stanza's 1-based sequence number within the capture.
    pub number: u64,
    /// When the stanza was captured.
    pub at: Timestamp,
    /// Whether the client sent or received the stanza.
    pub direction: Direction,
    /// The stanza. Its children are shared, not copied.
    pub stanza: Stanza,
}

/// Recorded stanzas, returned by [`StanzaCapture::read`].
#[derive(Debug)]
pub struct CaptureBatch {
    /// The stanzas, oldest first.
    pub stanzas: Vec<CapturedStanza>,
    /// Time until the capture expires.
    pub remaining: Duration,
    /// Whether message bodies may be displayed.
    pub shows_bodies: bool,
}

#[derive(Debug)]
struct Recording {
    expires_at: Instant,
    shows_bodies: bool,
    captured_count: u64,
    bytes: usize,
    stanzas: VecDeque<CapturedStanza>,
}

impl StanzaCapture {
    /// Returns whether a capture is running.
    pub fn is_open(&self) -> bool {
        self.is_open.load(Relaxed)
    }

    /// Starts a capture for the given duration, discarding any previous one. `shows_bodies` controls whether message
    /// bodies may be displayed.
    pub fn open(&self, duration: Duration, shows_bodies: bool) {
        *self.recording.lock() = Some(Recording {
            expires_at: Instant::now() + duration,
            shows_bodies,
            captured_count: 0,
            bytes: 0,
            stanzas: VecDeque::new(),
        });
        self.is_open.store(true, Relaxed);
    }

    /// Stops and discards the capture. Returns whether one was running.
    pub fn close(&self) -> bool {
        self.is_open.store(false, Relaxed);
        self.recording.lock().take().is_some()
    }

    /// Stops and discards the capture if it has expired.
    pub fn close_if_expired(&self) {
        let mut recording = self.recording.lock();
        if recording.as_ref().is_some_and(Recording::is_expired) {
            self.is_open.store(false, Relaxed);
            recording.take();
        }
    }

    /// Records a stanza. Callers should check [`Self::is_open`] first.
    #[cold]
    pub fn record(&self, direction: Direction, stanza: &Stanza) {
        self.close_if_expired();
        if let Some(recording) = &mut *self.recording.lock() {
            recording.push(direction, stanza);
        }
    }

    /// Returns the stanzas with a sequence number above `after`, or `None` if no capture is running.
    #[must_use]
    pub fn read(&self, after: u64) -> Option<CaptureBatch> {
        self.close_if_expired();
        let recording = self.recording.lock();
        let recording = recording.as_ref()?;
        let stanzas = recording.stanzas.iter().filter(|stanza| stanza.number > after);
        let remaining = recording.expires_at.saturating_duration_since(Instant::now());
        Some(CaptureBatch {
            stanzas: stanzas.cloned().collect(),
            remaining,
            shows_bodies: recording.shows_bodies,
        })
    }
}

impl Recording {
    fn is_expired(&self) -> bool {
        Instant::now() >= self.expires_at
    }

    fn push(&mut self, direction: Direction, stanza: &Stanza) {
        self.captured_count += 1;
        self.bytes += stanza.size();
        self.stanzas.push_back(CapturedStanza {
            number: self.captured_count,
            at: SystemClock.now(),
            direction,
            stanza: stanza.clone(),
        });
        while self.stanzas.len() > MAX_CAPTURED_STANZAS || self.bytes > MAX_CAPTURED_BYTES {
            let Some(oldest) = self.stanzas.pop_front() else { break };
            self.bytes = self.bytes.saturating_sub(oldest.stanza.size());
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use protocol::MessageType;

    use super::*;

    const LONG_DURATION: Duration = Duration::from_secs(600);

    fn record(capture: &StanzaCapture, id: usize) {
        let stanza = Stanza::message(MessageType::Chat).id(&id.to_string());
        capture.record(Direction::In, &stanza);
    }

    #[test]
    fn closed_capture_retains_nothing() {
        let capture = StanzaCapture::default();
        record(&capture, 1);
        assert!(!capture.is_open() && capture.read(0).is_none());
        capture.open(LONG_DURATION, false);
        assert!(capture.is_open());
        record(&capture, 2);
        assert_eq!(capture.read(0).unwrap().stanzas.len(), 1);
        assert!(capture.close());
        assert!(!capture.is_open() && capture.read(0).is_none() && !capture.close());
    }

    #[test]
    fn capture_expires_automatically() {
        let capture = StanzaCapture::default();
        capture.open(Duration::ZERO, false);
        record(&capture, 1);
        assert!(!capture.is_open() && capture.read(0).is_none());
    }

    #[test]
    fn full_capture_keeps_newest_stanzas() {
        let capture = StanzaCapture::default();
        capture.open(LONG_DURATION, false);
        for id in 1..=MAX_CAPTURED_STANZAS + 10 {
            record(&capture, id);
        }
        let CaptureBatch {
            stanzas: all,
            remaining,
            ..
        } = capture.read(0).unwrap();
        assert_eq!((all.len(), all[0].number), (MAX_CAPTURED_STANZAS, 11));
        assert!(remaining > LONG_DURATION / 2);
        let last = all.last().unwrap().number;
        assert_eq!(capture.read(last - 1).unwrap().stanzas.len(), 1);
        assert!(capture.read(last).unwrap().stanzas.is_empty());
    }
}
