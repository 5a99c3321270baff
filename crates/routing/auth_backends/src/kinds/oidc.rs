//! Single sign-on at an OpenID provider: the authorization code flow (OpenID Connect Core §3.1) with PKCE (RFC 7636).

use async_trait::async_trait;
use base::settings::{Catalogue, Properties, Values};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use hyper::StatusCode;
use i18n::{StaticText, Text, text};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use storage::{HostId, Role};

use super::{Kind, Network, Opened, TEXT, required};
use crate::{
    AccountSource, Attempt, SourceError,
    issuer::{ClaimSettings, Claims, Issuer, KeySource},
    json_client::{Reply, URL},
};

pub(super) const KIND: Kind = Kind {
    name: "oidc",
    label: StaticText("Single sign-on (OpenID Connect)"),
    checks_passwords: false,
    comes_first: false,
    main_settings: 9,
    settings: Catalogue::with::<Settings>,
    open,
};

#[derive(Properties)]
#[allow(rustdoc::bare_urls, reason = "the comments are texts of a form")]
#[effects(LastingAccess, FullControl, Outbound)]
struct Settings {
    /// Such as https://login.example.org/realms/staff.
    #[property("issuer", "Address of the provider (issuer)", text = URL)]
    issuer: String,
    /// The name under which Hearth is registered at the provider.
    #[property("client_id", "Client ID", text = TEXT)]
    client_id: String,
    /// You get this from the provider together with the client ID.
    #[property("client_secret", "Client secret", text = TEXT)]
    client_secret: String,
    /// The login pages say "Log in with" and this name. Empty: the host name of the provider.
    #[property("label", "Name on the button", text = TEXT)]
    #[effects(none)]
    label: String,
    /// Choose a claim that users cannot change themselves.
    #[property("name_claim", "Account name claim", text = TEXT)]
    #[default("preferred_username".to_owned())]
    name_claim: String,
    /// Such as groups, or realm_access.roles with Keycloak.
    #[property("roles_claim", "Roles claim", text = TEXT)]
    #[default("groups".to_owned())]
    roles_claim: String,
    /// People with one of these values in the roles claim can do everything in the console.
    #[property("owners", "Roles for owners", list = TEXT)]
    owners: Vec<String>,
    /// People with one of these values administer this host.
    #[property("host_administrators", "Roles for administrators of this host", list = TEXT)]
    host_administrators: Vec<String>,
    /// People with one of these values can see everything in the console, and change nothing.
    #[property("readers", "Roles for read-only administrators", list = TEXT)]
    readers: Vec<String>,
    /// With offline_access, Hearth can check later whether a person still exists at the provider.
    #[property("scopes", "Scopes", text = TEXT)]
    #[default("openid profile email offline_access".to_owned())]
    scopes: String,
    /// They are added to the address of the provider's login page. Many providers grant offline_access only with
    /// prompt=consent.
    #[property("parameters", "Additional parameters", text = TEXT)]
    #[default("prompt=consent".to_owned())]
    parameters: String,
    /// Apps can log in with this provider's access tokens if the aud claim has this value (XEP-0493). Empty: access
    /// tokens are not accepted.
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

/// RFC 6749 §5.1.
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
    /// `None` for a success, an outage or rate limiting.
    fn of(reply: &Reply) -> Option<Self> {
        let is_busy = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&reply.status);
        if !reply.status.is_client_error() || is_busy {
            return None;
        }
        let body: Claims = reply.json().ok()?;
        let code = body.text("error");
        let details = body.text("error_description");
        let error = crate::vcard::clean(if details.is_empty() { code } else { details });
        (!code.is_empty()).then(|| Self {
            code: code.to_owned(),
            message: text!("the provider answers: {error}"),
        })
    }

    /// Whether the provider has withdrawn the user's authorisation (also OpenID Connect Core §3.1.2.6).
    fn is_definitive(&self) -> bool {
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

    /// Whether it reports an outage or our own misconfiguration, and so says nothing about the user.
    fn is_malfunction(&self) -> bool {
        // `invalid_request` is ambiguous: some providers send it for a revoked refresh token.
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

fn open(values: &Values, network: Network) -> Opened {
    let settings: Settings = values.read();
    required("issuer", &settings.issuer)?;
    required("client_id", &settings.client_id)?;
    let names = [&*settings.issuer, &settings.audience, &settings.name_claim];
    let issuer = Issuer::new(names, KeySource::Discovery, settings.claims.clone(), network)?;
    let label = match settings.label.as_str() {
        "" => issuer
            .client
            .checked(&issuer.id)?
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
impl AccountSource for Provider {
    async fn probe(&self) -> Result<(), SourceError> {
        Ok(self.issuer.fetch().await.map(drop)?)
    }
}

impl Provider {
    /// Address of the provider's login page (§3.1.2.1). An earlier login there counts for `max_age_secs`.
    pub(crate) async fn login_url(&self, attempt: &Attempt, max_age_secs: Option<u64>) -> Result<String, Text> {
        let published = self.issuer.published().await?;
        let mut url = self.issuer.client.checked(&published.metadata.authorization_endpoint)?;
        url.query_pairs_mut()
            .extend_pairs([
                ("response_type", "code"),
                ("client_id", &self.settings.client_id),
                ("redirect_uri", &attempt.redirect_uri),
                ("scope", &self.settings.scopes),
                ("state", &attempt.derived("state")),
                ("nonce", &attempt.derived("nonce")),
                (
                    "code_challenge",
                    &BASE64URL_NOPAD.encode(&Sha256::digest(attempt.derived("verifier"))),
                ),
                ("code_challenge_method", "S256"),
            ])
            .extend_pairs(max_age_secs.map(|secs| ("max_age", secs.to_string())))
            .extend_pairs(form_urlencoded::parse(self.settings.parameters.as_bytes()));
        Ok(url.into())
    }

    /// Exchanges the code with which a browser has come back (§3.1.3).
    pub(crate) async fn redeem(&self, attempt: &Attempt, code: &str) -> Result<(Claims, Tokens), SourceError> {
        let verifier = attempt.derived("verifier");
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &attempt.redirect_uri),
            ("code_verifier", &verifier),
        ];
        let rejected = || SourceError::Entry(text!("the provider rejected the code for this login"));
        let tokens = match self.request_tokens(&form).await? {
            Ok(tokens) => tokens,
            Err(rejection) if rejection.code == "invalid_grant" => return Err(rejected()),
            Err(rejection) => return Err(SourceError::Entry(rejection.message)),
        };
        let Some(id_token) = &tokens.id_token else {
            return Err(text!("the provider sent no ID token: check that the scopes include openid").into());
        };
        let claims = self.claims(&tokens).await?.ok_or_else(rejected)?;
        if Claims::unverified(id_token).text("nonce") != attempt.derived("nonce") {
            return Err(SourceError::Entry(text!(
                "the provider's response belongs to a different login"
            )));
        }
        Ok((claims, tokens))
    }

    /// Asks whether the provider still has a person (§12). `None` if it has dropped them.
    pub(crate) async fn refresh(&self, refresh_token: &str) -> Result<Option<Tokens>, SourceError> {
        let form = [("grant_type", "refresh_token"), ("refresh_token", refresh_token)];
        match self.request_tokens(&form).await? {
            Ok(tokens) => Ok(Some(tokens)),
            Err(rejection) if rejection.is_definitive() => Ok(None),
            Err(rejection) if rejection.is_malfunction() => Err(SourceError::Failed(rejection.message)),
            Err(rejection) => Err(SourceError::Entry(rejection.message)),
        }
    }

    /// Checks the client ID and secret, which a provider verifies before the token.
    pub(crate) async fn check_client(&self) -> Result<(), SourceError> {
        let form = [("grant_type", "refresh_token"), ("refresh_token", "hearth-probe")];
        self.request_tokens(&form).await.map(drop)
    }

    /// All that the provider says about the owner of these tokens. `None` if it refuses them.
    pub(crate) async fn claims(&self, tokens: &Tokens) -> Result<Option<Claims>, SourceError> {
        let client_id = &self.settings.client_id;
        let identity = match &tokens.id_token {
            Some(token) => Some(self.issuer.verify(token, client_id).await?),
            None => None,
        };
        let mut details: Option<Claims> = None;
        if let Some(url) = &self.issuer.published().await?.metadata.userinfo_endpoint {
            let bearer = format!("Bearer {}", tokens.access_token);
            let reply = self.issuer.client.send(url, Some(&bearer), None).await?;
            if Rejection::of(&reply).as_ref().is_some_and(Rejection::is_definitive) {
                return Ok(None);
            }
            details = Some(reply.success()?);
        }
        // §3.1.3.7, §5.3.2.
        let is_foreign = identity.as_ref().is_some_and(|identity| {
            identity.text("sub").is_empty()
                || !["", client_id].contains(&identity.text("azp"))
                || details
                    .as_ref()
                    .is_some_and(|details| details.text("sub") != identity.text("sub"))
        });
        if is_foreign {
            return Err(SourceError::Entry(text!(
                "the provider's response belongs to a different login"
            )));
        }
        // COMPAT(Keycloak, 26): only the access token has the roles. It needs no check, because it came from the provider.
        let mut all = Claims::unverified(&tokens.access_token);
        // §8: the access token may have another subject than the one issued to this client.
        all.0.remove("sub");
        all.0
            .extend(details.into_iter().chain(identity).flat_map(|claims| claims.0));
        Ok(Some(all))
    }

    /// The role at the console that these claims give.
    pub(crate) fn role(&self, claims: &Claims, host: HostId) -> Option<Role> {
        let (settings, held) = (&self.settings, claims.list(&self.settings.roles_claim));
        let roles = [
            (&settings.owners, Role::Owner),
            (&settings.host_administrators, Role::Host(host)),
            (&settings.readers, Role::ReadOnly),
        ];
        let found = roles
            .into_iter()
            .find(|(values, _)| values.iter().any(|value| held.contains(value)));
        found.map(|(_, role)| role)
    }

    /// Calls the token endpoint. The outer error is an outage, or wrong client credentials.
    async fn request_tokens(&self, form: &[(&str, &str)]) -> Result<Result<Tokens, Rejection>, SourceError> {
        let (id, secret) = (&*self.settings.client_id, &*self.settings.client_secret);
        let metadata = &self.issuer.published().await?.metadata;
        let methods = metadata.token_endpoint_auth_methods_supported.as_ref();
        let (mut form, mut basic) = (form.to_vec(), None);
        if secret.is_empty() {
            form.push(("client_id", id));
        } else if methods.is_none_or(|methods| methods.iter().any(|it| it == "client_secret_basic")) {
            // RFC 6749 §2.3.1.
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
        let Some(rejection) = Rejection::of(&reply) else {
            return Ok(Ok(reply.success()?));
        };
        match rejection.code.as_str() {
            "invalid_client" | "unauthorized_client" => Err(text!(
                "the provider rejects this server: check client_id and client_secret, and that the client may \
                 use refresh tokens"
            )
            .into()),
            _ => Ok(Err(rejection)),
        }
    }
}
