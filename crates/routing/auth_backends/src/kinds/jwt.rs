//! The JWT backend. Clients present a bearer token as their password or via OAUTHBEARER.

use async_trait::async_trait;
use base::settings::{Catalogue, Check, Properties, Values};
use i18n::{StaticText, Text, text};
use jsonwebtoken::DecodingKey;

use super::{ConnectOptions, Kind, OpenResult, TEXT, require_setting};
use crate::{
    AuthBackend, BackendError,
    issuer::{ClaimSettings, Issuer, KeySource},
    json_client::URL,
};

pub(super) const KIND: Kind = Kind {
    name: "jwt",
    label: StaticText("JSON Web Tokens (JWT)"),
    checks_passwords: false,
    precedes_local_accounts: false,
    main_setting_count: 5,
    settings: Catalogue::with::<Settings>,
    open,
};

#[derive(Properties)]
#[allow(rustdoc::bare_urls, reason = "these comments are form help text")]
#[effects(PersistentAccess, FullControl, Outbound)]
struct Settings {
    /// The expected iss claim, such as https://app.example.org. The issuer's keys are fetched from this URL using
    /// OpenID Connect Discovery.
    #[property("issuer", "Issuer", text = TEXT)]
    issuer: String,
    /// The aud claim must have this value, so that tokens for other services are rejected.
    #[property("audience", "Audience", text = TEXT)]
    audience: String,
    /// Only needed if the issuer does not support discovery.
    #[property("jwks_url", "JWKS URL", text = URL)]
    jwks_url: String,
    /// Only needed if the issuer signs tokens with HS256, HS384 or HS512 instead of publishing keys.
    #[property("secret", "Shared secret", text = SECRET)]
    secret: String,
    /// Choose a claim that users cannot change themselves.
    #[property("name_claim", "Account name claim", text = TEXT)]
    #[default("sub".to_owned())]
    name_claim: String,
    /// Most clients prefer SCRAM, which cannot use a token as the password. Disable this if your clients choose PLAIN
    /// or OAUTHBEARER on their own.
    #[property("hide_scram", "Do not offer SCRAM on this host")]
    #[default(true)]
    hides_scram: bool,
    #[properties]
    claims: ClaimSettings,
}

/// Enforces the minimum key size from RFC 7518 §3.2, since a single token is enough to brute-force a weak secret.
const SECRET: Check = Check {
    allowed: StaticText("a random string of at least 32 characters"),
    is_allowed: |text| text.is_empty() || text.len() >= 32,
};

pub(crate) struct Jwt {
    pub(crate) issuer: Issuer,
    pub(crate) hides_scram: bool,
}

fn open(values: &Values, options: ConnectOptions) -> OpenResult {
    let settings: Settings = values.read();
    require_setting("issuer", &settings.issuer)?;
    require_setting("audience", &settings.audience)?;
    let keys = match (settings.jwks_url.as_str(), settings.secret.as_str()) {
        ("", "") => KeySource::Discovery,
        (url, "") => KeySource::Url(url.to_owned()),
        ("", secret) => KeySource::Secret(DecodingKey::from_secret(secret.as_bytes()).map_err(Text::untranslated)?),
        _ => return Err(text!("set jwks_url or secret, not both")),
    };
    let names = [&*settings.issuer, &settings.audience, &settings.name_claim];
    Ok(Box::new(Jwt {
        issuer: Issuer::new(names, keys, settings.claims, options)?,
        hides_scram: settings.hides_scram,
    }))
}

#[async_trait]
impl AuthBackend for Jwt {
    /// Refetches the issuer's keys, which also drops any that have been withdrawn.
    async fn probe(&self) -> Result<(), BackendError> {
        Ok(self.issuer.fetch().await.map(drop)?)
    }
}
