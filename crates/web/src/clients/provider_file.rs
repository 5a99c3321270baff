//! `/.well-known/xmpp-provider-v2.json`: facts about a host for the list at providers.xmpp.net.

use std::sync::Arc;

use axum::{
    Router,
    extract::State,
    http::{HeaderMap, StatusCode, Uri},
    response::{IntoResponse, Response},
    routing::get,
};
use serde_json::Value;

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
