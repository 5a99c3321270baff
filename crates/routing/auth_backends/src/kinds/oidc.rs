//! Single sign-on through an OpenID provider, using the authorization code flow (OpenID Connect Core §3.1) with PKCE
//! (RFC 7636). Bare section numbers refer to OpenID Connect Core.

use async_trait::async_trait;
use base::settings::{Catalogue, Check, Properties, Values};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use hyper::StatusCode;
use i18n::{StaticText, Text, text};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use storage::{HostId, Role};

use super::{ConnectOptions, Kind, OpenResult, TEXT, require_setting};
use crate::{
    AuthBackend, BackendError, SsoAttempt,
    issuer::{ClaimSettings, Claims, Issuer, KeySource},
    json_client::{Reply, URL},
};

pub(super) const KIND: Kind = Kind {
    name: "oidc",
    label: StaticText("Single sign-on (OpenID Connect)"),
    checks_passwords: false,
    precedes_local_accounts: false,
    main_setting_count: 9,
    settings: Catalogue::with::<Settings>,
    open,
};

const ROLES: Check = Check {
    allowed: StaticText("role names of up to 4000 bytes"),
    ..TEXT
};

#[derive(Properties)]
#[allow(rustdoc::bare_urls, reason = "these comments are form help text")]
#[effects(PersistentAccess, FullControl, Outbound)]
struct Settings {
    /// For example, https://login.example.org/realms/staff.
    #[property("issuer", "Issuer URL", text = URL)]
    issuer: String,
    /// The ID under which Hearth is registered with the provider.
    #[property("client_id", "Client ID", text = TEXT)]
    client_id: String,
    /// Issued by the provider together with the client ID.
    #[property("client_secret", "Client secret", text = TEXT)]
    client_secret: String,
    /// Login pages show "Log in with" followed by this label. If empty, the provider's hostname is used.
    #[property("label", "Button label", text = TEXT)]
    #[effects(none)]
    label: String,
    /// Choose a claim that users cannot change themselves.
    #[property("name_claim", "Account name claim", text = TEXT)]
    #[default("preferred_username".to_owned())]
    name_claim: String,
    /// For example, groups, or realm_access.roles with Keycloak.
    #[property("roles_claim", "Roles claim", text = TEXT)]
    #[default("groups".to_owned())]
    roles_claim: String,
    /// Users with one of these values in the roles claim have full access to the admin console.
    #[property("owners", "Roles for owners", list = ROLES)]
    owners: Vec<String>,
    /// Users with one of these values can administer this host.
    #[property("host_administrators", "Roles for host administrators", list = ROLES)]
    host_administrators: Vec<String>,
    /// Users with one of these values have read-only access to the entire admin console.
    #[property("readers", "Roles for read-only administrators", list = ROLES)]
    readers: Vec<String>,
    /// The offline_access scope lets Hearth check periodically whether a user still exists at the provider.
    #[property("scopes", "Scopes", text = TEXT)]
    #[default("openid profile email offline_access".to_owned())]
    scopes: String,
    /// Query parameters to append to the authorization URL. Many providers grant offline_access only with
    /// prompt=consent.
    #[property("parameters", "Additional parameters", text = TEXT)]
    #[default("prompt=consent".to_owned())]
    parameters: String,
    /// Clients can log in with this provider's access tokens if the aud claim has this value (XEP-0493). If empty,
    /// access tokens are not accepted.
    #[property("audience", "Audience", text = TEXT)]
    audience: String,
    #[properties]
    claims: ClaimSettings,
}

pub(crate) struct Provider {
    pub(crate) issuer: Issuer,
    pub(crate) label: String,
    settings: Settings,
}

/// A successful token response (RFC 6749 §5.1).
#[derive(Deserialize)]
pub(crate) struct Tokens {
    access_token: String,
    id_token: Option<String>,
    pub(crate) refresh_token: Option<String>,
}

/// An OAuth error response (RFC 6749 §5.2, RFC 6750 §3.1).
struct Rejection {
    code: String,
    message: Text,
}

impl Rejection {
    /// Parses an error response. Returns `None` for a success, an outage or rate limiting.
    fn from_reply(reply: &Reply) -> Option<Self> {
        let is_busy = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&reply.status);
        if !reply.status.is_client_error() || is_busy {
            return None;
        }
        let body: Claims = reply.json().ok()?;
        let code = body.text("error");
        let details = body.text("error_description");
        let error = crate::vcard::sanitize(if details.is_empty() { code } else { details });
        (!code.is_empty()).then(|| Self {
            code: code.to_owned(),
            message: text!("the provider returned an error: {error}"),
        })
    }

    /// Returns whether the provider has revoked the user's authorization. See also OpenID Connect Core §3.1.2.6.
    fn is_revocation(&self) -> bool {
        const CODES: [&str; 8] = [
            "invalid_grant",
            "access_denied",
            "invalid_token",
            "expired_token",
            "login_required",
            "consent_required",
            "interaction_required",
            "account_selection_required",
        ];
        CODES.contains(&self.code.as_str())
    }

    /// Returns whether the error indicates an outage or local misconfiguration, and so says nothing about the user.
    fn is_malfunction(&self) -> bool {
        // `invalid_request` is deliberately not listed, because some providers send it for a revoked refresh token.
        const CODES: [&str; 6] = [
            "server_error",
            "temporarily_unavailable",
            "slow_down",
            "invalid_scope",
            "invalid_target",
            "unsupported_grant_type",
        ];
        CODES.contains(&self.code.as_str())
    }
}

fn open(values: &Values, options: ConnectOptions) -> OpenResult {
    let settings: Settings = values.read();
    require_setting("issuer", &settings.issuer)?;
    require_setting("client_id", &settings.client_id)?;
    let names = [&*settings.issuer, &settings.audience, &settings.name_claim];
    let issuer = Issuer::new(names, KeySource::Discovery, settings.claims.clone(), options)?;
    let label = match settings.label.as_str() {
        "" => issuer
            .client
            .validate_url(&issuer.id)?
            .host_str()
            .unwrap_or_default()
            .to_owned(),
        label => label.to_owned(),
    };
    Ok(Box::new(Provider {
        issuer,
        label,
        settings,
    }))
}

#[async_trait]
impl AuthBackend for Provider {
    async fn probe(&self) -> Result<(), BackendError> {
        Ok(self.issuer.fetch().await.map(drop)?)
    }
}

impl Provider {
    /// Builds the authorization request URL (§3.1.2.1). An existing login at the provider is accepted if it is at most
    /// `max_age_secs` old.
    pub(crate) async fn login_url(&self, attempt: &SsoAttempt, max_age_secs: Option<u64>) -> Result<String, Text> {
        let info = self.issuer.info().await?;
        let mut url = self.issuer.client.validate_url(&info.metadata.authorization_endpoint)?;
        url.query_pairs_mut()
            .extend_pairs([
                ("response_type", "code"),
                ("client_id", &self.settings.client_id),
                ("redirect_uri", &attempt.redirect_uri),
                ("scope", &self.settings.scopes),
                ("state", &attempt.derive("state")),
                ("nonce", &attempt.derive("nonce")),
                (
                    "code_challenge",
                    &BASE64URL_NOPAD.encode(&Sha256::digest(attempt.derive("verifier"))),
                ),
                ("code_challenge_method", "S256"),
            ])
            .extend_pairs(max_age_secs.map(|secs| ("max_age", secs.to_string())))
            .extend_pairs(form_urlencoded::parse(self.settings.parameters.as_bytes()));
        Ok(url.into())
    }

    /// Exchanges an authorization code for tokens and claims (§3.1.3).
    pub(crate) async fn exchange_code(
        &self,
        attempt: &SsoAttempt,
        code: &str,
    ) -> Result<(Claims, Tokens), BackendError> {
        let verifier = attempt.derive("verifier");
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &attempt.redirect_uri),
            ("code_verifier", &verifier),
        ];
        let rejected = || BackendError::UserSpecific(text!("the provider rejected the code for this login"));
        let tokens = match self.request_tokens(&form).await? {
            Ok(tokens) => tokens,
            Err(rejection) if rejection.code == "invalid_grant" => return Err(rejected()),
            Err(rejection) => return Err(BackendError::UserSpecific(rejection.message)),
        };
        let Some(id_token) = &tokens.id_token else {
            return Err(text!("the provider sent no ID token; check that the scopes include openid").into());
        };
        let claims = self.claims(&tokens).await?.ok_or_else(rejected)?;
        if Claims::unverified(id_token).text("nonce") != attempt.derive("nonce") {
            return Err(BackendError::UserSpecific(text!(
                "the provider's response belongs to a different login"
            )));
        }
        Ok((claims, tokens))
    }

    /// Redeems a refresh token (§12). Returns `None` if the provider has revoked the user's access.
    pub(crate) async fn refresh(&self, refresh_token: &str) -> Result<Option<Tokens>, BackendError> {
        let form = [("grant_type", "refresh_token"), ("refresh_token", refresh_token)];
        match self.request_tokens(&form).await? {
            Ok(tokens) => Ok(Some(tokens)),
            Err(rejection) if rejection.is_revocation() => Ok(None),
            Err(rejection) if rejection.is_malfunction() => Err(BackendError::Failed(rejection.message)),
            Err(rejection) => Err(BackendError::UserSpecific(rejection.message)),
        }
    }

    /// Checks the client ID and secret by sending a dummy refresh token. Providers authenticate the client before they
    /// look at the token, so the error shows whether the credentials are valid.
    pub(crate) async fn check_client(&self) -> Result<(), BackendError> {
        let form = [("grant_type", "refresh_token"), ("refresh_token", "hearth-probe")];
        self.request_tokens(&form).await.map(drop)
    }

    /// Merges the claims from the access token, userinfo endpoint and ID token. Returns `None` if the provider rejects
    /// the tokens.
    pub(crate) async fn claims(&self, tokens: &Tokens) -> Result<Option<Claims>, BackendError> {
        let client_id = &self.settings.client_id;
        let id_claims = match &tokens.id_token {
            Some(token) => Some(self.issuer.verify(token, client_id).await?),
            None => None,
        };
        let mut userinfo: Option<Claims> = None;
        if let Some(url) = &self.issuer.info().await?.metadata.userinfo_endpoint {
            let bearer = format!("Bearer {}", tokens.access_token);
            let reply = self.issuer.client.send(url, Some(&bearer), None).await?;
            if Rejection::from_reply(&reply)
                .as_ref()
                .is_some_and(Rejection::is_revocation)
            {
                return Ok(None);
            }
            userinfo = Some(reply.json_if_ok()?);
        }

        // §3.1.3.7, §5.3.2: the ID token must be for this client, and its subject must match the userinfo response.
        let is_mismatch = id_claims.as_ref().is_some_and(|id_claims| {
            id_claims.text("sub").is_empty()
                || !["", client_id].contains(&id_claims.text("azp"))
                || userinfo
                    .as_ref()
                    .is_some_and(|userinfo| userinfo.text("sub") != id_claims.text("sub"))
        });
        if is_mismatch {
            return Err(BackendError::UserSpecific(text!(
                "the provider's response belongs to a different login"
            )));
        }

        // COMPAT(Keycloak, 26): roles only appear in the access token. It came directly from the provider, so it needs
        // no verification.
        let mut merged_claims = Claims::unverified(&tokens.access_token);
        // §8: the access token's subject may differ from the one issued to this client.
        merged_claims.0.remove("sub");
        merged_claims
            .0
            .extend(userinfo.into_iter().chain(id_claims).flat_map(|claims| claims.0));
        Ok(Some(merged_claims))
    }

    /// Maps claims to an admin console role.
    pub(crate) fn role(&self, claims: &Claims, host: HostId) -> Option<Role> {
        let settings = &self.settings;
        let claimed_roles = claims.list(&self.settings.roles_claim);
        let roles = [
            (&settings.owners, Role::Owner),
            (&settings.host_administrators, Role::Host(host)),
            (&settings.readers, Role::ReadOnly),
        ];
        let found = roles
            .into_iter()
            .find(|(values, _)| values.iter().any(|value| claimed_roles.contains(value)));
        found.map(|(_, role)| role)
    }

    /// Calls the token endpoint. The outer error indicates an outage or wrong client credentials, and the inner one
    /// that the provider rejected this particular request.
    async fn request_tokens(&self, form: &[(&str, &str)]) -> Result<Result<Tokens, Rejection>, BackendError> {
        let id = &*self.settings.client_id;
        let secret = &*self.settings.client_secret;
        let metadata = &self.issuer.info().await?.metadata;
        let methods = metadata.token_endpoint_auth_methods_supported.as_ref();
        let mut form = form.to_vec();
        let mut basic = None;
        if secret.is_empty() {
            form.push(("client_id", id));
        } else if methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic")) {
            // RFC 6749 §2.3.1: form-encode the ID and secret before using them for Basic authentication.
            let parts = [id, secret].map(|part| form_urlencoded::byte_serialize(part.as_bytes()).collect::<String>());
            basic = Some(format!("Basic {}", BASE64.encode(parts.join(":").as_bytes())));
        } else {
            form.extend([("client_id", id), ("client_secret", secret)]);
        }

        let body = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(form)
            .finish();
        let body = Some(("application/x-www-form-urlencoded", body));
        let reply = self
            .issuer
            .client
            .send(&metadata.token_endpoint, basic.as_deref(), body)
            .await?;

        let Some(rejection) = Rejection::from_reply(&reply) else {
            return Ok(Ok(reply.json_if_ok()?));
        };
        match rejection.code.as_str() {
            "invalid_client" | "unauthorized_client" => Err(text!(
                "the provider rejected this client; check client_id and client_secret, and that the client may use \
                 refresh tokens"
            )
            .into()),
            _ => Ok(Err(rejection)),
        }
    }
}
