//! The account portal's main page: devices, password and data export.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect},
};
use logins::self_service::{AccountOverview, AddressUpdate, User};
use ops::OpsError;

use super::{PATH, PortalRequest, PortalResult, error_text, login};
use crate::{
    brand::Brand,
    chat,
    chat_apps::Platform,
    error_page::{render_html, render_with_status},
    fields::with_query,
    format,
    language::{Label, filters},
    pages::account_export,
    qr_code::{self, QrImage},
    sso::{self, Link},
};

#[derive(Template)]
#[template(path = "user_account.html")]
struct Page<'a> {
    brand: Brand,
    jid: &'a str,
    csrf: String,
    account: AccountOverview,
    /// Link to the web client, if it is available.
    web_client_url: Option<String>,
    /// The identity providers that the user must log in with before they can create a device password. Empty if that is
    /// not necessary.
    providers: Vec<Link>,
    notice: Option<Label>,
    error: Option<String>,
}

/// Shows a newly created device password, which the user enters in one chat app instead of their own password.
#[derive(Template)]
#[template(path = "user_device.html")]
struct DevicePage<'a> {
    brand: Brand,
    jid: &'a str,
    name: &'a str,
    password: &'a str,
    qr_image: Option<QrImage>,
    platform: Platform,
}

/// Flash messages, keyed by the `done` query parameter.
const NOTICES: [(&str, Label); 6] = [
    ("device", Label("The device was logged out.")),
    (
        "known-device",
        Label(
            "The device was logged out, but it still has your password. Change your password to keep it from \
             logging in again.",
        ),
    ),
    (
        "password",
        Label("Your password was changed. Use the new password to log in to your chat apps again."),
    ),
    ("mail", Label("The email address was saved.")),
    (
        "mail-sent",
        Label("To confirm your email address, open the link that was just sent to it."),
    ),
    ("mail-removed", Label("The recovery email address was removed.")),
];

pub(super) async fn page(request: PortalRequest) -> PortalResult {
    match request.user().await? {
        Some(user) => show(&request, &user, None).await,
        None => Ok(login::show(&request, StatusCode::OK, None)),
    }
}

pub(super) async fn add_device(request: PortalRequest, user: User) -> PortalResult {
    let jid = user.jid.as_str();
    let name = request.fields.get("name");
    let password = match request.ops().add_device(&user, &name).await {
        Ok(password) => password,
        Err(error) => return show(&request, &user, Some(error)).await,
    };
    // The Android client Conversations and its forks can set up an account by scanning a QR code with this payload.
    let payload = serde_json::json!({"protocol": "xmpp", "address": jid, "password": password});
    Ok(render_html(&DevicePage {
        brand: request.brand_for(&user),
        jid,
        name: &name,
        password: &password,
        qr_image: qr_code::encode(&payload.to_string()),
        platform: Platform::from_headers(&request.parts.headers),
    }))
}

pub(super) async fn revoke_device(request: PortalRequest, user: User) -> PortalResult {
    match request.ops().revoke_device(&user, request.fields.raw("id")).await {
        Ok(knows_password) => {
            Ok(Redirect::to(&notice_url(if knows_password { "known-device" } else { "device" })).into_response())
        }
        Err(error) => show(&request, &user, Some(error)).await,
    }
}

pub(super) async fn change_password(request: PortalRequest, user: User) -> PortalResult {
    let current = request.password("present");
    let new = request.password("password");
    match request
        .ops()
        .change_password(&user, &current, &new, request.client_ip)
        .await
    {
        Ok(token) => Ok(request.redirect_with_login(&token, &notice_url("password"))),
        Err(error) => show(&request, &user, Some(error)).await,
    }
}

pub(super) async fn set_recovery_address(request: PortalRequest, user: User) -> PortalResult {
    let password = request.password("present");
    let email = request.fields.get("mail");
    match request
        .ops()
        .set_recovery_address(&user, &password, &email, request.client_ip)
        .await
    {
        Ok(AddressUpdate::Active) => Ok(Redirect::to(&notice_url("mail")).into_response()),
        Ok(AddressUpdate::ConfirmationSent) => Ok(Redirect::to(&notice_url("mail-sent")).into_response()),
        Ok(AddressUpdate::Removed) => Ok(Redirect::to(&notice_url("mail-removed")).into_response()),
        Err(error) => show(&request, &user, Some(error)).await,
    }
}

pub(super) async fn export(request: PortalRequest, user: User) -> PortalResult {
    match request.ops().export(&user).await {
        Ok(document) => Ok(account_export::download(user.jid.as_str(), document)),
        Err(error) => show(&request, &user, Some(error)).await,
    }
}

fn notice_url(key: &str) -> String {
    with_query(PATH, &[("done", key)])
}

async fn show(request: &PortalRequest, user: &User, error: Option<OpsError>) -> PortalResult {
    let services = request.ops().services();
    let account = request.ops().account_overview(user).await?;
    let mut providers = sso::user_links(services, user.jid.domain(), PATH);
    providers.retain(|_| account.is_managed_by_backend && !account.can_add_device);
    let notice = NOTICES.into_iter().find(|(key, _)| *key == request.fields.raw("done"));
    let page = Page {
        brand: request.brand_for(user),
        jid: user.jid.as_str(),
        csrf: user.token.csrf(),
        web_client_url: services
            .web_client
            .find_package()
            .await
            .map(|_| chat::path(user.jid.as_str(), None)),
        notice: notice.map(|(_, notice)| notice),
        error: error.as_ref().map(error_text),
        providers,
        account,
    };
    Ok(render_with_status(&page, error.as_ref()))
}
