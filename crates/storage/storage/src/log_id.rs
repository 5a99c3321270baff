//! Ids of log rows. They are made by a hybrid logical clock, so that a reply always sorts after the message it replies
//! to.
//!
//! An id has 51 bits of microseconds since 2025-01-01, then 12 bits for the node. If a node needs two ids in one
//! microsecond, or has seen an id from another node with a faster clock, it uses the next microsecond. So the ids of a
//! node always grow, and two nodes never make the same id. Imported messages of earlier years have negative ids.
//!
//! After a clock correction, the time in an ID runs ahead of real time. [`crate::ServerClock`] converts between the two.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use jiff::Timestamp;

use crate::Clock;

/// 2025-01-01T00:00:00Z in microseconds since 1970.
pub(crate) const EPOCH_MICROS: i64 = 1_735_689_600_000_000;
const NODE_BITS: u32 = 12;
const NODE_MASK: i64 = (1 << NODE_BITS) - 1;
/// Length as text: 13 digits of 5 bits, in two's complement.
const TEXT_LENGTH: usize = 13;
/// Digits of base 32 in ASCII order, so that the text of a positive id sorts like its number. Look-alike characters are left out.
const DIGITS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";

/// The id of a message in the log, and its XEP-0359 stanza id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId(i64);

impl LogId {
    /// Less than the id of every message.
    pub const MIN: Self = Self(-(EPOCH_MICROS << NODE_BITS) - 1);

    /// Creates an id from its number, as stored or sent between nodes.
    #[must_use]
    pub const fn from_raw(raw: i64) -> Self {
        Self(raw)
    }

    /// The number, for storing and for sending between nodes.
    #[must_use]
    pub const fn raw(self) -> i64 {
        self.0
    }

    /// The smallest ID with this [`LogId::timestamp`]. To search by time, use [`crate::ServerClock::first_id_at`].
    #[must_use]
    pub fn first_at(time: Timestamp) -> Self {
        Self::first_at_tick(time.as_microsecond())
    }

    /// The smallest ID with this [`LogId::tick`].
    pub(crate) const fn first_at_tick(unix_micros: i64) -> Self {
        let micros = if unix_micros < 0 { 0 } else { unix_micros } - EPOCH_MICROS;
        if micros > i64::MAX >> NODE_BITS {
            // The years after 2096.
            return Self(i64::MAX);
        }
        Self(micros << NODE_BITS)
    }

    /// The uncorrected time in the ID. Compare it only with that of another ID; the real
    /// time is [`crate::ServerClock::time_of`].
    #[must_use]
    pub fn timestamp(self) -> Timestamp {
        crate::time(self.tick())
    }

    /// [`LogId::timestamp`] in Unix microseconds, for ID arithmetic.
    pub(crate) const fn tick(self) -> i64 {
        (self.0 >> NODE_BITS) + EPOCH_MICROS
    }

    /// Number of the node that made the id.
    #[must_use]
    pub const fn node(self) -> u16 {
        (self.0 & NODE_MASK) as u16
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = [0; TEXT_LENGTH];
        for (place, digit) in text.iter_mut().rev().enumerate() {
            *digit = DIGITS[(self.0 >> (5 * place) & 31) as usize];
        }
        f.write_str(std::str::from_utf8(&text).expect("the digits are ASCII"))
    }
}

/// Error for a text that is not the id of a log row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a message id of this server")]
pub struct BadLogId;

impl FromStr for LogId {
    type Err = BadLogId;

    fn from_str(text: &str) -> Result<Self, BadLogId> {
        if text.len() != TEXT_LENGTH {
            return Err(BadLogId);
        }
        let raw = text.bytes().try_fold(0_i128, |raw, byte| {
            let digit = DIGITS.iter().position(|digit| *digit == byte).ok_or(BadLogId)?;
            Ok(raw << 5 | i128::try_from(digit).map_err(|_| BadLogId)?)
        })?;
        let raw = if raw >> 64 == 1 { raw - (1 << 65) } else { raw };
        let id = i64::try_from(raw).map(Self).ok();
        id.filter(|id| *id > Self::MIN).ok_or(BadLogId)
    }
}

/// Makes [`LogId`]s for one node.
pub struct LogClock {
    clock: Arc<dyn Clock>,
    /// Microsecond of the last id made or seen, since [`EPOCH_MICROS`].
    last: AtomicI64,
    node: AtomicI64,
    /// Microseconds by which IDs run ahead of the clock since the last correction.
    offset: AtomicI64,
}

impl LogClock {
    /// Creates the clock of a node. Only the low 12 bits of its number are used.
    pub fn new(clock: Arc<dyn Clock>, node: u16) -> Self {
        Self {
            clock,
            last: AtomicI64::new(0),
            offset: AtomicI64::new(0),
            node: AtomicI64::new(i64::from(node) & NODE_MASK),
        }
    }

    /// Changes this node's number. Only its low 12 bits are used.
    pub fn set_node(&self, node: u64) {
        self.node.store((node & 0xfff) as i64 & NODE_MASK, Ordering::Relaxed);
    }

    /// Makes an id that is greater than all ids made or seen before.
    pub fn next_id(&self) -> LogId {
        let now = self.clock.now().as_microsecond() + self.offset.load(Ordering::Acquire) - EPOCH_MICROS;
        let mut last = self.last.load(Ordering::Relaxed);
        loop {
            let micros = now.max(last + 1);
            match self
                .last
                .compare_exchange_weak(last, micros, Ordering::AcqRel, Ordering::Relaxed)
            {
                Ok(_) => return LogId(micros << NODE_BITS | self.node.load(Ordering::Relaxed)),
                Err(other) => last = other,
            }
        }
    }

    /// Notes an id from another node. All later ids of this clock are greater.
    pub fn observe(&self, seen: LogId) {
        self.last.fetch_max(seen.0 >> NODE_BITS, Ordering::AcqRel);
    }

    /// [`LogId::tick`] of the last ID made or seen.
    pub(crate) fn last_tick(&self) -> i64 {
        self.last.load(Ordering::Acquire) + EPOCH_MICROS
    }

    pub(crate) fn set_offset(&self, micros: i64) {
        self.offset.store(micros, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    struct ManualClock(AtomicI64);

    impl Clock for ManualClock {
        fn now(&self) -> Timestamp {
            crate::time(self.0.load(Ordering::Relaxed))
        }
    }

    fn clock_at(micros: i64) -> Arc<ManualClock> {
        Arc::new(ManualClock(AtomicI64::new(EPOCH_MICROS + micros)))
    }

    #[test]
    fn ids_grow_even_if_the_clock_stops_or_goes_back() {
        let time = clock_at(1_000);
        let ids = LogClock::new(time.clone(), 7);
        let first = ids.next_id();
        let second = ids.next_id();
        time.0.store(EPOCH_MICROS, Ordering::Relaxed);
        let third = ids.next_id();
        assert!(first < second && second < third);
        assert_eq!((first.node(), first.tick()), (7, EPOCH_MICROS + 1_000));
        assert_eq!(third.tick(), EPOCH_MICROS + 1_002);
    }

    #[test]
    fn times_that_no_id_has_are_before_or_after_all_ids() {
        assert_eq!(LogId::first_at_tick(i64::MIN), LogId(LogId::MIN.0 + 1));
        assert_eq!(LogId::first_at_tick(EPOCH_MICROS + 1), LogId(4_096));
        // The year 9999.
        for far in [253_402_300_799_000_000, i64::MAX] {
            assert_eq!(LogId::first_at_tick(far), LogId(i64::MAX));
        }
    }

    #[test]
    fn a_reply_sorts_after_its_message_even_with_wrong_clocks() {
        let fast = LogClock::new(clock_at(9_000_000), 4_095);
        let slow = LogClock::new(clock_at(1), 0);
        let message = fast.next_id();
        slow.observe(message);
        assert!(slow.next_id() > message);
    }

    #[test]
    fn the_text_sorts_like_the_number_and_can_be_parsed() {
        let numbers = [0, 1, 31, 32, 4_095, 4_096, i64::from(u32::MAX), 1 << 62, i64::MAX];
        let texts: Vec<String> = numbers.iter().map(|raw| LogId(*raw).to_string()).collect();
        assert!(texts.windows(2).all(|pair| pair[0] < pair[1]), "{texts:?}");
        for (raw, text) in numbers.iter().zip(&texts) {
            assert_eq!(text.parse::<LogId>().unwrap(), LogId(*raw));
        }
    }

    #[test]
    fn invalid_texts_are_refused() {
        for text in [
            "",
            "0",
            "8000000000000",
            "r000000000000",
            "000000000000u",
            "00000000000000",
            "0000000000ä0",
            "000000000000A",
        ] {
            assert_eq!(text.parse::<LogId>(), Err(BadLogId), "{text}");
        }
    }

    #[test]
    fn first_at_is_the_smallest_id_of_its_microsecond() {
        let id = LogClock::new(clock_at(5), 3).next_id();
        assert!(LogId::first_at_tick(EPOCH_MICROS + 5) < id && id < LogId::first_at_tick(EPOCH_MICROS + 6));
    }

    #[test]
    fn ids_of_earlier_years_keep_their_time_and_can_be_parsed() {
        for micros in [0, 1_200_000_000_000_001, EPOCH_MICROS - 1] {
            let id = LogId(LogId::first_at_tick(micros).0 + 9);
            assert_eq!((id.tick(), id.node()), (micros, 9));
            assert_eq!(id.to_string().parse(), Ok(id));
        }
    }
}
