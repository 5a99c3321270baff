//! Authenticates callers of the Openfire REST API by token, shared secret or password.

use std::net::IpAddr;

use auth::{
    LoginKind,
    admission::{EntryPoint, Grant, Subject},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use ops::{
    Actor, Role, Services,
    access::{ConsoleSettings, SecondFactorPolicy, TokenError, is_api_token},
    accounts::Password,
    openfire_api::{Authentication, Credential, OPENFIRE_ACTOR_NAME, OpenfireApiSettings, Rejection},
};
use protocol::Jid;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use crate::{LoginError, Logins};

/// Authenticates a request and returns the calling actor.
///
/// # Errors
/// Fails if the credential is wrong or the IP address is blocked.
pub async fn authenticate_openfire_caller(
    services: &Services,
    settings: &OpenfireApiSettings,
    credential: Credential<'_>,
    from: IpAddr,
) -> Result<Actor, Rejection> {
    let grant = match (credential, settings.authentication) {
        (Credential::Header(token) | Credential::Secret(token), _) if is_api_token(token) => {
            let actor = services
                .authenticate_token_at(EntryPoint::OpenfireToken, token, from)
                .await;
            return actor.map_err(|error| match error {
                TokenError::Invalid => Rejection::Unauthorized,
                TokenError::TooManyAttempts => Rejection::Blocked,
                TokenError::Denied(denial) => denial.into(),
                TokenError::Failed(error) => Rejection::Failed(error),
            });
        }
        (Credential::Header(header), Authentication::Basic) => {
            check_basic_auth(services, &settings.host, header, from).await?
        }
        (Credential::Header(secret) | Credential::Secret(secret), _) => {
            // Check whether the IP address is blocked before comparing the secret. Unlike a token, the shared secret
            // may be short enough to guess, so a blocked client must not learn whether its guess was correct.
            let admission = services
                .authenticator
                .begin_admission(EntryPoint::OpenfireSecret, from)?;
            let is_valid: bool = Sha256::digest(secret)[..]
                .ct_eq(&Sha256::digest(&settings.secret)[..])
                .into();
            if !is_valid || secret.is_empty() {
                services.authenticator.count_wrong_secret(LoginKind::Api, from, secret);
                return Err(Rejection::Unauthorized);
            }
            let role = Role::Host(settings.host.clone());
            let jid = Jid::from_parts(None, &settings.host, None).map_err(|_| Rejection::Disabled)?;
            admission.admit(Subject::host(&settings.host), (jid, role)).await?
        }
    };
    Ok(Actor::api_client(&grant, OPENFIRE_ACTOR_NAME.to_owned(), None))
}

/// Authenticates an administrator with HTTP Basic authentication. This always fails if two-factor authentication is
/// mandatory, because the header cannot carry a code.
async fn check_basic_auth(
    services: &Services,
    host: &str,
    header: &str,
    from: IpAddr,
) -> Result<Grant<(Jid, Role)>, Rejection> {
    let encoded = header
        .split_once(' ')
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"));
    let decoded = encoded.and_then(|(_, encoded)| String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok());
    let (name, password) = decoded
        .as_deref()
        .and_then(|pair| pair.split_once(':'))
        .ok_or(Rejection::Unauthorized)?;

    let console: ConsoleSettings = services.properties.values().await.map_err(Rejection::Failed)?.read();
    if console.second_factor == SecondFactorPolicy::Required {
        return Err(Rejection::Unauthorized);
    }

    let jid = if name.contains('@') {
        name.to_owned()
    } else {
        format!("{name}@{host}")
    };
    let result = services
        .subsystem::<Logins>()
        .authenticate_api_client(&jid, &Password::new(password.to_owned()), from)
        .await;
    result.map_err(|error| match error {
        LoginError::Denied(denial) => denial.into(),
        LoginError::Unavailable(_) => Rejection::Blocked,
        _ => Rejection::Unauthorized,
    })
}
