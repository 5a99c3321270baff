//! Landing pages for invitation links, which create an account, add a contact or reset a password.
//!
//! No login is required: the token in the link is the only credential. GET requests must have no side effects, because
//! chat apps fetch links to generate previews.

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
    invitations::{Invitation, InvitationFor, InvitationView},
    web_client::WebClient,
};
use tokio_util::task::TaskTracker;

use crate::{
    Scheme, assets,
    brand::{self, Brand},
    chat,
    chat_apps::Platform,
    cookies::{self, Cookie},
    error_page::{self, render_html},
    fields::Fields,
    language::{self, filters, t, t1, translate_message},
    pages,
    qr_code::{self, QrImage},
    request_checks, self_service,
};

/// State shared by the handlers.
#[derive(Clone)]
struct InvitePages {
    self_service: Arc<SelfService>,
    scheme: Scheme,
    /// Tracks in-flight form submissions.
    form_tasks: TaskTracker,
}

#[derive(Template)]
#[template(path = "invite.html")]
struct InvitePage<'a> {
    brand: Brand,
    heading: String,
    host: &'a str,
    /// The new account's username, if the invitation specifies one.
    fixed_name: Option<&'a str>,
    can_register: bool,
    /// The `xmpp:` URI that opens the invitation in a chat app.
    uri: &'a str,
    platform: Platform,
    /// QR code for this page's URL.
    qr_image: Option<QrImage>,
    /// Whether the web client is available.
    has_web_client: bool,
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
    /// The account's JID.
    jid: String,
    /// Whether an administrator must approve the account first.
    is_pending_approval: bool,
    /// Link to the web client, if it is available.
    web_client_url: Option<String>,
    platform: Platform,
}

#[derive(Template)]
#[template(path = "invite_notice.html")]
struct NoticePage {
    brand: Brand,
}

/// Information about the visitor, taken from the request headers.
struct Visitor {
    platform: Platform,
    /// The hostname that the browser requested.
    host: String,
}

/// Validation errors, by form field.
#[derive(Default)]
struct FormErrors {
    name: Option<String>,
    password: Option<String>,
    other: Option<String>,
}

/// Maximum body size for forms on end-user pages.
pub(crate) const MAX_FORM_BYTES: usize = 16 * 1024;

impl FromRef<InvitePages> for Scheme {
    fn from_ref(pages: &InvitePages) -> Self {
        pages.scheme
    }
}

/// Builds the invitation router for a public listener. The listener must attach the client's IP address to each
/// request, as the console listener does.
///
/// Form submissions are spawned on `form_tasks` so that they complete even if the browser disconnects. Wait for those
/// tasks before closing the database.
pub fn invite_router(self_service: Arc<SelfService>, scheme: Scheme, form_tasks: &TaskTracker) -> Router {
    let state = InvitePages {
        self_service,
        scheme,
        form_tasks: form_tasks.clone(),
    };
    Router::new()
        .route("/invite/{token}", get(page).post(submit))
        .route("/language", post(pages::language::choose))
        .route("/assets/{version}/{name}", get(assets::serve))
        .route("/brand/accent/{colour}", get(brand::accent))
        .route("/brand/logo/{domain}", get(logo))
        .route_layer(from_fn_with_state(scheme, self_service::validate_request))
        .route_layer(from_fn_with_state(scheme, language::set_language_for_postback))
        .with_state(state)
}

async fn logo(State(pages): State<InvitePages>, Path(domain): Path<String>) -> Response {
    brand::logo(pages.web_client(), &domain).await
}

async fn page(State(pages): State<InvitePages>, Path(token): Path<String>, request: Request) -> Response {
    let Some(client_ip) = request_checks::client_ip(&request) else {
        return error_page::without_layout(StatusCode::FORBIDDEN, t("Could not determine your IP address."));
    };
    let visitor = Visitor::from_request(&request);
    match pages
        .self_service
        .services()
        .invitations
        .look_up(&token, client_ip)
        .await
    {
        Ok(invitation) => {
            pages
                .show(&invitation, &visitor, &Fields::default(), FormErrors::default())
                .await
        }
        Err(error) => pages.error_response(&visitor, &error),
    }
}

async fn submit(State(pages): State<InvitePages>, Path(token): Path<String>, request: Request) -> Response {
    let Some(client_ip) = request_checks::client_ip(&request) else {
        return error_page::without_layout(StatusCode::FORBIDDEN, t("Could not determine your IP address."));
    };
    let visitor = Visitor::from_request(&request);
    // An oversized form is treated as empty.
    let bytes = to_bytes(request.into_body(), MAX_FORM_BYTES).await;
    let form = Fields::parse(&bytes.unwrap_or_default());

    let form_tasks = pages.form_tasks.clone();
    let change = async move { pages.accept(&token, &form, client_ip, &visitor).await };
    let change = language::Locale::current().scope(change);
    form_tasks
        .spawn(ops::charge_to_ip(client_ip, change))
        .await
        .unwrap_or_else(|_| {
            error_page::without_layout(StatusCode::INTERNAL_SERVER_ERROR, t("The request failed. Try again."))
        })
}

impl InvitePages {
    fn web_client(&self) -> &WebClient {
        &self.self_service.services().web_client
    }

    /// Redeems the invitation by creating the account or setting the password.
    async fn accept(&self, token: &str, form: &Fields, client_ip: IpAddr, visitor: &Visitor) -> Response {
        let invitations = &self.self_service.services().invitations;
        let invitation = match invitations.look_up(token, client_ip).await {
            Ok(invitation) => invitation,
            Err(error) => return self.error_response(visitor, &error),
        };

        let password = Password::new(form.raw("password").to_owned());
        let (result, heading, contact) = match invitation.info.purpose {
            InvitationFor::Password => {
                let result = invitations.set_password(token, &password, client_ip).await;
                (
                    result.map(|jid| (jid, false)),
                    t("Your password has been changed"),
                    None,
                )
            }
            InvitationFor::Account | InvitationFor::Contact => {
                let name = form.get("name");
                let full_name = form.get("full_name");
                let result = invitations
                    .register(token, &name, &full_name, &password, client_ip)
                    .await;
                (result, t("Your account is ready"), invitation.info.account.as_deref())
            }
        };
        let (jid, is_pending_approval) = match result {
            Ok(result) => result,
            Err(error @ OpsError::InvitationNotFound) => return self.error_response(visitor, &error),
            Err(error) => {
                return self
                    .show(&invitation, visitor, form, FormErrors::from_error(&error))
                    .await;
            }
        };

        let has_web_client = !is_pending_approval && self.web_client().find_package().await.is_some();
        let page = DonePage {
            brand: Brand::for_host(self.web_client(), &invitation.info.host),
            heading: if is_pending_approval {
                t("Your account is waiting for approval")
            } else {
                heading
            },
            is_pending_approval,
            web_client_url: has_web_client.then(|| chat::path(&jid, contact)),
            jid,
            platform: visitor.platform,
        };
        let Some(chat) = &page.web_client_url else {
            return render_html(&page);
        };
        // Log the user in, so that the web client does not prompt for the password again.
        let login = self
            .self_service
            .start_web_client_login(&page.jid, &password, client_ip)
            .await;
        let login = login.ok().flatten();
        let cookie = login.and_then(|token| Cookie::User.set(&token.reveal(), self.scheme));
        if form.is_set("chat") {
            cookies::with_cookie(cookie, Redirect::to(chat))
        } else {
            cookies::with_cookie(cookie, render_html(&page))
        }
    }

    /// Renders the page for a valid invitation.
    async fn show(
        &self,
        invitation: &InvitationView,
        visitor: &Visitor,
        form: &Fields,
        errors: FormErrors,
    ) -> Response {
        let info = &invitation.info;
        let status = errors.status();
        let has_web_client = self.web_client().find_package().await.is_some();
        let brand = Brand::for_host(self.web_client(), &info.host);
        let heading = heading(info, &brand);
        let page = match &invitation.uri {
            Some(uri) => render_html(&InvitePage {
                brand,
                heading,
                host: &info.host,
                fixed_name: info.name.as_deref(),
                can_register: info.can_register(),
                uri,
                platform: visitor.platform,
                qr_image: qr_code::encode(&invitation.page),
                has_web_client,
                name: form.get("name"),
                full_name: form.get("full_name"),
                name_error: errors.name,
                password_error: errors.password,
                error: errors.other,
            }),
            None => render_html(&PasswordPage {
                brand,
                heading,
                password_error: errors.password,
                error: errors.other,
            }),
        };
        (status, page).into_response()
    }

    /// Renders the error page for a link that is invalid or cannot be looked up. The wording is generic because the
    /// link's purpose is unknown.
    fn error_response(&self, visitor: &Visitor, error: &OpsError) -> Response {
        if !matches!(error, OpsError::InvitationNotFound) {
            let message = t("The server is temporarily unavailable. Try again later.");
            return error_page::without_layout(error_page::status(error), message);
        }
        let brand = Brand::for_host(self.web_client(), &self.web_client().login_domain(&visitor.host));
        (StatusCode::NOT_FOUND, render_html(&NoticePage { brand })).into_response()
    }
}

impl Visitor {
    fn from_request(request: &Request) -> Self {
        Self {
            platform: Platform::from_headers(request.headers()),
            host: request_checks::hostname(request).unwrap_or_default(),
        }
    }
}

impl FormErrors {
    fn from_error(error: &OpsError) -> Self {
        let mut errors = Self::default();
        match error {
            OpsError::InvalidAccountJid(_) => {
                errors.name =
                    Some(t("choose a username that contains only letters and digits, with no spaces").to_owned());
            }
            OpsError::NameTaken => errors.name = Some(translate_message(error)),
            OpsError::Password(_) => errors.password = Some(translate_message(error)),
            _ => errors.other = Some(translate_message(error)),
        }
        errors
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
