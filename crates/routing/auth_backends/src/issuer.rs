//! JWT issuers (RFC 7519): discovery, key caching, token verification and claim mapping.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use base::settings::{Check, Properties, SHORT};
use i18n::{StaticText, Text, text};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Header, Validation, errors::ErrorKind, jwk::Jwk};
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::time::Instant;

use crate::{
    BackendError, BackendUser, Identity, Profile,
    json_client::{Encryption, JsonClient, identity_from_json},
    kinds::{ConnectOptions, TEXT},
};

/// Tolerated clock skew between the issuer and this node.
const CLOCK_SKEW_SECS: u64 = 5;
/// Minimum interval between key fetches, since any client can trigger one with a token that names an unknown key.
const FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of keys, since a token without a key ID is tried against all of them.
const MAX_KEYS: usize = 50;

/// Settings common to all token-based backends.
#[derive(Clone, Properties)]
#[effects(PersistentAccess, FullControl, Outbound)]
pub(crate) struct ClaimSettings {
    /// Only users with this claim can log in, for example groups=chat. If empty, all of the issuer's users can log in.
    #[property("required_claim", "Required claim", text = CLAIM_CONDITION)]
    required_claim: String,
    /// For example, groups. Group members appear in each other's rosters. If empty, groups are not imported.
    #[property("groups_claim", "Groups claim", text = TEXT)]
    groups_claim: String,
    /// Other backends on this host that have the same users under the same names, such as ldap or local. Users can then
    /// log in to those accounts through this issuer.
    #[property("linked_backends", "Linked backends", list = BACKEND_NAMES)]
    pub(crate) linked_backends: Vec<String>,
    #[properties]
    encryption: Encryption,
}

const CLAIM_CONDITION: Check = Check {
    allowed: StaticText("a condition of the form claim=value"),
    is_allowed: |text| text.is_empty() || text.contains('='),
};

const BACKEND_NAMES: Check = Check {
    allowed: StaticText("backend names"),
    ..SHORT
};

/// A trusted issuer of JWTs, along with its cached verification keys.
pub(crate) struct Issuer {
    /// The expected `iss` claim.
    pub(crate) id: String,
    /// The `aud` claim required for XMPP logins. If empty, bearer token login is disabled.
    pub(crate) audience: String,
    pub(crate) settings: ClaimSettings,
    pub(crate) client: JsonClient,
    name_claim: String,
    keys: KeySource,
    cache: ArcSwapOption<IssuerInfo>,
    /// Start time and result of the latest key fetch.
    last_fetch: tokio::sync::Mutex<Option<(Instant, FetchResult)>>,
}

type FetchResult = Result<Arc<IssuerInfo>, Text>;

pub(crate) enum KeySource {
    /// A JWKS located through the discovery document (OpenID Connect Discovery §4).
    Discovery,
    /// A JWKS at a fixed URL (RFC 7517 §5).
    Url(String),
    /// A shared HMAC secret.
    Secret(DecodingKey),
}

/// An issuer's discovery metadata and verification keys.
pub(crate) struct IssuerInfo {
    pub(crate) metadata: Metadata,
    /// Verification keys, each with its optional `kid`.
    keys: Vec<(Option<String>, DecodingKey)>,
}

/// Provider metadata from the discovery document (OpenID Connect Discovery §3).
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    issuer: String,
    jwks_uri: String,
    pub(crate) authorization_endpoint: String,
    pub(crate) token_endpoint: String,
    pub(crate) userinfo_endpoint: Option<String>,
    pub(crate) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Claims(pub(crate) Map<String, Value>);

impl Issuer {
    pub(crate) fn new(
        [id, audience, name_claim]: [&str; 3],
        keys: KeySource,
        settings: ClaimSettings,
        options: ConnectOptions,
    ) -> Result<Self, Text> {
        let client = JsonClient::new(options, settings.encryption);
        match &keys {
            KeySource::Discovery => drop(client.validate_url(id)?),
            KeySource::Url(url) => drop(client.validate_url(url)?),
            KeySource::Secret(_) => {}
        }
        Ok(Self {
            id: id.to_owned(),
            audience: audience.to_owned(),
            name_claim: name_claim.to_owned(),
            settings,
            client,
            keys,
            cache: ArcSwapOption::empty(),
            last_fetch: tokio::sync::Mutex::default(),
        })
    }

    /// Returns the discovery document URL, if the issuer uses discovery.
    pub(crate) fn discovery_url(&self) -> Option<String> {
        let url = || format!("{}/.well-known/openid-configuration", self.id.trim_end_matches('/'));
        matches!(self.keys, KeySource::Discovery).then(url)
    }

    /// Verifies a token's signature, issuer, audience and validity period. An invalid token yields
    /// [`BackendError::UserSpecific`].
    pub(crate) async fn verify(&self, token: &str, audience: &str) -> Result<Claims, BackendError> {
        let header = jsonwebtoken::decode_header(token)
            .ok()
            .filter(|header| header.crit.is_none());
        let header =
            header.ok_or_else(|| BackendError::UserSpecific(text!("the token's signature format is not supported")))?;
        let mut rules = Validation::new(header.alg);
        rules.set_issuer(&[&self.id]);
        rules.set_audience(&[audience]);
        rules.set_required_spec_claims(&["exp", "iss", "aud"]);
        (rules.leeway, rules.validate_nbf) = (CLOCK_SKEW_SECS, true);

        let mut result = self.info().await?.decode(token, &header, &rules);
        if result.is_none() && !matches!(self.keys, KeySource::Secret(_)) {
            // The issuer may have rotated its keys.
            result = self.fetch().await?.decode(token, &header, &rules);
        }
        result
            .unwrap_or_else(|| Err(text!("the token is not signed by its issuer")))
            .map_err(BackendError::UserSpecific)
    }

    /// Returns the cached metadata and keys, fetching them on first use. The cache stays valid while the issuer is
    /// unavailable.
    pub(crate) async fn info(&self) -> FetchResult {
        match self.cache.load_full() {
            Some(info) => Ok(info),
            None => self.shared_fetch(false).await,
        }
    }

    /// Refetches the metadata and keys. Concurrent callers share one request.
    pub(crate) async fn fetch(&self) -> FetchResult {
        self.shared_fetch(true).await
    }

    /// Fetches the metadata and keys, sharing one request among concurrent callers and sending at most one request per
    /// `FETCH_INTERVAL`.
    ///
    /// If `force_refresh` is set, a successful fetch is only reused if it started after this call.
    async fn shared_fetch(&self, force_refresh: bool) -> FetchResult {
        let requested_at = Instant::now();
        let mut last = self.last_fetch.lock().await;
        match &*last {
            Some((_, result @ Ok(_))) if !force_refresh => return result.clone(),
            Some((started_at, result))
                if *started_at >= requested_at || (result.is_err() && requested_at.elapsed() > FETCH_INTERVAL) =>
            {
                return result.clone();
            }
            Some((started_at, _)) => tokio::time::sleep_until(*started_at + FETCH_INTERVAL).await,
            None => {}
        }
        let started_at = Instant::now();
        let result = self.read_info().await.map(Arc::new);
        if let Ok(info) = &result {
            self.cache.store(Some(Arc::clone(info)));
        }
        last.insert((started_at, result)).1.clone()
    }

    async fn read_info(&self) -> Result<IssuerInfo, Text> {
        let mut metadata = Metadata::default();
        if let Some(url) = self.discovery_url() {
            metadata = self.client.send(&url, None, None).await?.json_if_ok()?;
            if metadata.issuer != self.id {
                return Err(text!(
                    "the issuer identifies itself as \"{name}\": the issuer setting must match exactly",
                    name = metadata.issuer
                ));
            }
        }
        let keys = match &self.keys {
            KeySource::Discovery => self.read_keys(&metadata.jwks_uri).await?,
            KeySource::Url(url) => self.read_keys(url).await?,
            KeySource::Secret(key) => vec![(None, key.clone())],
        };
        Ok(IssuerInfo { metadata, keys })
    }

    async fn read_keys(&self, url: &str) -> Result<Vec<(Option<String>, DecodingKey)>, Text> {
        #[derive(Deserialize)]
        struct KeySet {
            keys: Vec<Value>,
        }
        let set: KeySet = self.client.send(url, None, None).await?.json_if_ok()?;
        let usable = set
            .keys
            .into_iter()
            .filter(|key| key["use"] != "enc")
            .filter_map(|key| {
                let jwk: Jwk = serde_json::from_value(key).ok()?;
                // The key set is public, so anyone could forge tokens with a symmetric key listed in it.
                let key = DecodingKey::from_jwk(&jwk)
                    .ok()
                    .filter(|key| key.family() != AlgorithmFamily::Hmac)?;
                Some((jwk.common.key_id, key))
            });
        let keys: Vec<_> = usable.take(MAX_KEYS).collect();
        if keys.is_empty() {
            return Err(text!(
                "no public signing key found at {url}",
                url = crate::redact_urls(url)
            ));
        }
        Ok(keys)
    }

    /// Extracts the account name from `claims`.
    pub(crate) fn account_name<'a>(&self, claims: &'a Claims) -> Result<&'a str, Text> {
        let claim = &self.name_claim;
        // Many providers let users enter an arbitrary email address.
        if claim == "email" && !claims.has("email_verified", "true") {
            return Err(text!("the issuer has not verified the email address"));
        }
        let name = Some(claims.text(claim)).filter(|name| !name.is_empty());
        name.ok_or_else(|| text!("the issuer did not send the account name claim {claim}"))
    }

    /// Fails unless these claims allow a login.
    pub(crate) fn require_allowed(&self, claims: &Claims) -> Result<(), Text> {
        match self.settings.required_claim.split_once('=') {
            Some((claim, value)) if !claims.has(claim.trim(), value.trim()) => {
                Err(text!("your organization has not allowed you to use this chat service"))
            }
            _ => Ok(()),
        }
    }

    /// Builds a user record from verified claims.
    pub(crate) fn user_from_claims(&self, claims: &Claims) -> Result<BackendUser, Text> {
        self.require_allowed(claims)?;
        let groups = &self.settings.groups_claim;
        let text = |claim| claims.text(claim).to_owned();
        // COMPAT(Keycloak, 26): groups are sent as paths with a leading slash.
        let group = |name: String| name.trim_start_matches('/').to_owned();
        Ok(BackendUser {
            name: self.account_name(claims)?.to_owned(),
            profile: Profile {
                full_name: text("name"),
                given_name: text("given_name"),
                family_name: text("family_name"),
                email: text("email"),
            },
            groups: (!groups.is_empty()).then(|| claims.list(groups).into_iter().map(group).collect()),
            identity: claims.identity(),
            ..BackendUser::default()
        })
    }
}

impl IssuerInfo {
    /// Decodes and validates a token. Returns `None` if no key matches its signature.
    fn decode(&self, token: &str, header: &Header, rules: &Validation) -> Option<Result<Claims, Text>> {
        // RFC 8725 §3.1: a key works only with algorithms of its own family.
        let mut keys = self.keys.iter().filter(|(id, key)| {
            key.family().algorithms().contains(&header.alg)
                && (id.is_none() || header.kid.is_none() || *id == header.kid)
        });
        keys.find_map(|(_, key)| match jsonwebtoken::decode::<Claims>(token, key, rules) {
            Ok(token) => Some(Ok(token.claims)),
            Err(error) => Some(Err(match error.kind() {
                ErrorKind::ExpiredSignature => text!("the token has expired"),
                ErrorKind::ImmatureSignature => text!("the token is not valid yet"),
                ErrorKind::InvalidAudience => text!("the token is for another audience"),
                ErrorKind::InvalidIssuer => untrusted_issuer_error(),
                ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
                    text!("the token's {claim} claim is missing or invalid")
                }
                _ => return None,
            })),
        })
    }
}

pub(crate) fn untrusted_issuer_error() -> Text {
    text!("the token is not from an issuer that this server trusts")
}

impl Claims {
    /// Decodes a token's claims without verifying them. Returns no claims if the token is not a JWT.
    pub(crate) fn unverified(token: &str) -> Self {
        let payload = data_encoding::BASE64URL_NOPAD.decode(token.split('.').nth(1).unwrap_or_default().as_bytes());
        serde_json::from_slice(&payload.unwrap_or_default()).unwrap_or_default()
    }

    /// Looks up a claim by name, or by a dotted path such as `realm_access.roles`.
    fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).or_else(|| {
            let mut path = name.split('.');
            let first = self.0.get(path.next()?)?;
            path.try_fold(first, |value, step| value.get(step))
        })
    }

    /// Returns the identity in `sub`, which some applications send as a number.
    pub(crate) fn identity(&self) -> Identity {
        identity_from_json(self.get("sub"))
    }

    /// Returns a string claim, or an empty string if the claim is missing or has another type.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    pub(crate) fn time(&self, name: &str) -> Option<jiff::Timestamp> {
        jiff::Timestamp::from_second(self.get(name)?.as_i64()?).ok()
    }

    /// Returns all values of a possibly multi-valued claim.
    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        match self.get(name) {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::Array(values)) => values.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
            Some(Value::Object(values)) => values.keys().cloned().collect(),
            // RFC 8693 §4.2: `scope` is a space-separated list.
            Some(Value::String(words)) if name == "scope" => words.split(' ').map(str::to_owned).collect(),
            Some(Value::String(value)) => vec![value.clone()],
            Some(other) => vec![other.to_string()],
        }
    }

    pub(crate) fn has(&self, name: &str, value: &str) -> bool {
        self.list(name).iter().any(|candidate| candidate == value)
    }
}
