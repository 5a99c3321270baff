//! `/language`: handles the language selector in every page's footer.

use axum::{
    extract::{Request, State},
    http::header::SET_COOKIE,
    response::{IntoResponse, Redirect, Response},
};

use super::login::safe_path;
use crate::{Scheme, auth, language};

/// Stores the language in a cookie and redirects back to the previous page. Unsupported languages are ignored.
pub(crate) async fn choose(State(scheme): State<Scheme>, request: Request) -> Response {
    let form = match auth::read_form(request).await {
        Ok((_, form)) => form,
        Err(response) => return response,
    };
    let mut response = Redirect::to(safe_path(form.raw("next"))).into_response();
    if let Some(cookie) = language::selection_cookie(form.raw("language"), scheme) {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    response
}
