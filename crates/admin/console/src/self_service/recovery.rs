//! Confirms a recovery email address. No login is required, because the form asks for the password.

use askama::Template;
use ops::OpsError;

use super::{PortalRequest, PortalResult, error_text};
use crate::{brand::Brand, error_page::render_with_status, language::filters};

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

pub(super) async fn page(request: PortalRequest) -> PortalResult {
    respond(&request, false).await
}

pub(super) async fn confirm(request: PortalRequest) -> PortalResult {
    respond(&request, true).await
}

async fn respond(request: &PortalRequest, is_submitted: bool) -> PortalResult {
    let token = request.fields.raw("token");
    let pending = request.ops().pending_recovery_address(token, request.client_ip).await?;
    let mut error: Option<OpsError> = None;
    if is_submitted {
        let password = request.password("present");
        error = request
            .ops()
            .confirm_recovery_address(token, &password, request.client_ip)
            .await
            .err();
    }

    let page = Page {
        brand: request.brand(),
        token,
        jid: &pending.jid,
        mail: &pending.address,
        is_confirmed: is_submitted && error.is_none(),
        error: error.as_ref().map(error_text),
    };
    Ok(render_with_status(&page, error.as_ref()))
}
