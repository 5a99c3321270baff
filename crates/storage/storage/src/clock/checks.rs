//! Decides whether the system clock can be trusted.
//!
//! Each check compares the system clock with the database's clock and with the *checkpoint*, which is the last trusted
//! time stored in the database. After a large jump, the clock is untrusted until it is fixed or an administrator
//! *confirms* the new time.
//!
//! The checks also watch log IDs, which embed a timestamp (their *tick*) and never decrease. When a fast clock is set
//! back, new IDs remain ahead of it, so a *correction* is stored that maps them to the real time (see `timeline`).
//!
//! All integer times and durations in this module are in microseconds.

use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use tokio::sync::Mutex;

use super::server_clock::Assessment;
use super::timeline::{Correction, Timeline};
use super::{ClockStatus, DAY, MAX_JUMP, MAX_SKEW, SECOND, ServerClock};
use crate::db::{Db, Sql, args, timed};
use crate::log_id::EPOCH_MICROS;
use crate::{LogClock, LogId, StorageError};

/// How often a node with a trusted clock stores the checkpoint.
const CHECKPOINT_INTERVAL: i64 = 30 * SECOND;
/// How far ticks may run ahead of the clock before a correction is stored. Must exceed the skew between any two nodes
/// with trusted clocks, or they would keep correcting each other's IDs forever.
const MAX_ID_LEAD: i64 = 4 * MAX_SKEW;
/// The latest tick (in about 2060) that an unconfirmed forward jump may reach. Ticks overflow in 2096 and cannot be set
/// back, so a wildly wrong clock must not use up the ID space.
const MAX_UNCONFIRMED_TICK: i64 = EPOCH_MICROS + 35 * 365 * DAY;
/// Stored IDs dated after about 2090 are ignored, because continuing from them would leave too little ID space.
const MAX_STORED_TICK: i64 = EPOCH_MICROS + 65 * 365 * DAY;

/// Keeps a [`ServerClock`] up to date.
pub struct ClockChecks {
    db: Db,
    clock: Arc<ServerClock>,
    ids: Arc<LogClock>,
    /// The checkpoint that this node last read or wrote. The lock serializes checks so that a slow one cannot overwrite
    /// a newer result. Reading the clock never takes it.
    checkpoint: Mutex<i64>,
}

/// A sample of the database's clock state. Times are in microseconds.
struct ClockReading {
    /// System time when the response arrived.
    system: i64,
    /// System clock minus database clock; zero if they agree.
    skew: i64,
    /// The last trusted time; zero if none is stored.
    checkpoint: i64,
    /// Start of the last jump that an administrator confirmed: the time that the node had expected.
    jumped_from: i64,
    /// End of that jump: the time that the administrator confirmed.
    jumped_to: i64,
    /// Number of stored corrections.
    corrections: i64,
}

impl ClockChecks {
    /// How often a running node must call [`Self::check`].
    pub const INTERVAL: Duration = Duration::from_secs(2);

    /// Assesses the clock before it is used for any write. Leaves an existing checkpoint unchanged, because the caller
    /// may be a CLI command on another machine.
    #[crate::boxed]
    pub(crate) async fn open(db: Db, clock: Arc<ServerClock>, ids: Arc<LogClock>) -> Result<Self, StorageError> {
        let mut checks = Self {
            db,
            clock,
            ids,
            checkpoint: Mutex::new(0),
        };
        checks.load_corrections().await?;
        if let Some(id) = checks.last_id_before(MAX_STORED_TICK).await? {
            checks.ids.observe(id);
        }
        if checks.is_simulated() {
            return Ok(checks);
        }

        let mut reading = checks.read().await?;
        if reading.checkpoint == 0 {
            let earlier_clock = reading.system - reading.skew.max(0);
            let first = checks.infer_checkpoint(earlier_clock).await?;
            checks.replace_checkpoint(0, first.max(EPOCH_MICROS)).await?;
            reading = checks.read().await?;
        }
        checks.assess(&reading, reading.checkpoint);
        *checks.checkpoint.get_mut() = reading.checkpoint;
        Ok(checks)
    }

    /// Reassesses the clock, advances the checkpoint, and records a correction if IDs have run ahead.
    ///
    /// # Errors
    /// Fails if a database query fails, in which case the previous assessment stays in effect.
    #[crate::boxed]
    pub async fn check(&self) -> Result<ClockStatus, StorageError> {
        if self.is_simulated() {
            return Ok(ClockStatus::Trusted);
        }
        let mut cached_checkpoint = self.checkpoint.lock().await;
        self.clock.publish(self.clock.current());

        // Read the latest tick before querying the database. The result then includes any correction that was in effect
        // when that tick was issued.
        let last_tick = self.ids.last_tick();
        let reading = self.read().await?;
        if reading.corrections > 0 || self.clock.timeline.load().offset() > 0 {
            self.load_corrections().await?;
        }

        let checkpoint_changed = reading.checkpoint != *cached_checkpoint && reading.checkpoint != 0;
        let expected = if checkpoint_changed {
            reading.checkpoint
        } else {
            self.clock.current().expected
        };
        let assessment = self.assess(&reading, expected);
        *cached_checkpoint = reading.checkpoint;

        // Even if no node trusts its clock, the checkpoint advances with uptime, so that a clock corrected weeks later
        // still agrees with it.
        let is_trusted = assessment.status == ClockStatus::Trusted;
        let interval = if is_trusted {
            CHECKPOINT_INTERVAL
        } else {
            3 * CHECKPOINT_INTERVAL
        };
        if (assessment.expected - reading.checkpoint).abs() >= interval
            && self.replace_checkpoint(reading.checkpoint, assessment.expected).await?
        {
            *cached_checkpoint = assessment.expected;
        }

        if is_trusted {
            self.correct_ids(last_tick, assessment.now).await?;
        }
        Ok(assessment.status)
    }

    /// Makes `now`, as confirmed by an administrator, the trusted time on all nodes.
    ///
    /// # Errors
    /// Fails if a database query fails.
    #[crate::boxed]
    pub async fn confirm(&self, now: Timestamp) -> Result<ClockStatus, StorageError> {
        const SET: &str = "UPDATE counters SET value = ? WHERE name = ?";
        let expected = self.clock.current().expected;
        let mut tx = self.db.begin().await?;
        tx.execute(SET, args![now, "clock_checkpoint"]).await?;
        tx.execute(SET, args![expected, "clock_jumped_from"]).await?;
        tx.execute(SET, args![now, "clock_jumped_to"]).await?;
        tx.commit().await?;
        self.check().await
    }

    fn is_simulated(&self) -> bool {
        self.clock.system.monotonic_micros().is_none()
    }

    async fn read(&self) -> Result<ClockReading, StorageError> {
        const READ: Sql = timed!("SELECT " now ", (SELECT value FROM counters WHERE name = 'clock_checkpoint'), \
            (SELECT value FROM counters WHERE name = 'clock_jumped_from'), \
            (SELECT value FROM counters WHERE name = 'clock_jumped_to'), (SELECT COUNT(*) FROM clock_corrections)");
        let started = self.clock.current().monotonic;
        let row = self.db.row(READ, args![]).await?;
        let row = row.ok_or_else(|| StorageError::corrupt("the database did not return its time"))?;
        let system = self.clock.system.now().as_microsecond();
        let latency = self.clock.current().monotonic - started;

        // The database read its clock at some point during the query. SQLite has no clock of its own.
        let skew = system - row.int(0)? * 1000;
        let agrees = !self.db.is_shared() || (-MAX_SKEW..=MAX_SKEW + latency).contains(&skew);
        Ok(ClockReading {
            system,
            skew: if agrees { 0 } else { skew },
            checkpoint: row.int(1)?,
            jumped_from: row.int(2)?,
            jumped_to: row.int(3)?,
            corrections: row.int(4)?,
        })
    }

    /// Decides which time to use and whether to trust it, and publishes the result. `expected` is the current time as
    /// estimated from the checkpoint.
    fn assess(&self, reading: &ClockReading, expected: i64) -> Assessment {
        let database = reading.system - reading.skew;
        let closest = std::cmp::min_by_key(database, reading.system, |time| (time - expected).abs());
        // If an administrator confirmed a wrong time, setting the clock back needs no second confirmation.
        let undoes_confirmation = reading.jumped_from < reading.jumped_to
            && is_near(expected, reading.jumped_to)
            && is_near(closest, reading.jumped_from);
        let is_plausible = is_near(closest, expected) || undoes_confirmation;

        let status = if reading.skew != 0 {
            ClockStatus::Skewed(SignedDuration::from_micros(reading.skew))
        } else if is_plausible {
            ClockStatus::Trusted
        } else {
            ClockStatus::Jumped(SignedDuration::from_micros(closest - expected))
        };

        // A forward jump may be real downtime, and a correction can undo it. Never follow a backward jump: new data
        // would look old and be deleted once the clock is fixed.
        let may_be_downtime =
            closest > expected && closest + self.clock.timeline.load().offset() < MAX_UNCONFIRMED_TICK;
        let assessment = Assessment {
            status,
            monotonic: self.clock.current().monotonic,
            now: if is_plausible || may_be_downtime {
                closest
            } else {
                expected
            },
            expected: if status == ClockStatus::Trusted {
                closest
            } else {
                expected
            },
        };
        self.clock.publish(assessment);
        assessment
    }

    /// Compare-and-swaps the checkpoint. Returns `false` if a peer or an administrator changed it first.
    async fn replace_checkpoint(&self, old: i64, new: i64) -> Result<bool, StorageError> {
        const REPLACE: &str = "UPDATE counters SET value = ? WHERE name = 'clock_checkpoint' AND value = ?";
        Ok(self.db.execute(REPLACE, args![new, old]).await? > 0)
    }

    /// Estimates when a database without a checkpoint (a new one, or one from Hearth 0.1.0) was last in use.
    async fn infer_checkpoint(&self, now: i64) -> Result<i64, StorageError> {
        // If the recorded activity stops around `now`, the current clock is right, and any rows dated far in the future
        // were written under a wrong one. If the activity continues past `now`, the current clock is behind.
        if let Some(recent) = self.last_activity_before(now + MAX_JUMP).await?
            && (now - MAX_JUMP..now + DAY).contains(&recent)
        {
            return Ok(recent);
        }
        Ok(self.last_activity_before(MAX_STORED_TICK).await?.unwrap_or(now))
    }

    async fn last_activity_before(&self, end: i64) -> Result<Option<i64>, StorageError> {
        let queries = [
            "SELECT MAX(at) FROM node_history WHERE at < ?",
            "SELECT MAX(created_at) FROM accounts WHERE created_at < ?",
        ];
        let last_id = self.last_id_before(end).await?;
        Ok(self.query_max(queries, end).await?.max(last_id.map(LogId::tick)))
    }

    async fn last_id_before(&self, tick: i64) -> Result<Option<LogId>, StorageError> {
        let queries = [
            "SELECT MAX(id) FROM message_log WHERE id < ?",
            "SELECT MAX(id) FROM audit_log WHERE id < ?",
        ];
        let last = self.query_max(queries, LogId::first_at_tick(tick).raw()).await?;
        Ok(last.map(LogId::from_raw))
    }

    /// Runs both queries with `bound` as their parameter and returns the larger result.
    async fn query_max(&self, queries: [&'static str; 2], bound: i64) -> Result<Option<i64>, StorageError> {
        let mut greatest = None;
        for query in queries {
            if let Some(row) = self.db.row(query, args![bound]).await? {
                greatest = greatest.max(row.maybe_int(0)?);
            }
        }
        Ok(greatest)
    }

    /// Stores a correction if the newest ID, whose tick is `last_tick`, is dated too far after `now`.
    async fn correct_ids(&self, last_tick: i64, now: i64) -> Result<(), StorageError> {
        let timeline = self.clock.timeline.load_full();
        // Another node may have just corrected these IDs.
        let is_already_corrected = timeline
            .corrections()
            .last()
            .is_some_and(|last| last_tick < last.first_tick);
        if is_already_corrected || timeline.tick_to_time(last_tick) - now <= MAX_ID_LEAD {
            return Ok(());
        }

        let stored = self.last_id_before(MAX_STORED_TICK).await?;
        let last_tick = stored.map_or(last_tick, |id| id.tick().max(last_tick));
        self.store_correction(timeline.correction(last_tick, now)).await?;
        tracing::warn!(
            ahead_secs = (timeline.tick_to_time(last_tick) - now) / SECOND,
            "message timestamps were ahead of the clock; new messages get the current time again"
        );
        self.load_corrections().await
    }

    async fn store_correction(&self, correction: Correction) -> Result<(), StorageError> {
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO clock_corrections (first_tick, tick_offset, corrected_at, redates) VALUES (?, ?, ?, ?) \
             ON CONFLICT (first_tick) DO NOTHING",
            "INSERT INTO clock_corrections (first_tick, tick_offset, corrected_at, redates) VALUES (?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE first_tick = first_tick",
        );
        let values = args![
            correction.first_tick,
            correction.offset,
            correction.at,
            correction.clamps_earlier_ids
        ];
        self.db.execute(ADD, values).await.map(drop)
    }

    /// Loads the corrections and re-inserts any that were lost in a database failover.
    async fn load_corrections(&self) -> Result<(), StorageError> {
        const ALL: &str = "SELECT first_tick, tick_offset, corrected_at, redates FROM clock_corrections";
        let mut corrections = Vec::new();
        for row in self.db.rows(ALL, args![]).await? {
            corrections.push(Correction {
                first_tick: row.int(0)?,
                offset: row.int(1)?,
                at: row.int(2)?,
                clamps_earlier_ids: row.flag(3)?,
            });
        }

        let previous = self.clock.timeline.load_full();
        for cached in previous.corrections() {
            if corrections.iter().all(|stored| stored.first_tick != cached.first_tick) {
                self.store_correction(*cached).await?;
                corrections.push(*cached);
            }
        }

        let timeline = Arc::new(Timeline::new(corrections));
        self.clock.timeline.store(Arc::clone(&timeline));
        if let Some(last) = timeline.corrections().last() {
            self.ids.observe(LogId::first_at_tick(last.first_tick));
            self.ids.set_offset(last.offset);
        }
        Ok(())
    }
}

fn is_near(time: i64, other: i64) -> bool {
    (time - other).abs() <= MAX_JUMP
}
