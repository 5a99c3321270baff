//! Default security headers for the responses of all listeners.
//!
//! Many responses contain what users have written, and browsers run scripts in every XML document, not only in HTML.
//! Such a script would share its origin with the chat page or the console. So a response is a page only if it says so,
//! with a content security policy of its own.

use axum::http::{
    HeaderValue, Response,
    header::{CONTENT_SECURITY_POLICY, X_CONTENT_TYPE_OPTIONS},
};

/// The document gets an origin of its own, runs no script, loads nothing, and cannot be embedded.
const POLICY: &str = "sandbox; default-src 'none'; frame-ancestors 'none'";

/// Adds the policy unless the response has one, and forbids browsers to guess its media type.
pub(crate) fn by_default<B>(mut response: Response<B>) -> Response<B> {
    let headers = response.headers_mut();
    headers
        .entry(CONTENT_SECURITY_POLICY)
        .or_insert(HeaderValue::from_static(POLICY));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
