//! `/accounts/{address}/published/node` and `/hosts/{host}/published/node`: the items, subscribers and affiliations of
//! the PubSub node named in the query string.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    pubsub::{
        DeletePubsubItem, ListPubsubItems, ListSubscribers, PublishedAffiliation, PublishedItem, PublishedItemPage,
        Subscriber, Subscribers,
    },
};

use super::published::Owner;
use crate::{
    error_page::rendered_with,
    fields::address,
    format,
    frame::Frame,
    language::{Label, filters, t, translate_message},
    page_request::{Answer, PageRequest},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts/{address}/published/node", ListSubscribers::NEEDS, of_account),
        Route::post(
            "/accounts/{address}/published/node",
            DeletePubsubItem::NEEDS,
            delete_of_account,
        ),
        Route::get("/hosts/{host}/published/node", ListSubscribers::NEEDS, of_host),
        Route::post("/hosts/{host}/published/node", DeletePubsubItem::NEEDS, delete_of_host),
    ]
}

#[derive(Template)]
#[template(path = "published_node.html")]
struct Page {
    frame: Frame,
    /// The account's JID or the host's domain.
    owner: String,
    /// Path of the owner's PubSub node list.
    list: String,
    node: String,
    subscribers: Subscribers,
    items: Vec<PublishedItem>,
    paging: Paging,
    error: Option<String>,
}

const PAGE: u32 = 100;

/// Returns the URL of a PubSub node's page, given the path of its owner's node list.
pub(super) fn path(list: &str, node: &str) -> String {
    address(&format!("{list}/node"), &[("node", node)])
}

/// Returns the label for a subscription state or affiliation.
fn in_words(name: &str) -> &str {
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

async fn of_account(request: PageRequest) -> Answer {
    let owner = Owner::account(&request).await?;
    show(&request, &owner, None).await
}

async fn of_host(request: PageRequest) -> Answer {
    show(&request, &Owner::host(&request), None).await
}

async fn delete_of_account(request: PageRequest) -> Answer {
    let owner = Owner::account(&request).await?;
    delete(&request, &owner).await
}

async fn delete_of_host(request: PageRequest) -> Answer {
    delete(&request, &Owner::host(&request)).await
}

async fn delete(request: &PageRequest, owner: &Owner) -> Answer {
    let form = &request.form;
    let (node, item) = (form.raw("node"), form.raw("item"));
    let deleted = request.call(DeletePubsubItem {
        owner: owner.name.clone(),
        node: node.to_owned(),
        item: item.to_owned(),
    });
    match deleted.await {
        Ok(()) => Ok(request.done(&path(&owner.path, node), Label("The item was deleted."))),
        Err(error) => show(request, owner, Some(error)).await,
    }
}

async fn show(request: &PageRequest, owner: &Owner, wrong: Option<OpsError>) -> Answer {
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
        page: request.page("before", PAGE),
    });
    let PublishedItemPage { items, next } = items.await?;

    let url = |before: &str| address(&path(&owner.path, node), &[("before", before)]);
    let page = Page {
        frame: request.frame(node).await,
        owner: owner.name.clone(),
        list: owner.path.clone(),
        node: node.to_owned(),
        subscribers,
        items,
        paging: request.paging("before", PAGE, next, url),
        error: wrong.as_ref().map(translate_message),
    };
    Ok(rendered_with(&page, wrong.as_ref()))
}
