//! `/properties/{name}`: a property's value and change history.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use base::aliases::NameKind;
use i18n::text;
use ops::{
    Operation as _, OpsError,
    properties::{
        ChangePage, EncryptProperty, ListPropertyChanges, Property, PropertyChange, PropertyEdit, PropertySource,
        SetProperty, ShowProperty, UnsetProperty, ValueScope,
    },
};

use super::{
    retention_confirmation::{data_loss_warning, require_confirmation},
    setting_conflict::conflict_warning,
};
use crate::{
    error_page::{self, render_html},
    format,
    frame::PageLayout,
    language::{Label, filters, t1},
    page_request::{PageRequest, PageResult},
    routes::Route,
    setting_field::{SettingField, describe_source, display_value, submitted_value},
    topics::Topic,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/properties/{name}", ListPropertyChanges::PERMISSION, page),
        Route::post("/properties/{name}", SetProperty::PERMISSION, set),
        Route::post("/properties/{name}/unset", UnsetProperty::PERMISSION, unset),
        Route::post("/properties/{name}/encrypt", EncryptProperty::PERMISSION, encrypt),
    ]
}

#[derive(Template)]
#[template(path = "property.html")]
struct Page {
    layout: PageLayout,
    topic: &'static Topic,
    field: SettingField,
    path: String,
    /// The value formatted for display, or `None` if that would only repeat the raw value.
    formatted_value: Option<String>,
    /// Describes where the current value comes from.
    source: String,
    /// Where the property is pinned, if it is. A pinned value is fixed in the node's configuration and overrides the
    /// database.
    pinned_by: Option<String>,
    /// Whether the current value comes from the database.
    is_set: bool,
    /// Whether the form sets the value for this node only, rather than for the whole cluster.
    is_for_node: bool,
    /// The most recent changes.
    rows: Vec<PropertyChange>,
    has_more: bool,
}

/// The reason a change was not saved.
enum SaveError {
    /// Another administrator changed the property after the form was loaded.
    Conflict(String),
    /// The change would delete data and has not been confirmed.
    Unconfirmed(String),
    Failed(OpsError),
}

/// Maximum number of history entries listed.
const MAX_CHANGES: u32 = 10;
/// The `name` and `id` of the value input.
const VALUE_FIELD: &str = "value";

async fn page(request: PageRequest) -> PageResult {
    if let Some(alias) = NameKind::Property.find(request.param("name")) {
        let notice = t1("This property has been renamed to {0}.", alias.new);
        return Ok(request.redirect_with_message(&path(alias.new), &notice));
    }
    show(&request, None).await
}

async fn set(request: PageRequest) -> PageResult {
    let info = find(&request).await?;
    let value = submitted_value(&request.form, VALUE_FIELD, &info).unwrap_or_default();
    if let Some(warning) = conflict_warning(&request, VALUE_FIELD, &info, &value).await {
        return show(&request, Some(SaveError::Conflict(warning))).await;
    }
    if let Some(warning) = data_loss_warning(&request, VALUE_FIELD, &info) {
        return show(&request, Some(SaveError::Unconfirmed(warning))).await;
    }

    let result = request
        .call(SetProperty {
            scope: scope(&request),
            ..SetProperty::new(&info.name, &value)
        })
        .await;
    match result {
        Ok(info) if info.needs_restart => Ok(request.redirect_with_notice(
            &path(&info.name),
            Label("The property was saved. It takes effect after a restart."),
        )),
        Ok(info) => Ok(request.redirect_with_notice(&path(&info.name), Label("The property was saved."))),
        Err(error) => show(&request, Some(SaveError::Failed(error))).await,
    }
}

async fn unset(request: PageRequest) -> PageResult {
    let edit = PropertyEdit::Unset(scope(&request), property_name(&request));
    require_confirmation(&request, edit).await?;
    let result = request
        .call(UnsetProperty {
            name: property_name(&request).to_owned(),
            scope: scope(&request),
            confirmed: true,
        })
        .await;
    match result {
        Ok(info) => Ok(request.redirect_with_notice(&path(&info.name), Label("The property was reset."))),
        Err(error) => show(&request, Some(SaveError::Failed(error))).await,
    }
}

async fn encrypt(request: PageRequest) -> PageResult {
    if !request.form.is_set("sure") {
        let error = OpsError::Rejected(text!("check the box to confirm that the value should be hidden"));
        return show(&request, Some(SaveError::Failed(error))).await;
    }
    match request
        .call(EncryptProperty {
            name: property_name(&request).to_owned(),
        })
        .await
    {
        Ok(info) => Ok(request.redirect_with_notice(
            &path(&info.name),
            Label("The value is now encrypted and will no longer be shown."),
        )),
        Err(error) => show(&request, Some(SaveError::Failed(error))).await,
    }
}

fn scope(request: &PageRequest) -> ValueScope {
    match request.form.raw("place") {
        "node" => ValueScope::Node,
        _ => ValueScope::Cluster,
    }
}

/// Returns the path of a property's page.
pub(super) fn path(name: &str) -> String {
    format!("/properties/{name}")
}

/// Looks up the property named in the request path.
async fn find(request: &PageRequest) -> Result<Property, OpsError> {
    request
        .call(ShowProperty {
            name: property_name(request).to_owned(),
        })
        .await
}

async fn show(request: &PageRequest, failure: Option<SaveError>) -> PageResult {
    let info = find(request).await?;
    let list = ListPropertyChanges {
        name: Some(info.name.clone()),
        page: ops::Page::first(MAX_CHANGES),
    };
    let ChangePage { changes: rows, next } = request.call(list).await?;
    let status = match &failure {
        None => StatusCode::OK,
        Some(SaveError::Conflict(_) | SaveError::Unconfirmed(_)) => StatusCode::CONFLICT,
        Some(SaveError::Failed(error)) => error_page::status(error),
    };

    let formatted = display_value(&info, &info.value);
    let without_spaces = |text: &str| text.replace(' ', "");
    let is_same = without_spaces(&formatted) == without_spaces(&info.value.to_string());
    let field = field(info, request, failure.as_ref());
    let info = &field.info;
    let page = Page {
        layout: request.layout(&field.label).await,
        topic: Topic::for_property(&info.name),
        path: path(&info.name),
        formatted_value: if is_same { None } else { Some(formatted) },
        source: describe_source(info),
        pinned_by: info.pinned_by.clone(),
        is_set: matches!(info.source, PropertySource::Cluster | PropertySource::Node),
        is_for_node: match failure {
            Some(_) => scope(request) == ValueScope::Node,
            None => info.source == PropertySource::Node,
        },
        rows,
        has_more: next.is_some(),
        field,
    };
    Ok((status, render_html(&page)).into_response())
}

fn field(info: Property, request: &PageRequest, failure: Option<&SaveError>) -> SettingField {
    let mut field = SettingField::new(info, VALUE_FIELD);
    let current = field.original.clone();
    if failure.is_some() {
        field = field.with_submitted(&request.form);
    }
    match failure {
        None => {}
        Some(SaveError::Failed(error)) => field.error = Some(field.error_text(error)),
        Some(SaveError::Unconfirmed(warning)) => field = field.with_warning(warning, &request.form),
        Some(SaveError::Conflict(warning)) => {
            field.error = Some(warning.clone());
            // The user has now seen the conflicting value, so let the next submission overwrite it.
            field.original = current;
        }
    }
    if field.info.is_secret {
        // Secrets are never sent to the browser.
        field.value.clear();
    }
    field
}

/// Returns the property name from the URL, resolving a deprecated name to its current one.
fn property_name(request: &PageRequest) -> &str {
    NameKind::Property.current(request.param("name"))
}
