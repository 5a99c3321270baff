//! Resource limits.
//!
//! - [`Budget`] bounds resources that are held for a time, such as memory, connections or concurrent work, with a total
//!   capacity and a per-key quota.
//! - [`RateLimit`] throttles a single sender, and [`KeyedRate`] many senders.
//! - [`Batcher`] buffers small fire-and-forget writes.
//!
//! Each instance is described by a [`Limit`] constant, declared next to the code that enforces it. The constant
//! supplies the metric label and the description in the manual. Each crate lists its constants in `LIMITS`.

mod batcher;
mod budget;
mod client;
mod keyed_rate;
mod limit;
mod rate;

pub use batcher::{Batcher, Batches};
pub use budget::{Budget, BudgetExceeded, Permit, UNLIMITED};
pub use client::{current_client, with_client};
pub use keyed_rate::KeyedRate;
pub use limit::{Bound, Limit, Unit};
pub use rate::{MAX_THROTTLE_DELAY, Rate, RateLimit};
