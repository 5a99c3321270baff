//! Single sign-on: the login of a browser at a provider.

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

/// A provider, as login pages offer it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProviderName {
    /// Domain of the host.
    pub host: String,
    /// Name of the source.
    pub source: String,
    /// Name for people.
    pub label: String,
}

/// One login at a provider. The browser keeps it, so any node can finish it.
#[derive(Clone)]
pub struct Attempt {
    /// Domain of the host.
    pub host: String,
    /// Name of the source.
    pub source: String,
    /// Address to which the provider sends the browser back.
    pub redirect_uri: String,
    /// A random text that only the browser has.
    pub secret: String,
}

/// Somebody who has logged in at a provider.
#[derive(Debug, Clone)]
pub struct SignedOn {
    /// The account.
    pub account: Account,
    /// Its address.
    pub jid: Jid,
    /// Whether the person may use the console.
    pub has_role: bool,
    /// Time at which the person last proved their identity to the provider, if it tells that.
    pub proven_at: Option<Timestamp>,
}

impl Attempt {
    /// The state, the nonce, or the verifier of PKCE. None of them reveals another one.
    pub(crate) fn derived(&self, purpose: &str) -> String {
        let context = [purpose, &self.host, &self.source, &self.redirect_uri].join("\0");
        BASE64URL_NOPAD.encode(&Hash::Sha256.hmac(self.secret.as_bytes(), &[context.as_bytes()]))
    }
}

impl Sources {
    /// The providers of all hosts.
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

    /// The address to which a browser goes to log in. An earlier login at the provider counts for `max_age_secs`.
    ///
    /// # Errors
    /// If there is no such provider, or it does not answer.
    #[crate::boxed]
    pub async fn begin_sign_on(&self, attempt: &Attempt, max_age_secs: Option<u64>) -> Result<String, SourceError> {
        let order = self.order(&attempt.host);
        Ok(provider_of(&order, attempt)?.1.login_url(attempt, max_age_secs).await?)
    }

    /// Checks the query with which a browser has come back, and creates or updates the account and its role.
    ///
    /// # Errors
    /// [`SourceError::Entry`] if the login is refused. Its text is for the person.
    #[crate::boxed]
    pub async fn finish_sign_on(&self, attempt: &Attempt, query: &str) -> Result<SignedOn, SourceError> {
        let order = self.order(&attempt.host);
        let (source, provider) = provider_of(&order, attempt)?;
        let code = code_in(query, attempt, provider).map_err(SourceError::Entry)?;
        // RFC 6749 §4.1.2: a provider that sees a code twice revokes the tokens of its owner.
        if !self.storage.accounts().use_sign_on_code(&Sha256::digest(&code)).await? {
            return Err(SourceError::Entry(text!("this login was used already")));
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

    /// Notes that the provider knows a person now. Returns their new refresh token, encrypted.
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
        .ok_or_else(|| SourceError::Entry(text!("there is no such provider")))
}

/// The code in an authorization response (RFC 6749 §4.1.2).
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
    // RFC 9207: one provider must not get the code of another.
    if !is_own || field("iss").is_some_and(|issuer| issuer != provider.issuer.id) {
        return Err(text!("the provider's response belongs to a different login"));
    }
    field("code").map(Into::into).ok_or_else(|| {
        let error = clean(&field("error_description").or(field("error")).unwrap_or_default());
        text!("the provider answers: {error}")
    })
}

/// A refresh token is encrypted for one account and one issuer. No other issuer gets it.
pub(crate) fn context(source: &Source, account: AccountId) -> String {
    format!(
        "sign-on {} {}",
        account.get(),
        source.issuer().map_or("", |issuer| &issuer.id)
    )
}
