//! Fast Authentication Streamlining Tokens (FAST, XEP-0484), which let clients log in without their password.
//!
//! Invariant: tokens cannot be recovered from the database alone. The hashed-token mechanisms use the token as an HMAC
//! key, so storing only a hash would not work. Instead, the database stores a random seed, and the token is derived
//! from it using a key that combines a database secret with a pepper stored elsewhere.

use jiff::Timestamp;
use std::fmt;
use std::pin::Pin;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use protocol::sasl::scram::{Hash, Output};
use protocol::sasl::{ChannelBinding, Failure, FailureCondition, Mechanism, hashed_token};
use storage::{AccountId, DevicePassword, LoginVersions, NewToken, Token, TokenId, with_login_timeout};

use crate::authenticator::{Authenticator, Inner, database_unavailable};
use crate::exchange::Exchange;
use crate::{AccountChange, AuthenticatedClient, random};

/// Maximum length of a `<user-agent/>` ID. XEP-0388 §2.4 requires a UUID, which has 36 characters.
const MAX_CLIENT_ID_BYTES: usize = 128;
const SEED_BYTES: usize = 32;

/// Supplies the pepper, a secret shared by all nodes and kept outside the database. Changing it invalidates all
/// existing tokens.
pub trait TokenPepper: Send + Sync + 'static {
    /// Returns whether this node has the pepper. Without it, FAST is not offered and clients fall back to passwords.
    fn is_available(&self) -> bool;

    /// Returns the pepper, creating it on first use, or `None` if it is unavailable on this node.
    fn get(&self) -> PepperFuture<'_>;
}

/// The future returned by `TokenPepper::get`.
pub type PepperFuture<'a> = Pin<Box<dyn Future<Output = Option<[u8; 32]>> + Send + 'a>>;

/// Values of `<fast/>` and `<user-agent/>` in a client's `<authenticate/>` (XEP-0484 §3.4).
#[derive(Debug, Clone, Copy, Default)]
pub struct TokenUse<'a> {
    /// The `id` of the `<user-agent/>`. A token belongs to one client.
    pub client: Option<&'a str>,
    /// The `count` attribute of `<fast/>`.
    pub counter: Option<u64>,
}

/// A client's request to issue or invalidate a token during login (XEP-0484 §3.2 and §3.6).
#[derive(Debug, Clone, Copy, Default)]
pub struct TokenRequest<'a> {
    /// The `id` of the `<user-agent/>`.
    pub client: Option<&'a str>,
    /// The mechanism in `<request-token mechanism='…'/>`.
    pub mechanism: Option<&'a str>,
    /// Whether to revoke the client's current token (`<fast invalidate='true'/>`).
    pub invalidate: bool,
}

/// A newly issued token, sent to the client in `<token/>`.
#[derive(Clone)]
pub struct IssuedToken {
    /// The plaintext token, including its `secret-token:` prefix.
    pub token: String,
    /// When the token stops being accepted.
    pub expires_at: Timestamp,
}

impl fmt::Debug for IssuedToken {
    /// Omits the token to keep it out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssuedToken")
            .field("expires_at", &self.expires_at)
            .finish_non_exhaustive()
    }
}

/// An owned [`TokenUse`], stored until the client's message arrives.
pub(crate) struct OwnedTokenUse {
    client: Option<String>,
    counter: Option<u64>,
}

impl From<TokenUse<'_>> for OwnedTokenUse {
    fn from(token: TokenUse<'_>) -> Self {
        Self {
            client: valid_client_id(token.client).map(str::to_owned),
            counter: token.counter,
        }
    }
}

/// The token that was used for this login.
#[derive(Debug, Clone)]
pub(crate) struct UsedToken {
    id: TokenId,
    client: String,
    mechanism: Mechanism,
    expires_at: Timestamp,
}

/// The HMAC key used to derive tokens from their seeds.
struct TokenKey(Output);

impl TokenKey {
    fn new(secret: &[u8], pepper: &[u8]) -> Self {
        Self(Hash::Sha256.hmac(secret, &[pepper]))
    }

    /// Derives a token. The `secret-token:` scheme (RFC 8959) makes leaked tokens easy to detect.
    fn token(&self, account: AccountId, mechanism: Mechanism, seed: &[u8]) -> String {
        let context: [&[u8]; 3] = [&account.get().to_be_bytes(), mechanism.as_str().as_bytes(), seed];
        format!(
            "secret-token:{}",
            URL_SAFE_NO_PAD.encode(&*Hash::Sha256.hmac(&self.0, &context))
        )
    }
}

impl Inner {
    /// Returns the token derivation key, or `None` if this node lacks the pepper.
    async fn token_key(&self) -> Option<TokenKey> {
        let pepper = self.token_pepper.as_ref()?.get().await?;
        Some(TokenKey::new(&self.token_secret, &pepper))
    }
}

impl Exchange {
    /// Authenticates a client with one of the hashed-token (`HT-*`) mechanisms.
    pub(crate) async fn hashed_token(
        &self,
        binding: Option<ChannelBinding>,
        token: Option<OwnedTokenUse>,
        message: &[u8],
    ) -> Result<AuthenticatedClient, Failure> {
        let message = hashed_token::Message::parse(message)?;
        let OwnedTokenUse { client, counter } = token.unwrap_or(OwnedTokenUse {
            client: None,
            counter: None,
        });
        let client = client.ok_or_else(|| Failure::malformed("token authentication requires a <user-agent/> ID"))?;
        let binding_data = binding.map_or(Some(&b""[..]), |binding| self.connection.channel().data(binding));
        let binding_data = binding_data.ok_or(Failure::not_authorized())?;
        // Use a temporary failure so that the client keeps its token. FAST will not be offered when it reconnects.
        let token_key = self.inner.token_key().await.ok_or_else(|| {
            let text = "token authentication is temporarily unavailable; log in with your password";
            Failure::new(FailureCondition::TemporaryAuthFailure, text)
        })?;

        let (lookup, stored) = self.look_up_with_tokens(message.authcid, Some(&client)).await?;
        let found = lookup.found.clone().ok_or(Failure::not_authorized())?;
        let account = found.login.account;
        let tokens = self.inner.storage.tokens();
        let is_match = |stored: &Token| {
            stored.mechanism == self.mechanism.as_str()
                && message.proves(&token_key.token(account, self.mechanism, &stored.secret), binding_data)
        };
        let position = stored
            .iter()
            .position(is_match)
            .ok_or_else(|| match self.inner.storage.is_unavailable() {
                // A peer may have issued a newer token, so the client must not discard this one.
                true => Failure::new(
                    FailureCondition::TemporaryAuthFailure,
                    "the server is temporarily unable to verify this token",
                ),
                false => Failure::not_authorized(),
            })?;
        let used = &stored[position];
        if let Some(counter) = counter {
            self.advance_counter(account, used.id, counter).await?;
        }
        if self.require_active_in_backend(&lookup).await? == AccountChange::NewCredentials {
            return Err(Failure::not_authorized());
        }
        let authenticated = self.authorize(&lookup, found, None)?;

        // XEP-0484 §3.5: using a token invalidates all earlier ones. The newest token is at position 0. During a
        // database outage, the earlier tokens are not deleted until the next login.
        if position == 0 && stored.len() > 1 && !self.inner.storage.is_unavailable() {
            with_login_timeout(tokens.confirm(account, &client, used.id))
                .await
                .map_err(|error| database_unavailable(&error))?;
        }
        let token = token_key.token(account, self.mechanism, &used.secret);
        let response = hashed_token::responder_message(&token, binding_data).to_vec();
        let used = UsedToken {
            id: used.id,
            client,
            mechanism: self.mechanism,
            expires_at: used.expires_at,
        };
        Ok(AuthenticatedClient {
            additional_data: Some(response),
            used_token: Some(used),
            is_self_test: false,
            ..authenticated
        })
    }

    /// XEP-0484 §3.4: accepts a counter only if it is greater than all earlier ones, and stores it.
    async fn advance_counter(&self, account: AccountId, token: TokenId, counter: u64) -> Result<(), Failure> {
        let counter = i64::try_from(counter).map_err(|_| Failure::malformed("the counter is too large"))?;
        let tokens = self.inner.storage.tokens();
        let is_new = with_login_timeout(tokens.advance_counter(account, token, counter)).await;
        let is_new = is_new.map_err(|error| database_unavailable(&error))?;
        if is_new { Ok(()) } else { Err(Failure::not_authorized()) }
    }
}

impl Authenticator {
    /// Revokes the client's token if requested, and issues a new one if requested or due for rotation. Call this as the
    /// last step of a login, before sending `<success/>`.
    ///
    /// Returns `None` if no token is needed, this node lacks the pepper, or the token cannot be stored.
    ///
    /// # Errors
    /// Fails if the token cannot be revoked, or if the password has changed since the client authenticated.
    pub async fn update_tokens(
        &self,
        authenticated: &AuthenticatedClient,
        request: TokenRequest<'_>,
    ) -> Result<Option<IssuedToken>, Failure> {
        // A FAST token would outlive the device password or bearer token used to obtain it.
        if authenticated.is_delegated() {
            return Ok(None);
        }
        let Some(account) = authenticated.account_id else {
            return Ok(None);
        };
        let used = authenticated.used_token.as_ref();
        let tokens = self.inner.storage.tokens();
        if let (true, Some(used)) = (request.invalidate, used) {
            with_login_timeout(tokens.revoke(account, &used.client))
                .await
                .map_err(|error| database_unavailable(&error))?;
        }

        // During a database outage, the login succeeds without a new token.
        if self.inner.storage.is_unavailable() {
            return Ok(None);
        }
        let Some((client, mechanism)) = self.token_to_issue(used, request) else {
            return Ok(None);
        };
        let token_to_keep = used
            .filter(|used| !request.invalidate && used.client == client)
            .map(|used| used.id);
        let Some(key) = self.inner.token_key().await else {
            return Ok(None);
        };
        let login = LoginVersions {
            credentials: authenticated.credentials_version,
            revocations: authenticated.revocations_version,
        };
        match self
            .issue_token(&key, account, login, client, mechanism, token_to_keep)
            .await
        {
            // The database may be serving reads while failing writes.
            Err(failure) if failure.condition == FailureCondition::TemporaryAuthFailure => Ok(None),
            issued => issued.map(Some),
        }
    }

    /// Returns the client ID and mechanism for a new token, or `None` if none is requested or due.
    fn token_to_issue<'a>(
        &self,
        used: Option<&'a UsedToken>,
        request: TokenRequest<'a>,
    ) -> Option<(&'a str, Mechanism)> {
        let settings = self.settings();
        if !settings.fast {
            return None;
        }
        if let (Some(client), Some(mechanism)) = (valid_client_id(request.client), request.mechanism) {
            let mechanism = mechanism.parse().ok();
            return Some((
                client,
                mechanism.filter(|mechanism| matches!(mechanism, Mechanism::HashedToken(_)))?,
            ));
        }
        if request.invalidate {
            return None;
        }
        let used = used?;
        // Rotate a token once it is older than `token_rotation`. Its age is inferred from its remaining lifetime.
        let min_remaining_lifetime = settings.token_lifetime.saturating_sub(settings.token_rotation);
        (used.expires_at <= storage::later(self.inner.clock.now(), min_remaining_lifetime))
            .then_some((used.client.as_str(), used.mechanism))
    }

    /// Generates and stores a new token. `token_to_keep` is the token that the client just logged in with, which remains valid
    /// until the client uses the new one.
    async fn issue_token(
        &self,
        key: &TokenKey,
        account: AccountId,
        login: LoginVersions,
        client: &str,
        mechanism: Mechanism,
        token_to_keep: Option<TokenId>,
    ) -> Result<IssuedToken, Failure> {
        let seed = random::bytes::<SEED_BYTES>(&*self.inner.random);
        let token = key.token(account, mechanism, &seed);
        let expires_at = storage::later(self.inner.clock.now(), self.settings().token_lifetime);
        let new = NewToken {
            mechanism: mechanism.as_str().to_owned(),
            secret: seed.to_vec(),
            expires_at,
            credentials_version: login.credentials,
            revocations_version: login.revocations,
        };
        let tokens = self.inner.storage.tokens();
        let is_issued = with_login_timeout(tokens.issue(account, client, &new, token_to_keep)).await;
        if is_issued.map_err(|error| database_unavailable(&error))? {
            Ok(IssuedToken { token, expires_at })
        } else {
            Err(Failure::not_authorized())
        }
    }
}

/// Returns the client ID unless it is empty, too long, contains NUL or is reserved for device passwords.
fn valid_client_id(client: Option<&str>) -> Option<&str> {
    client
        .filter(|client| !client.is_empty() && client.len() <= MAX_CLIENT_ID_BYTES && !client.contains('\0'))
        .filter(|client| !client.starts_with(DevicePassword::CLIENT_PREFIX))
}
