//! Inspecting and clearing clustered caches.

use super::{CacheInfo, nodes::require_node};
use crate::operation::micros;
use crate::operation::prelude::*;

/// List the clustered caches as seen by one node.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListCaches {
    /// Node ID.
    pub node: u64,
}

/// The clustered caches as seen by one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CacheList {
    /// Caches, sorted by name.
    pub caches: Vec<CacheInfo>,
}

impl Operation for ListCaches {
    const NAME: &str = "cache.list";
    const ROUTE: Route = Route::get("/cluster/nodes/{node}/caches");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = CacheList;

    async fn run(self, cx: Call<'_>) -> Result<CacheList, OpsError> {
        let node = self.node;
        let live = &cx.clustering.live;
        let mut caches = if cx.clustering.node() == Some(node) {
            live.caches()
        } else {
            require_node(cx, node).await?;
            live.peer_caches(node)
                .await
                .map_err(|reason| OpsError::node_unreachable(node, reason))?
        };
        caches.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(CacheList { caches })
    }
}

/// List a cache's entries as seen by one node.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListCacheEntries {
    /// Node ID.
    pub node: u64,
    /// The cache's name.
    pub cache: String,
    /// Only entries whose key or value contains this text (case-sensitive).
    #[serde(default)]
    pub text: String,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of cache entries, sorted by key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EntryPage {
    /// Entries on this page.
    pub entries: Vec<EntryInfo>,
    /// Total number of matching entries across all pages.
    pub total: u64,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// A cache entry in human-readable form, with secrets redacted.
// This type is sent between nodes, so only append fields and never reorder them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Entry)]
pub struct EntryInfo {
    /// The key, rendered as text.
    pub key: String,
    /// The value, rendered as text.
    pub value: String,
    /// ID of the node that owns the entry, if any.
    pub owner: Option<u64>,
    /// Expiry time.
    #[serde(default, with = "micros::optional")]
    pub until: Option<Timestamp>,
    /// Combined size of the key and value, in bytes.
    pub bytes: u64,
}

/// A query for one page of cache entries. It is sent between nodes, so only append fields and never reorder them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntriesFilter {
    /// Name of the cache.
    pub cache: String,
    /// Case-sensitive substring of the key or value. If empty, all entries match.
    pub text: String,
    /// Last key of the previous page.
    pub after: String,
    /// Page size.
    pub limit: u32,
}

/// A node's response to an `EntriesFilter`. It is sent between nodes, so only append fields and never reorder them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntriesPage {
    /// Total number of matching entries across all pages.
    pub total: u64,
    /// Entries, sorted by key.
    pub entries: Vec<EntryInfo>,
    /// Whether there is another page.
    pub has_more: bool,
}

impl Operation for ListCacheEntries {
    const NAME: &str = "cache.entries";
    const ROUTE: Route = Route::get("/cluster/nodes/{node}/caches/{cache}");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = EntryPage;

    async fn run(self, cx: Call<'_>) -> Result<EntryPage, OpsError> {
        let node = self.node;
        let size = self.page.size()?;
        if cx.clustering.node() != Some(node) {
            require_node(cx, node).await?;
        }
        let filter = EntriesFilter {
            cache: self.cache.clone(),
            text: self.text,
            after: self.page.after,
            limit: size + 1,
        };
        let page = cx.clustering.live.cache_entries(node, filter).await;
        let page = page.map_err(|reason| OpsError::node_unreachable(node, reason))?;
        let EntriesPage { total, mut entries, .. } = page.ok_or(OpsError::CacheNotFound(self.cache))?;
        let next = truncate_page(&mut entries, size).map(|entry| entry.key.clone());
        Ok(EntryPage { entries, total, next })
    }
}

/// Clear a cache on all nodes.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ClearCache {
    /// Name of the cache.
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
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = Cleared;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.cache))
    }

    async fn run(self, cx: Call<'_>) -> Result<Cleared, OpsError> {
        cx.clustering.require_running()?;
        let cache = cx
            .clustering
            .live
            .caches()
            .into_iter()
            .find(|cache| cache.name == self.cache);
        let CacheInfo {
            name, protected_reason, ..
        } = cache.ok_or(OpsError::CacheNotFound(self.cache))?;
        let cleared = match protected_reason {
            Some(reason) => Err(reason),
            None => cx.clustering.live.clear_cache(name.clone()).await,
        };
        let cleared_entries = cleared.map_err(|reason| OpsError::CacheNotCleared { name, reason })?;
        Ok(Cleared { cleared_entries })
    }
}
