//! `/.well-known/acme-challenge/{token}`: answers to the http-01 challenges of certificate authorities (RFC 8555 §8.3).
//! Serves nothing else.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{Path, State, rejection::PathRejection},
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::get,
};
use tokio::sync::Semaphore;

use crate::{BoxFuture, HttpLimits};

/// Source of the answers to http-01 challenges.
pub trait ChallengeAnswers: Send + Sync {
    /// Answer to this token, if it is known.
    fn answer<'a>(&'a self, token: &'a str) -> BoxFuture<'a, ChallengeAnswer>;
}

/// Result of the lookup of a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChallengeAnswer {
    /// The key authorization (RFC 8555 §8.1).
    Found(String),
    /// No order has this token.
    Unknown,
    /// The database does not answer.
    Unavailable,
}

#[derive(Clone)]
struct ChallengeState {
    answers: Arc<dyn ChallengeAnswers>,
    lookups: Arc<Semaphore>,
}

/// Concurrent lookups; each is a query to the database, which others need too.
const LOOKUPS_MAX: usize = 4;
/// Longest token in characters; those of authorities have 43.
const TOKEN_CHARS_MAX: usize = 128;

/// Limits for the challenge listener, which is open to everybody.
pub const CHALLENGE_LIMITS: HttpLimits = HttpLimits {
    connections: 64,
    connections_per_address: 16,
    loopback_connections: 0,
    head_timeout: Duration::from_secs(5),
    connection_timeout: Duration::from_secs(15),
};

/// Router for the challenge path; methods other than GET and HEAD get 405, other paths 404.
pub fn challenge_router(answers: Arc<dyn ChallengeAnswers>) -> Router {
    let lookups = Arc::new(Semaphore::new(LOOKUPS_MAX));
    Router::new()
        .route("/.well-known/acme-challenge/{token}", get(challenge))
        .with_state(ChallengeState { answers, lookups })
}

async fn challenge(State(state): State<ChallengeState>, token: Result<Path<String>, PathRejection>) -> Response {
    let token = token.map(|Path(token)| token).unwrap_or_default();
    let answer = if is_token(&token) {
        let _permit = state.lookups.acquire().await;
        state.answers.answer(&token).await
    } else {
        ChallengeAnswer::Unknown
    };
    match answer {
        // RFC 8555 §8.3 recommends this media type. Browsers do not display it.
        ChallengeAnswer::Found(answer) => ([(CONTENT_TYPE, "application/octet-stream")], answer).into_response(),
        ChallengeAnswer::Unknown => StatusCode::NOT_FOUND.into_response(),
        ChallengeAnswer::Unavailable => StatusCode::SERVICE_UNAVAILABLE.into_response(),
    }
}

/// Checks for base64url (§8.3) of a sensible length.
fn is_token(text: &str) -> bool {
    let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    (1..=TOKEN_CHARS_MAX).contains(&text.len()) && text.bytes().all(is_base64url)
}

#[cfg(test)]
mod tests {
    use super::*;

    impl ChallengeAnswers for ChallengeAnswer {
        fn answer<'a>(&'a self, _token: &'a str) -> BoxFuture<'a, ChallengeAnswer> {
            Box::pin(std::future::ready(self.clone()))
        }
    }

    #[tokio::test]
    async fn a_token_that_cannot_be_looked_up_is_not_called_unknown() {
        for (answer, status) in [(ChallengeAnswer::Unknown, 404), (ChallengeAnswer::Unavailable, 503)] {
            let state = ChallengeState {
                answers: Arc::new(answer),
                lookups: Arc::new(Semaphore::new(1)),
            };
            let response = challenge(State(state), Ok(Path("a".to_owned()))).await;
            assert_eq!(response.status(), status);
        }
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
