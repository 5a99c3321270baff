//! Cache search and clearing for the admin console.

use futures_util::stream::{self, StreamExt};
use i18n::{StaticText, Text, Translatable, text};
use jiff::Timestamp;

use super::definition::CacheDescription;
use super::registry::ClusteredCache;
use super::value::is_unexpired;
use crate::state::{CacheId, Command, Remove};
use crate::{NodeId, ProposeError};

/// Filter and pagination for a cache search.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CacheQuery {
    /// Case-sensitive substring to find in the key or value. An empty string matches every entry.
    pub text: String,
    /// Pagination cursor: only entries whose formatted key sorts after this one are returned.
    pub after: String,
    /// Maximum number of entries to return.
    pub limit: usize,
}

/// One page of search results.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CacheSearchResults {
    /// Number of matches across all pages.
    pub total: usize,
    /// The matches on this page, sorted by key.
    pub entries: Vec<EntryText>,
}

/// A cache entry formatted for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryText {
    /// The key, as formatted by the table's `describe` function.
    pub key: String,
    /// The value, with secrets omitted.
    pub value: String,
    /// The owning node, or `None` for a shared entry.
    pub owner: Option<NodeId>,
    /// Expiry time, or `None` if the entry never expires.
    pub expires_at: Option<Timestamp>,
    /// Combined size of the encoded key and value.
    pub bytes: usize,
}

/// Error returned by [`ClusteredCache::clear`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClearError {
    /// No cache has this name.
    NotFound,
    /// The cache cannot be cleared safely, for the given reason.
    Protected(StaticText),
    /// A removal was not confirmed. The cache may be partly cleared.
    Incomplete(#[from] ProposeError),
}

impl Translatable for ClearError {
    fn text(&self) -> Text {
        match self {
            Self::NotFound => text!("cache not found"),
            Self::Protected(reason) => reason.text(),
            Self::Incomplete(error) => error.text(),
        }
    }
}

i18n::impl_display!(ClearError);

/// Maximum number of concurrent removals.
const MAX_IN_FLIGHT: usize = 256;

impl ClusteredCache {
    /// Searches the named cache, or returns `None` if it does not exist. This scans every entry, so it is meant for
    /// administration only.
    #[must_use]
    pub fn search(&self, name: &str, search: &CacheQuery) -> Option<CacheSearchResults> {
        let (id, description) = self.description(name)?;
        // Cloning is cheap, and keeps the scan from blocking the Raft state machine.
        let machine = self.inner.backend.read(|machine, _| Some(machine.clone()))?;
        let mut entries: Vec<EntryText> = machine
            .entries(id)
            .filter(|entry| is_unexpired(entry.expires_at_micros))
            .map(|entry| {
                let (key, value) = (description.describe)(entry.key, entry.value);
                EntryText {
                    key,
                    value,
                    owner: entry.owner,
                    expires_at: entry.expires_at_micros.map(crate::clock::timestamp),
                    bytes: entry.key.len() + entry.value.len(),
                }
            })
            .filter(|entry| entry.key.contains(&search.text) || entry.value.contains(&search.text))
            .collect();
        let total = entries.len();
        entries.retain(|entry| entry.key > search.after);
        entries.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        entries.truncate(search.limit);
        Some(CacheSearchResults { total, entries })
    }

    /// Clears the named cache on all nodes and returns the number of entries it held.
    ///
    /// # Errors
    /// Fails if the cache does not exist or is protected, or if a removal is not confirmed.
    #[crate::boxed]
    pub async fn clear(&self, name: &str) -> Result<usize, ClearError> {
        let (id, description) = self.description(name).ok_or(ClearError::NotFound)?;
        if let Some(reason) = description.protected_reason {
            return Err(ClearError::Protected(reason));
        }
        let removals = self.removals(id);
        let count = removals.len();
        let mut results = stream::iter(removals)
            .map(|remove| async move {
                let command = |_: NodeId| Command::Remove(remove.clone());
                self.inner.backend.write(command).await
            })
            .buffer_unordered(MAX_IN_FLIGHT);
        while let Some(result) = results.next().await {
            result?;
        }
        Ok(count)
    }

    fn removals(&self, id: CacheId) -> Vec<Remove> {
        let machine = self.inner.backend.read(|machine, _| Some(machine.clone()));
        let Some(machine) = machine else { return Vec::new() };
        let entries = machine.entries(id).map(|entry| Remove {
            cache: id,
            key: entry.to_key(),
            owner: entry.owner,
            stamp: entry.stamp,
        });
        entries.collect()
    }

    fn description(&self, name: &str) -> Option<(CacheId, CacheDescription)> {
        let registered = self.inner.registered.lock();
        let found = registered.iter().find(|(_, registered)| registered.name == name);
        found.map(|(id, registered)| (*id, registered.description))
    }
}
