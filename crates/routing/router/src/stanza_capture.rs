//! Recording of one session's stanzas, for an administrator who looks into a problem. It is nearly always off, and then
//! costs one relaxed load per stanza. It stops by itself, and its size is limited.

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

/// Maximum number of recorded stanzas. The oldest are removed first.
pub const CAPTURED_STANZAS_MAX: usize = 256;
/// Maximum size of the recorded stanzas, in bytes.
pub const CAPTURED_BYTES_MAX: usize = 512 * 1024;

/// Recorder of a session's stanzas.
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

/// A recorded stanza.
#[derive(Debug, Clone)]
pub struct CapturedStanza {
    /// Number of the stanza since the recording started, from 1.
    pub number: u64,
    /// When the stanza was captured.
    pub at: Timestamp,
    /// Direction.
    pub direction: Direction,
    /// The stanza. Its children are shared, not copied.
    pub stanza: Stanza,
}

/// Recorded stanzas, returned by [`StanzaCapture::read`].
#[derive(Debug)]
pub struct CaptureBatch {
    /// The stanzas, oldest first.
    pub stanzas: Vec<CapturedStanza>,
    /// Remaining time of the recording.
    pub remaining: Duration,
    /// Whether the texts of messages may be shown.
    pub shows_text: bool,
}

#[derive(Debug)]
struct Recording {
    until: Instant,
    shows_text: bool,
    count: u64,
    bytes: usize,
    stanzas: VecDeque<CapturedStanza>,
}

impl StanzaCapture {
    /// Whether the recording is on.
    pub fn is_open(&self) -> bool {
        self.is_open.load(Relaxed)
    }

    /// Starts a recording for this time, and deletes an earlier one. `shows_text`: whether the texts of messages may be
    /// shown.
    pub fn open(&self, time: Duration, shows_text: bool) {
        *self.recording.lock() = Some(Recording {
            until: Instant::now() + time,
            shows_text,
            count: 0,
            bytes: 0,
            stanzas: VecDeque::new(),
        });
        self.is_open.store(true, Relaxed);
    }

    /// Stops the recording and deletes it. Returns whether it was on.
    pub fn close(&self) -> bool {
        self.is_open.store(false, Relaxed);
        self.recording.lock().take().is_some()
    }

    /// Stops the recording if its time is over.
    pub fn close_if_expired(&self) {
        let mut recording = self.recording.lock();
        if recording.as_ref().is_some_and(Recording::is_over) {
            self.is_open.store(false, Relaxed);
            recording.take();
        }
    }

    /// Records a stanza. Call it only if [`Self::is_open`].
    #[cold]
    pub fn record(&self, direction: Direction, stanza: &Stanza) {
        self.close_if_expired();
        if let Some(recording) = &mut *self.recording.lock() {
            recording.push(direction, stanza);
        }
    }

    /// Stanzas with a higher number than `after`; `None` if the recording is off.
    #[must_use]
    pub fn read(&self, after: u64) -> Option<CaptureBatch> {
        self.close_if_expired();
        let recording = self.recording.lock();
        let recording = recording.as_ref()?;
        let stanzas = recording.stanzas.iter().filter(|stanza| stanza.number > after);
        let remaining = recording.until.saturating_duration_since(Instant::now());
        Some(CaptureBatch {
            stanzas: stanzas.cloned().collect(),
            remaining,
            shows_text: recording.shows_text,
        })
    }
}

impl Recording {
    fn is_over(&self) -> bool {
        Instant::now() >= self.until
    }

    fn push(&mut self, direction: Direction, stanza: &Stanza) {
        self.count += 1;
        self.bytes += stanza.size();
        self.stanzas.push_back(CapturedStanza {
            number: self.count,
            at: SystemClock.now(),
            direction,
            stanza: stanza.clone(),
        });
        while self.stanzas.len() > CAPTURED_STANZAS_MAX || self.bytes > CAPTURED_BYTES_MAX {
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

    const LONG: Duration = Duration::from_secs(600);

    fn record(capture: &StanzaCapture, id: usize) {
        let stanza = Stanza::message(MessageType::Chat).id(&id.to_string());
        capture.record(Direction::In, &stanza);
    }

    #[test]
    fn a_stopped_recording_keeps_nothing() {
        let capture = StanzaCapture::default();
        record(&capture, 1);
        assert!(!capture.is_open() && capture.read(0).is_none());
        capture.open(LONG, false);
        assert!(capture.is_open());
        record(&capture, 2);
        assert_eq!(capture.read(0).unwrap().stanzas.len(), 1);
        assert!(capture.close());
        assert!(!capture.is_open() && capture.read(0).is_none() && !capture.close());
    }

    #[test]
    fn a_recording_stops_by_itself() {
        let capture = StanzaCapture::default();
        capture.open(Duration::ZERO, false);
        record(&capture, 1);
        assert!(!capture.is_open() && capture.read(0).is_none());
    }

    #[test]
    fn a_recording_keeps_the_newest_stanzas_within_its_limit() {
        let capture = StanzaCapture::default();
        capture.open(LONG, false);
        for id in 1..=CAPTURED_STANZAS_MAX + 10 {
            record(&capture, id);
        }
        let CaptureBatch {
            stanzas: all,
            remaining,
            ..
        } = capture.read(0).unwrap();
        assert_eq!((all.len(), all[0].number), (CAPTURED_STANZAS_MAX, 11));
        assert!(remaining > LONG / 2);
        let last = all.last().unwrap().number;
        assert_eq!(capture.read(last - 1).unwrap().stanzas.len(), 1);
        assert!(capture.read(last).unwrap().stanzas.is_empty());
    }
}
