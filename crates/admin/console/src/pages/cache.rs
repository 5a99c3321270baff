//! `/cluster/nodes/{node}/caches/{cache}`: lists a cache's entries as one node sees them, and lets an administrator
//! clear the cache.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    cluster::{ClearCache, EntryInfo, FindNode, ListCacheEntries, ListCaches},
};

use super::{node::CacheRow, server_state};
use crate::{
    error_page::{self, render_html},
    fields::{encode_segment, with_query},
    format,
    frame::PageLayout,
    language::{Label, filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult, Rejection},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/cluster/nodes/{node}/caches/{cache}",
            ListCacheEntries::PERMISSION,
            page,
        ),
        Route::post(
            "/cluster/nodes/{node}/caches/{cache}/clear",
            ClearCache::PERMISSION,
            clear,
        ),
    ]
}

#[derive(Template)]
#[template(path = "cache.html")]
struct Page {
    layout: PageLayout,
    node_name: String,
    /// URL path of the node's page.
    node_path: String,
    /// The cache's statistics, as shown in the table on the node's page.
    row: CacheRow,
    /// The search filter.
    filter: String,
    total: u64,
    entries: Vec<Entry>,
    paging: Paging,
    error: Option<String>,
}

struct Entry {
    info: EntryInfo,
    /// Name of the node that owns the entry, or a note that all nodes share it.
    owner: String,
}

const PAGE_SIZE: u32 = 50;

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Clears the cache on all nodes.
async fn clear(request: PageRequest) -> PageResult {
    if !request.form.is_set("confirm") {
        let message = t("check the box to confirm that all entries should be removed").to_owned();
        return show(&request, Some((StatusCode::UNPROCESSABLE_ENTITY, message))).await;
    }
    let cache = request.param("cache");
    match request
        .call(ClearCache {
            cache: cache.to_owned(),
        })
        .await
    {
        Ok(_) => {
            let node = encode_segment(request.param("node"));
            let path = format!("/cluster/nodes/{node}/caches/{}", encode_segment(cache));
            Ok(request.redirect_with_notice(&path, Label("The cache was cleared on all nodes.")))
        }
        Err(error) => show(&request, Some((error_page::status(&error), translate_message(&error)))).await,
    }
}

/// Renders the page. If clearing the cache failed, `failure` holds the HTTP status and the error message.
async fn show(request: &PageRequest, failure: Option<(StatusCode, String)>) -> PageResult {
    let cache = request.param("cache");
    let node = request
        .call(FindNode {
            node: request.param("node").to_owned(),
        })
        .await?;
    let filter = request.query.get("text");
    let (caches, entry_page, nodes) = tokio::join!(
        request.call(ListCaches { node: node.id }),
        request.call(ListCacheEntries {
            node: node.id,
            cache: cache.to_owned(),
            text: filter.clone(),
            page: request.page("after", PAGE_SIZE)
        }),
        super::sessions::list_nodes(request),
    );
    let row = caches.map(|list| list.caches.into_iter().find(|info| info.name == cache));
    let (info, entry_page) = match (row, entry_page) {
        (Ok(Some(info)), Ok(entry_page)) => (info, entry_page),
        (Ok(None), _) => return Err(OpsError::CacheNotFound(cache.to_owned()).into()),
        (Err(error), _) | (_, Err(error)) => {
            let message = server_state::describe_error(&node, &error);
            return Err(Rejection::new(error_page::status(&error), &message));
        }
    };

    let row = CacheRow::new(info, &node);
    let url = |after: &str| with_query(&row.path, &[("text", &filter), ("after", after)]);
    let paging = request.paging("after", PAGE_SIZE, entry_page.next, url);
    let name = |node| super::sessions::node_display_name(&nodes, node);
    let entries = entry_page.entries.into_iter().map(|info| Entry {
        owner: info
            .owner
            .map_or_else(|| t("none (shared by all nodes)").to_owned(), name),
        info,
    });

    let (status, error) = failure.map_or((StatusCode::OK, None), |(status, message)| (status, Some(message)));
    let page = Page {
        layout: request.layout(&t1("Cache: {0}", cache)).await,
        node_path: server_state::path(&node),
        node_name: node.name,
        entries: entries.collect(),
        total: entry_page.total,
        paging,
        filter,
        row,
        error,
    };
    Ok((status, render_html(&page)).into_response())
}
