//! Caches for the console: searching the entries of a cache as text, and clearing a cache.

use futures_util::stream::{self, StreamExt};
use i18n::{StaticText, Text, Translatable, text};
use jiff::Timestamp;

use super::definition::CacheDescription;
use super::registry::ClusteredCache;
use super::value::is_alive;
use crate::state::{CacheId, Command, Remove};
use crate::{NodeId, ProposeError};

/// Search request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Search {
    /// Text that the key or the value must contain, case-sensitive. Empty: all entries.
    pub text: String,
    /// Only entries whose key text sorts after this one.
    pub after: String,
    /// Limit for the number of entries.
    pub limit: usize,
}

/// Entries that were found, as text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FoundEntries {
    /// Number of matches on all pages.
    pub total: usize,
    /// First matches, sorted by key.
    pub entries: Vec<EntryText>,
}

/// A cache entry as text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryText {
    /// Key.
    pub key: String,
    /// Value.
    pub value: String,
    /// Owner; `None` for a shared entry.
    pub owner: Option<NodeId>,
    /// Expiry time.
    pub until: Option<Timestamp>,
    /// Size of key and value.
    pub bytes: usize,
}

/// Error of [`ClusteredCache::clear`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClearError {
    /// No cache has this name.
    Unknown,
    /// Clearing this cache would do harm.
    Harmful(StaticText),
    /// The cluster did not decide. Some entries may have been removed.
    NotDone(#[from] ProposeError),
}

impl Translatable for ClearError {
    fn text(&self) -> Text {
        match self {
            Self::Unknown => text!("there is no such cache"),
            Self::Harmful(why) => why.text(),
            Self::NotDone(error) => error.text(),
        }
    }
}

i18n::impl_display!(ClearError);

/// Limit for commands in flight.
const MAX_IN_FLIGHT: usize = 256;

impl ClusteredCache {
    /// Searches the cache with this name; `None` if it does not exist. Reads the whole cache, so it is for consoles
    /// only.
    #[must_use]
    pub fn search(&self, name: &str, search: &Search) -> Option<FoundEntries> {
        let (id, description) = self.description(name)?;
        // The copy is cheap. Without it, the Raft log would wait for the search.
        let machine = self.inner.backend.read(|machine, _| Some(machine.clone()))?;
        let mut entries: Vec<EntryText> = machine
            .entries(id)
            .filter(|entry| is_alive(entry.expires_at_micros))
            .map(|entry| {
                let (key, value) = (description.describe)(entry.key, entry.value);
                EntryText {
                    key,
                    value,
                    owner: entry.owner,
                    until: entry.expires_at_micros.map(crate::clock::timestamp),
                    bytes: entry.key.len() + entry.value.len(),
                }
            })
            .filter(|entry| entry.key.contains(&search.text) || entry.value.contains(&search.text))
            .collect();
        let total = entries.len();
        entries.retain(|entry| entry.key > search.after);
        entries.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        entries.truncate(search.limit);
        Some(FoundEntries { total, entries })
    }

    /// Removes all entries of the cache with this name, on all nodes. Returns how many there were.
    ///
    /// # Errors
    /// If no cache has this name, if clearing it would do harm, or if the cluster does not decide.
    #[crate::boxed]
    pub async fn clear(&self, name: &str) -> Result<usize, ClearError> {
        let (id, description) = self.description(name).ok_or(ClearError::Unknown)?;
        if let Some(why) = description.kept {
            return Err(ClearError::Harmful(why));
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
