//! The account portal's main page: devices, password and data export.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect},
};
use logins::self_service::{AddressUpdate, OwnAccount, User};
use ops::OpsError;

use super::{Answer, PATH, Visit, error_text, login};
use crate::{
    brand::Brand,
    chat,
    chat_apps::Device,
    error_page::{rendered, rendered_with},
    fields::address,
    format,
    language::{Label, filters},
    pages::portable,
    qr_code::{self, Picture},
    sign_on::{self, Link},
};

#[derive(Template)]
#[template(path = "user_account.html")]
struct Page<'a> {
    brand: Brand,
    jid: &'a str,
    csrf: String,
    account: OwnAccount,
    /// Link to the web client, if it is available.
    chat: Option<String>,
    /// Identity providers that the user can log in with to obtain device passwords.
    providers: Vec<Link>,
    notice: Option<Label>,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "user_device.html")]
struct DevicePage<'a> {
    brand: Brand,
    jid: &'a str,
    name: &'a str,
    password: &'a str,
    picture: Option<Picture>,
    device: Device,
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
    ("mail-removed", Label("The recovery address was removed.")),
];

pub(super) async fn page(visit: Visit) -> Answer {
    match visit.user().await? {
        Some(user) => show(&visit, &user, None).await,
        None => Ok(login::show(&visit, StatusCode::OK, None)),
    }
}

pub(super) async fn add_device(visit: Visit, user: User) -> Answer {
    let (jid, name) = (user.jid.as_str(), visit.fields.get("name"));
    let password = match visit.ops().add_device(&user, &name).await {
        Ok(password) => password,
        Err(error) => return show(&visit, &user, Some(error)).await,
    };
    // Conversations and its forks can provision an account from this QR payload.
    let for_apps = serde_json::json!({"protocol": "xmpp", "address": jid, "password": password});
    Ok(rendered(&DevicePage {
        brand: visit.brand_of(&user),
        jid,
        name: &name,
        password: &password,
        picture: qr_code::of(&for_apps.to_string()),
        device: Device::of(&visit.parts.headers),
    }))
}

pub(super) async fn end_device(visit: Visit, user: User) -> Answer {
    match visit.ops().end_device(&user, visit.fields.raw("id")).await {
        Ok(knows_password) => {
            Ok(Redirect::to(&done(if knows_password { "known-device" } else { "device" })).into_response())
        }
        Err(error) => show(&visit, &user, Some(error)).await,
    }
}

pub(super) async fn change_password(visit: Visit, user: User) -> Answer {
    let (present, new) = (visit.password("present"), visit.password("password"));
    match visit.ops().change_password(&user, &present, &new, visit.client).await {
        Ok(token) => Ok(visit.enter(&token, &done("password"))),
        Err(error) => show(&visit, &user, Some(error)).await,
    }
}

pub(super) async fn set_reset_address(visit: Visit, user: User) -> Answer {
    let (present, mail) = (visit.password("present"), visit.fields.get("mail"));
    match visit
        .ops()
        .set_reset_address(&user, &present, &mail, visit.client)
        .await
    {
        Ok(AddressUpdate::Active) => Ok(Redirect::to(&done("mail")).into_response()),
        Ok(AddressUpdate::ConfirmationSent) => Ok(Redirect::to(&done("mail-sent")).into_response()),
        Ok(AddressUpdate::Removed) => Ok(Redirect::to(&done("mail-removed")).into_response()),
        Err(error) => show(&visit, &user, Some(error)).await,
    }
}

pub(super) async fn export(visit: Visit, user: User) -> Answer {
    match visit.ops().export(&user).await {
        Ok(document) => Ok(portable::download(user.jid.as_str(), document)),
        Err(error) => show(&visit, &user, Some(error)).await,
    }
}

fn done(word: &str) -> String {
    address(PATH, &[("done", word)])
}

async fn show(visit: &Visit, user: &User, error: Option<OpsError>) -> Answer {
    let (services, account) = (visit.ops().services(), visit.ops().show(user).await?);
    let mut providers = sign_on::user_links(services, user.jid.domain(), PATH);
    providers.retain(|_| account.is_in_source && !account.can_add_device);
    let notice = NOTICES.into_iter().find(|(word, _)| *word == visit.fields.raw("done"));
    let page = Page {
        brand: visit.brand_of(user),
        jid: user.jid.as_str(),
        csrf: user.token.csrf(),
        chat: services
            .chat_page
            .package()
            .await
            .map(|_| chat::path(user.jid.as_str(), None)),
        notice: notice.map(|(_, notice)| notice),
        error: error.as_ref().map(error_text),
        providers,
        account,
    };
    Ok(rendered_with(&page, error.as_ref()))
}
