//! Sync for SSO providers. A provider cannot list its users, so each user is revalidated with their refresh token.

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

/// Grace period during which a user who cannot be revalidated keeps access.
const UNCONFIRMED_MAX: Duration = storage::days(7);
/// Number of sign-ons read per page. The sync stops if the provider is unavailable for an entire page.
const SIGN_ONS_AT_ONCE: u32 = 16;

/// The result of revalidating one user.
enum Standing {
    Confirmed(Jid),
    /// Holds the sign-on as stored after the request, which may have rotated its refresh token.
    Refused(SignOn),
}

impl Sources {
    /// Revalidates every user who has signed in, and revokes access for those the provider rejects.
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
                "the provider rejected every user, so logouts are suspended for 7 days; check client_id and \
                 required_claim"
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

    /// Revokes the roles, sessions, tokens and device passwords obtained through a removed backend.
    ///
    /// # Errors
    /// Fails on a database error.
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

    /// Fetches a user's current claims and updates `sign_on` with the new refresh token. Returns `None` if the provider
    /// has revoked the user's access.
    async fn ask_again(
        &self,
        source: &Source,
        provider: &Provider,
        sign_on: &mut SignOn,
    ) -> Result<Option<Claims>, SourceError> {
        let Some(sealed) = &sign_on.refresh_token else {
            return Err(SourceError::Entry(text!(
                "the provider does not issue refresh tokens, so device passwords expire 7 days after the last \
                 sign-on; allow offline_access at the provider"
            )));
        };
        let token = self.sealing.open(&context(source, sign_on.account), sealed).await;
        let token = token.map_err(|error| SourceError::Entry(text!("failed to decrypt a refresh token: {error}")))?;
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
            tracing::info!(target: "sources", account = %jid, source = source.name, "revoked an SSO login and its device passwords");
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
