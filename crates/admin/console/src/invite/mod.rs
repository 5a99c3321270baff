//! Pages for people who got a link: to create an account, to add a contact, or to set a new password. They have no
//! login. The token in the link is all that they need. A GET request changes nothing, because chat apps load links to
//! show previews.

use std::{net::IpAddr, sync::Arc};

use askama::Template;
use axum::{
    Router,
    body::to_bytes,
    extract::{FromRef, Path, Request, State},
    http::StatusCode,
    middleware::from_fn_with_state,
    response::{IntoResponse, Redirect, Response},
    routing::{get, post},
};
use logins::self_service::SelfService;
use ops::{
    OpsError,
    accounts::Password,
    chat_page::ChatPage,
    invitations::{Invitation, InvitationFor, OpenInvitation},
};
use tokio_util::task::TaskTracker;

use crate::{
    Channel, assets,
    brand::{self, Brand},
    chat,
    chat_apps::Device,
    cookies::{self, Cookie},
    error_page::{self, rendered},
    fields::Fields,
    language::{self, filters, t, t1, translate_message},
    pages,
    qr_code::{self, Picture},
    request_checks, self_service,
};

/// State shared by the handlers.
#[derive(Clone)]
struct InvitePages {
    self_service: Arc<SelfService>,
    channel: Channel,
    /// Changes in progress.
    changes: TaskTracker,
}

#[derive(Template)]
#[template(path = "invite.html")]
struct InvitePage<'a> {
    brand: Brand,
    heading: String,
    host: &'a str,
    /// Name of the new account, if the invitation has one.
    fixed_name: Option<&'a str>,
    can_register: bool,
    uri: &'a str,
    device: Device,
    picture: Option<Picture>,
    has_chat: bool,
    name: String,
    full_name: String,
    name_error: Option<String>,
    password_error: Option<String>,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "invite_password.html")]
struct PasswordPage {
    brand: Brand,
    heading: String,
    password_error: Option<String>,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "invite_done.html")]
struct DonePage {
    brand: Brand,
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
struct NoticePage {
    brand: Brand,
}

/// What a request tells about its sender.
struct Visitor {
    device: Device,
    /// Host name at which the browser has reached this server.
    host: String,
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
pub fn invite_pages(self_service: Arc<SelfService>, channel: Channel, changes: &TaskTracker) -> Router {
    let state = InvitePages {
        self_service,
        channel,
        changes: changes.clone(),
    };
    Router::new()
        .route("/invite/{token}", get(page).post(submit))
        .route("/language", post(pages::language::choose))
        .route("/assets/{version}/{name}", get(assets::file))
        .route("/brand/accent/{colour}", get(brand::accent))
        .route("/brand/logo/{domain}", get(logo))
        .route_layer(from_fn_with_state(channel, self_service::check))
        .route_layer(from_fn_with_state(channel, language::set_language_of_form))
        .with_state(state)
}

async fn logo(State(pages): State<InvitePages>, Path(domain): Path<String>) -> Response {
    brand::logo(pages.chat_page(), &domain).await
}

async fn page(State(pages): State<InvitePages>, Path(token): Path<String>, request: Request) -> Response {
    let Some(client) = request_checks::client(&request) else {
        return error_page::bare(StatusCode::FORBIDDEN, t("The address of this client is unknown."));
    };
    let visitor = Visitor::of(&request);
    match pages.self_service.services().invitations.open(&token, client).await {
        Ok(invitation) => {
            pages
                .show(&invitation, &visitor, &Fields::default(), Wrong::default())
                .await
        }
        Err(error) => pages.refusal(&visitor, &error),
    }
}

async fn submit(State(pages): State<InvitePages>, Path(token): Path<String>, request: Request) -> Response {
    let Some(client) = request_checks::client(&request) else {
        return error_page::bare(StatusCode::FORBIDDEN, t("The address of this client is unknown."));
    };
    let visitor = Visitor::of(&request);
    // A form that is too large has no fields.
    let bytes = to_bytes(request.into_body(), FORM_BYTES_MAX).await;
    let form = Fields::parse(&bytes.unwrap_or_default());
    let changes = pages.changes.clone();
    let change = async move { pages.accept(&token, &form, client, &visitor).await };
    let change = language::Locale::current().scope(change);
    changes
        .spawn(ops::on_behalf_of(client, change))
        .await
        .unwrap_or_else(|_| error_page::bare(StatusCode::INTERNAL_SERVER_ERROR, t("The request failed. Try again.")))
}

impl InvitePages {
    fn chat_page(&self) -> &ChatPage {
        &self.self_service.services().chat_page
    }

    /// Does what the form asks for.
    async fn accept(&self, token: &str, form: &Fields, client: IpAddr, visitor: &Visitor) -> Response {
        let invitations = &self.self_service.services().invitations;
        let invitation = match invitations.open(token, client).await {
            Ok(invitation) => invitation,
            Err(error) => return self.refusal(visitor, &error),
        };
        let password = Password::new(form.raw("password").to_owned());
        let (done, heading, contact) = match invitation.info.purpose {
            InvitationFor::Password => {
                let done = invitations.set_password(token, &password, client).await;
                (
                    done.map(|address| (address, false)),
                    t("Your new password is set"),
                    None,
                )
            }
            InvitationFor::Account | InvitationFor::Contact => {
                let (name, full_name) = (form.get("name"), form.get("full_name"));
                let done = invitations.register(token, &name, &full_name, &password, client).await;
                (done, t("Your account is ready"), invitation.info.account.as_deref())
            }
        };
        let (address, is_waiting) = match done {
            Ok(done) => done,
            Err(error @ OpsError::NoInvitation) => return self.refusal(visitor, &error),
            Err(error) => return self.show(&invitation, visitor, form, Wrong::of(&error)).await,
        };
        let has_chat = !is_waiting && self.chat_page().package().await.is_some();
        let page = DonePage {
            brand: Brand::of(self.chat_page(), &invitation.info.host),
            heading: if is_waiting {
                t("Your account is waiting for approval")
            } else {
                heading
            },
            is_waiting,
            chat: has_chat.then(|| chat::path(&address, contact)),
            address,
            device: visitor.device,
        };
        let Some(chat) = &page.chat else {
            return rendered(&page);
        };
        // Without this login, the chat page asks for the password.
        let login = self.self_service.hand_over(&page.address, &password, client).await;
        let login = login.ok().flatten();
        let cookie = login.and_then(|token| Cookie::User.set(&token.reveal(), self.channel));
        if form.is_set("chat") {
            cookies::with(cookie, Redirect::to(chat))
        } else {
            cookies::with(cookie, rendered(&page))
        }
    }

    /// The page of a valid invitation.
    async fn show(&self, invitation: &OpenInvitation, visitor: &Visitor, form: &Fields, wrong: Wrong) -> Response {
        let (info, status) = (&invitation.info, wrong.status());
        let has_chat = self.chat_page().package().await.is_some();
        let brand = Brand::of(self.chat_page(), &info.host);
        let heading = heading(info, &brand);
        let page = match &invitation.uri {
            Some(uri) => rendered(&InvitePage {
                brand,
                heading,
                host: &info.host,
                fixed_name: info.name.as_deref(),
                can_register: info.can_register(),
                uri,
                device: visitor.device,
                picture: qr_code::of(&invitation.page),
                has_chat,
                name: form.get("name"),
                full_name: form.get("full_name"),
                name_error: wrong.name,
                password_error: wrong.password,
                error: wrong.other,
            }),
            None => rendered(&PasswordPage {
                brand,
                heading,
                password_error: wrong.password,
                error: wrong.other,
            }),
        };
        (status, page).into_response()
    }

    /// The page for a link that is not valid, or cannot be read now. Its purpose is not known.
    fn refusal(&self, visitor: &Visitor, error: &OpsError) -> Response {
        if !matches!(error, OpsError::NoInvitation) {
            let why = t("The server cannot answer now. Try again later.");
            return error_page::bare(error_page::status(error), why);
        }
        let brand = Brand::of(self.chat_page(), &self.chat_page().domain_at(&visitor.host));
        (StatusCode::NOT_FOUND, rendered(&NoticePage { brand })).into_response()
    }
}

impl Visitor {
    fn of(request: &Request) -> Self {
        Self {
            device: Device::of(request.headers()),
            host: request_checks::host_of(request).unwrap_or_default(),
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

fn heading(info: &Invitation, brand: &Brand) -> String {
    match (info.purpose, &info.account) {
        (InvitationFor::Password, account) => t1("New password for {0}", account.as_deref().unwrap_or_default()),
        (_, Some(account)) => t1("{0} invites you to chat", account),
        (_, None) => t1("Chat on {0}", &brand.name),
    }
}
