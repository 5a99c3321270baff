//! Shared handling for forms in which an administrator enters or generates a user's password.

use askama::Template;
use ops::accounts::Password;

use super::account::path;
use crate::{
    error_page::render_html,
    fields::Fields,
    frame::PageLayout,
    language::filters,
    page_request::{PageRequest, PageResult},
};

/// Displays a generated password. It cannot be shown again.
#[derive(Template)]
#[template(path = "generated_password.html")]
struct Page<'a> {
    layout: PageLayout,
    jid: &'a str,
    password: &'a str,
}

/// Returns whether the form was submitted with the generate button.
fn is_generated(form: &Fields) -> bool {
    form.is_set("generate")
}

/// Returns the submitted password, or generates one if requested.
pub(super) fn read(form: &Fields) -> Password {
    if is_generated(form) {
        return Password::generate();
    }
    Password::new(form.raw("password").to_owned())
}

/// Builds the response after a password has been set.
///
/// Normally this is a redirect to the account's page. A generated password has to be displayed right away instead,
/// because it cannot be retrieved later.
pub(super) async fn success_response(
    request: &PageRequest,
    jid: &str,
    password: &Password,
    notice: &str,
) -> PageResult {
    if !is_generated(&request.form) {
        return Ok(request.redirect_with_message(&path(jid), notice));
    }
    let mut layout = request.layout(jid).await;
    layout.notice = Some(notice.to_owned());
    Ok(render_html(&Page {
        layout,
        jid,
        password: password.reveal(),
    }))
}
