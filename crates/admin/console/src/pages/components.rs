//! `/components`: external components (XEP-0114), such as gateways to other networks.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    federation::{AddComponent, Component, ListComponents, RemoveComponent, SetPrivileges},
};

use super::sessions::{list_nodes, node_display_name};
use crate::{
    error_page::render_with_status,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/components", ListComponents::PERMISSION, page),
        Route::post("/components", AddComponent::PERMISSION, add),
        Route::post("/components/privileges", SetPrivileges::PERMISSION, set_privileges),
        Route::post("/components/remove", RemoveComponent::PERMISSION, remove),
    ]
}

#[derive(Template)]
#[template(path = "components.html")]
struct Page {
    layout: PageLayout,
    rows: Vec<Row>,
    /// The domain and secret of a newly added component. The secret is shown only once.
    created: Option<(String, String)>,
    /// The submitted domain, redisplayed after an error.
    typed: String,
    error: Option<String>,
}

struct Row {
    domain: String,
    /// Name of the node that the component is connected to.
    node: Option<String>,
    privileges: String,
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None, None).await
}

/// Adds a component. Renders the page instead of redirecting, because this is the only time the secret is shown.
async fn add(request: PageRequest) -> PageResult {
    let domain = request.form.get("domain");
    match request
        .call(AddComponent { domain: domain.clone() })
        .await
        .map(|component| component.secret)
    {
        Ok(secret) => show(&request, Some((domain, secret)), None).await,
        Err(error) => show(&request, None, Some(error)).await,
    }
}

async fn set_privileges(request: PageRequest) -> PageResult {
    let domain = request.form.get("component");
    let privileges = vec![request.form.get("privileges")];
    match request.call(SetPrivileges { domain, privileges }).await {
        Ok(()) => Ok(request.redirect_with_notice("/components", Label("The privileges were saved."))),
        Err(error) => show(&request, None, Some(error)).await,
    }
}

async fn remove(request: PageRequest) -> PageResult {
    let domain = request.form.get("domain");
    match request.call(RemoveComponent { domain: domain.clone() }).await {
        Ok(()) => Ok(request.redirect_with_notice("/components", Label("The component was removed."))),
        Err(error) => show(&request, None, Some(error)).await,
    }
}

async fn show(request: &PageRequest, created: Option<(String, String)>, failure: Option<OpsError>) -> PageResult {
    let components = request.call(ListComponents {}).await?.components;
    let nodes = list_nodes(request).await;
    let row = |Component {
                   domain,
                   node,
                   privileges,
               }| Row {
        privileges: privileges.join(" "),
        domain,
        node: node.map(|node| node_display_name(&nodes, node)),
    };
    let page = Page {
        layout: request.layout(t("Components")).await,
        rows: components.into_iter().map(row).collect(),
        typed: failure
            .as_ref()
            .map_or_else(String::new, |_| request.form.get("domain")),
        created,
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
