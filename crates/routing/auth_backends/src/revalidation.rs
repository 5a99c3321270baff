//! Revalidation of single sign-on (SSO) users.
//!
//! A periodic sync normally detects removed users by listing a backend's users, but an OpenID provider has no such
//! list. Instead, Hearth stores an `SsoRecord` with a refresh token for each user who has logged in. Each sync
//! redeems that token, and revokes the user's access if the provider rejects it.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use i18n::{Text, Translatable, text};
use protocol::Jid;
use storage::{Account, AccountId, HostId, SsoRecord};

use crate::{
    BackendConfig, BackendError, BackendRegistry, BackendUser, Identity, SyncReport,
    accounts::LinkData,
    backend::Backend,
    identity::{IdentityCheck, IdentityMatch},
    issuer::Claims,
    kinds::oidc::Provider,
    registry::{BackendChain, StoredAccount},
    sso::refresh_token_context,
    sync::{MASS_REMOVAL_THRESHOLD, SYNC_CONCURRENCY},
};

/// Grace period during which a user who cannot be revalidated keeps access.
const REVALIDATION_GRACE_PERIOD: Duration = storage::days(7);
/// Number of SSO records read per page. The sync stops if the provider is unavailable for an entire page.
const PAGE_SIZE: u32 = 16;

/// The result of revalidating one user.
enum Revalidation {
    Confirmed(Jid),
    /// The user has lost access. The record contains the latest refresh token, since the request may have rotated it.
    Rejected(SsoRecord),
}

impl BackendRegistry {
    /// Revalidates every user who has logged in through SSO, and revokes access for those the provider rejects.
    pub(crate) async fn revalidate_sso_users(
        &self,
        chain: &BackendChain,
        backend: &Backend,
        provider: &Provider,
        host: HostId,
        report: &mut SyncReport,
    ) -> Result<(), BackendError> {
        let accounts = self.storage.accounts();
        let mut after = AccountId::new(0);
        let mut rejected = Vec::new();
        loop {
            let page = accounts.sso_records(host, backend.name(), after, PAGE_SIZE).await?;
            let Some(last) = page.last() else { break };
            after = last.account;
            let responses = stream::iter(page).map(|record| self.revalidate_sso_user(chain, backend, provider, record));
            let responses: Vec<_> = responses.buffer_unordered(SYNC_CONCURRENCY).collect().await;
            let is_unavailable = responses.iter().all(Result::is_err) && backend.outage().is_some();
            for response in responses {
                match response {
                    Ok(Revalidation::Confirmed(jid)) => report.add_user(&jid, &BackendUser::default()),
                    Ok(Revalidation::Rejected(record)) => rejected.push(record),
                    Err(error) => report.add_problem(error.text()),
                }
            }
            if is_unavailable {
                break;
            }
        }

        if report.user_count == 0 && rejected.len() > MASS_REMOVAL_THRESHOLD {
            report.add_problem(text!(
                "the provider rejected every user, so logouts are suspended for 7 days; check client_id and \
                 required_claim"
            ));
            rejected.retain(|record| self.is_grace_period_over(record));
        }
        for record in rejected {
            // Skip users who have logged in again since they were rejected.
            if accounts.is_current_sso_record(&record, backend.name()).await? {
                self.deprovision_sso_user(backend, record.account, report).await?;
            }
        }
        Ok(())
    }

    /// Revokes the roles, sessions, tokens and device passwords obtained through a removed backend.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn revoke_backend_access(&self, backend: &BackendConfig) -> Result<(), BackendError> {
        self.revoke_roles(backend).await?;
        let accounts = self.storage.accounts();
        let host = self.host_id(&backend.host).await?;
        for (account, name) in accounts.revoke_backend_access(host, &backend.name).await? {
            if let Ok(jid) = Jid::from_parts(Some(&name), &backend.host, None)
                && self
                    .router()
                    .is_some_and(|router| router.session_table().has_sessions(&jid))
            {
                self.notify_access_changed(&jid, account).await;
            }
            tokio::task::coop::consume_budget().await;
        }

        loop {
            let page = accounts
                .sso_records(host, &backend.name, AccountId::new(0), PAGE_SIZE)
                .await?;
            if page.is_empty() {
                return Ok(());
            }
            for record in page {
                self.revoke_sso(backend, record.account).await?;
            }
        }
    }

    /// Checks that the provider still accepts one user, and updates their role and account from the current claims.
    async fn revalidate_sso_user(
        &self,
        chain: &BackendChain,
        backend: &Backend,
        provider: &Provider,
        mut record: SsoRecord,
    ) -> Result<Revalidation, BackendError> {
        let claims = match self.refresh_claims(backend, provider, &mut record).await {
            Err(BackendError::UserSpecific(_)) if self.is_grace_period_over(&record) => None,
            response => response?,
        };
        let claims = claims.filter(|claims| provider.issuer.require_allowed(claims).is_ok());
        let Some((claims, (account, jid))) = claims.zip(self.account_with_jid(backend.host(), record.account).await?)
        else {
            return Ok(Revalidation::Rejected(record));
        };
        let role = provider.role(&claims, account.host);
        let account = StoredAccount::from(account);
        if !chain.allows_secondary_identity(backend, &account) && !account.is_managed_by(backend) {
            return Ok(Revalidation::Rejected(record));
        }

        let identity = match claims.identity() {
            // The response has no subject, because the ID token is optional in a refresh (OpenID Connect Core §12.2).
            // The refresh token itself identifies the user, so use the stored identity.
            Identity::Name => LinkData::from_link(&account.link)
                .identities
                .get(backend)
                .unwrap_or_default(),
            id @ Identity::Id(_) => id,
        };
        let subject = BackendUser {
            identity: identity.clone(),
            ..BackendUser::default()
        };
        if self.evaluate_identity(&IdentityCheck::new(backend, &jid, &account, &subject).secondary(), true)
            != Ok(IdentityMatch::Same)
        {
            return Ok(Revalidation::Rejected(record));
        }

        self.sync_role(&backend.config, account.id, &jid, role).await?;
        if account.is_managed_by(backend)
            && let Ok(user) = provider.issuer.user_from_claims(&claims)
        {
            self.provision(backend, &jid, Some(account), &BackendUser { identity, ..user })
                .await?;
        }
        Ok(Revalidation::Confirmed(jid))
    }

    /// Fetches a user's current claims and updates `record` with the new refresh token. Returns `None` if the provider
    /// has revoked the user's access.
    async fn refresh_claims(
        &self,
        backend: &Backend,
        provider: &Provider,
        record: &mut SsoRecord,
    ) -> Result<Option<Claims>, BackendError> {
        let Some(sealed) = &record.refresh_token else {
            return Err(BackendError::UserSpecific(text!(
                "the provider does not issue refresh tokens, so device passwords expire 7 days after the last SSO \
                 login; allow offline_access at the provider"
            )));
        };
        let token = self
            .cipher
            .open(&refresh_token_context(backend, record.account), sealed)
            .await;
        let token =
            token.map_err(|error| BackendError::UserSpecific(text!("failed to decrypt a refresh token: {error}")))?;
        let tokens = {
            // The old token may be single-use, so the sync must not be canceled until its replacement is stored.
            let _cancel_guard = self.refresh_lock.read().await;
            let Some(tokens) = backend
                .request(provider.refresh(&String::from_utf8_lossy(&token)))
                .await?
            else {
                return Ok(None);
            };
            let new_token = self.store_tokens(backend, record.account, &tokens).await?;
            record.refresh_token = new_token.or(record.refresh_token.take());
            tokens
        };
        backend.request(provider.claims(&tokens)).await
    }

    fn is_grace_period_over(&self, record: &SsoRecord) -> bool {
        storage::later(record.confirmed_at, REVALIDATION_GRACE_PERIOD) < self.storage.now()
    }

    async fn deprovision_sso_user(
        &self,
        backend: &Backend,
        account: AccountId,
        report: &mut SyncReport,
    ) -> Result<(), BackendError> {
        let Some((account, jid)) = self.account_with_jid(backend.host(), account).await? else {
            return Ok(());
        };
        let account = StoredAccount::from(account);
        self.sync_role(&backend.config, account.id, &jid, None).await?;
        if account.is_managed_by(backend) {
            self.deprovision(backend, &jid, &account).await?;
            self.update_account_groups(backend, account.id, &[]).await?;
        }
        self.revoke_sso(&backend.config, account.id).await?;
        report.add_revoked(&jid);
        Ok(())
    }

    async fn revoke_sso(&self, backend: &BackendConfig, account: AccountId) -> Result<(), BackendError> {
        self.storage.accounts().end_sso(account, &backend.name).await?;
        if let Some((_, jid)) = self.account_with_jid(&backend.host, account).await? {
            tracing::info!(target: "sources", account = %jid, source = backend.name, "revoked an SSO login and its device passwords");
            self.notify_access_changed(&jid, account).await;
        }
        Ok(())
    }

    async fn account_with_jid(&self, host: &str, account: AccountId) -> Result<Option<(Account, Jid)>, BackendError> {
        let Some(account) = self.storage.accounts().get(account).await? else {
            return Ok(None);
        };
        let jid = Jid::from_parts(Some(&account.localpart), host, None).map_err(Text::untranslated)?;
        Ok(Some((account, jid)))
    }
}
