//! Authentication and authorization for all pages except the few public ones. A page needs a login and a role. Every
//! change also needs a form with the login's CSRF token. Handlers find the user as [`CurrentUser`] in the request.

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::{Request, State},
    http::{
        HeaderValue, Method, StatusCode,
        header::{ACCEPT, CONTENT_TYPE},
        request::Parts,
    },
    middleware::{Next, from_fn, from_fn_with_state},
    response::{IntoResponse, Redirect, Response},
    routing::MethodRouter,
};
use logins::{Login, Logins};
use ops::{Actor, Needs, access::Token};

use crate::{
    Console, cookies,
    error_page::{self, PlainError},
    fields::{Fields, address},
    kept_form::KeptForm,
    language::{self, t, t2, translate_message},
    pages, request_checks,
};

/// Maximum size of a form in bytes. Enough for the longest property value with every character encoded.
pub(crate) const FORM_BYTES_MAX: usize = 256 * 1024;

/// The logged-in administrator.
#[derive(Debug, Clone)]
pub(crate) struct CurrentUser {
    /// Identity and role, as `ops` checks them.
    pub(crate) actor: Actor,
    /// Token of the login.
    pub(crate) token: Token,
    /// Whether the password was entered recently, so that critical actions need no confirmation.
    pub(crate) is_proven: bool,
    /// Whether the account has a second factor.
    pub(crate) has_second_factor: bool,
    /// Whether all administrators must have a second factor.
    pub(crate) is_factor_required: bool,
}

/// The only pages for an administrator who must set up a second factor first.
const ENROLMENT: [&str; 3] = ["/me/second-factor", "/me/second-factor/confirm", "/logout"];

/// Requires a login for these pages.
pub(crate) fn require_login(pages: Router<Console>, console: &Console) -> Router {
    pages
        .layer(from_fn_with_state(console.clone(), authenticate))
        .with_state(console.clone())
}

/// Requires a role for a page.
pub(crate) fn require_role(page: MethodRouter<Console>, needs: Needs) -> MethodRouter<Console> {
    page.layer(from_fn(move |request: Request, next: Next| {
        check_role(needs, request, next)
    }))
}

async fn authenticate(State(console): State<Console>, request: Request, next: Next) -> Response {
    let Some(client) = request_checks::client(&request) else {
        return error_page::bare(StatusCode::FORBIDDEN, t("The address of this client is unknown."));
    };
    // Requests for live updates are sent automatically, so they do not keep an idle login open.
    let is_use = !wants_events(&request);
    let user = match cookies::login(request.headers(), console.channel) {
        Some(token) => match console
            .services
            .subsystem::<Logins>()
            .find(&token, client, is_use)
            .await
        {
            Ok(login) => login.map(|login| CurrentUser::of(login, token)),
            Err(error) => return error_page::bare(StatusCode::SERVICE_UNAVAILABLE, &translate_message(&error)),
        },
        None => None,
    };
    match user {
        None => without_login(&console, request).await,
        Some(user) if user.must_enrol() && !ENROLMENT.contains(&request.uri().path()) => {
            redirect_to_enrolment(&request)
        }
        Some(user) if request.method() == Method::POST => run_change(&console, user, request, next).await,
        Some(user) => {
            let mut request = request;
            request.extensions_mut().insert(user);
            next.run(request).await
        }
    }
}

impl CurrentUser {
    fn of(login: Login, token: Token) -> Self {
        Self {
            actor: login.actor,
            token,
            is_proven: login.is_proven,
            has_second_factor: login.has_second_factor,
            is_factor_required: login.is_factor_required,
        }
    }

    fn must_enrol(&self) -> bool {
        self.is_factor_required && !self.has_second_factor
    }
}

fn redirect_to_enrolment(request: &Request) -> Response {
    if request.method() == Method::POST || wants_events(request) {
        let why =
            t("This server requires a second factor for all administrators. Set up yours first. Nothing was done.");
        return PlainError(StatusCode::FORBIDDEN, why).into_response();
    }
    Redirect::to("/me/second-factor").into_response()
}

fn wants_events(request: &Request) -> bool {
    let accept = request.headers().get(ACCEPT);
    accept.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"))
}

/// Event for an open page whose login has ended. The page then shows a link to the login, and closes the connection.
const LOGIN_ENDED: &str = "event: ended\ndata: login\n\n";

async fn without_login(console: &Console, request: Request) -> Response {
    if request.method() == Method::POST {
        return pages::login::keep_form(console, request).await;
    }
    if wants_events(&request) {
        return ([(CONTENT_TYPE, "text/event-stream")], LOGIN_ENDED).into_response();
    }
    let next = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let next = if next == "/" { "" } else { next };
    Redirect::to(&address("/login", &[("next", next)])).into_response()
}

/// Handles a form. The change runs in its own task, so that it is completed and recorded even if the browser
/// disconnects.
async fn run_change(console: &Console, user: CurrentUser, request: Request, next: Next) -> Response {
    let (mut parts, fields) = match read_form(request).await {
        Ok(form) => form,
        Err(response) => return response,
    };
    if !cookies::is_same(&user.token.csrf(), fields.raw("csrf")) {
        // The page may have been opened in an earlier login.
        if let Some(form) = KeptForm::of(&parts, &fields) {
            return form.ask(StatusCode::FORBIDDEN, &user.token);
        }
        return PlainError(
            StatusCode::FORBIDDEN,
            t("This form belongs to another login. Nothing was done; open the page again."),
        )
        .into_response();
    }
    parts.extensions.insert(user);
    parts.extensions.insert(fields);
    let request = Request::from_parts(parts, Body::empty());
    let change = language::Locale::current().scope(async move { next.run(request).await });
    console.changes.spawn(change).await.unwrap_or_else(|_| {
        error_page::bare(
            StatusCode::INTERNAL_SERVER_ERROR,
            t("The request failed. See the server’s log."),
        )
    })
}

/// Reads the fields of a form from the body. Returns the rest of the request, too.
pub(crate) async fn read_form(request: Request) -> Result<(Parts, Fields), Response> {
    let (parts, body) = request.into_parts();
    let Ok(bytes) = to_bytes(body, FORM_BYTES_MAX).await else {
        let why = t("This form is too large. Nothing was done.");
        return Err(PlainError(StatusCode::PAYLOAD_TOO_LARGE, why).into_response());
    };
    let kind = parts.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    if !kind.is_some_and(|kind| kind.starts_with(b"multipart/form-data")) {
        return Ok((parts, Fields::parse(&bytes)));
    }
    match Fields::parse_multipart(Request::from_parts(parts.clone(), Body::from(bytes))).await {
        Some(fields) => Ok((parts, fields)),
        None => {
            Err(PlainError(StatusCode::BAD_REQUEST, t("This form is not valid. Nothing was done.")).into_response())
        }
    }
}

async fn check_role(needs: Needs, request: Request, next: Next) -> Response {
    let user = request.extensions().get::<CurrentUser>();
    match user {
        Some(user) if needs.allows(user.actor.role()) => next.run(request).await,
        Some(user) => error_page::bare(
            StatusCode::FORBIDDEN,
            &t2(
                "{0} ({1}) does not have permission to do this.",
                &user.actor,
                translate_message(user.actor.role()),
            ),
        ),
        None => PlainError(StatusCode::UNAUTHORIZED, t("You are not logged in.")).into_response(),
    }
}
