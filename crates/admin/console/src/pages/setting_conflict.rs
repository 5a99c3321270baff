//! Two administrators who change the same setting: the second one is told of the first change before it is replaced.

use ops::{
    Page,
    properties::{ListPropertyChanges, Property},
};

use crate::{
    format,
    language::{t, t3},
    page_request::PageRequest,
    setting_field::{in_words, plain, value_before},
};

/// Text about the change of somebody else since the form was opened. None if there is none, or if it set the same value.
pub(super) async fn conflict(request: &PageRequest, id: &str, info: &Property, value: &str) -> Option<String> {
    let before = value_before(&request.form, id)?;
    let now = plain(&info.value.to_string());
    if info.is_secret || now == before || now == value {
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
            "{0} changed this to “{1}” at {2}. Save again to replace it.",
            change.actor,
            in_words(info, &info.value),
            format::time(&change.at),
        ),
        None => t("This has changed since you opened this page. Save again to replace it.").to_owned(),
    })
}
