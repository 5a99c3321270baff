//! Browser-based single sign-on (SSO) through an OpenID provider.

use data_encoding::BASE64URL_NOPAD;
use i18n::{Text, text};
use jiff::Timestamp;
use protocol::{Jid, sasl::scram::Hash};
use sha2::{Digest, Sha256};
use storage::{Account, AccountId};
use subtle::ConstantTimeEq;

use crate::{
    SourceError, Sources,
    kinds::oidc::{Provider, Tokens},
    registry::{Existing, Order},
    source::Source,
    vcard::clean,
};

/// An SSO provider to offer on login pages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProviderName {
    /// The host's domain.
    pub host: String,
    /// The backend's name.
    pub source: String,
    /// Display name for the login button.
    pub label: String,
}

/// The state of an SSO login in progress. It is stored in the browser, so any node can complete the login.
#[derive(Clone)]
pub struct Attempt {
    /// The host's domain.
    pub host: String,
    /// The backend's name.
    pub source: String,
    /// The URL that the provider redirects the browser back to.
    pub redirect_uri: String,
    /// A random string held only by the browser.
    pub secret: String,
}

/// The result of a successful SSO login.
#[derive(Debug, Clone)]
pub struct SignedOn {
    /// The account, as created or updated by this login.
    pub account: Account,
    /// The account's bare JID.
    pub jid: Jid,
    /// Whether the user may access the admin console.
    pub has_role: bool,
    /// When the user last authenticated with the provider (`auth_time`), if reported.
    pub proven_at: Option<Timestamp>,
}

impl Attempt {
    /// Derives the state, nonce or PKCE verifier from the secret. Knowing one does not reveal the others.
    pub(crate) fn derived(&self, purpose: &str) -> String {
        let context = [purpose, &self.host, &self.source, &self.redirect_uri].join("\0");
        BASE64URL_NOPAD.encode(&Hash::Sha256.hmac(self.secret.as_bytes(), &[context.as_bytes()]))
    }
}

impl Sources {
    /// Returns the SSO providers for all hosts.
    #[must_use]
    pub fn providers(&self) -> Vec<ProviderName> {
        let name = |source: &Source| {
            Some(ProviderName {
                label: source.provider()?.label.clone(),
                host: source.host().to_owned(),
                source: source.name().to_owned(),
            })
        };
        self.all().iter().filter_map(|(_, source)| name(source)).collect()
    }

    /// Returns the authorization URL to redirect the browser to. An existing login at the provider is accepted if it is
    /// at most `max_age_secs` old.
    ///
    /// # Errors
    /// Fails if the provider does not exist or is unavailable.
    #[crate::boxed]
    pub async fn begin_sign_on(&self, attempt: &Attempt, max_age_secs: Option<u64>) -> Result<String, SourceError> {
        let order = self.order(&attempt.host);
        Ok(provider_of(&order, attempt)?.1.login_url(attempt, max_age_secs).await?)
    }

    /// Validates the callback's query string, then creates or updates the account and its role.
    ///
    /// # Errors
    /// Returns [`SourceError::Entry`] with a user-facing message if the login is rejected.
    #[crate::boxed]
    pub async fn finish_sign_on(&self, attempt: &Attempt, query: &str) -> Result<SignedOn, SourceError> {
        let order = self.order(&attempt.host);
        let (source, provider) = provider_of(&order, attempt)?;
        let code = code_in(query, attempt, provider).map_err(SourceError::Entry)?;
        // RFC 6749 §4.1.2: a provider that sees a code twice revokes the user's tokens, so stop replays here.
        if !self.storage.accounts().use_sign_on_code(&Sha256::digest(&code)).await? {
            return Err(SourceError::Entry(text!("this login has already been used")));
        }

        let (claims, tokens) = source.request(provider.redeem(attempt, &code)).await?;
        let person = provider.issuer.person(&claims).map_err(SourceError::Entry)?;
        let jid = source.address_of(&person.name).map_err(SourceError::Entry)?;
        let before = self.account(&jid).await?.map(Existing::from);
        self.admit_by_issuer(&order, source, &jid, before, &person).await?;
        let account = self
            .account(&jid)
            .await?
            .filter(|account| !account.is_locked(self.storage.now()));
        let account = account.ok_or_else(|| SourceError::Entry(text!("the account is locked")))?;

        self.keep_tokens(source, account.id, &tokens).await?;
        let has_role = self
            .follow_role(&source.config, account.id, &jid, provider.role(&claims, account.host))
            .await?;
        Ok(SignedOn {
            account,
            jid,
            has_role,
            proven_at: claims.time("auth_time"),
        })
    }

    /// Records that the provider has just confirmed a user, and stores any new refresh token. Returns the sealed token.
    pub(crate) async fn keep_tokens(
        &self,
        source: &Source,
        account: AccountId,
        tokens: &Tokens,
    ) -> Result<Option<Vec<u8>>, SourceError> {
        let sealed = match &tokens.refresh_token {
            Some(token) => Some(
                self.sealing
                    .seal(&context(source, account), token.as_bytes())
                    .await
                    .map_err(Text::untranslated)?,
            ),
            None => None,
        };
        self.storage
            .accounts()
            .confirm_sign_on(account, source.name(), sealed.as_deref())
            .await?;
        Ok(sealed)
    }
}

fn provider_of<'a>(order: &'a Order, attempt: &Attempt) -> Result<(&'a Source, &'a Provider), SourceError> {
    let source = order.named(&attempt.source);
    source
        .zip(source.and_then(Source::provider))
        .ok_or_else(|| SourceError::Entry(text!("single sign-on provider not found")))
}

/// Validates an authorization response and extracts its code (RFC 6749 §4.1.2).
fn code_in(query: &str, attempt: &Attempt, provider: &Provider) -> Result<String, Text> {
    let field = |name: &str| {
        form_urlencoded::parse(query.as_bytes())
            .find(|(key, _)| key == name)
            .map(|(_, value)| value)
    };
    let is_own: bool = field("state")
        .unwrap_or_default()
        .as_bytes()
        .ct_eq(attempt.derived("state").as_bytes())
        .into();
    // RFC 9207: check `iss` to prevent mix-up attacks, in which one provider receives another's code.
    if !is_own || field("iss").is_some_and(|issuer| issuer != provider.issuer.id) {
        return Err(text!("the provider's response belongs to a different login"));
    }
    field("code").map(Into::into).ok_or_else(|| {
        let error = clean(&field("error_description").or(field("error")).unwrap_or_default());
        text!("the provider returned an error: {error}")
    })
}

/// Returns the encryption context that binds a refresh token to its account and issuer, so that it is never sent to a
/// different issuer.
pub(crate) fn context(source: &Source, account: AccountId) -> String {
    format!(
        "sign-on {} {}",
        account.get(),
        source.issuer().map_or("", |issuer| &issuer.id)
    )
}
