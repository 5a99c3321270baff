//! In-memory buffers for unwritten trace steps, and the hourly per-sender quotas.
//!
//! Every message passes through here several times, so the single lock in `base::limits::Batcher` or
//! `base::limits::KeyedRate` would be contended by all threads. Instead, buffers are sharded into buckets by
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
    Key, Step, TraceSettings,
    step::{self, Texts},
};

/// Number of [partitions](Part).
const PARTS: usize = 3;
/// Number of buckets. A search only reads the blocks in its conversation's bucket and in [`MIXED_BUCKET`].
const BUCKETS: u8 = 32;
/// The bucket for blocks that combine steps from all buckets. A quiet node writes one such block instead of many small
/// ones.
pub(super) const MIXED_BUCKET: i64 = BUCKETS as i64;
/// Maximum size of a mixed block in bytes.
const MIXED_BYTES_MAX: usize = 16 << 10;
/// Maximum size in bytes of the buffer for one bucket and partition.
const BUFFER_BYTES_MAX: usize = 96 << 10;
/// Base-2 logarithm of the number of quotas per partition. Senders whose hashes collide share a quota.
const SHARE_BITS: u32 = 13;
/// A known sender's hourly quota is the total trace storage divided by this value. A stranger gets half as much.
const SHARE_DIVISOR: usize = 1024;

pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

pub(crate) const UNWRITTEN: Limit = Limit {
    name: "trace_unwritten",
    subject: "Delivery trace steps queued for the database",
    unit: Unit::Bytes,
    bounds: &[(
        "all known senders, all strangers, or all rooms",
        Bound::Fixed(BUCKETS as usize * BUFFER_BYTES_MAX),
    )],
    excess: "The step is not recorded, and searches report the gap. The message is not affected.",
};

pub(crate) const SHARES: Limit = Limit {
    name: "trace_shares",
    subject: "Delivery trace steps that one node records per hour",
    unit: Unit::Bytes,
    bounds: &[
        ("known sender", Bound::PartOf("trace.max_bytes", SHARE_DIVISOR)),
        (
            "new account, or strangers from one remote domain",
            Bound::PartOf("trace.max_bytes", 2 * SHARE_DIVISOR),
        ),
    ],
    excess: "Further steps in that hour are not recorded, and searches report the gap. The messages are not affected.",
};

/// A class of traces with its own buffers and its own storage budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// Messages from established accounts, services and the recipient's contacts.
    Known = 0,
    /// Messages from all other senders.
    Strangers = 1,
    /// Messages that rooms fan out to their occupants. A single sender can generate a large number of these.
    Rooms = 2,
}

impl Part {
    pub(super) const ALL: [Self; PARTS] = [Self::Known, Self::Strangers, Self::Rooms];

    /// Returns the partition's storage budget in bytes.
    pub(super) fn bytes_max(self, settings: TraceSettings) -> i64 {
        let quarter = i64::try_from(settings.max_bytes / 4).unwrap_or(i64::MAX / 4);
        match self {
            Self::Known => 2 * quarter,
            Self::Strangers | Self::Rooms => quarter,
        }
    }
}

/// This node's unwritten steps and quota usage.
pub(crate) struct Buffers {
    settings: Mutex<TraceSettings>,
    is_on: AtomicBool,
    /// When tracing was last enabled.
    on_since: Mutex<Timestamp>,
    buckets: Vec<Bucket>,
    /// Wakes the writer early when a buffer is half full.
    pub(super) half_full: Notify,
    /// Secret seed for the hash that maps senders to quotas.
    seed: u32,
    /// A known sender's quota in bytes.
    share_bytes: AtomicUsize,
    /// Bytes used from each quota.
    used: Vec<AtomicUsize>,
    /// The hour that `used` applies to, counted from the Unix epoch.
    hour: AtomicI64,
    /// Notes about exhausted quotas, at most one per quota.
    notes: Mutex<Vec<TraceNote>>,
}

/// One bucket's buffers, indexed by partition. Aligned to a cache line to avoid false sharing.
#[derive(Default)]
#[repr(align(128))]
struct Bucket(Mutex<[Buffer; PARTS]>);

#[derive(Default)]
struct Buffer {
    steps: Vec<u8>,
    /// Times of the first and last step that were dropped because the buffer was full.
    lost: Option<(Timestamp, Timestamp)>,
}

/// The drained contents of the buffers: `(partition, bucket, steps)` blocks, and notes about dropped steps.
#[derive(Default)]
pub(super) struct Taken {
    pub(super) blocks: Vec<(Part, i64, Vec<u8>)>,
    pub(super) notes: Vec<TraceNote>,
}

impl Buffers {
    pub(crate) fn new(settings: TraceSettings, now: Timestamp) -> Self {
        Self {
            settings: Mutex::new(settings),
            is_on: AtomicBool::new(settings.keep_days > 0),
            on_since: Mutex::new(now),
            buckets: (0..BUCKETS).map(|_| Bucket::default()).collect(),
            half_full: Notify::new(),
            seed: u32::from_le_bytes(base::random::bytes()),
            share_bytes: AtomicUsize::new(share_bytes(settings)),
            used: (0..PARTS << SHARE_BITS).map(|_| AtomicUsize::new(0)).collect(),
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
        if !self.is_on.swap(settings.keep_days > 0, Relaxed) {
            *self.on_since.lock() = now;
        }
        self.share_bytes.store(share_bytes(settings), Relaxed);
        self.renew_shares();
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    pub(super) fn on_since(&self) -> Timestamp {
        *self.on_since.lock()
    }

    /// Returns the quota index for `payer`, which is the hash of the party being charged.
    pub(super) fn share_of(&self, part: Part, payer: i64) -> u16 {
        share_number(self.seed, part, payer)
    }

    pub(super) fn has_room(&self, share: u16) -> bool {
        self.used[usize::from(share)].load(Relaxed) < self.size_of(share)
    }

    /// Buffers a step, or drops it if its quota is exhausted or its buffer is full.
    pub(super) fn add(&self, key: Key, at: Timestamp, step: Step, texts: Texts<'_>) {
        if !self.has_room(key.share) {
            return;
        }

        let mut buffers = self.buckets[usize::from(bucket_of(key.name.conversation()))].0.lock();
        let buffer = &mut buffers[key.part as usize];
        let before = buffer.steps.len();
        if before >= BUFFER_BYTES_MAX {
            buffer.lost = Some((buffer.lost.map_or(at, |(first, _)| first), at));
            return;
        }
        let bytes = step::encode(&mut buffer.steps, key.name, at, step, texts);
        drop(buffers);

        if (before..before + bytes).contains(&(BUFFER_BYTES_MAX / 2)) {
            self.half_full.notify_one();
        }
        let used = self.used[usize::from(key.share)].fetch_add(bytes, Relaxed);
        if (used + 1..=used + bytes).contains(&self.size_of(key.share)) {
            self.note_used_up(key.share, at);
        }
    }

    /// Resets the quotas if a new hour has begun.
    pub(super) fn note_time(&self, now: Timestamp) {
        let hour = now.as_duration().as_hours();
        if self.hour.swap(hour, Relaxed) != hour {
            self.renew_shares();
        }
    }

    /// Drains all steps and notes.
    pub(super) fn take(&self) -> Taken {
        let mut taken = Taken {
            blocks: Vec::new(),
            notes: mem::take(&mut self.notes.lock()),
        };
        for part in Part::ALL {
            let (mut blocks, mut lost) = (Vec::new(), Vec::new());
            for (bucket, number) in self.buckets.iter().zip(0..) {
                let buffer = mem::take(&mut bucket.0.lock()[part as usize]);
                blocks.extend((!buffer.steps.is_empty()).then_some((part, number, buffer.steps)));
                lost.extend(buffer.lost.into_iter().flat_map(<[Timestamp; 2]>::from));
            }
            if blocks.len() > 1 && blocks.iter().map(|(_, _, steps)| steps.len()).sum::<usize>() <= MIXED_BYTES_MAX {
                let steps = blocks.into_iter().flat_map(|(_, _, steps)| steps).collect();
                blocks = vec![(part, MIXED_BUCKET, steps)];
            }
            taken.blocks.append(&mut blocks);
            if let Some((&first_at, &last_at)) = lost.iter().min().zip(lost.iter().max()) {
                UNWRITTEN.count_refusal();
                taken.notes.push(TraceNote {
                    kind: TraceNoteKind::Overflow,
                    subject: first_at.as_microsecond() << 2 | part as i64,
                    first_at,
                    last_at,
                });
            }
        }
        taken
    }

    fn size_of(&self, share: u16) -> usize {
        let is_of_stranger = share >> SHARE_BITS == Part::Strangers as u16;
        self.share_bytes.load(Relaxed) >> u8::from(is_of_stranger)
    }

    fn renew_shares(&self) {
        self.used.iter().for_each(|used| used.store(0, Relaxed));
    }

    /// Records that a quota is exhausted. The note's subject packs the seed, the hour and the quota index.
    #[cold]
    fn note_used_up(&self, share: u16, at: Timestamp) {
        SHARES.count_refusal();
        let hour = at.as_duration().as_hours();
        let mut notes = self.notes.lock();
        if notes.len() < self.used.len() {
            notes.push(TraceNote {
                kind: TraceNoteKind::ShareUsed,
                subject: i64::from(self.seed) << 32 | (hour & 0xffff) << 16 | i64::from(share),
                first_at: at,
                // The writer resets the quotas shortly after the hour.
                last_at: Timestamp::UNIX_EPOCH + SignedDuration::from_hours(hour + 1) + MINUTE,
            });
        }
    }
}

/// Returns the bucket for a conversation hash.
pub(super) fn bucket_of(conversation: i64) -> u8 {
    conversation.to_le_bytes()[1] % BUCKETS
}

/// Returns whether a [`TraceNoteKind::ShareUsed`] note refers to this payer's quota.
pub(super) fn is_share_of(note: &TraceNote, part: Part, payer: i64) -> bool {
    let [low, high, _, _, seed @ ..] = note.subject.to_le_bytes();
    share_number(u32::from_le_bytes(seed), part, payer) == u16::from_le_bytes([low, high])
}

/// Returns the partition that a [`TraceNoteKind::Overflow`] or [`TraceNoteKind::Evicted`] note refers to.
pub(super) fn part_of(note: &TraceNote) -> Part {
    let mut parts = Part::ALL.into_iter();
    parts
        .find(|part| *part as i64 == note.subject & 3)
        .unwrap_or(Part::Known)
}

/// Maps a payer to a quota index by multiply-shift hashing. Without the seed, an attacker cannot pick a JID that
/// collides with a victim's.
fn share_number(seed: u32, part: Part, payer: i64) -> u16 {
    let factor = u64::from(seed).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let [.., low, high] = payer.cast_unsigned().wrapping_mul(factor).to_le_bytes();
    (part as u16) << SHARE_BITS | u16::from_le_bytes([low, high]) >> (16 - SHARE_BITS)
}

fn share_bytes(settings: TraceSettings) -> usize {
    usize::try_from(settings.max_bytes).unwrap_or(usize::MAX) / SHARE_DIVISOR
}
