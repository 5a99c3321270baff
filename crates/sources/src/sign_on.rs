//! Single sign-on: the login of a browser at a provider, and the later questions whether the person is still there.

use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use protocol::{Jid, sasl::scram::Hash};
use sha2::{Digest, Sha256};
use storage::{Account, AccountId, HostId, SignOn};
use subtle::ConstantTimeEq;
use text::{Text, Translatable, text};

use crate::{
    SourceError, SourceReport, Sources,
    comparison::ASKED_AT_ONCE,
    issuer::Claims,
    kinds::oidc::{Provider, Tokens},
    registry::{Existing, Order},
    source::Source,
    vcard::clean,
};

/// Time for which somebody keeps access if the provider cannot be asked about them.
const UNCONFIRMED_MAX: Duration = storage::days(7);

/// People that are read together. If the provider answers for none of them, the comparison ends.
const SIGN_ONS_AT_ONCE: u32 = 16;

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

    async fn keep_tokens(&self, source: &Source, account: AccountId, tokens: &Tokens) -> Result<(), SourceError> {
        let sealed = match &tokens.refresh_token {
            Some(token) => Some(
                self.sealing
                    .seal(&context(source, account), token.as_bytes())
                    .await
                    .map_err(Text::untranslated)?,
            ),
            None => None,
        };
        Ok(self
            .storage
            .accounts()
            .confirm_sign_on(account, source.name(), sealed.as_deref())
            .await?)
    }

    /// Asks the provider about everybody who has signed on.
    pub(crate) async fn confirm_sign_ons(
        &self,
        order: &Order,
        source: &Source,
        provider: &Provider,
        host: HostId,
        report: &mut SourceReport,
    ) -> Result<(), SourceError> {
        let mut after = AccountId::new(0);
        loop {
            let page = self
                .storage
                .accounts()
                .sign_ons(host, source.name(), after, SIGN_ONS_AT_ONCE)
                .await?;
            let Some(last) = page.last() else { return Ok(()) };
            after = last.account;
            // Each question is finished: a provider accepts a refresh token only once.
            let answers = stream::iter(page).map(|sign_on| self.confirm(order, source, provider, sign_on));
            let answers: Vec<_> = answers.buffer_unordered(ASKED_AT_ONCE).collect().await;
            let is_away = answers.iter().all(Result::is_err) && source.outage().is_some();
            for answer in answers {
                match answer {
                    Ok(Some(jid)) => report.add_person(&jid, &crate::Person::default()),
                    Ok(None) => {}
                    Err(error) => report.add_problem(error.text()),
                }
            }
            if is_away {
                return Ok(());
            }
        }
    }

    /// Returns the address if the provider still has the person.
    async fn confirm(
        &self,
        order: &Order,
        source: &Source,
        provider: &Provider,
        sign_on: SignOn,
    ) -> Result<Option<Jid>, SourceError> {
        let accounts = self.storage.accounts();
        let Some(account) = accounts.get(sign_on.account).await? else {
            return Ok(None);
        };
        let jid = Jid::from_parts(Some(&account.localpart), source.host(), None).map_err(Text::untranslated)?;
        let (host, account) = (account.host, Existing::from(account));
        let is_overdue = storage::later(sign_on.confirmed_at, UNCONFIRMED_MAX) < self.storage.now();
        let is_shared = order
            .holder(Some(&account))
            .is_some_and(|it| provider.issuer.settings.accounts_of.contains(&it.config.name));
        let claims = match self.ask_again(source, provider, &sign_on).await {
            Err(SourceError::Entry(_)) if is_overdue => None,
            answer => answer?,
        };
        let claims = claims.filter(|claims| provider.issuer.require_allowed(claims).is_ok());
        if let Some(claims) = claims.filter(|_| is_shared || account.belongs_to(source)) {
            self.follow_role(&source.config, account.id, &jid, provider.role(&claims, host))
                .await?;
            if let Some(person) = provider
                .issuer
                .person(&claims)
                .ok()
                .filter(|_| account.belongs_to(source))
            {
                self.admit(source, &jid, Some(account), &person).await?;
            }
            return Ok(Some(jid));
        }
        self.follow_role(&source.config, account.id, &jid, None).await?;
        if account.belongs_to(source) {
            self.mark_left(source, &jid, &account).await?;
            self.update_groups_of(source, account.id, &[]).await?;
        }
        accounts.end_sign_on(account.id, source.name()).await?;
        if !account.belongs_to(source) {
            self.close_after_leaving(source, &jid);
        }
        Ok(None)
    }

    /// The present claims of a person. `None` if the provider has dropped them.
    async fn ask_again(
        &self,
        source: &Source,
        provider: &Provider,
        sign_on: &SignOn,
    ) -> Result<Option<Claims>, SourceError> {
        let Some(sealed) = &sign_on.refresh_token else {
            return Err(SourceError::Entry(text!(
                "the provider gives no refresh tokens, so device passwords end 7 days after the last sign-on: allow offline_access there"
            )));
        };
        let token = self.sealing.open(&context(source, sign_on.account), sealed).await;
        let token = token.map_err(|error| SourceError::Entry(text!("a refresh token cannot be read: {error}")))?;
        let Some(tokens) = source
            .request(provider.refresh(&String::from_utf8_lossy(&token)))
            .await?
        else {
            return Ok(None);
        };
        self.keep_tokens(source, sign_on.account, &tokens).await?;
        source.request(provider.claims(&tokens)).await.map(Some)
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
        return Err(text!("the answer of the provider belongs to another login"));
    }
    field("code").map(Into::into).ok_or_else(|| {
        let error = clean(&field("error_description").or(field("error")).unwrap_or_default());
        text!("the provider answers: {error}")
    })
}

/// A refresh token is encrypted for one account and one issuer. No other issuer gets it.
fn context(source: &Source, account: AccountId) -> String {
    format!(
        "sign-on {} {}",
        account.get(),
        source.issuer().map_or("", |issuer| &issuer.id)
    )
}
