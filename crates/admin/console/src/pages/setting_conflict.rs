//! Detects concurrent edits to a property, so that an administrator is warned before overwriting another's change.

use ops::{
    Page,
    properties::{ListPropertyChanges, Property},
};

use crate::{
    format,
    language::{t, t3},
    page_request::PageRequest,
    setting_field::{display_value, normalize, original_value},
};

/// Returns a warning if the property has changed since the form was loaded, unless it changed to the value being
/// submitted.
pub(super) async fn conflict_warning(
    request: &PageRequest,
    field_id: &str,
    info: &Property,
    value: &str,
) -> Option<String> {
    let original = original_value(&request.form, field_id)?;
    let current = normalize(&info.value.to_string());
    if info.is_secret || current == original || current == value {
        return None;
    }

    let history = request
        .call(ListPropertyChanges {
            name: Some(info.name.clone()),
            page: Page::first(1),
        })
        .await
        .map(|it| it.changes);
    let last = history.ok().and_then(|changes| changes.into_iter().next());
    Some(match last {
        Some(change) => t3(
            "{0} changed this to “{1}” at {2}. Save again to overwrite it.",
            change.actor,
            display_value(info, &info.value),
            format::time(&change.at),
        ),
        None => t("This value has changed since you opened the page. Save again to overwrite it.").to_owned(),
    })
}
