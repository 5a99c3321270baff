//! In-memory buffers for delivery trace steps that are waiting to be written, and the hourly per-sender quotas.
//!
//! A *step* is one event in a message's delivery. Steps are written to the database in *blocks*. When steps have to be
//! dropped, a *note* records the affected period so that searches can report the gap.
//!
//! Every message passes through here several times, so the single lock in `base::limits::Batcher` or
//! `base::limits::KeyedRate` would be contended by all threads. Instead, buffers are sharded into *buckets* by
//! conversation, and each quota is one atomic counter.

use std::{
    mem,
    sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use base::limits::{Bound, Limit, Unit};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use storage::{TraceNote, TraceNoteKind};
use tokio::sync::Notify;

use super::{
    Step, TraceKey, TraceSettings,
    step::{self, StepDetails},
};

/// Number of `Partition` variants.
const PARTITIONS: usize = 3;
/// Number of buckets. A search only reads the blocks in its conversation's bucket and in [`MIXED_BUCKET`].
const BUCKETS: u8 = 32;
/// The bucket for blocks that combine steps from all buckets. A quiet node writes one such block instead of many small
/// ones.
pub(super) const MIXED_BUCKET: i64 = BUCKETS as i64;
/// Maximum size of a mixed block in bytes.
const MAX_MIXED_BYTES: usize = 16 << 10;
/// Maximum size in bytes of the buffer for one bucket and partition.
const MAX_BUFFER_BYTES: usize = 96 << 10;
/// Base-2 logarithm of the number of quotas per partition. Senders whose hashes collide share a quota.
const QUOTA_BITS: u32 = 13;
/// A known sender's hourly quota is the total trace storage divided by this value. A stranger gets half as much.
const QUOTA_DIVISOR: usize = 1024;

pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

pub(crate) const WRITE_BUFFER_LIMIT: Limit = Limit {
    name: "trace_unwritten",
    subject: "Delivery trace steps queued for the database",
    unit: Unit::Bytes,
    bounds: &[(
        "all known senders, all strangers, or all rooms",
        Bound::Fixed(BUCKETS as usize * MAX_BUFFER_BYTES),
    )],
    when_exceeded: "The step is not recorded, and searches report the gap. The message is not affected.",
};

pub(crate) const HOURLY_QUOTA_LIMIT: Limit = Limit {
    name: "trace_shares",
    subject: "Delivery trace steps that one node records per hour",
    unit: Unit::Bytes,
    bounds: &[
        ("known sender", Bound::FractionOf("trace.max_bytes", QUOTA_DIVISOR)),
        (
            "new account, or strangers from one remote domain",
            Bound::FractionOf("trace.max_bytes", 2 * QUOTA_DIVISOR),
        ),
    ],
    when_exceeded: "Further steps in that hour are not recorded, and searches report the gap. The messages are not affected.",
};

/// A class of traces with its own buffers and its own storage budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Partition {
    /// Messages from local accounts that are neither new nor guests, from services, and from the recipient's contacts.
    KnownSenders = 0,
    /// Messages from all other senders.
    Strangers = 1,
    /// Messages that rooms fan out to their occupants. A single sender can generate a large number of these.
    Rooms = 2,
}

impl Partition {
    pub(super) const ALL: [Self; PARTITIONS] = [Self::KnownSenders, Self::Strangers, Self::Rooms];

    /// Returns the partition's storage budget in bytes.
    pub(super) fn max_bytes(self, settings: TraceSettings) -> i64 {
        let quarter = i64::try_from(settings.max_bytes / 4).unwrap_or(i64::MAX / 4);
        match self {
            Self::KnownSenders => 2 * quarter,
            Self::Strangers | Self::Rooms => quarter,
        }
    }
}

/// This node's unwritten steps and quota usage.
pub(crate) struct Buffers {
    settings: Mutex<TraceSettings>,
    is_enabled: AtomicBool,
    /// When tracing was last enabled.
    enabled_since: Mutex<Timestamp>,
    buckets: Vec<Bucket>,
    /// Wakes the writer early when a buffer is half full.
    pub(super) half_full: Notify,
    /// Secret seed for the hash that maps senders to quotas.
    seed: u32,
    /// A known sender's quota in bytes.
    quota_bytes: AtomicUsize,
    /// Bytes used from each quota.
    quota_usage: Vec<AtomicUsize>,
    /// The hour that the quota usage applies to, counted from the Unix epoch.
    hour: AtomicI64,
    /// Notes about exhausted quotas, at most one per quota.
    notes: Mutex<Vec<TraceNote>>,
}

/// One bucket's buffers, indexed by partition. Aligned to a cache line to avoid false sharing.
#[derive(Default)]
#[repr(align(128))]
struct Bucket(Mutex<[Buffer; PARTITIONS]>);

#[derive(Default)]
struct Buffer {
    steps: Vec<u8>,
    /// Times of the first and last step that were dropped because the buffer was full.
    dropped_period: Option<(Timestamp, Timestamp)>,
}

/// The drained contents of the buffers: `(partition, bucket, steps)` blocks, and notes about dropped steps.
#[derive(Default)]
pub(super) struct BufferContents {
    pub(super) blocks: Vec<(Partition, i64, Vec<u8>)>,
    pub(super) notes: Vec<TraceNote>,
}

impl Buffers {
    pub(crate) fn new(settings: TraceSettings, now: Timestamp) -> Self {
        Self {
            settings: Mutex::new(settings),
            is_enabled: AtomicBool::new(settings.retention_days > 0),
            enabled_since: Mutex::new(now),
            buckets: (0..BUCKETS).map(|_| Bucket::default()).collect(),
            half_full: Notify::new(),
            seed: u32::from_le_bytes(base::random::bytes()),
            quota_bytes: AtomicUsize::new(quota_bytes(settings)),
            quota_usage: (0..PARTITIONS << QUOTA_BITS).map(|_| AtomicUsize::new(0)).collect(),
            hour: AtomicI64::new(now.as_duration().as_hours()),
            notes: Mutex::default(),
        }
    }

    pub(super) fn settings(&self) -> TraceSettings {
        *self.settings.lock()
    }

    pub(super) fn set_settings(&self, settings: TraceSettings, now: Timestamp) {
        if mem::replace(&mut *self.settings.lock(), settings) == settings {
            return;
        }
        if !self.is_enabled.swap(settings.retention_days > 0, Relaxed) {
            *self.enabled_since.lock() = now;
        }
        self.quota_bytes.store(quota_bytes(settings), Relaxed);
        self.reset_quotas();
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Relaxed)
    }

    pub(super) fn enabled_since(&self) -> Timestamp {
        *self.enabled_since.lock()
    }

    /// Returns the quota index for `payer`, which is the hash of the party being charged.
    pub(super) fn quota_for(&self, partition: Partition, payer: i64) -> u16 {
        quota_index(self.seed, partition, payer)
    }

    pub(super) fn has_quota_left(&self, quota: u16) -> bool {
        self.quota_usage[usize::from(quota)].load(Relaxed) < self.quota_size(quota)
    }

    /// Buffers a step, or drops it if its quota is exhausted or its buffer is full.
    pub(super) fn add(&self, key: TraceKey, at: Timestamp, step: Step, details: StepDetails<'_>) {
        if !self.has_quota_left(key.quota) {
            return;
        }

        let mut buffers = self.buckets[usize::from(bucket_index(key.message.conversation()))]
            .0
            .lock();
        let buffer = &mut buffers[key.partition as usize];
        let before = buffer.steps.len();
        if before >= MAX_BUFFER_BYTES {
            buffer.dropped_period = Some((buffer.dropped_period.map_or(at, |(first, _)| first), at));
            return;
        }
        let bytes = step::encode(&mut buffer.steps, key.message, at, step, details);
        drop(buffers);

        if (before..before + bytes).contains(&(MAX_BUFFER_BYTES / 2)) {
            self.half_full.notify_one();
        }
        let used = self.quota_usage[usize::from(key.quota)].fetch_add(bytes, Relaxed);
        if (used + 1..=used + bytes).contains(&self.quota_size(key.quota)) {
            self.note_exhausted(key.quota, at);
        }
    }

    /// Resets the quotas if a new hour has begun.
    pub(super) fn advance_to(&self, now: Timestamp) {
        let hour = now.as_duration().as_hours();
        if self.hour.swap(hour, Relaxed) != hour {
            self.reset_quotas();
        }
    }

    /// Drains all steps and notes.
    pub(super) fn take(&self) -> BufferContents {
        let mut drained = BufferContents {
            blocks: Vec::new(),
            notes: mem::take(&mut self.notes.lock()),
        };
        for partition in Partition::ALL {
            let mut blocks = Vec::new();
            let mut lost = Vec::new();
            for (bucket, number) in self.buckets.iter().zip(0..) {
                let buffer = mem::take(&mut bucket.0.lock()[partition as usize]);
                blocks.extend((!buffer.steps.is_empty()).then_some((partition, number, buffer.steps)));
                lost.extend(buffer.dropped_period.into_iter().flat_map(<[Timestamp; 2]>::from));
            }
            if blocks.len() > 1 && blocks.iter().map(|(_, _, steps)| steps.len()).sum::<usize>() <= MAX_MIXED_BYTES {
                let steps = blocks.into_iter().flat_map(|(_, _, steps)| steps).collect();
                blocks = vec![(partition, MIXED_BUCKET, steps)];
            }
            drained.blocks.append(&mut blocks);
            if let Some((&first_at, &last_at)) = lost.iter().min().zip(lost.iter().max()) {
                WRITE_BUFFER_LIMIT.count_rejection();
                drained.notes.push(TraceNote {
                    kind: TraceNoteKind::Overflow,
                    // The low two bits hold the partition, and the timestamp distinguishes this note from others.
                    subject: first_at.as_microsecond() << 2 | partition as i64,
                    first_at,
                    last_at,
                });
            }
        }
        drained
    }

    fn quota_size(&self, quota: u16) -> usize {
        let is_stranger = quota >> QUOTA_BITS == Partition::Strangers as u16;
        self.quota_bytes.load(Relaxed) >> u8::from(is_stranger)
    }

    fn reset_quotas(&self) {
        self.quota_usage.iter().for_each(|used| used.store(0, Relaxed));
    }

    /// Records that a quota is exhausted. The note's subject packs the seed, the hour and the quota index.
    #[cold]
    fn note_exhausted(&self, quota: u16, at: Timestamp) {
        HOURLY_QUOTA_LIMIT.count_rejection();
        let hour = at.as_duration().as_hours();
        let mut notes = self.notes.lock();
        if notes.len() < self.quota_usage.len() {
            notes.push(TraceNote {
                kind: TraceNoteKind::QuotaExhausted,
                subject: i64::from(self.seed) << 32 | (hour & 0xffff) << 16 | i64::from(quota),
                first_at: at,
                // The writer resets the quotas shortly after the hour.
                last_at: Timestamp::UNIX_EPOCH + SignedDuration::from_hours(hour + 1) + MINUTE,
            });
        }
    }
}

/// Returns the bucket for a conversation hash.
pub(super) fn bucket_index(conversation: i64) -> u8 {
    conversation.to_le_bytes()[1] % BUCKETS
}

/// Returns whether a [`TraceNoteKind::QuotaExhausted`] note refers to this payer's quota.
pub(super) fn matches_quota(note: &TraceNote, partition: Partition, payer: i64) -> bool {
    let [low, high, _, _, seed @ ..] = note.subject.to_le_bytes();
    quota_index(u32::from_le_bytes(seed), partition, payer) == u16::from_le_bytes([low, high])
}

/// Returns the partition that a [`TraceNoteKind::Overflow`] or [`TraceNoteKind::Evicted`] note refers to.
pub(super) fn decode_partition(note: &TraceNote) -> Partition {
    let mut partitions = Partition::ALL.into_iter();
    partitions
        .find(|partition| *partition as i64 == note.subject & 3)
        .unwrap_or(Partition::KnownSenders)
}

/// Maps a payer to a quota index by multiply-shift hashing. Without the seed, an attacker cannot pick a JID that
/// collides with a victim's.
fn quota_index(seed: u32, partition: Partition, payer: i64) -> u16 {
    let factor = u64::from(seed).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let [.., low, high] = payer.cast_unsigned().wrapping_mul(factor).to_le_bytes();
    (partition as u16) << QUOTA_BITS | u16::from_le_bytes([low, high]) >> (16 - QUOTA_BITS)
}

fn quota_bytes(settings: TraceSettings) -> usize {
    usize::try_from(settings.max_bytes).unwrap_or(usize::MAX) / QUOTA_DIVISOR
}
