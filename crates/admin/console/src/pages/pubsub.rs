//! `/accounts/{address}/published` and `/hosts/{host}/published`: an account's PEP nodes, or the nodes on a host's
//! PubSub service (XEP-0060).

use askama::Template;
use ops::{
    Operation as _, OpsError,
    pubsub::{DeletePubsubNode, ListPubsubNodes, PubsubNodeInfo, PubsubNodePage},
};

use super::{account_nav::AccountNav, host_remove};
use crate::{
    error_page::render_with_status,
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/accounts/{address}/published",
            ListPubsubNodes::PERMISSION,
            account_page,
        ),
        Route::post(
            "/accounts/{address}/published/delete",
            DeletePubsubNode::PERMISSION,
            delete_from_account,
        ),
        Route::get("/hosts/{host}/published", ListPubsubNodes::PERMISSION, host_page),
        Route::post(
            "/hosts/{host}/published/delete",
            DeletePubsubNode::PERMISSION,
            delete_from_host,
        ),
    ]
}

#[derive(Template)]
#[template(path = "published.html")]
struct Page {
    layout: PageLayout,
    /// `None` when listing a host's PubSub nodes.
    nav: Option<AccountNav>,
    /// Path of this page.
    path: String,
    rows: Vec<Row>,
    /// The search filter.
    filter: String,
    paging: Paging,
    error: Option<String>,
}

struct Row {
    node: PubsubNodeInfo,
    /// Describes who can read the PubSub node under its access model.
    access: &'static str,
}

/// The account or host that owns the PubSub nodes.
pub(super) struct Owner {
    /// The account's JID or the host's domain.
    pub(super) name: String,
    nav: Option<AccountNav>,
    /// Path of the owner's PubSub node list.
    pub(super) path: String,
}

const PAGE_SIZE: u32 = 100;
const SUBPAGE: &str = "/published";

impl Owner {
    pub(super) async fn account(request: &PageRequest) -> Result<Self, OpsError> {
        let nav = AccountNav::find(request, SUBPAGE).await?;
        Ok(Self {
            name: nav.jid.clone(),
            path: nav.url(),
            nav: Some(nav),
        })
    }

    pub(super) fn host(request: &PageRequest) -> Self {
        let host = request.param("host");
        Self {
            name: host.to_owned(),
            path: format!("{}{SUBPAGE}", host_remove::path(host)),
            nav: None,
        }
    }
}

async fn account_page(request: PageRequest) -> PageResult {
    let owner = Owner::account(&request).await?;
    show(&request, owner, None).await
}

async fn host_page(request: PageRequest) -> PageResult {
    show(&request, Owner::host(&request), None).await
}

async fn delete_from_account(request: PageRequest) -> PageResult {
    let owner = Owner::account(&request).await?;
    delete(&request, owner).await
}

async fn delete_from_host(request: PageRequest) -> PageResult {
    delete(&request, Owner::host(&request)).await
}

async fn delete(request: &PageRequest, owner: Owner) -> PageResult {
    let node = request.form.raw("node");
    match request
        .call(DeletePubsubNode {
            owner: owner.name.clone(),
            node: node.to_owned(),
        })
        .await
    {
        Ok(()) => Ok(request.redirect_with_notice(&owner.path, Label("The PubSub node was deleted."))),
        Err(error) => show(request, owner, Some(error)).await,
    }
}

async fn show(request: &PageRequest, owner: Owner, failure: Option<OpsError>) -> PageResult {
    let filter = request.query.get("text");
    let PubsubNodePage { nodes, next } = request
        .call(ListPubsubNodes {
            owner: owner.name.clone(),
            text: filter.clone(),
            page: request.page("after", PAGE_SIZE),
        })
        .await?;
    let url = |after: &str| with_query(&owner.path, &[("text", filter.as_str()), ("after", after)]);
    let title = match owner.nav {
        Some(_) => owner.name,
        None => t1("PubSub nodes of {0}", &owner.name),
    };
    let page = Page {
        layout: request.layout(&title).await,
        paging: request.paging("after", PAGE_SIZE, next, url),
        error: failure.as_ref().map(translate_message),
        rows: nodes.into_iter().map(Row::from).collect(),
        filter,
        nav: owner.nav,
        path: owner.path,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

impl From<PubsubNodeInfo> for Row {
    fn from(node: PubsubNodeInfo) -> Self {
        let access = match node.access.as_str() {
            "open" => t("everyone"),
            "presence" => t("contacts"),
            "roster" => t("some contacts"),
            "authorize" => t("approved subscribers"),
            _ => t("allowlisted accounts"),
        };
        Self { node, access }
    }
}
