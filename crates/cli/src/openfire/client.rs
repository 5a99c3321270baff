//! Client of Openfire's plugin REST API.

use std::time::Duration;

use anyhow::{Context, ensure};
use hyper::{
    Request, Uri,
    header::{ACCEPT, AUTHORIZATION},
};
use serde_json::{Map, Value};

use crate::Failure;

/// Timeout for an answer.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of an answer. A list of 100,000 rooms has about this size.
const ANSWER_BYTES_MAX: usize = 80 * 1024 * 1024;

/// An Openfire server on this machine.
pub(super) struct Openfire {
    /// IP address or name, and port.
    authority: String,
    secret: String,
    http: http_client::Client,
}

/// An object in an answer. Some versions of the plugin write all values as texts, and a list of one as a single value.
pub(super) struct Object(Map<String, Value>);

impl Openfire {
    /// Parses the address of the server.
    pub(super) fn new(address: &str, secret: String) -> Result<Self, Failure> {
        let uri = address.parse::<Uri>().ok();
        let uri = uri.filter(|uri| uri.scheme_str() == Some("http") && uri.port().is_some());
        let authority = uri.and_then(|uri| uri.authority().map(ToString::to_string));
        let authority = authority.ok_or_else(|| {
            let why = format!("{address} is not the address of Openfire's console: write http://127.0.0.1:9099");
            Failure::Usage(why)
        })?;
        let why = "it is on another machine, where others could read the secret key: use a tunnel (ssh -L)";
        Ok(Self {
            authority,
            secret,
            http: http_client::Client::for_this_machine(why),
        })
    }

    /// Reads a resource.
    pub(super) async fn get(&self, path: &[&str], query: &[(&str, &str)]) -> Result<Object, Failure> {
        // A plus sign means a space only in query strings.
        let escaped = |part: &&str| {
            form_urlencoded::byte_serialize(part.as_bytes())
                .collect::<String>()
                .replace('+', "%20")
        };
        let mut path = format!(
            "/plugins/restapi/v1/{}",
            path.iter().map(escaped).collect::<Vec<_>>().join("/")
        );
        if !query.is_empty() {
            path = format!(
                "{path}?{}",
                form_urlencoded::Serializer::new(String::new())
                    .extend_pairs(query)
                    .finish()
            );
        }
        let answer = self.request(&path).await;
        Ok(answer.with_context(|| format!("Openfire does not send {path}"))?)
    }

    async fn request(&self, path: &str) -> anyhow::Result<Object> {
        let request = Request::get(format!("http://{}{path}", self.authority))
            .header(AUTHORIZATION, &self.secret)
            .header(ACCEPT, "application/json")
            .body(String::new())?;
        let response = self.http.fetch(request, TIMEOUT, ANSWER_BYTES_MAX).await?;
        let status = response.status();
        ensure!(
            status.is_success(),
            "the answer is {status}: is the plugin REST API enabled, and is this its secret key?"
        );
        Ok(Object(serde_json::from_slice(response.body())?))
    }
}

impl Object {
    /// A text, number or flag; empty if it is missing.
    pub(super) fn text(&self, name: &str) -> String {
        self.0.get(name).map(text_of).unwrap_or_default()
    }

    /// Whether a flag is set.
    pub(super) fn is_set(&self, name: &str) -> bool {
        self.text(name) == "true"
    }

    /// The texts in a list.
    pub(super) fn texts(&self, name: &str) -> Vec<String> {
        self.values(name)
            .iter()
            .map(text_of)
            .filter(|text| !text.is_empty())
            .collect()
    }

    /// The objects in a list.
    pub(super) fn objects(&self, name: &str) -> Vec<Self> {
        let objects = self.values(name).iter().filter_map(Value::as_object);
        objects.cloned().map(Self).collect()
    }

    fn values(&self, name: &str) -> &[Value] {
        match self.0.get(name) {
            Some(Value::Array(values)) => values,
            Some(value) => std::slice::from_ref(value),
            None => &[],
        }
    }
}

fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::Null | Value::Array(_) | Value::Object(_) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn values_of_all_versions_are_read() {
        for (json, number, is_set, texts) in [
            (r#"{"n": 7, "f": true, "l": ["a", "b"]}"#, "7", true, vec!["a", "b"]),
            (r#"{"n": "7", "f": "true", "l": "a"}"#, "7", true, vec!["a"]),
            (r#"{"n": null, "f": false, "l": null}"#, "", false, vec![]),
            ("{}", "", false, vec![]),
        ] {
            let object = Object(serde_json::from_str(json).unwrap());
            assert_eq!(
                (object.text("n").as_str(), object.is_set("f")),
                (number, is_set),
                "{json}"
            );
            assert_eq!(object.texts("l"), texts, "{json}");
        }
    }

    #[test]
    fn an_address_needs_a_port_and_no_encryption() {
        let is_valid = |address: &str| Openfire::new(address, String::new()).is_ok();
        assert!(is_valid("http://127.0.0.1:9090") && is_valid("http://[::1]:9090/"));
        for wrong in ["", "127.0.0.1:9090", "http://127.0.0.1", "https://127.0.0.1:9091"] {
            assert!(!is_valid(wrong), "{wrong}");
        }
    }
}
