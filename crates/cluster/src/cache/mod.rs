//! The clustered cache: named in-memory [`tables`] that Raft replicates to every node.
//!
//! | kind of table | open it with | handle |
//! |---|---|---|
//! | session directory | [`ClusteredCache::directory`] | [`Directory`] |
//! | ownership claims | [`ClusteredCache::claims`] | [`Claims`] |
//! | shared entries | [`ClusteredCache::entries`] | [`Entries`] |
//!
//! A handle stays valid for the lifetime of the process. The storage below it changes when clustering is switched on or
//! off, or when this node is cut off and joins another group. Reads never wait and never ask another node. A write ends
//! when the cluster has decided and this node knows the result.
//!
//! | to find | look in |
//! |---|---|
//! | table definitions and statistics | `definition` |
//! | reading and writing, and the results | `entries`, `value` |
//! | entries that nodes publish, and coalescing their updates | `directory`, `updates` |
//! | one owner for each key, and how long its claim counts | `claims`, `lock`, `period` |
//! | searching and clearing a table from the console | `browse` |
//! | open tables of a process | `registry` |
//! | storage of the entries: local or in the cluster, and the change between them | `backend`, `publish` |

mod backend;
mod browse;
mod claims;
mod definition;
mod directory;
mod entries;
mod lock;
mod period;
mod publish;
mod registry;
pub mod tables;
mod updates;
mod value;

#[cfg(test)]
mod claims_tests;
#[cfg(test)]
mod tests;

pub use browse::{ClearError, EntryText, FoundEntries, Search};
pub use claims::{Claim, Claims, Placed};
pub use definition::{CacheDescription, Definition, Info, Ttl};
pub use directory::{Directory, DirectoryChange, DirectoryEntry, DirectoryWriter, InsertError};
pub use entries::Entries;
pub use registry::ClusteredCache;
pub use tables::{Table, TableKind};
pub use value::{CachedValue, WriteResult};
