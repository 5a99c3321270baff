//! The replicated state: cluster members and cache entries.
//!
//! **Invariant:** the state machine is deterministic. Every node applies the same commands in the same order and
//! reaches the same state, so no outcome may depend on a clock, randomness or I/O.
//!
//! - `machine` applies the commands defined in `command`.
//! - `contents` holds one cache and handles its size limits, eviction and expiry.
//! - `shards` and `order` are copy-on-write collections that make cloning cheap.
//! - `record` is the compact in-memory form of an entry.
//! - `image` encodes snapshots for joining nodes.

mod command;
mod contents;
mod image;
mod machine;
mod order;
mod record;
mod shards;

#[cfg(test)]
mod random_tests;

pub use command::{
    Batch, CacheId, Change, Command, Entry, Expect, LockRequest, Member, Outcome, Put, RemovalCause, Remove, SizeLimits,
};
pub(crate) use command::{MAX_BATCH_BYTES, MAX_BATCH_COMMANDS};
pub use contents::Size;
pub(crate) use image::{SnapshotReader, StateSnapshot};
pub use machine::StateMachine;
pub use record::EntryRef;
