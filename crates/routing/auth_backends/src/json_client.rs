//! An HTTP client for JSON APIs.

use std::time::Duration;

use base::settings::Check;
use hyper::{Request, StatusCode, header};
use i18n::{StaticText, Text, text};
use serde::de::DeserializeOwned;
use serde_json::Value;
use url::Url;

use crate::{
    Identity,
    kinds::{ConnectOptions, is_loopback},
};

/// Maximum size of a response body.
const MAX_RESPONSE_BYTES: usize = 1024 * 1024;

pub(crate) const URL: Check = Check {
    allowed: StaticText("an https:// or http:// URL without a password"),
    is_allowed: |text| {
        let is_plain =
            |url: Url| url.scheme().starts_with("http") && url.username().is_empty() && url.password().is_none();
        text.is_empty() || Url::parse(text).is_ok_and(is_plain)
    },
};

/// Settings for backends that can connect without TLS.
#[derive(Clone, Copy, base::settings::Properties)]
pub(crate) struct Encryption {
    /// Without encryption, anyone on the network path can read passwords and forge responses. Unencrypted connections
    /// to localhost are always allowed.
    #[property("allow_unencrypted", "Allow unencrypted connections")]
    #[effects(PersistentAccess, FullControl, Outbound)]
    pub(crate) is_optional: bool,
}

pub(crate) struct JsonClient {
    client: transport::http_client::Client,
    timeout: Duration,
    encryption: Encryption,
}

/// A buffered HTTP response.
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    /// The request URL without its query string, for error messages.
    url: String,
    body: hyper::body::Bytes,
}

impl JsonClient {
    pub(crate) fn new(options: ConnectOptions, encryption: Encryption) -> Self {
        Self {
            client: transport::http_client::Client::new(options.tls),
            timeout: options.timeout,
            encryption,
        }
    }

    /// Parses a URL and checks that it is safe to send secrets to.
    pub(crate) fn validate_url(&self, url: &str) -> Result<Url, Text> {
        let is_allowed = |url: &Url| match url.scheme() {
            "http" => self.encryption.is_optional || is_loopback(url),
            scheme => scheme == "https",
        };
        let parsed = Url::parse(url).ok().filter(is_allowed);
        parsed.ok_or_else(|| {
            text!(
                "\"{url}\" must begin with https://, unless allow_unencrypted is set",
                url = crate::redact_urls(url)
            )
        })
    }

    /// Sends a GET request, or a POST request if `body` (media type and content) is given.
    pub(crate) async fn send(
        &self,
        url: &str,
        authorization: Option<&str>,
        body: Option<(&str, String)>,
    ) -> Result<Reply, Text> {
        let mut request = Request::get(self.validate_url(url)?.as_str())
            .header(header::ACCEPT, "application/json")
            .header(header::USER_AGENT, "Hearth");
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = match body {
            Some((media_type, body)) => request
                .method("POST")
                .header(header::CONTENT_TYPE, media_type)
                .body(body),
            None => request.body(String::new()),
        };
        let response = self
            .client
            .fetch(request.map_err(Text::untranslated)?, self.timeout, MAX_RESPONSE_BYTES)
            .await;
        let (head, body) = response.map_err(Text::untranslated)?.into_parts();
        Ok(Reply {
            status: head.status,
            url: url.split('?').next().unwrap_or_default().to_owned(),
            body,
        })
    }
}

/// Converts a JSON field to an identity. `7` and `"7"` are the same ID.
pub(crate) fn identity_from_json(field: Option<&Value>) -> Identity {
    match field {
        None | Some(Value::Null) => Identity::Name,
        Some(Value::String(id)) => Identity::from_id(id),
        Some(id) => Identity::Id(id.to_string()),
    }
}

impl Reply {
    /// Deserializes the body, failing unless the status is 200.
    pub(crate) fn json_if_ok<T: DeserializeOwned>(&self) -> Result<T, Text> {
        if self.status != StatusCode::OK {
            return Err(text!(
                "{url} returned status {status}",
                url = self.url,
                status = self.status.as_u16()
            ));
        }
        self.json()
    }

    /// Deserializes the body, which must be a JSON object. Errors never quote the body, since it may contain secrets.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Text> {
        let url = &self.url;
        let Ok(object @ Value::Object(_)) = serde_json::from_slice(&self.body) else {
            return Err(text!("the response from {url} is not the expected JSON"));
        };
        serde_path_to_error::deserialize(object).map_err(|error| {
            let field = error.path().to_string();
            let error = error.into_inner().to_string();
            let reason = if error.starts_with("missing field") {
                &*error
            } else {
                "wrong type or value"
            };
            text!("the response from {url} is not the expected JSON: {reason} at {field}")
        })
    }
}
