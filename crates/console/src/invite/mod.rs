//! Pages for people who got a link: to create an account, to add a contact, or to set a new password. They have no
//! login. The token in the link is all that they need. A GET request changes nothing, because chat apps load links to
//! show previews.

use std::net::IpAddr;

use askama::Template;
use axum::{
    Router,
    body::to_bytes,
    extract::{FromRef, Path, Request, State},
    http::{HeaderMap, StatusCode},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use ops::{
    OpsError,
    accounts::Password,
    chat_page::ChatPage,
    invitations::{Invitation, InvitationFor, Invitations, OpenInvitation},
};
use tokio_util::task::TaskTracker;

use crate::{
    Channel, assets, chat,
    chat_apps::Device,
    error_page::{self, rendered},
    fields::Fields,
    language::{self, filters, t, t1, translate_message},
    pages,
    qr_code::{self, Picture},
    request_checks,
};

/// State shared by the handlers.
#[derive(Clone)]
struct InvitePages {
    invitations: Invitations,
    chat_page: ChatPage,
    channel: Channel,
    /// Changes in progress.
    changes: TaskTracker,
}

#[derive(Template)]
#[template(path = "invite.html")]
struct InvitePage<'a> {
    style: &'static str,
    icon: &'static str,
    heading: String,
    host: &'a str,
    /// Name of the new account, if the invitation has one.
    fixed_name: Option<&'a str>,
    can_register: bool,
    uri: &'a str,
    device: Device,
    picture: Option<Picture>,
    name: String,
    name_error: Option<String>,
    password_error: Option<String>,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "invite_password.html")]
struct PasswordPage {
    style: &'static str,
    icon: &'static str,
    heading: String,
    password_error: Option<String>,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "invite_done.html")]
struct DonePage {
    style: &'static str,
    icon: &'static str,
    heading: &'static str,
    address: String,
    /// Whether an administrator must approve the account first.
    is_waiting: bool,
    /// Path of the chat page, if there is one.
    chat: Option<String>,
    device: Device,
}

#[derive(Template)]
#[template(path = "invite_notice.html")]
struct NoticePage<'a> {
    style: &'static str,
    icon: &'static str,
    why: &'a str,
}

/// Errors in a form, by the field that they belong to.
#[derive(Default)]
struct Wrong {
    name: Option<String>,
    password: Option<String>,
    other: Option<String>,
}

/// Maximum size of a form in bytes.
pub(crate) const FORM_BYTES_MAX: usize = 16 * 1024;

impl FromRef<InvitePages> for Channel {
    fn from_ref(pages: &InvitePages) -> Self {
        pages.channel
    }
}

/// Builds the router of these pages for a listener that everybody can reach. The listener must tell the address of the
/// client as the one of the console does. A change is a task of `changes`, because it goes on when its browser
/// disconnects. Wait for these tasks before the database closes.
pub fn invite_pages(invitations: Invitations, chat_page: ChatPage, channel: Channel, changes: &TaskTracker) -> Router {
    let state = InvitePages {
        invitations,
        chat_page,
        channel,
        changes: changes.clone(),
    };
    Router::new()
        .route("/invite/{token}", get(page).post(submit))
        .route("/language", post(pages::language::choose))
        .route("/assets/{version}/{name}", get(assets::file))
        .route_layer(from_fn_with_state(channel, check))
        .route_layer(from_fn_with_state(channel, language::set_language_of_form))
        .with_state(state)
}

/// Checks a request, and adds the security headers to its response.
async fn check(State(channel): State<Channel>, request: Request, next: Next) -> Response {
    request_checks::serve_public(channel, notice, request, next).await
}

async fn page(State(pages): State<InvitePages>, Path(token): Path<String>, headers: HeaderMap) -> Response {
    match pages.invitations.open(&token).await {
        Ok(invitation) => show(&invitation, Device::of(&headers), String::new(), Wrong::default()),
        Err(error) => refusal(&error),
    }
}

async fn submit(State(pages): State<InvitePages>, Path(token): Path<String>, request: Request) -> Response {
    let Some(client) = request_checks::client(&request) else {
        return notice(StatusCode::FORBIDDEN, t("The address of this client is unknown."));
    };
    let device = Device::of(request.headers());
    // A form that is too large has no fields.
    let bytes = to_bytes(request.into_body(), FORM_BYTES_MAX).await;
    let form = Fields::parse(&bytes.unwrap_or_default());
    let changes = pages.changes.clone();
    let change = async move { pages.accept(&token, &form, client, device).await };
    let change = language::Locale::current().scope(change);
    changes
        .spawn(change)
        .await
        .unwrap_or_else(|_| notice(StatusCode::INTERNAL_SERVER_ERROR, t("The request failed. Try again.")))
}

impl InvitePages {
    /// Does what the form asks for.
    async fn accept(&self, token: &str, form: &Fields, client: IpAddr, device: Device) -> Response {
        let invitation = match self.invitations.open(token).await {
            Ok(invitation) => invitation,
            Err(error) => return refusal(&error),
        };
        let name = form.get("name");
        let password = Password::new(form.raw("password").to_owned());
        let (done, heading, contact) = match invitation.info.purpose {
            InvitationFor::Password => {
                let done = self.invitations.set_password(token, &password).await;
                (
                    done.map(|address| (address, false)),
                    t("Your new password is set"),
                    None,
                )
            }
            InvitationFor::Account | InvitationFor::Contact => {
                let done = self.invitations.register(token, &name, &password, client).await;
                (done, t("Your account is ready"), invitation.info.account.as_deref())
            }
        };
        match done {
            Ok((address, is_waiting)) => {
                let has_chat = !is_waiting && self.chat_page.package().await.is_some();
                rendered(&DonePage {
                    style: assets::style(),
                    icon: assets::icon(),
                    heading: if is_waiting {
                        t("Your account waits for approval")
                    } else {
                        heading
                    },
                    is_waiting,
                    chat: has_chat.then(|| chat::path(&address, contact)),
                    address,
                    device,
                })
            }
            Err(error @ OpsError::NoInvitation) => refusal(&error),
            Err(error) => show(&invitation, device, name, Wrong::of(&error)),
        }
    }
}

impl Wrong {
    fn of(error: &OpsError) -> Self {
        let mut wrong = Self::default();
        match error {
            OpsError::NoAccountAddress(_) => {
                wrong.name = Some(t("choose a name of letters and digits, without spaces").to_owned());
            }
            OpsError::NameTaken => wrong.name = Some(translate_message(error)),
            OpsError::Password(_) => wrong.password = Some(translate_message(error)),
            _ => wrong.other = Some(translate_message(error)),
        }
        wrong
    }

    fn status(&self) -> StatusCode {
        match self {
            Self {
                name: None,
                password: None,
                other: None,
            } => StatusCode::OK,
            _ => StatusCode::UNPROCESSABLE_ENTITY,
        }
    }
}

/// The page of a valid invitation.
fn show(invitation: &OpenInvitation, device: Device, name: String, wrong: Wrong) -> Response {
    let (info, status) = (&invitation.info, wrong.status());
    let (style, icon, heading) = (assets::style(), assets::icon(), heading(info));
    let page = match &invitation.uri {
        Some(uri) => rendered(&InvitePage {
            style,
            icon,
            heading,
            host: &info.host,
            fixed_name: info.name.as_deref(),
            can_register: info.can_register(),
            uri,
            device,
            picture: qr_code::of(&invitation.page),
            name,
            name_error: wrong.name,
            password_error: wrong.password,
            error: wrong.other,
        }),
        None => rendered(&PasswordPage {
            style,
            icon,
            heading,
            password_error: wrong.password,
            error: wrong.other,
        }),
    };
    (status, page).into_response()
}

fn heading(info: &Invitation) -> String {
    match (info.purpose, &info.account) {
        (InvitationFor::Password, account) => t1("New password for {0}", account.as_deref().unwrap_or_default()),
        (_, Some(account)) => t1("{0} invites you to chat", account),
        (_, None) => t1("Chat on {0}", &info.host),
    }
}

/// The page for an invitation that is not valid, or cannot be read now.
fn refusal(error: &OpsError) -> Response {
    match error {
        OpsError::NoInvitation => notice(
            StatusCode::NOT_FOUND,
            t("This link was used already, or is not valid any more. Ask for a new one."),
        ),
        error => notice(
            error_page::status(error),
            t("The server cannot answer now. Try again later."),
        ),
    }
}

fn notice(status: StatusCode, why: &str) -> Response {
    let page = NoticePage {
        style: assets::style(),
        icon: assets::icon(),
        why,
    };
    (status, rendered(&page)).into_response()
}
