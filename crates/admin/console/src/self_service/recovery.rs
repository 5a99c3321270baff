//! Confirms a recovery email address. No login is required, because the form asks for the password.

use askama::Template;
use ops::OpsError;

use super::{Answer, Visit, error_text};
use crate::{brand::Brand, error_page::rendered_with, language::filters};

#[derive(Template)]
#[template(path = "user_recovery.html")]
struct Page<'a> {
    brand: Brand,
    token: &'a str,
    jid: &'a str,
    mail: &'a str,
    is_confirmed: bool,
    error: Option<String>,
}

pub(super) async fn page(visit: Visit) -> Answer {
    respond(&visit, false).await
}

pub(super) async fn confirm(visit: Visit) -> Answer {
    respond(&visit, true).await
}

async fn respond(visit: &Visit, is_submitted: bool) -> Answer {
    let token = visit.fields.raw("token");
    let pending = visit.ops().pending_reset_address(token, visit.client).await?;
    let mut error: Option<OpsError> = None;
    if is_submitted {
        let password = visit.password("present");
        error = visit
            .ops()
            .confirm_reset_address(token, &password, visit.client)
            .await
            .err();
    }

    let page = Page {
        brand: visit.brand(),
        token,
        jid: &pending.jid,
        mail: &pending.address,
        is_confirmed: is_submitted && error.is_none(),
        error: error.as_ref().map(error_text),
    };
    Ok(rendered_with(&page, error.as_ref()))
}
