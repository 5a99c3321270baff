//! HTTPS client for ACME. Redirects are not followed, and every request has a timeout and a response size limit.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Request, Response, Uri,
    header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER, USER_AGENT},
};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};
use parking_lot::Mutex;
use rustls::ClientConfig;

/// Request timeout, including DNS resolution.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Response body limit. Certificate chains are only a few KiB.
const MAX_BODY_BYTES: usize = 512 * 1024;
/// Product token for the `User-Agent` header.
const PRODUCT: &str = concat!("hearth/", env!("CARGO_PKG_VERSION"));
/// Longer `Retry-After` values are clamped to this.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(8 * 24 * 3600);

/// HTTPS client. Clones share the last `Retry-After`.
#[derive(Clone)]
pub(super) struct Client {
    http: transport::http_client::Client,
    /// `Retry-After` from the last response, if it was an error.
    retry_after: Arc<Mutex<Option<Duration>>>,
}

type AcmeResult<T> = Result<T, Error>;

impl Client {
    pub(super) fn new(tls: Arc<ClientConfig>) -> Self {
        Self {
            http: transport::http_client::Client::new(Arc::new(move || Ok(Arc::clone(&tls)))),
            retry_after: Arc::default(),
        }
    }

    /// Returns the `Retry-After` from the last response, if it was an error.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        *self.retry_after.lock()
    }

    /// Fetches `url`, treating any non-2xx status as an error.
    pub(super) async fn get(&self, url: &str) -> AcmeResult<Bytes> {
        let request = Request::get(url).body(BodyWrapper::<Bytes>::default())?;
        let response = self.send(request).await?;
        if response.status().is_success() {
            return Ok(response.into_body());
        }
        Err(match serde_json::from_slice::<Problem>(response.body()) {
            Ok(problem) if problem.r#type.is_some() || problem.detail.is_some() => Error::Api(problem),
            _ => other_error(format!("{url} returned {}", response.status())),
        })
    }

    async fn send(&self, mut request: Request<BodyWrapper<Bytes>>) -> AcmeResult<Response<Bytes>> {
        let uri = request.uri().clone();
        *self.retry_after.lock() = None;
        if uri.scheme_str() != Some("https") {
            return Err(other_error(format!("{uri} is not an https URL")));
        }

        let agent = user_agent(request.headers().get(USER_AGENT));
        request.headers_mut().insert(USER_AGENT, agent);
        let response = self.http.fetch(request, REQUEST_TIMEOUT, MAX_BODY_BYTES).await;
        let (parts, body) = response.map_err(|error| other_error(error.to_string()))?.into_parts();

        let is_error = parts.status.is_client_error() || parts.status.is_server_error();
        let retry_after = if is_error { parts.headers.get(RETRY_AFTER) } else { None };
        *self.retry_after.lock() = retry_after.and_then(|value| parse_retry_after(value, SystemTime::now()));
        let content_type = parts
            .headers
            .get(CONTENT_TYPE)
            .and_then(|content_type| content_type.to_str().ok());
        if is_error && !content_type.is_some_and(|content_type| content_type.contains("json")) {
            return Err(other_error(format!("{} returned {}", authority(&uri), parts.status)));
        }
        Ok(Response::from_parts(parts, body))
    }
}

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = AcmeResult<BytesResponse>> + Send>> {
        let client = self.clone();
        Box::pin(async move { Ok(client.send(request).await?.map(Full::new).into()) })
    }
}

/// Builds a `User-Agent` that names Hearth, then the ACME library (RFC 8555 §6.1). Some CAs reject requests without
/// one.
fn user_agent(library: Option<&HeaderValue>) -> HeaderValue {
    let library = library.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let agent = format!("{PRODUCT} {library}");
    HeaderValue::from_str(agent.trim_end()).unwrap_or_else(|_| HeaderValue::from_static(PRODUCT))
}

/// Returns the URL's host and port, for error messages.
fn authority(uri: &Uri) -> &str {
    uri.authority().map_or("(no host)", |authority| authority.as_str())
}

fn other_error(message: String) -> Error {
    Error::Other(message.into())
}

/// Parses `Retry-After`: seconds or a date (RFC 9110 §10.2.3), limited to [`MAX_RETRY_AFTER`].
fn parse_retry_after(value: &HeaderValue, now: SystemTime) -> Option<Duration> {
    let text = value.to_str().ok()?.trim();
    let wait = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).ok()?,
    };
    Some(wait.min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &'static str, expected: Option<u64>) {
        // Sun, 06 Nov 1994 08:49:37 GMT
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(784_111_777);
        let found = parse_retry_after(&HeaderValue::from_static(text), now);
        assert_eq!(found, expected.map(Duration::from_secs), "{text}");
    }

    #[test]
    fn user_agent_identifies_hearth() {
        let library = HeaderValue::from_static("instant-acme/0.8");
        assert_eq!(user_agent(None), PRODUCT);
        assert_eq!(user_agent(Some(&library)), format!("{PRODUCT} instant-acme/0.8"));
    }

    #[test]
    fn retry_after_accepts_seconds_and_dates() {
        check("120", Some(120));
        check(" 0 ", Some(0));
        check("Sun, 06 Nov 1994 08:50:37 GMT", Some(60));
        check("Sun, 06 Nov 1994 08:48:37 GMT", None);
        check("99999999999", Some(8 * 24 * 3600));
        check("soon", None);
        check("-1", None);
    }
}
