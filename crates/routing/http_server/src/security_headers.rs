//! Default security headers for all HTTP responses.
//!
//! Many responses contain user-generated content, and browsers run scripts in any XML document, not just HTML. Such a
//! script would share an origin with the web client or admin console. Every response is therefore sandboxed unless it
//! sets its own content security policy.

use axum::http::{
    HeaderValue, Response,
    header::{CONTENT_SECURITY_POLICY, X_CONTENT_TYPE_OPTIONS},
};

/// Gives the document a unique origin and forbids scripts, subresources and framing.
const POLICY: &str = "sandbox; default-src 'none'; frame-ancestors 'none'";

/// Adds the sandbox policy unless the response already has a policy, and disables MIME sniffing.
pub(crate) fn apply_defaults<B>(mut response: Response<B>) -> Response<B> {
    let headers = response.headers_mut();
    headers
        .entry(CONTENT_SECURITY_POLICY)
        .or_insert(HeaderValue::from_static(POLICY));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
