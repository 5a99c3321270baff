//! The comparison with a provider of single sign-on. It has no list, so it is asked about each person with their refresh
//! token.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use i18n::{Text, Translatable, text};
use protocol::Jid;
use storage::{Account, AccountId, HostId, SignOn};

use crate::{
    Identity, Person, SourceConfig, SourceError, SourceReport, Sources,
    accounts::Remembered,
    comparison::{ASKED_AT_ONCE, VANISHED_MAX},
    identity::{Claim, Link},
    issuer::Claims,
    kinds::oidc::Provider,
    registry::{Existing, Order},
    sign_on::context,
    source::Source,
};

/// Time for which somebody keeps access if the provider cannot be asked about them.
const UNCONFIRMED_MAX: Duration = storage::days(7);
/// People that are read together. If the provider answers for none of them, the comparison ends.
const SIGN_ONS_AT_ONCE: u32 = 16;

/// The answer of a provider about one person.
enum Standing {
    Confirmed(Jid),
    /// The sign-on as it is stored after the question.
    Refused(SignOn),
}

impl Sources {
    /// Asks the provider about everybody who has signed on, and ends the access of those whom it refuses.
    pub(crate) async fn confirm_sign_ons(
        &self,
        order: &Order,
        source: &Source,
        provider: &Provider,
        host: HostId,
        report: &mut SourceReport,
    ) -> Result<(), SourceError> {
        let (accounts, mut after, mut refused) = (self.storage.accounts(), AccountId::new(0), Vec::new());
        loop {
            let page = accounts.sign_ons(host, source.name(), after, SIGN_ONS_AT_ONCE).await?;
            let Some(last) = page.last() else { break };
            after = last.account;
            let answers = stream::iter(page).map(|sign_on| self.confirm(order, source, provider, sign_on));
            let answers: Vec<_> = answers.buffer_unordered(ASKED_AT_ONCE).collect().await;
            let is_away = answers.iter().all(Result::is_err) && source.outage().is_some();
            for answer in answers {
                match answer {
                    Ok(Standing::Confirmed(jid)) => report.add_person(&jid, &Person::default()),
                    Ok(Standing::Refused(sign_on)) => refused.push(sign_on),
                    Err(error) => report.add_problem(error.text()),
                }
            }
            if is_away {
                break;
            }
        }
        if report.people_count == 0 && refused.len() > VANISHED_MAX {
            report.add_problem(text!(
                "the provider refuses everybody, so nobody is logged out for 7 days: check client_id and required_claim"
            ));
            refused.retain(|sign_on| self.is_overdue(sign_on));
        }
        for sign_on in refused {
            if accounts.is_current_sign_on(&sign_on, source.name()).await? {
                self.drop_person(source, sign_on.account, report).await?;
            }
        }
        Ok(())
    }

    /// Ends the roles, sessions, tokens and device passwords that have come from a removed source.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn forget(&self, source: &SourceConfig) -> Result<(), SourceError> {
        self.revoke_roles(source).await?;
        let (accounts, host) = (self.storage.accounts(), self.host_id(&source.host).await?);
        for (account, name) in accounts.end_access_by_source(host, &source.name).await? {
            if let Ok(jid) = Jid::from_parts(Some(&name), &source.host, None)
                && self
                    .router()
                    .is_some_and(|router| router.session_table().has_sessions(&jid))
            {
                self.access_changed(&jid, account).await;
            }
            tokio::task::coop::consume_budget().await;
        }
        loop {
            let page = accounts
                .sign_ons(host, &source.name, AccountId::new(0), SIGN_ONS_AT_ONCE)
                .await?;
            if page.is_empty() {
                return Ok(());
            }
            for sign_on in page {
                self.end_sign_on(source, sign_on.account).await?;
            }
        }
    }

    async fn confirm(
        &self,
        order: &Order,
        source: &Source,
        provider: &Provider,
        mut sign_on: SignOn,
    ) -> Result<Standing, SourceError> {
        let claims = match self.ask_again(source, provider, &mut sign_on).await {
            Err(SourceError::Entry(_)) if self.is_overdue(&sign_on) => None,
            answer => answer?,
        };
        let claims = claims.filter(|claims| provider.issuer.require_allowed(claims).is_ok());
        let Some((claims, (account, jid))) = claims.zip(self.account_at(source.host(), sign_on.account).await?) else {
            return Ok(Standing::Refused(sign_on));
        };
        let (role, account) = (provider.role(&claims, account.host), Existing::from(account));
        if !order.is_shared_with(source, &account) && !account.belongs_to(source) {
            return Ok(Standing::Refused(sign_on));
        }
        let identity = match claims.identity() {
            // OpenID Connect Core §12.2: the ID token is optional here. The refresh token then identifies the user.
            Identity::Name => Remembered::of(&account.link).identities.get(source).unwrap_or_default(),
            id @ Identity::Id(_) => id,
        };
        let subject = Person {
            identity: identity.clone(),
            ..Person::default()
        };
        if self.verdict(&Claim::new(source, &jid, &account, &subject).shared(), true) != Ok(Link::Same) {
            return Ok(Standing::Refused(sign_on));
        }
        self.follow_role(&source.config, account.id, &jid, role).await?;
        if account.belongs_to(source)
            && let Ok(person) = provider.issuer.person(&claims)
        {
            self.admit(source, &jid, Some(account), &Person { identity, ..person })
                .await?;
        }
        Ok(Standing::Confirmed(jid))
    }

    /// The present claims of a person. `None` if the provider has dropped them. `sign_on` gets their new refresh token.
    async fn ask_again(
        &self,
        source: &Source,
        provider: &Provider,
        sign_on: &mut SignOn,
    ) -> Result<Option<Claims>, SourceError> {
        let Some(sealed) = &sign_on.refresh_token else {
            return Err(SourceError::Entry(text!(
                "the provider issues no refresh tokens, so device passwords expire 7 days after the last sign-on: \
                 allow offline_access at the provider"
            )));
        };
        let token = self.sealing.open(&context(source, sign_on.account), sealed).await;
        let token = token.map_err(|error| SourceError::Entry(text!("a refresh token cannot be read: {error}")))?;
        let tokens = {
            let _uninterrupted = self.refreshes.read().await;
            let Some(tokens) = source
                .request(provider.refresh(&String::from_utf8_lossy(&token)))
                .await?
            else {
                return Ok(None);
            };
            let new = self.keep_tokens(source, sign_on.account, &tokens).await?;
            sign_on.refresh_token = new.or(sign_on.refresh_token.take());
            tokens
        };
        source.request(provider.claims(&tokens)).await
    }

    fn is_overdue(&self, sign_on: &SignOn) -> bool {
        storage::later(sign_on.confirmed_at, UNCONFIRMED_MAX) < self.storage.now()
    }

    async fn drop_person(
        &self,
        source: &Source,
        account: AccountId,
        report: &mut SourceReport,
    ) -> Result<(), SourceError> {
        let Some((account, jid)) = self.account_at(source.host(), account).await? else {
            return Ok(());
        };
        let account = Existing::from(account);
        self.follow_role(&source.config, account.id, &jid, None).await?;
        if account.belongs_to(source) {
            self.mark_left(source, &jid, &account).await?;
            self.update_groups_of(source, account.id, &[]).await?;
        }
        self.end_sign_on(&source.config, account.id).await?;
        report.add_revoked(&jid);
        Ok(())
    }

    async fn end_sign_on(&self, source: &SourceConfig, account: AccountId) -> Result<(), SourceError> {
        self.storage.accounts().end_sign_on(account, &source.name).await?;
        if let Some((_, jid)) = self.account_at(&source.host, account).await? {
            tracing::info!(target: "sources", account = %jid, source = source.name, "a single sign-on has ended, with its device passwords");
            self.access_changed(&jid, account).await;
        }
        Ok(())
    }

    async fn account_at(&self, host: &str, account: AccountId) -> Result<Option<(Account, Jid)>, SourceError> {
        let Some(account) = self.storage.accounts().get(account).await? else {
            return Ok(None);
        };
        let jid = Jid::from_parts(Some(&account.localpart), host, None).map_err(Text::untranslated)?;
        Ok(Some((account, jid)))
    }
}
