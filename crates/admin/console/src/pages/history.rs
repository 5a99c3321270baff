//! `/history`: the property change history, with undo.

use askama::Template;
use base::aliases::NameKind;
use ops::{
    Operation as _, OpsError,
    properties::{ChangePage, ListPropertyChanges, PropertyChange, PropertyEdit, UndoPropertyChange},
};

use super::retention_confirmation::require_confirmation;
use crate::{
    error_page::render_html,
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, t},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/history", ListPropertyChanges::PERMISSION, page),
        Route::post("/history/undo", UndoPropertyChange::PERMISSION, undo),
    ]
}

#[derive(Template)]
#[template(path = "history.html")]
struct Page {
    layout: PageLayout,
    /// The property that the list is filtered by, or empty to show all changes.
    name: String,
    rows: Vec<PropertyChange>,
    paging: Paging,
}

const PAGE_SIZE: u32 = 50;

async fn page(request: PageRequest) -> PageResult {
    // Resolve a deprecated property name to its current name.
    let name = NameKind::Property.current(&request.query.get("name")).to_owned();
    let list = ListPropertyChanges {
        name: Some(name.clone()).filter(|name| !name.is_empty()),
        page: request.page("before", PAGE_SIZE),
    };
    let ChangePage { changes: rows, next } = request.call(list).await?;
    let url = |before: &str| with_query("/history", &[("name", name.as_str()), ("before", before)]);
    Ok(render_html(&Page {
        layout: request.layout(t("Change history")).await,
        paging: request.paging("before", PAGE_SIZE, next, url),
        rows,
        name,
    }))
}

async fn undo(request: PageRequest) -> PageResult {
    let Ok(id) = request.form.raw("id").parse() else {
        return Err(OpsError::BadCursor.into());
    };
    require_confirmation(&request, PropertyEdit::Undo(id)).await?;
    let info = request
        .call(UndoPropertyChange {
            change: id.to_string(),
            confirmed: true,
        })
        .await?;
    Ok(request.redirect_with_notice(&format!("/properties/{}", info.name), Label("The change was undone.")))
}
