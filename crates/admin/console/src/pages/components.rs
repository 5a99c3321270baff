//! `/components`: external components (XEP-0114), such as gateways to other networks.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    federation::{AddComponent, Component, ListComponents, RemoveComponent, SetPrivileges},
};

use super::sessions::{name, node_names};
use crate::{
    error_page::rendered_with,
    frame::Frame,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/components", ListComponents::NEEDS, page),
        Route::post("/components", AddComponent::NEEDS, add),
        Route::post("/components/privileges", SetPrivileges::NEEDS, set_privileges),
        Route::post("/components/remove", RemoveComponent::NEEDS, remove),
    ]
}

#[derive(Template)]
#[template(path = "components.html")]
struct Page {
    frame: Frame,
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
        .map(|it| it.secret)
    {
        Ok(secret) => show(&request, Some((domain, secret)), None).await,
        Err(error) => show(&request, None, Some(error)).await,
    }
}

async fn set_privileges(request: PageRequest) -> PageResult {
    let domain = request.form.get("component");
    let privileges = vec![request.form.get("privileges")];
    match request.call(SetPrivileges { domain, privileges }).await {
        Ok(()) => Ok(request.done("/components", Label("The privileges were saved."))),
        Err(error) => show(&request, None, Some(error)).await,
    }
}

async fn remove(request: PageRequest) -> PageResult {
    let domain = request.form.get("domain");
    match request.call(RemoveComponent { domain: domain.clone() }).await {
        Ok(()) => Ok(request.done("/components", Label("The component was removed."))),
        Err(error) => show(&request, None, Some(error)).await,
    }
}

async fn show(request: &PageRequest, created: Option<(String, String)>, failure: Option<OpsError>) -> PageResult {
    let components = request.call(ListComponents {}).await?.components;
    let names = node_names(request).await;
    let row = |Component {
                   domain,
                   node,
                   privileges,
               }| Row {
        privileges: privileges.join(" "),
        domain,
        node: node.map(|node| name(&names, node)),
    };
    let page = Page {
        frame: request.frame(t("Components")).await,
        rows: components.into_iter().map(row).collect(),
        typed: failure
            .as_ref()
            .map_or_else(String::new, |_| request.form.get("domain")),
        created,
        error: failure.as_ref().map(translate_message),
    };
    Ok(rendered_with(&page, failure.as_ref()))
}
