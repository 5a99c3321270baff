//! A fake JWT issuer and OpenID provider, plus a set of invalid tokens that every backend must reject.

use std::{collections::HashMap, sync::Arc};

use auth_backends::{BackendConfig, SsoAttempt, SsoLogin};
use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use parking_lot::Mutex;
use protocol::sasl::scram::Hash;
use serde_json::{Value, json};

use crate::{
    fake_web::{FakeWeb, Request},
    world::{HOST, World, backend_config},
};

/// Used as both the token audience and the client ID.
pub(crate) const AUDIENCE: &str = "hearth";
pub(crate) const DISCOVERY: &str = "/.well-known/openid-configuration";

pub(crate) struct FakeProvider {
    pub(crate) web: FakeWeb,
    pub(crate) key: Key,
    pub(crate) state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(crate) struct State {
    /// The published keys.
    pub(crate) keys: Vec<Value>,
    /// Claims for the provider's only user, or `None` once the user has been removed.
    pub(crate) user: Option<Value>,
    /// Serial number of the only valid refresh token. `None` disables refresh tokens.
    pub(crate) refresh: Option<u32>,
    /// A path that fails, with its HTTP status and OAuth error code.
    pub(crate) error: Option<(&'static str, u16, &'static str)>,
    /// Authorization query and ID token, by code. Codes never expire, so only Hearth can prevent a replay.
    codes: HashMap<String, (HashMap<String, String>, String)>,
}

pub(crate) struct Key {
    id: &'static str,
    pair: EcdsaKeyPair,
}

/// Builds a token from the issuer's key and a set of valid claims.
pub(crate) type Forge = fn(&Key, Value) -> String;

const NO_SIGNATURE: &str = "the token is not signed by its issuer";
const UNSUPPORTED: &str = "the token's signature format is not supported";

/// Invalid tokens, as (description, builder, expected error).
pub(crate) const BAD_TOKENS: &[(&str, Forge, &str)] = &[
    (
        "alg none",
        |_, claims| token(&json!({"alg": "none"}), &claims, |_| Vec::new()),
        UNSUPPORTED,
    ),
    (
        "alg NoNe",
        |_, claims| token(&json!({"alg": "NoNe"}), &claims, |_| Vec::new()),
        UNSUPPORTED,
    ),
    (
        "no signature",
        |key, claims| token(&key.header(), &claims, |_| Vec::new()),
        NO_SIGNATURE,
    ),
    (
        "zeros as signature",
        |key, claims| token(&key.header(), &claims, |_| vec![0; 64]),
        NO_SIGNATURE,
    ),
    (
        "public key as secret",
        |key, claims| hmac_token(key.pair.public_key().as_ref(), &claims),
        NO_SIGNATURE,
    ),
    (
        "secret in the key set",
        |_, claims| hmac_token(PUBLISHED_SECRET, &claims),
        NO_SIGNATURE,
    ),
    (
        "other key with the same id",
        |key, claims| Key::new(key.id).sign(&claims),
        NO_SIGNATURE,
    ),
    (
        "key in the header",
        |_, claims| {
            let own = Key::new("own");
            own.sign_with(&json!({"alg": "ES256", "jwk": own.public()}), &claims)
        },
        NO_SIGNATURE,
    ),
    (
        "signature of other claims",
        |key, claims| token(&key.header(), &claims, |_| key.signature(b"other")),
        NO_SIGNATURE,
    ),
    (
        "critical extension",
        |key, claims| key.sign_with(&with(key.header(), json!({"crit": ["x"], "x": "y"})), &claims),
        UNSUPPORTED,
    ),
    (
        "other audience",
        |key, claims| key.sign(&with(claims, json!({"aud": "shop"}))),
        "for another audience",
    ),
    (
        "no audience",
        |key, claims| key.sign(&with(claims, json!({"aud": null}))),
        "aud claim is missing or invalid",
    ),
    (
        "number as audience",
        |key, claims| key.sign(&with(claims, json!({"aud": 1}))),
        "aud claim is missing or invalid",
    ),
    (
        "other issuer",
        |key, claims| key.sign(&with(claims, json!({"iss": "https://evil.example"}))),
        "not from an issuer that this server trusts",
    ),
    (
        "expired",
        |key, claims| key.sign(&with(claims, json!({"exp": now() - 60}))),
        "has expired",
    ),
    (
        "no expiry",
        |key, claims| key.sign(&with(claims, json!({"exp": null}))),
        "exp claim is missing or invalid",
    ),
    (
        "text as expiry",
        |key, claims| key.sign(&with(claims, json!({"exp": "never"}))),
        "exp claim is missing or invalid",
    ),
    (
        "too early",
        |key, claims| key.sign(&with(claims, json!({"nbf": now() + 600}))),
        "not valid yet",
    ),
];

/// A symmetric key that the issuer carelessly publishes in its JWKS.
const PUBLISHED_SECRET: &[u8] = b"everybody can read these 32 bytes";

impl FakeProvider {
    pub(crate) async fn start() -> Self {
        let key = Key::new("first");
        let secret = json!({"kty": "oct", "k": BASE64URL_NOPAD.encode(PUBLISHED_SECRET)});
        let state = Arc::new(Mutex::new(State {
            keys: vec![json!({"kty": "unknown"}), secret, key.public()],
            user: Some(json!({"sub": "id-1", "preferred_username": "juliet", "name": "Juliet Capulet"})),
            refresh: Some(0),
            ..State::default()
        }));
        let shared = Arc::clone(&state);
        let web = FakeWeb::start(move |url, request| shared.lock().respond(url, request)).await;
        Self { web, key, state }
    }

    pub(crate) fn jwt(&self, overrides: &[(&str, &str)]) -> BackendConfig {
        backend_config(
            "jwt",
            &[&[("issuer", &*self.web.url), ("audience", AUDIENCE)], overrides].concat(),
        )
    }

    pub(crate) fn oidc(&self, overrides: &[(&str, &str)]) -> BackendConfig {
        let client = [
            ("issuer", &*self.web.url),
            ("client_id", AUDIENCE),
            ("client_secret", "top secret"),
        ];
        backend_config("oidc", &[&client, overrides].concat())
    }

    /// Returns valid token claims for `subject`.
    pub(crate) fn claims(&self, subject: &str) -> Value {
        json!({"iss": self.web.url, "aud": AUDIENCE, "sub": subject, "iat": now(), "exp": now() + 600})
    }

    pub(crate) fn token(&self, subject: &str, overrides: Value) -> String {
        self.key.sign(&with(self.claims(subject), overrides))
    }

    pub(crate) fn update_user(&self, changes: Value) {
        let mut state = self.state.lock();
        state.user = Some(with(state.user.take().unwrap_or_default(), changes));
    }

    /// Simulates a browser visiting the login page, and returns the callback query string.
    pub(crate) async fn authorize(&self, world: &World, attempt: &SsoAttempt, forge: Forge) -> String {
        let url: url::Url = world.backends.begin_sso(attempt, None).await.unwrap().parse().unwrap();
        assert_eq!(url.path(), "/login");
        let query: HashMap<String, String> = url.query_pairs().into_owned().collect();
        let mut state = self.state.lock();
        let subject = state.user.as_ref().unwrap()["sub"].as_str().unwrap();
        let id_token = forge(&self.key, with(self.claims(subject), json!({"nonce": query["nonce"]})));
        let code = format!(
            "{}-{}",
            BASE64URL_NOPAD.encode(self.web.url.as_bytes()),
            state.codes.len()
        );
        let callback_query = format!("code={code}&state={}", query["state"]);
        state.codes.insert(code, (query, id_token));
        callback_query
    }

    /// Performs a complete login with a valid ID token.
    pub(crate) async fn sso_login(&self, world: &World) -> Result<SsoLogin, String> {
        let query = self.authorize(world, &attempt("browser"), HONEST).await;
        world.finish(&attempt("browser"), &query).await
    }
}

pub(crate) const HONEST: Forge = |key, claims| key.sign(&claims);

impl World {
    pub(crate) async fn finish(&self, attempt: &SsoAttempt, query: &str) -> Result<SsoLogin, String> {
        self.backends
            .finish_sso(attempt, query)
            .await
            .map_err(|error| error.to_string())
    }
}

pub(crate) fn attempt(secret: &str) -> SsoAttempt {
    SsoAttempt {
        host: HOST.to_owned(),
        backend: "oidc".to_owned(),
        redirect_uri: "https://hearth.test/back".to_owned(),
        secret: secret.to_owned(),
    }
}

impl State {
    fn respond(&mut self, url: &str, request: &Request) -> (u16, Value) {
        if let Some((path, status, code)) = self.error
            && path == request.path
        {
            return (status, json!({"error": code}));
        }
        match &*request.path {
            DISCOVERY => (
                200,
                json!({
                    "issuer": url,
                    "jwks_uri": format!("{url}/keys"),
                    "authorization_endpoint": format!("{url}/login"),
                    "token_endpoint": format!("{url}/token"),
                    "userinfo_endpoint": format!("{url}/userinfo"),
                }),
            ),
            "/keys" => (200, json!({"keys": self.keys})),
            "/token" if request.authorization != format!("Basic {}", BASE64.encode(b"hearth:top+secret")) => {
                (401, json!({"error": "invalid_client"}))
            }
            "/token" => self
                .tokens(request)
                .map_or((400, json!({"error": "invalid_grant"})), |it| (200, it)),
            "/userinfo" if request.authorization == "Bearer access" => (200, json!(self.user)),
            _ => (404, json!({})),
        }
    }

    fn tokens(&mut self, request: &Request) -> Option<Value> {
        self.user.as_ref()?;
        let form: HashMap<String, String> = form_urlencoded::parse(request.body.as_bytes()).into_owned().collect();
        let id_token = if form["grant_type"] == "refresh_token" {
            (form["refresh_token"] == self.refresh?.to_string()).then_some(None)?
        } else {
            let (login, id_token) = self.codes.get(&form["code"])?;
            let challenge = BASE64URL_NOPAD.encode(&Hash::Sha256.digest(form["code_verifier"].as_bytes()));
            (login["code_challenge"] == challenge && login["redirect_uri"] == form["redirect_uri"])
                .then_some(Some(id_token))?
        };
        self.refresh = self.refresh.map(|number| number + 1);
        let refresh = self.refresh.map(|number| number.to_string());
        Some(json!({"access_token": "access", "id_token": id_token, "refresh_token": refresh}))
    }
}

impl Key {
    pub(crate) fn new(id: &'static str) -> Self {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        Self { id, pair }
    }

    pub(crate) fn public(&self) -> Value {
        let (x, y) = self.pair.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|part| BASE64URL_NOPAD.encode(part));
        json!({"kty": "EC", "crv": "P-256", "kid": self.id, "x": x, "y": y})
    }

    pub(crate) fn sign(&self, claims: &Value) -> String {
        self.sign_with(&self.header(), claims)
    }

    fn sign_with(&self, header: &Value, claims: &Value) -> String {
        token(header, claims, |text| self.signature(text))
    }

    fn header(&self) -> Value {
        json!({"alg": "ES256", "kid": self.id})
    }

    fn signature(&self, text: &[u8]) -> Vec<u8> {
        self.pair.sign(&SystemRandom::new(), text).unwrap().as_ref().to_vec()
    }
}

pub(crate) fn hmac_token(secret: &[u8], claims: &Value) -> String {
    token(&json!({"alg": "HS256"}), claims, |text| {
        Hash::Sha256.hmac(secret, &[text]).to_vec()
    })
}

fn token(header: &Value, claims: &Value, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> String {
    let text = [header, claims]
        .map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes()))
        .join(".");
    format!("{text}.{}", BASE64URL_NOPAD.encode(&sign(text.as_bytes())))
}

/// Merges `changes` into `object`. A `null` value removes the member.
pub(crate) fn with(object: Value, changes: Value) -> Value {
    let members = |value| {
        if let Value::Object(members) = value {
            members
        } else {
            serde_json::Map::new()
        }
    };
    let mut all = members(object);
    all.extend(members(changes));
    all.retain(|_, value| !value.is_null());
    all.into()
}

fn now() -> i64 {
    jiff::Timestamp::now().as_second()
}
