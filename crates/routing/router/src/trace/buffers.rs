//! Steps that are not written yet, and the shares of senders.
//!
//! Each message passes here several times. `base::limits::Batcher` and `base::limits::KeyedRate` have one lock each, for which all
//! threads would wait. So there is a buffer for each bucket of conversations, and a share is one atomic number.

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

/// Number of [parts](Part).
const PARTS: usize = 3;
/// Number of buckets. A search reads only the blocks of its bucket, and those of [`MIXED_BUCKET`].
const BUCKETS: u8 = 32;
/// Bucket of blocks with steps of all buckets. A quiet server writes one such block instead of many small ones.
pub(super) const MIXED_BUCKET: i64 = BUCKETS as i64;
/// Maximum size of a mixed block in bytes.
const MIXED_BYTES_MAX: usize = 16 << 10;
/// Maximum size of the buffer of one bucket and part, in bytes.
const BUFFER_BYTES_MAX: usize = 96 << 10;
/// Each part has 2 to the power of this number of shares. Senders whose hashes meet have one share together.
const SHARE_BITS: u32 = 13;
/// The share of a known sender in an hour is the space of all traces divided by this. That of a stranger is half of it.
const SHARE_DIVISOR: usize = 1024;

pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

pub(crate) const UNWRITTEN: Limit = Limit {
    name: "trace_unwritten",
    subject: "Steps of messages that wait for the database",
    unit: Unit::Bytes,
    bounds: &[(
        "all known senders, all strangers, or all rooms",
        Bound::Fixed(BUCKETS as usize * BUFFER_BYTES_MAX),
    )],
    excess: "The step is not recorded, and searches report the gap. The message is not affected.",
};

pub(crate) const SHARES: Limit = Limit {
    name: "trace_shares",
    subject: "Steps of messages that one server records in an hour",
    unit: Unit::Bytes,
    bounds: &[
        ("known sender", Bound::PartOf("trace.max_bytes", SHARE_DIVISOR)),
        (
            "young account, or strangers of a remote domain",
            Bound::PartOf("trace.max_bytes", 2 * SHARE_DIVISOR),
        ),
    ],
    excess: "Further steps of that hour are not recorded, and searches report the gap. The messages are not affected.",
};

/// Part of the traces. Each has its own memory and its own space in the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// Messages of established accounts, of services, and of contacts of the recipient.
    Known = 0,
    /// Messages of all other senders.
    Strangers = 1,
    /// Messages that rooms send to their occupants. One sender can cause very many.
    Rooms = 2,
}

impl Part {
    pub(super) const ALL: [Self; PARTS] = [Self::Known, Self::Strangers, Self::Rooms];

    /// Its space in the database, in bytes.
    pub(super) fn bytes_max(self, settings: TraceSettings) -> i64 {
        let quarter = i64::try_from(settings.max_bytes / 4).unwrap_or(i64::MAX / 4);
        match self {
            Self::Known => 2 * quarter,
            Self::Strangers | Self::Rooms => quarter,
        }
    }
}

/// The steps of one node that are not written yet.
pub(crate) struct Buffers {
    settings: Mutex<TraceSettings>,
    is_on: AtomicBool,
    /// Time at which the recording was switched on.
    on_since: Mutex<Timestamp>,
    buckets: Vec<Bucket>,
    /// Wakes the writer early.
    pub(super) half_full: Notify,
    /// Secret that decides which senders have one share together.
    seed: u32,
    /// Size of the share of a known sender in bytes.
    share_bytes: AtomicUsize,
    /// Used bytes of each share.
    used: Vec<AtomicUsize>,
    /// Number of the hour that `used` counts.
    hour: AtomicI64,
    /// Notes about shares that are used up. At most one for each share.
    notes: Mutex<Vec<TraceNote>>,
}

/// The buffers of one bucket, by part. They have a cache line of their own.
#[derive(Default)]
#[repr(align(128))]
struct Bucket(Mutex<[Buffer; PARTS]>);

#[derive(Default)]
struct Buffer {
    steps: Vec<u8>,
    /// Times of the first and the last step that found no room.
    lost: Option<(Timestamp, Timestamp)>,
}

/// Steps for the database, each with their part and bucket, and notes about those that are missing.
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

    /// Number of the share of a payer, which is a hash.
    pub(super) fn share_of(&self, part: Part, payer: i64) -> u16 {
        share_number(self.seed, part, payer)
    }

    pub(super) fn has_room(&self, share: u16) -> bool {
        self.used[usize::from(share)].load(Relaxed) < self.size_of(share)
    }

    /// Adds a step, if its share and its buffer have room.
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

    /// Renews the shares if another hour has begun.
    pub(super) fn note_time(&self, now: Timestamp) {
        let hour = now.as_duration().as_hours();
        if self.hour.swap(hour, Relaxed) != hour {
            self.renew_shares();
        }
    }

    /// Takes all steps and notes.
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

    /// The subject of the note has the seed, the hour and the number of the share.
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
                // The writer renews the shares a little after the hour.
                last_at: Timestamp::UNIX_EPOCH + SignedDuration::from_hours(hour + 1) + MINUTE,
            });
        }
    }
}

/// Bucket of a conversation.
pub(super) fn bucket_of(conversation: i64) -> u8 {
    conversation.to_le_bytes()[1] % BUCKETS
}

/// Whether a note of the kind [`TraceNoteKind::ShareUsed`] is about the share of this payer.
pub(super) fn is_share_of(note: &TraceNote, part: Part, payer: i64) -> bool {
    let [low, high, _, _, seed @ ..] = note.subject.to_le_bytes();
    share_number(u32::from_le_bytes(seed), part, payer) == u16::from_le_bytes([low, high])
}

/// The part of a note of the kind [`TraceNoteKind::Overflow`] or [`TraceNoteKind::Evicted`].
pub(super) fn part_of(note: &TraceNote) -> Part {
    let mut parts = Part::ALL.into_iter();
    parts
        .find(|part| *part as i64 == note.subject & 3)
        .unwrap_or(Part::Known)
}

/// Multiply-shift hashing: nobody can choose an address that meets another one without knowing the seed.
fn share_number(seed: u32, part: Part, payer: i64) -> u16 {
    let factor = u64::from(seed).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let [.., low, high] = payer.cast_unsigned().wrapping_mul(factor).to_le_bytes();
    (part as u16) << SHARE_BITS | u16::from_le_bytes([low, high]) >> (16 - SHARE_BITS)
}

fn share_bytes(settings: TraceSettings) -> usize {
    usize::try_from(settings.max_bytes).unwrap_or(usize::MAX) / SHARE_DIVISOR
}
