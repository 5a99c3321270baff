//! Clustered caches, and their entries.

use super::{CacheInfo, nodes::existing_node};
use crate::operation::micros;
use crate::operation::prelude::*;

/// List the clustered caches, as one server sees them.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListCaches {
    /// Its node number.
    pub node: u64,
}

/// Clustered caches, as one server sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CacheList {
    /// The caches, by name.
    pub caches: Vec<CacheInfo>,
}

impl Operation for ListCaches {
    const NAME: &str = "cache.list";
    const ROUTE: Route = Route::get("/cluster/nodes/{node}/caches");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = CacheList;

    async fn run(self, cx: Call<'_>) -> Result<CacheList, OpsError> {
        let (node, live) = (self.node, &cx.clustering.live);
        let mut caches = if cx.clustering.node() == Some(node) {
            live.caches()
        } else {
            existing_node(cx, node).await?;
            live.caches_of(node)
                .await
                .map_err(|why| OpsError::no_answer(node, why))?
        };
        caches.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(CacheList { caches })
    }
}

/// List the entries of a cache, as one server sees them.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListCacheEntries {
    /// Its node number.
    pub node: u64,
    /// The cache's name.
    pub cache: String,
    /// Only entries with this text in their key or value, case-sensitively.
    #[serde(default)]
    pub text: String,
    /// The page of the list.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of a cache's entries, by key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EntryPage {
    /// The entries.
    pub entries: Vec<EntryInfo>,
    /// Number of matching entries on all pages.
    pub total: u64,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// A cache entry as readable text, without secrets.
// Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Entry)]
pub struct EntryInfo {
    /// Key.
    pub key: String,
    /// Value.
    pub value: String,
    /// Node number of the server that owns it. None: no owner.
    pub owner: Option<u64>,
    /// Expiry time.
    #[serde(default, with = "micros::optional")]
    pub until: Option<Timestamp>,
    /// Size of key and value.
    pub bytes: u64,
}

/// Filter and page for cache entries. Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntriesFilter {
    /// Name of the cache.
    pub cache: String,
    /// Text to find in the key or value, case-sensitive; empty: all.
    pub text: String,
    /// Last key of the previous page.
    pub after: String,
    /// Page size.
    pub limit: u32,
}

/// Page of cache entries. Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntriesPage {
    /// Number of matching entries on all pages.
    pub total: u64,
    /// Entries by key.
    pub entries: Vec<EntryInfo>,
    /// Whether there is another page.
    pub has_more: bool,
}

impl Operation for ListCacheEntries {
    const NAME: &str = "cache.entries";
    const ROUTE: Route = Route::get("/cluster/nodes/{node}/caches/{cache}");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = EntryPage;

    async fn run(self, cx: Call<'_>) -> Result<EntryPage, OpsError> {
        let (node, size) = (self.node, self.page.size()?);
        if cx.clustering.node() != Some(node) {
            existing_node(cx, node).await?;
        }
        let filter = EntriesFilter {
            cache: self.cache.clone(),
            text: self.text,
            after: self.page.after,
            limit: size + 1,
        };
        let page = cx.clustering.live.entries(node, filter).await;
        let page = page.map_err(|why| OpsError::no_answer(node, why))?;
        let EntriesPage { total, mut entries, .. } = page.ok_or(OpsError::NoCache(self.cache))?;
        let next = cut_page(&mut entries, size).map(|entry| entry.key.clone());
        Ok(EntryPage { entries, total, next })
    }
}

/// Remove all entries of a cache, on all servers.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ClearCache {
    /// Its name.
    pub cache: String,
}

/// Result of clearing a cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cleared {
    /// Number of entries removed.
    pub cleared_entries: u64,
}

impl Operation for ClearCache {
    const NAME: &str = "cache.clear";
    const ROUTE: Route = Route::delete("/cluster/caches/{cache}");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = Cleared;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.cache))
    }

    async fn run(self, cx: Call<'_>) -> Result<Cleared, OpsError> {
        cx.clustering.require_running()?;
        let cache = cx
            .clustering
            .live
            .caches()
            .into_iter()
            .find(|cache| cache.name == self.cache);
        let CacheInfo { name, kept, .. } = cache.ok_or(OpsError::NoCache(self.cache))?;
        let cleared = match kept {
            Some(why) => Err(why),
            None => cx.clustering.live.clear(name.clone()).await,
        };
        let cleared_entries = cleared.map_err(|why| OpsError::NotCleared { name, why })?;
        Ok(Cleared { cleared_entries })
    }
}
