//! Actions that send email: test messages and password reset links.

use ops::{
    Operation as _,
    invitations::{MailPasswordLink, PASSWORD_LINK_DAYS},
    server::TestMail,
};

use super::{account, settings_topic};
use crate::{
    language::Label,
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::post("/settings/mail/test", TestMail::PERMISSION, test),
        Route::post(
            "/accounts/{address}/password-link/mail",
            MailPasswordLink::PERMISSION,
            send_password_link,
        )
        .with_reauth(),
    ]
}

async fn test(request: PageRequest) -> PageResult {
    let address = request.form.get("address");
    match request
        .call(TestMail {
            address: address.clone(),
        })
        .await
    {
        Ok(()) => Ok(request.redirect_with_notice("/settings/mail", Label("The mail server accepted the test email."))),
        Err(error) => settings_topic::mail_test_failed(&request, error).await,
    }
}

async fn send_password_link(request: PageRequest) -> PageResult {
    let jid = request.param("address");
    request
        .call(MailPasswordLink {
            jid: jid.to_owned(),
            days: Some(PASSWORD_LINK_DAYS),
        })
        .await?;
    Ok(request.redirect_with_notice(&account::path(jid), Label("The link was sent by email.")))
}
