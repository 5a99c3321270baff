//! Limits on what somebody can use: one mechanism for each problem.
//!
//! | problem | mechanism |
//! |---|---|
//! | something is held for a time: memory, connections, running work | [`Budget`]: a total, and a share for each key |
//! | something happens too often | [`RateLimit`] for one sender, [`KeyedRate`] for many |
//! | small writes that nobody waits for | [`Batcher`] |
//!
//! Each instance belongs to a [`Limit`], a constant beside the code that enforces it. The constant names the instance in
//! the metrics, and describes it for the manual. Each crate lists its constants in `LIMITS`.

mod batcher;
mod budget;
mod client;
mod keyed_rate;
mod limit;
mod rate;

pub use batcher::{Batcher, Batches};
pub use budget::{Budget, Full, Permit, UNLIMITED};
pub use client::{current_client, with_client};
pub use keyed_rate::KeyedRate;
pub use limit::{Bound, Limit, Unit};
pub use rate::{LONGEST_WAIT, Rate, RateLimit};
