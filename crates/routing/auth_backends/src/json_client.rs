//! Requests to web services that answer in JSON.

use std::time::Duration;

use base::settings::Check;
use hyper::{Request, StatusCode, header};
use i18n::{StaticText, Text, text};
use serde::de::DeserializeOwned;
use serde_json::Value;
use url::Url;

use crate::{
    Identity,
    kinds::{Network, is_this_machine},
};

/// Maximum size of an answer.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;

pub(crate) const URL: Check = Check {
    allowed: StaticText("addresses that begin with https:// or http://, without a password"),
    is_allowed: |text| {
        let is_plain =
            |url: Url| url.scheme().starts_with("http") && url.username().is_empty() && url.password().is_none();
        text.is_empty() || Url::parse(text).is_ok_and(is_plain)
    },
};

/// Settings of every connection that can be without TLS.
#[derive(Clone, Copy, base::settings::Properties)]
pub(crate) struct Encryption {
    /// Without encryption, anyone on the network path can read passwords and forge responses. Connections within this
    /// machine are always allowed.
    #[property("allow_unencrypted", "Allow connections without encryption")]
    #[effects(LastingAccess, FullControl, Outbound)]
    pub(crate) is_optional: bool,
}

pub(crate) struct JsonClient {
    client: transport::http_client::Client,
    timeout: Duration,
    encryption: Encryption,
}

/// The answer of a service.
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    /// The address without its query, for errors.
    url: String,
    body: hyper::body::Bytes,
}

impl JsonClient {
    pub(crate) fn new(network: Network, encryption: Encryption) -> Self {
        Self {
            client: transport::http_client::Client::new(network.tls),
            timeout: network.timeout,
            encryption,
        }
    }

    /// Parses an address that may get secrets.
    pub(crate) fn checked(&self, url: &str) -> Result<Url, Text> {
        let is_private = |url: &Url| match url.scheme() {
            "http" => self.encryption.is_optional || is_this_machine(url),
            scheme => scheme == "https",
        };
        let parsed = Url::parse(url).ok().filter(is_private);
        parsed.ok_or_else(|| {
            text!(
                "\"{url}\" must begin with https://, unless allow_unencrypted is set",
                url = crate::redact_urls(url)
            )
        })
    }

    /// Sends a GET request; or a POST request, if there is a body with its media type.
    pub(crate) async fn send(
        &self,
        url: &str,
        authorization: Option<&str>,
        body: Option<(&str, String)>,
    ) -> Result<Reply, Text> {
        let mut request = Request::get(self.checked(url)?.as_str())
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
            .fetch(request.map_err(Text::untranslated)?, self.timeout, ANSWER_BYTES_MAX)
            .await;
        let (head, body) = response.map_err(Text::untranslated)?.into_parts();
        Ok(Reply {
            status: head.status,
            url: url.split('?').next().unwrap_or_default().to_owned(),
            body,
        })
    }
}

/// The identity in a JSON field. `7` and `"7"` are the same ID.
pub(crate) fn identity_in(field: Option<&Value>) -> Identity {
    match field {
        None | Some(Value::Null) => Identity::Name,
        Some(Value::String(id)) => Identity::from_id(id),
        Some(id) => Identity::Id(id.to_string()),
    }
}

impl Reply {
    /// The body of a successful answer.
    pub(crate) fn success<T: DeserializeOwned>(&self) -> Result<T, Text> {
        if self.status != StatusCode::OK {
            return Err(text!(
                "{url} returned status {status}",
                url = self.url,
                status = self.status.as_u16()
            ));
        }
        self.json()
    }

    /// The body, which must be an object. The error does not repeat it, because it may have secrets.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Text> {
        let url = &self.url;
        let Ok(object @ Value::Object(_)) = serde_json::from_slice(&self.body) else {
            return Err(text!("the response from {url} is not the expected JSON"));
        };
        serde_path_to_error::deserialize(object).map_err(|error| {
            let (field, error) = (error.path().to_string(), error.into_inner().to_string());
            let why = if error.starts_with("missing field") {
                &*error
            } else {
                "wrong type or value"
            };
            text!("the response from {url} is not the expected JSON: {why} at {field}")
        })
    }
}
