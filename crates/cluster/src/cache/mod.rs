//! Caches shared by all nodes. They work the same way on a standalone server.
//!
//! A handle stays valid for the lifetime of the process. The storage below it changes when clustering is switched on or
//! off, or when this node is cut off and joins another group. Reads never wait and never ask another node. A write ends
//! when the cluster has decided and this node knows the result.
//!
//! | to find | look in |
//! |---|---|
//! | cache definitions and statistics | `definition` |
//! | reading and writing, and the results | `entries`, `value` |
//! | locks | `lock` |
//! | one owner for each key, and how long its claim counts | `claims`, `period` |
//! | searching and clearing a cache from the console | `browse` |
//! | list of all caches of a process | `registry` |
//! | storage of the entries: local or in the cluster, and the change between them | `backend`, `publish` |

mod backend;
mod browse;
mod claims;
mod definition;
mod entries;
mod lock;
mod period;
mod publish;
mod registry;
mod value;

#[cfg(test)]
mod claims_tests;
#[cfg(test)]
mod tests;

pub use browse::{ClearError, EntryText, FoundEntries, Search};
pub use claims::{Claim, Placed, Placement};
pub use definition::{CacheDescription, Definition, EntryOwner, Info, Ttl};
pub use entries::Cache;
pub use registry::Caches;
pub use value::{CachedValue, WriteResult};
