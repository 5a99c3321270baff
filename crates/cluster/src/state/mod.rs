//! The replicated state: the members of the cluster, and the entries of the clustered caches.
//!
//! The state machine is pure: commands in, outcomes and changes out. Every node applies the same commands in the same
//! order and gets the same state. Nothing here reads a clock, draws a random number or waits.
//!
//! | to find | look in |
//! |---|---|
//! | commands and their outcomes | `command` |
//! | the state machine | `machine` |
//! | one cache: size, eviction, expiry | `contents`, `order` |
//! | copying a cache without blocking writers | `shards` |
//! | one stored entry | `record` |
//! | snapshots for nodes that join | `image` |

mod command;
mod contents;
mod image;
mod machine;
mod order;
mod record;
mod shards;

#[cfg(test)]
mod random_tests;

pub use command::{Batch, Bound, CacheId, Change, Command, Entry, Expect, LockRequest, Member, Outcome, Put, Remove};
pub(crate) use command::{MAX_BATCH_BYTES, MAX_BATCH_COMMANDS};
pub use contents::Size;
pub(crate) use image::{Image, ImageReader};
pub use machine::Machine;
pub use record::EntryRef;
