//! New passwords of users: typed by the administrator, or generated.

use askama::Template;
use ops::accounts::Password;

use super::account::path;
use crate::{
    error_page::rendered,
    fields::Fields,
    frame::Frame,
    language::filters,
    page_request::{Answer, PageRequest},
};

/// The page with a generated password. It is shown only once.
#[derive(Template)]
#[template(path = "generated_password.html")]
struct Page<'a> {
    frame: Frame,
    jid: &'a str,
    password: &'a str,
}

/// Whether the button for a generated password was pressed.
fn is_generated(form: &Fields) -> bool {
    form.is_set("generate")
}

/// The new password of a form: the typed one, or a generated one.
pub(super) fn read(form: &Fields) -> Password {
    if is_generated(form) {
        return Password::generate();
    }
    Password::new(form.raw("password").to_owned())
}

/// Answers after the password was set. The response itself shows a generated password: there is no redirect, because it
/// is not stored.
pub(super) async fn done(request: &PageRequest, jid: &str, password: &Password, notice: &str) -> Answer {
    if !is_generated(&request.form) {
        return Ok(request.done_saying(&path(jid), notice));
    }
    let mut frame = request.frame(jid).await;
    frame.notice = Some(notice.to_owned());
    Ok(rendered(&Page {
        frame,
        jid,
        password: password.reveal(),
    }))
}
