//! `/language`: selection of the language, at the bottom of every page.

use axum::{
    extract::{Request, State},
    http::header::SET_COOKIE,
    response::{IntoResponse, Redirect, Response},
};

use super::login::safe_path;
use crate::{Channel, auth, language};

/// Stores the language in a cookie, and returns to the previous page. An unknown language changes nothing.
pub(crate) async fn choose(State(channel): State<Channel>, request: Request) -> Response {
    let form = match auth::read_form(request).await {
        Ok((_, form)) => form,
        Err(response) => return response,
    };
    let mut response = Redirect::to(safe_path(form.raw("next"))).into_response();
    if let Some(cookie) = language::choose(form.raw("language"), channel) {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    response
}
