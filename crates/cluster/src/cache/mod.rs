//! The clustered cache: named in-memory [`tables`] that Raft replicates to every node.
//!
//! | Table kind | Opened with | Handle |
//! |---|---|---|
//! | session directory | [`ClusteredCache::directory`] | [`Directory`] |
//! | ownership claims | [`ClusteredCache::claims`] | [`Claims`] |
//! | shared entries | [`ClusteredCache::entries`] | [`Entries`] |
//!
//! A handle stays valid for the lifetime of the process. Behind it, the cache switches between local and replicated
//! state when clustering is enabled or disabled, and when this node loses contact with the cluster and joins it again.
//! Reads are local and never wait. A write completes once it is committed and this node knows the outcome.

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

pub use browse::{CacheQuery, CacheSearchResults, ClearError, EntryText};
pub use claims::{Claim, ClaimOutcome, Claims};
pub use definition::{CacheDescription, Definition, TableInfo, Ttl};
pub use directory::{Directory, DirectoryChange, DirectoryEntry, DirectoryWriter, InsertError};
pub use entries::Entries;
pub use registry::ClusteredCache;
pub use tables::{Table, TableKind};
pub use value::{CachedValue, WriteResult};
