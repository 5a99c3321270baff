//! `/.well-known/xmpp-provider-v2.json`: facts about a host for the list at providers.xmpp.net.

use std::sync::Arc;

use axum::{
    Router,
    extract::State,
    http::{HeaderMap, StatusCode, Uri},
    response::{IntoResponse, Response},
    routing::get,
};
use serde_json::{Map, Value, json};

use super::{
    document,
    host_meta::{domain_of, requested_authority},
};
use crate::BoxFuture;

/// Source of the provider files.
pub trait ProviderFiles: Send + Sync {
    /// The file of the host with this domain.
    fn of<'a>(&'a self, domain: &'a str) -> BoxFuture<'a, Result<Value, ProviderFileError>>;
}

/// Reason why there is no provider file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProviderFileError {
    /// The domain is not served here.
    NoHost,
    /// The database does not answer.
    Unavailable,
}

/// The route of the file. The `Host` header of a request selects the host.
pub fn provider_file_route(files: Arc<dyn ProviderFiles>) -> Router {
    let router = Router::new().route("/.well-known/xmpp-provider-v2.json", get(provider_file));
    router.with_state(files)
}

async fn provider_file(State(files): State<Arc<dyn ProviderFiles>>, uri: Uri, headers: HeaderMap) -> Response {
    let domain = requested_authority(&uri, &headers).as_ref().and_then(domain_of);
    match files.of(&domain.unwrap_or_default()).await {
        Ok(file) => document("application/json", file.to_string()),
        Err(ProviderFileError::NoHost) => {
            let text = "This server does not serve the host of this address. A proxy must pass the header Host on.\n";
            (StatusCode::NOT_FOUND, text).into_response()
        }
        Err(ProviderFileError::Unavailable) => {
            let text = "The database does not answer. Try again later.\n";
            (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
        }
    }
}

/// Whether the text is empty, or a JSON object whose known entries have the right types.
pub(crate) fn is_valid_details(text: &str) -> bool {
    let Ok(details) = serde_json::from_str::<Map<String, Value>>(text) else {
        return text.is_empty();
    };
    let unknown = unknown_details();
    let has_type = |value: &Value, example: &Value| std::mem::discriminant(value) == std::mem::discriminant(example);
    let mut entries = details.iter();
    text.len() <= 8000 && entries.all(|(key, value)| unknown.get(key).is_none_or(|example| has_type(value, example)))
}

/// The operator's entries, with the values that promise nothing.
#[must_use]
pub fn unknown_details() -> Value {
    json!({
        "website": {},
        "alternativeJids": [],
        "busFactor": -1,
        "organization": "",
        "passwordReset": {},
        "serverTesting": false,
        "professionalHosting": false,
        "freeOfCharge": false,
        "legalNotice": {},
        "serverLocations": [],
        "since": "",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_must_be_an_object_with_the_types_of_the_format() {
        for (text, is_valid) in [
            ("", true),
            (
                r#"{"busFactor": 2, "website": {"en": "https://example.org"}, "newer": 1}"#,
                true,
            ),
            (r#"{"website": "https://example.org"}"#, false),
            (r#"{"freeOfCharge": "yes"}"#, false),
            ("[]", false),
            ("{", false),
        ] {
            assert_eq!(is_valid_details(text), is_valid, "{text}");
        }
    }
}
