//! OAuth Client Login (XEP-0493). Clients present a JWT bearer token, either via OAUTHBEARER or as their password.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use protocol::sasl::{Failure, FailureCondition, Mechanism, oauth_bearer};
use storage::LoginFailure;

use crate::account_lookup::AccountLookup;
use crate::exchange::{Exchange, Progress};
use crate::lockout::Guess;
use crate::{AuthenticatedClient, Decision, LoginCredential};

impl Exchange {
    pub(crate) async fn authenticate_oauth_bearer(&self, message: &[u8]) -> Result<Progress, Failure> {
        let message = oauth_bearer::Message::parse(message)?;
        let host = &self.connection.host;
        let backends = self.inner.backends.get();
        let backends = backends.ok_or(FailureCondition::InvalidMechanism)?;
        let login = async {
            let jid = backends.jid_from_token(host, message.token)?;
            let lookup = self.look_up_account(jid.local().unwrap_or_default()).await?;
            self.ensure_not_blocked(&lookup)?;
            self.bearer_login(&lookup, message.token, message.authzid.as_deref())
                .await
        };
        match login.await {
            Ok(authenticated) => Ok(Progress::Done(Box::new(authenticated))),
            // Skip the error challenge so that the client keeps its token.
            Err(failure) if failure.condition == FailureCondition::TemporaryAuthFailure => Err(failure),
            // RFC 7628 §3.2.2: send the error as a challenge, and fail once the client responds.
            Err(failure) => Ok(Progress::ErrorChallenge(backends.token_challenge(host), failure)),
        }
    }

    /// Verifies a bearer token for the account in `lookup`.
    pub(crate) async fn bearer_login(
        &self,
        lookup: &AccountLookup,
        token: &str,
        authzid: Option<&str>,
    ) -> Result<AuthenticatedClient, Failure> {
        let _guess_permit = self.reserve_guess(lookup).await?;
        let decision = self.query_backends(lookup, LoginCredential::Token(token)).await;
        if decision == Decision::Unavailable {
            return Err(self.report_backend_unavailable(lookup));
        }
        self.ensure_not_blocked(lookup)?;
        let Decision::Accepted(change) = decision else {
            let failure = self.fail_with_reason(lookup, Guess::Secret(token), LoginFailure::BadToken);
            return Err(if let Decision::BadToken(token_failure) = decision {
                token_failure
            } else {
                failure
            });
        };
        let found = self.reload_if_changed(lookup, change).await?;
        Ok(AuthenticatedClient {
            mechanism: Mechanism::OAuthBearer,
            ..self.authorize(lookup, found, authzid)?
        })
    }
}

/// Returns whether `password` is structured like a JWT (RFC 7519 §7.2).
pub(crate) fn looks_like_jwt(password: &str) -> bool {
    let mut parts = password.split('.');
    let header = URL_SAFE_NO_PAD.decode(parts.next().unwrap_or_default());
    parts.count() == 2 && header.is_ok_and(|header| header.starts_with(b"{") && header.trim_ascii().ends_with(b"}"))
}
