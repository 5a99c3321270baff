//! Per-session traffic counters and stream state, shown to administrators. The session's task is the only writer, so an
//! update costs a single store.

use std::{
    sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

/// A session's counters since it was bound on, or moved to, this node.
#[derive(Debug)]
pub struct SessionStats {
    started_at: Instant,
    stanzas_in: AtomicU64,
    stanzas_out: AtomicU64,
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    unacked: AtomicU32,
    /// When data was last received from the client, in milliseconds since `started_at`.
    last_read_millis: AtomicU64,
    acks: AtomicU8,
    is_inactive: AtomicBool,
    /// When the connection was lost, in microseconds since `started_at`, or [`CONNECTED`].
    disconnected_micros: AtomicU64,
}

/// Sentinel for `disconnected_micros` while the session is connected.
const CONNECTED: u64 = u64::MAX;

/// A stream's stream management mode (XEP-0198).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AckMode {
    /// Not enabled.
    #[default]
    Off,
    /// Enabled, without resumption.
    On,
    /// Enabled, with resumption.
    Resumable,
}

/// Stanza and byte counts for one or more sessions, in both directions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Stanzas from clients.
    pub stanzas_in: u64,
    /// Stanzas to clients.
    pub stanzas_out: u64,
    /// Bytes from clients, after TLS decryption.
    pub bytes_in: u64,
    /// Bytes to clients, before TLS encryption.
    pub bytes_out: u64,
}

impl Default for SessionStats {
    fn default() -> Self {
        Self {
            started_at: Instant::now(),
            stanzas_in: AtomicU64::new(0),
            stanzas_out: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            unacked: AtomicU32::new(0),
            last_read_millis: AtomicU64::new(0),
            acks: AtomicU8::new(0),
            is_inactive: AtomicBool::new(false),
            disconnected_micros: AtomicU64::new(CONNECTED),
        }
    }
}

/// Adds to a single-writer counter. A load and a store are cheaper than an atomic read-modify-write.
fn add(count: &AtomicU64, amount: u64) {
    count.store(count.load(Relaxed).wrapping_add(amount), Relaxed);
}

impl SessionStats {
    /// Counts a stanza from the client.
    pub fn record_stanza_in(&self) {
        add(&self.stanzas_in, 1);
    }

    /// Counts a stanza to the client.
    pub fn record_stanza_out(&self) {
        add(&self.stanzas_out, 1);
    }

    /// Counts bytes received from the client at time `at`.
    pub fn record_bytes_in(&self, bytes: usize, at: Instant) {
        add(&self.bytes_in, bytes as u64);
        let millis = at.saturating_duration_since(self.started_at).as_millis();
        self.last_read_millis
            .store(u64::try_from(millis).unwrap_or(u64::MAX), Relaxed);
    }

    /// Counts bytes to the client.
    pub fn record_bytes_out(&self, bytes: usize) {
        add(&self.bytes_out, bytes as u64);
    }

    /// Sets the number of stanzas that the client has not acknowledged.
    pub fn set_unacked(&self, count: usize) {
        self.unacked.store(u32::try_from(count).unwrap_or(u32::MAX), Relaxed);
    }

    /// Sets the stream management mode.
    pub fn set_acks(&self, acks: AckMode) {
        self.acks.store(acks as u8, Relaxed);
    }

    /// Sets whether the client is inactive (XEP-0352).
    pub fn set_inactive(&self, is_inactive: bool) {
        self.is_inactive.store(is_inactive, Relaxed);
    }

    /// Sets whether the session has a connection.
    pub fn set_connected(&self, is_connected: bool) {
        let micros = match (is_connected, self.is_connected()) {
            (true, _) => CONNECTED,
            (false, true) => u64::try_from(self.started_at.elapsed().as_micros()).unwrap_or(CONNECTED - 1),
            (false, false) => return,
        };
        self.disconnected_micros.store(micros, Relaxed);
    }

    /// Returns the session's traffic so far.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        Traffic {
            stanzas_in: self.stanzas_in.load(Relaxed),
            stanzas_out: self.stanzas_out.load(Relaxed),
            bytes_in: self.bytes_in.load(Relaxed),
            bytes_out: self.bytes_out.load(Relaxed),
        }
    }

    /// Returns the number of stanzas that the client has not acknowledged.
    #[must_use]
    pub fn unacked(&self) -> u32 {
        self.unacked.load(Relaxed)
    }

    /// Returns the stream management mode.
    #[must_use]
    pub fn acks(&self) -> AckMode {
        match self.acks.load(Relaxed) {
            1 => AckMode::On,
            2 => AckMode::Resumable,
            _ => AckMode::Off,
        }
    }

    /// Returns whether the client has declared itself inactive (XEP-0352).
    #[must_use]
    pub fn is_inactive(&self) -> bool {
        self.is_inactive.load(Relaxed)
    }

    /// Returns whether the session has a connection. A disconnected session can still be resumed.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.disconnected_micros.load(Relaxed) == CONNECTED
    }

    /// Returns when the connection was lost, or `None` while the session is connected.
    #[must_use]
    pub fn disconnected_at(&self) -> Option<Instant> {
        let micros = self.disconnected_micros.load(Relaxed);
        (micros != CONNECTED).then(|| self.started_at + Duration::from_micros(micros))
    }

    /// Returns the time since data was last received from the client.
    #[must_use]
    pub fn idle_time(&self) -> Duration {
        let last_read = Duration::from_millis(self.last_read_millis.load(Relaxed));
        self.started_at.elapsed().saturating_sub(last_read)
    }
}

impl std::ops::AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.stanzas_in = self.stanzas_in.wrapping_add(other.stanzas_in);
        self.stanzas_out = self.stanzas_out.wrapping_add(other.stanzas_out);
        self.bytes_in = self.bytes_in.wrapping_add(other.bytes_in);
        self.bytes_out = self.bytes_out.wrapping_add(other.bytes_out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_and_mode_are_returned_as_recorded() {
        let stats = SessionStats::default();
        stats.record_stanza_in();
        stats.record_stanza_in();
        stats.record_stanza_out();
        stats.record_bytes_in(10, Instant::now());
        stats.record_bytes_out(7);
        let mut traffic = stats.traffic();
        traffic += stats.traffic();
        let twice = Traffic {
            stanzas_in: 4,
            stanzas_out: 2,
            bytes_in: 20,
            bytes_out: 14,
        };
        assert_eq!(traffic, twice);
        for acks in [AckMode::On, AckMode::Resumable, AckMode::Off] {
            stats.set_acks(acks);
            assert_eq!(stats.acks(), acks);
        }
    }
}
