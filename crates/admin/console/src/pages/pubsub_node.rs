//! `/accounts/{address}/published/node` and `/hosts/{host}/published/node`: the items, subscribers and affiliations of
//! the PubSub node named in the query string.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    pubsub::{
        DeletePubsubItem, ListPubsubItems, ListSubscribers, PubsubAffiliationInfo, PubsubItemInfo, PubsubItemPage,
        Subscriber, Subscribers,
    },
};

use super::pubsub::Owner;
use crate::{
    error_page::render_with_status,
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/accounts/{address}/published/node",
            ListSubscribers::PERMISSION,
            account_page,
        ),
        Route::post(
            "/accounts/{address}/published/node",
            DeletePubsubItem::PERMISSION,
            delete_from_account,
        ),
        Route::get("/hosts/{host}/published/node", ListSubscribers::PERMISSION, host_page),
        Route::post(
            "/hosts/{host}/published/node",
            DeletePubsubItem::PERMISSION,
            delete_from_host,
        ),
    ]
}

#[derive(Template)]
#[template(path = "published_node.html")]
struct Page {
    layout: PageLayout,
    /// The account's JID or the host's domain.
    owner: String,
    /// Path of the owner's PubSub node list.
    list_path: String,
    node: String,
    subscribers: Subscribers,
    items: Vec<PubsubItemInfo>,
    paging: Paging,
    error: Option<String>,
}

const PAGE_SIZE: u32 = 100;

/// Returns the URL of a PubSub node's page, given the path of its owner's node list.
pub(super) fn path(list_path: &str, node: &str) -> String {
    with_query(&format!("{list_path}/node"), &[("node", node)])
}

/// Returns the label for a subscription state or affiliation.
fn label(name: &str) -> &str {
    match name {
        "subscribed" => t("subscribed"),
        "pending" => t("awaiting approval"),
        "owner" => t("owner##a room"),
        "publisher" => t("publisher"),
        "publish-only" => t("publish only"),
        "member" => t("member"),
        "outcast" => t("banned"),
        other => other,
    }
}

async fn account_page(request: PageRequest) -> PageResult {
    let owner = Owner::account(&request).await?;
    show(&request, &owner, None).await
}

async fn host_page(request: PageRequest) -> PageResult {
    show(&request, &Owner::host(&request), None).await
}

async fn delete_from_account(request: PageRequest) -> PageResult {
    let owner = Owner::account(&request).await?;
    delete(&request, &owner).await
}

async fn delete_from_host(request: PageRequest) -> PageResult {
    delete(&request, &Owner::host(&request)).await
}

async fn delete(request: &PageRequest, owner: &Owner) -> PageResult {
    let form = &request.form;
    let node = form.raw("node");
    let item = form.raw("item");
    let deleted = request.call(DeletePubsubItem {
        owner: owner.name.clone(),
        node: node.to_owned(),
        item: item.to_owned(),
    });
    match deleted.await {
        Ok(()) => Ok(request.redirect_with_notice(&path(&owner.path, node), Label("The item was deleted."))),
        Err(error) => show(request, owner, Some(error)).await,
    }
}

async fn show(request: &PageRequest, owner: &Owner, failure: Option<OpsError>) -> PageResult {
    let node = match request.form.raw("node") {
        "" => request.query.raw("node"),
        node => node,
    };
    let subscribers = request
        .call(ListSubscribers {
            owner: owner.name.clone(),
            node: node.to_owned(),
        })
        .await?;
    let items = request.call(ListPubsubItems {
        owner: owner.name.clone(),
        node: node.to_owned(),
        page: request.page("before", PAGE_SIZE),
    });
    let PubsubItemPage { items, next } = items.await?;

    let url = |before: &str| with_query(&path(&owner.path, node), &[("before", before)]);
    let page = Page {
        layout: request.layout(node).await,
        owner: owner.name.clone(),
        list_path: owner.path.clone(),
        node: node.to_owned(),
        subscribers,
        items,
        paging: request.paging("before", PAGE_SIZE, next, url),
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
