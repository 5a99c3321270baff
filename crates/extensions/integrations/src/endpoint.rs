//! Request signing according to the Standard Webhooks specification.

use std::time::Duration;

use aws_lc_rs::hmac;
use data_encoding::BASE64;
use hyper::{
    Request,
    header::{CONTENT_TYPE, USER_AGENT},
};
use i18n::{Text, text};
use jiff::Timestamp;
use storage::IntegrationKind;
use transport::http_client::Client;

/// A URL that receives signed requests.
pub(crate) struct Endpoint {
    pub(crate) url: String,
    /// The signing key, or the reason this node cannot send requests.
    pub(crate) key: Result<hmac::Key, Text>,
    pub(crate) client: Client,
}

/// Generates a signing key. Returns the raw bytes and the `whsec_` string to give to the receiver.
#[must_use]
pub fn new_secret() -> ([u8; 32], String) {
    let key = base::random::bytes();
    (key, format!("whsec_{}", BASE64.encode(&key)))
}

/// Returns the encryption context used to seal an integration's signing key.
#[must_use]
pub fn encryption_context(kind: IntegrationKind, name: &str) -> String {
    format!("{} {name}", kind.as_str())
}

impl Endpoint {
    /// Builds a signed request. `id` must stay the same across retries of the same body.
    pub(crate) fn request(&self, id: &str, body: String) -> Result<Request<String>, Text> {
        let key = self.key.as_ref().map_err(Text::clone)?;
        // The receiver checks the timestamp against its own clock.
        let time = Timestamp::now().as_second();
        let request = Request::post(&self.url)
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, "Hearth")
            .header("webhook-id", id)
            .header("webhook-timestamp", time)
            .header("webhook-signature", signature(key, id, time, &body));
        request.body(body).map_err(Text::untranslated)
    }
}

fn signature(key: &hmac::Key, id: &str, time: i64, body: &str) -> String {
    let mut signed = hmac::Context::with_key(key);
    signed.update(format!("{id}.{time}.").as_bytes());
    signed.update(body.as_bytes());
    format!("v1,{}", BASE64.encode(signed.sign().as_ref()))
}

/// Formats the error message for a non-2xx response.
pub(crate) fn status_error(status: hyper::StatusCode) -> Text {
    match status.is_redirection() {
        true => text!("HTTP status {status}; redirects are not followed"),
        false => text!("HTTP status {status}"),
    }
}

/// Parses the `Retry-After` header (RFC 9110 §10.2.3). Only the delay-seconds form is supported.
pub(crate) fn retry_after(headers: &hyper::HeaderMap) -> Option<Duration> {
    let secs = headers.get(hyper::header::RETRY_AFTER)?.to_str().ok()?;
    secs.parse().ok().map(Duration::from_secs)
}
