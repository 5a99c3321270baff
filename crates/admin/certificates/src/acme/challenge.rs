//! Serves http-01 challenge responses at `/.well-known/acme-challenge/{token}` (RFC 8555 §8.3), and nothing else.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{Path, State, rejection::PathRejection},
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::get,
};
use http_server::HttpLimits;
use ops::OpsError;
use tokio::sync::Semaphore;

use crate::Acme;

#[derive(Clone)]
struct ChallengeState {
    acme: Acme,
    lookups: Arc<Semaphore>,
}

/// Limits concurrent lookups so that challenge requests cannot monopolize the database.
const MAX_LOOKUPS: usize = 4;
/// Maximum token length. CAs issue 43-character tokens.
const MAX_TOKEN_CHARS: usize = 128;

/// Limits for the challenge listener, which is publicly reachable.
pub const CHALLENGE_LIMITS: HttpLimits = HttpLimits {
    connections: 64,
    connections_per_address: 16,
    loopback_connections: 0,
    head_timeout: Duration::from_secs(5),
    connection_timeout: Duration::from_secs(15),
};

/// Builds the challenge router. Methods other than GET and HEAD get 405, and other paths get 404.
pub fn challenge_router(acme: Acme) -> Router {
    let lookups = Arc::new(Semaphore::new(MAX_LOOKUPS));
    Router::new()
        .route("/.well-known/acme-challenge/{token}", get(challenge))
        .with_state(ChallengeState { acme, lookups })
}

async fn challenge(State(state): State<ChallengeState>, token: Result<Path<String>, PathRejection>) -> Response {
    let token = token.map_or_default(|Path(token)| token);
    if !is_token(&token) {
        return respond(Ok(None));
    }
    let _permit = state.lookups.acquire().await;
    respond(state.acme.challenge(&token).await)
}

/// Converts the result of a key authorization lookup (RFC 8555 §8.1) into a response.
fn respond(key_authorization: Result<Option<String>, OpsError>) -> Response {
    tracing::debug!(target: "acme", is_known = matches!(key_authorization, Ok(Some(_))), "ACME challenge requested");
    match key_authorization {
        // RFC 8555 §8.3 recommends this media type, which also keeps browsers from rendering the response.
        Ok(Some(key_authorization)) => {
            ([(CONTENT_TYPE, "application/octet-stream")], key_authorization).into_response()
        }
        Ok(None) => StatusCode::NOT_FOUND.into_response(),
        Err(error) => {
            tracing::warn!(target: "acme", %error, "failed to read ACME challenge response");
            StatusCode::SERVICE_UNAVAILABLE.into_response()
        }
    }
}

/// Returns whether `text` is base64url (§8.3) of a plausible length.
fn is_token(text: &str) -> bool {
    let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    (1..=MAX_TOKEN_CHARS).contains(&text.len()) && text.bytes().all(is_base64url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_error_is_not_reported_as_unknown_token() {
        assert_eq!(respond(Ok(None)).status(), 404);
        assert_eq!(respond(Err(OpsError::Rejected(i18n::Text::default()))).status(), 503);
    }

    #[test]
    fn only_base64url_tokens_are_looked_up() {
        for token in ["a", "LoqXcYV8q5ONbJQxbmR7SCTNo3tiAXDfowyjxAjEuX0", "-_"] {
            assert!(is_token(token), "{token}");
        }
        let long = "a".repeat(129);
        for text in ["", "a b", "a%", "a'", "ä", "..", "a.b", "a=", long.as_str()] {
            assert!(!is_token(text), "{text}");
        }
    }
}
