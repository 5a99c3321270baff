//! Browser-based single sign-on (SSO) through an OpenID provider.

use data_encoding::BASE64URL_NOPAD;
use i18n::{Text, text};
use jiff::Timestamp;
use protocol::{Jid, sasl::scram::Hash};
use sha2::{Digest, Sha256};
use storage::{Account, AccountId};
use subtle::ConstantTimeEq;

use crate::{
    BackendError, BackendRegistry,
    backend::Backend,
    kinds::oidc::{Provider, Tokens},
    registry::{BackendChain, StoredAccount},
    vcard::sanitize,
};

/// An SSO provider to offer on login pages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SsoProviderInfo {
    /// The host's domain.
    pub host: String,
    /// The backend's name.
    pub backend: String,
    /// Display name for the login button.
    pub label: String,
}

/// The state of an SSO login in progress. It is stored in the browser, so any node can complete the login.
#[derive(Clone)]
pub struct SsoAttempt {
    /// The host's domain.
    pub host: String,
    /// The backend's name.
    pub backend: String,
    /// The URL that the provider redirects the browser back to.
    pub redirect_uri: String,
    /// A random string held only by the browser.
    pub secret: String,
}

/// The result of a successful SSO login.
#[derive(Debug, Clone)]
pub struct SsoLogin {
    /// The account, as created or updated by this login.
    pub account: Account,
    /// The account's bare JID.
    pub jid: Jid,
    /// Whether the user may access the admin console.
    pub has_role: bool,
    /// When the user last authenticated with the provider (`auth_time`), if reported.
    pub authenticated_at: Option<Timestamp>,
}

impl SsoAttempt {
    /// Derives the state, nonce or PKCE verifier from the secret. Knowing one does not reveal the others.
    pub(crate) fn derive(&self, purpose: &str) -> String {
        let context = [purpose, &self.host, &self.backend, &self.redirect_uri].join("\0");
        BASE64URL_NOPAD.encode(&Hash::Sha256.hmac(self.secret.as_bytes(), &[context.as_bytes()]))
    }
}

impl BackendRegistry {
    /// Returns the SSO providers for all hosts.
    #[must_use]
    pub fn providers(&self) -> Vec<SsoProviderInfo> {
        let provider_info = |backend: &Backend| {
            Some(SsoProviderInfo {
                label: backend.provider()?.label.clone(),
                host: backend.host().to_owned(),
                backend: backend.name().to_owned(),
            })
        };
        self.external_backends()
            .iter()
            .filter_map(|(_, backend)| provider_info(backend))
            .collect()
    }

    /// Returns the authorization URL to redirect the browser to. An existing login at the provider is accepted if it is
    /// at most `max_age_secs` old.
    ///
    /// # Errors
    /// Fails if the provider does not exist or is unavailable.
    #[crate::boxed]
    pub async fn begin_sso(&self, attempt: &SsoAttempt, max_age_secs: Option<u64>) -> Result<String, BackendError> {
        let chain = self.chain(&attempt.host);
        Ok(find_provider(&chain, attempt)?
            .1
            .login_url(attempt, max_age_secs)
            .await?)
    }

    /// Validates the callback's query string, then creates or updates the account and its role.
    ///
    /// # Errors
    /// Returns [`BackendError::UserSpecific`] with a user-facing message if the login is rejected.
    #[crate::boxed]
    pub async fn finish_sso(&self, attempt: &SsoAttempt, query: &str) -> Result<SsoLogin, BackendError> {
        let chain = self.chain(&attempt.host);
        let (backend, provider) = find_provider(&chain, attempt)?;
        let code = extract_code(query, attempt, provider).map_err(BackendError::UserSpecific)?;
        // RFC 6749 §4.1.2: a provider that sees a code twice revokes the user's tokens, so stop replays here.
        if !self.storage.accounts().use_sso_code(&Sha256::digest(&code)).await? {
            return Err(BackendError::UserSpecific(text!("this login has already been used")));
        }

        let (claims, tokens) = backend.request(provider.exchange_code(attempt, &code)).await?;
        let user = provider
            .issuer
            .user_from_claims(&claims)
            .map_err(BackendError::UserSpecific)?;
        let jid = backend.jid_for(&user.name).map_err(BackendError::UserSpecific)?;
        let before = self.account(&jid).await?.map(StoredAccount::from);
        self.provision_from_issuer(&chain, backend, &jid, before, &user).await?;
        let account = self
            .account(&jid)
            .await?
            .filter(|account| !account.is_locked(self.storage.now()));
        let account = account.ok_or_else(|| BackendError::UserSpecific(text!("the account is locked")))?;

        self.store_tokens(backend, account.id, &tokens).await?;
        let has_role = self
            .sync_role(&backend.config, account.id, &jid, provider.role(&claims, account.host))
            .await?;
        Ok(SsoLogin {
            account,
            jid,
            has_role,
            authenticated_at: claims.time("auth_time"),
        })
    }

    /// Records that the provider has just accepted a user, and stores the new refresh token if there is one. Returns
    /// that token in its encrypted form.
    pub(crate) async fn store_tokens(
        &self,
        backend: &Backend,
        account: AccountId,
        tokens: &Tokens,
    ) -> Result<Option<Vec<u8>>, BackendError> {
        let sealed = match &tokens.refresh_token {
            Some(token) => Some(
                self.cipher
                    .seal(&refresh_token_context(backend, account), token.as_bytes())
                    .await
                    .map_err(Text::untranslated)?,
            ),
            None => None,
        };
        self.storage
            .accounts()
            .confirm_sso(account, backend.name(), sealed.as_deref())
            .await?;
        Ok(sealed)
    }
}

fn find_provider<'a>(
    chain: &'a BackendChain,
    attempt: &SsoAttempt,
) -> Result<(&'a Backend, &'a Provider), BackendError> {
    let backend = chain.by_name(&attempt.backend);
    backend
        .zip(backend.and_then(Backend::provider))
        .ok_or_else(|| BackendError::UserSpecific(text!("single sign-on provider not found")))
}

/// Validates an authorization response and extracts its code (RFC 6749 §4.1.2).
fn extract_code(query: &str, attempt: &SsoAttempt, provider: &Provider) -> Result<String, Text> {
    let field = |name: &str| {
        form_urlencoded::parse(query.as_bytes())
            .find(|(key, _)| key == name)
            .map(|(_, value)| value)
    };
    let state_matches: bool = field("state")
        .unwrap_or_default()
        .as_bytes()
        .ct_eq(attempt.derive("state").as_bytes())
        .into();
    // RFC 9207: check `iss` to prevent mix-up attacks, in which one provider receives another's code.
    if !state_matches || field("iss").is_some_and(|issuer| issuer != provider.issuer.id) {
        return Err(text!("the provider's response belongs to a different login"));
    }
    field("code").map(Into::into).ok_or_else(|| {
        let error = sanitize(&field("error_description").or(field("error")).unwrap_or_default());
        text!("the provider returned an error: {error}")
    })
}

/// Returns the encryption context that binds a refresh token to its account and issuer, so that it is never sent to a
/// different issuer.
pub(crate) fn refresh_token_context(backend: &Backend, account: AccountId) -> String {
    format!(
        "sign-on {} {}",
        account.get(),
        backend.issuer().map_or("", |issuer| &issuer.id)
    )
}
