//! Serves `/.well-known/xmpp-provider-v2.json`, which describes a virtual host for the directory at providers.xmpp.net.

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
    host_meta::{authority_to_domain, requested_authority},
};
use crate::BoxFuture;

/// Generates provider files.
pub trait ProviderFiles: Send + Sync {
    /// Returns the provider file for the virtual host `domain`.
    fn for_domain<'a>(&'a self, domain: &'a str) -> BoxFuture<'a, Result<Value, ProviderFileError>>;
}

/// An error generating a provider file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProviderFileError {
    /// The domain is not served here.
    UnknownHost,
    /// The database is unavailable.
    Unavailable,
}

/// Builds the provider file route. The request's `Host` header selects the virtual host.
pub fn provider_file_route(files: Arc<dyn ProviderFiles>) -> Router {
    let router = Router::new().route("/.well-known/xmpp-provider-v2.json", get(provider_file));
    router.with_state(files)
}

async fn provider_file(State(files): State<Arc<dyn ProviderFiles>>, uri: Uri, headers: HeaderMap) -> Response {
    let domain = requested_authority(&uri, &headers)
        .as_ref()
        .and_then(authority_to_domain);
    match files.for_domain(&domain.unwrap_or_default()).await {
        Ok(file) => document("application/json", file.to_string()),
        Err(ProviderFileError::UnknownHost) => {
            let text = "This server does not serve the requested host. Proxies must forward the Host header.\n";
            (StatusCode::NOT_FOUND, text).into_response()
        }
        Err(ProviderFileError::Unavailable) => {
            let text = "The database is unavailable. Try again later.\n";
            (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
        }
    }
}

/// Returns whether `text` is empty, or is a JSON object whose known fields have the expected types.
pub(crate) fn is_valid_details(text: &str) -> bool {
    let Ok(details) = serde_json::from_str::<Map<String, Value>>(text) else {
        return text.is_empty();
    };
    let defaults = default_provider_details();
    let has_type = |value: &Value, example: &Value| std::mem::discriminant(value) == std::mem::discriminant(example);
    let mut entries = details.iter();
    text.len() <= 8000 && entries.all(|(key, value)| defaults.get(key).is_none_or(|example| has_type(value, example)))
}

/// Returns the operator-supplied fields, set to neutral defaults that make no claims about the service.
#[must_use]
pub fn default_provider_details() -> Value {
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
    fn details_must_be_object_with_expected_types() {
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
