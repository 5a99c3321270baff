//! Authentication and authorization middleware for all non-public pages.
//!
//! Every request needs a valid login and a sufficient role, and every POST must also carry the login's CSRF token.
//! Handlers read the [`CurrentUser`] from the request extensions.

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
use ops::{Actor, Permission, access::Token};

use crate::{
    Console, cookies,
    error_page::{self, PlainError},
    fields::{Fields, with_query},
    language::{self, t, t2, translate_message},
    pages,
    pending_form::PendingForm,
    request_checks,
};

/// Maximum form size, large enough for the longest property value with every character percent-encoded.
pub(crate) const MAX_FORM_BYTES: usize = 256 * 1024;

/// The logged-in administrator.
#[derive(Debug, Clone)]
pub(crate) struct CurrentUser {
    /// The identity and role that `ops` authorizes against.
    pub(crate) actor: Actor,
    /// The token from the login cookie.
    pub(crate) token: Token,
    /// Whether the user authenticated recently enough to skip re-authentication for sensitive actions.
    pub(crate) is_recently_authenticated: bool,
    pub(crate) has_second_factor: bool,
    /// Whether two-factor authentication (2FA) is mandatory for all administrators.
    pub(crate) is_second_factor_required: bool,
}

/// The only paths available to an administrator who has yet to enroll in mandatory 2FA.
const ENROLLMENT_PATHS: [&str; 3] = ["/me/second-factor", "/me/second-factor/confirm", "/logout"];

/// Wraps `pages` in the login and CSRF checks.
pub(crate) fn require_login(pages: Router<Console>, console: &Console) -> Router {
    pages
        .layer(from_fn_with_state(console.clone(), authenticate))
        .with_state(console.clone())
}

/// Wraps `page` in a check that the user's role satisfies `permission`.
pub(crate) fn require_role(page: MethodRouter<Console>, permission: Permission) -> MethodRouter<Console> {
    page.layer(from_fn(move |request: Request, next: Next| {
        check_role(permission, request, next)
    }))
}

async fn authenticate(State(console): State<Console>, request: Request, next: Next) -> Response {
    let Some(client_ip) = request_checks::client_ip(&request) else {
        return error_page::without_layout(StatusCode::FORBIDDEN, t("Could not determine your IP address."));
    };
    // The browser requests live updates on its own, so they must not reset the idle timeout.
    let is_activity = !wants_events(&request);
    let user = match cookies::login_token(request.headers(), console.scheme) {
        Some(token) => match console
            .services
            .subsystem::<Logins>()
            .find(&token, client_ip, is_activity)
            .await
        {
            Ok(login) => login.map(|login| CurrentUser::new(login, token)),
            Err(error) => {
                return error_page::without_layout(StatusCode::SERVICE_UNAVAILABLE, &translate_message(&error));
            }
        },
        None => None,
    };
    match user {
        None => handle_unauthenticated(&console, request).await,
        Some(user) if user.must_enroll() && !ENROLLMENT_PATHS.contains(&request.uri().path()) => {
            redirect_to_enrollment(&request)
        }
        Some(user) if request.method() == Method::POST => handle_form_post(&console, user, request, next).await,
        Some(user) => {
            let mut request = request;
            request.extensions_mut().insert(user);
            next.run(request).await
        }
    }
}

impl CurrentUser {
    fn new(login: Login, token: Token) -> Self {
        Self {
            actor: login.actor,
            token,
            is_recently_authenticated: login.is_recently_authenticated,
            has_second_factor: login.has_second_factor,
            is_second_factor_required: login.is_second_factor_required,
        }
    }

    fn must_enroll(&self) -> bool {
        self.is_second_factor_required && !self.has_second_factor
    }
}

fn redirect_to_enrollment(request: &Request) -> Response {
    if request.method() == Method::POST || wants_events(request) {
        let message = t(
            "This server requires two-factor authentication for all administrators. Set it up first. No \
                 changes were made.",
        );
        return PlainError(StatusCode::FORBIDDEN, message).into_response();
    }
    Redirect::to("/me/second-factor").into_response()
}

fn wants_events(request: &Request) -> bool {
    let accept = request.headers().get(ACCEPT);
    accept.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"))
}

/// Event sent to an open page whose login has expired. The page shows a login link and closes the stream.
const LOGIN_EXPIRED_EVENT: &str = "event: ended\ndata: login\n\n";

async fn handle_unauthenticated(console: &Console, request: Request) -> Response {
    if request.method() == Method::POST {
        return pages::login::preserve_form(console, request).await;
    }
    if wants_events(&request) {
        return ([(CONTENT_TYPE, "text/event-stream")], LOGIN_EXPIRED_EVENT).into_response();
    }
    let next = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let next = if next == "/" { "" } else { next };
    Redirect::to(&with_query("/login", &[("next", next)])).into_response()
}

/// Verifies a form's CSRF token and runs its handler in a separate task, so that the change completes and is audited
/// even if the browser disconnects.
async fn handle_form_post(console: &Console, user: CurrentUser, request: Request, next: Next) -> Response {
    let (mut parts, fields) = match read_form(request).await {
        Ok(form) => form,
        Err(response) => return response,
    };
    if !cookies::constant_time_eq(&user.token.csrf(), fields.raw("csrf")) {
        // The form may have been rendered under an earlier login. If possible, offer to resubmit it instead of
        // discarding the input.
        if let Some(form) = PendingForm::capture(&parts, &fields) {
            return form.prompt(StatusCode::FORBIDDEN, &user.token);
        }
        return PlainError(
            StatusCode::FORBIDDEN,
            t("This form belongs to a different login. No changes were made. Reload the page and try again."),
        )
        .into_response();
    }

    parts.extensions.insert(user);
    parts.extensions.insert(fields);
    let request = Request::from_parts(parts, Body::empty());
    let change = language::Locale::current().scope(async move { next.run(request).await });
    console.form_tasks.spawn(change).await.unwrap_or_else(|_| {
        error_page::without_layout(
            StatusCode::INTERNAL_SERVER_ERROR,
            t("The request failed. See the server log for details."),
        )
    })
}

/// Parses the request body as a form, and returns the request head along with the fields.
pub(crate) async fn read_form(request: Request) -> Result<(Parts, Fields), Response> {
    let (parts, body) = request.into_parts();
    let Ok(bytes) = to_bytes(body, MAX_FORM_BYTES).await else {
        let message = t("The form is too large. No changes were made.");
        return Err(PlainError(StatusCode::PAYLOAD_TOO_LARGE, message).into_response());
    };
    let content_type = parts.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    if !content_type.is_some_and(|content_type| content_type.starts_with(b"multipart/form-data")) {
        return Ok((parts, Fields::parse(&bytes)));
    }
    match Fields::parse_multipart(Request::from_parts(parts.clone(), Body::from(bytes))).await {
        Some(fields) => Ok((parts, fields)),
        None => {
            Err(PlainError(StatusCode::BAD_REQUEST, t("The form is invalid. No changes were made.")).into_response())
        }
    }
}

async fn check_role(permission: Permission, request: Request, next: Next) -> Response {
    let user = request.extensions().get::<CurrentUser>();
    match user {
        Some(user) if permission.allows(user.actor.role()) => next.run(request).await,
        Some(user) => error_page::without_layout(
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
