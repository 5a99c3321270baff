//! Implements `hearth auth-backend relink`.
//!
//! An account is bound to one specific backend user, and rejects any other user with the same name (see the `identity`
//! module). That also locks out a legitimate user whose ID has changed, for example because their LDAP entry was
//! recreated. Relinking stores an administrator's single-use `Approval` for the account to accept a new identity.

use std::time::Duration;

use i18n::text;
use protocol::Jid;

use crate::{
    BackendError, BackendRegistry, LookupResult,
    accounts::{LinkData, MAX_UPDATE_ATTEMPTS, backend_username, concurrent_change_error},
    backend::Backend,
    identity::Approval,
    registry::{BackendChain, StoredAccount},
};

/// Lifetime of an unused approval.
const APPROVAL_LIFETIME: Duration = storage::days(7);
/// Accounts read per query.
const PAGE_SIZE: u32 = 500;

impl BackendRegistry {
    /// Binds an account, including its data and role, to the user with the same name in the given backend.
    ///
    /// `name` is that user's exact name, if it is spelled differently from the account's. If the backend can look up
    /// users, the account is bound immediately. With a token-based backend, it is bound at the user's next login,
    /// which must happen within 7 days.
    ///
    /// # Errors
    /// Fails if the backend, account or user does not exist, or an earlier backend manages the account.
    #[crate::boxed]
    pub async fn relink(&self, backend: &str, jid: &Jid, name: Option<&str>) -> Result<(), BackendError> {
        for _ in 0..MAX_UPDATE_ATTEMPTS {
            if self.try_relink(backend, jid, name).await? {
                return Ok(());
            }
        }
        Err(concurrent_change_error())
    }

    /// Makes one attempt at relinking. Returns `false` if a concurrent login or sync changed the account, in which case
    /// all checks must be repeated.
    async fn try_relink(&self, backend: &str, jid: &Jid, name: Option<&str>) -> Result<bool, BackendError> {
        let chain = self.chain(jid.domain());
        let backend = find_backend(&chain, backend)?;
        if let Some(name) = name
            && backend.jid_for(name)? != *jid
        {
            return Err(text!("the name {name} does not map to the JID {jid}").into());
        }
        let account = self.account(jid).await?.map(StoredAccount::from);
        let account = account.ok_or_else(|| text!("account {account} not found", account = jid.to_string()))?;
        if !chain.allows_secondary_identity(backend, &account) {
            self.require_precedence(&chain, backend, jid, Some(&account)).await?;
        }

        let approved_account = self.with_approval(backend, &account, name);
        if !backend.checks_passwords {
            return self.try_store_link(&account, &approved_account).await;
        }

        let username = match name {
            Some(name) => name.to_owned(),
            None => backend_username(account.is_managed_by(backend).then_some(&account)),
        };
        let LookupResult::Accepted(user) = backend.find(jid, &username, None).await? else {
            return Err(text!("user not found in the backend").into());
        };
        self.require_identity(backend, jid, Some(&approved_account), &user)
            .await?;
        if !self.try_store_link(&account, &approved_account).await? {
            return Ok(false);
        }
        self.provision(backend, jid, Some(approved_account), &user).await?;
        Ok(true)
    }

    /// Approves a new ID for every account that a backend manages or authenticates. This is needed after the backend
    /// was rebuilt and all its user IDs changed. For the next 7 days, each account accepts one new ID from a user with
    /// the same name.
    ///
    /// Returns the number of affected accounts. Deprovisioned accounts are skipped unless `include_deprovisioned`
    /// is set.
    ///
    /// # Errors
    /// Fails if the backend does not exist, or on a database error. The call is safe to retry.
    #[crate::boxed]
    pub async fn relink_all(
        &self,
        host: &str,
        backend: &str,
        include_deprovisioned: bool,
    ) -> Result<u64, BackendError> {
        let chain = self.chain(host);
        let backend = find_backend(&chain, backend)?;
        let host = self.host_id(host).await?;
        let accounts = self.storage.accounts();

        let mut after = String::new();
        let mut count = 0;
        loop {
            let page = accounts.list_for_sync(host, &after, PAGE_SIZE).await?;
            let Some(last) = page.last() else { break };
            after.clone_from(&last.account.localpart);
            for stored in page {
                let account = StoredAccount::from(stored.account);
                let uses_backend = account.is_managed_by(backend)
                    || (chain.allows_secondary_identity(backend, &account)
                        && LinkData::from_link(&account.link).identities.get(backend).is_some());
                if uses_backend && (include_deprovisioned || account.link.deprovisioned_at.is_none()) {
                    self.store_link(&account, &self.with_approval(backend, &account, None))
                        .await?;
                    count += 1;
                }
            }
        }
        accounts.request_sync(host, backend.name()).await?;
        Ok(count)
    }

    fn with_approval(&self, backend: &Backend, account: &StoredAccount, name: Option<&str>) -> StoredAccount {
        let approval = Approval {
            name: name.map(str::to_owned),
            expires_at: storage::later(self.storage.now(), APPROVAL_LIFETIME),
        };
        account.with_identities(|identities| identities.approve(backend, approval))
    }
}

fn find_backend<'a>(chain: &'a BackendChain, name: &str) -> Result<&'a Backend, BackendError> {
    let backend = chain.by_name(name).filter(|found| !found.config.is_local());
    backend.ok_or_else(|| text!("this host has no authentication backend named {name}").into())
}
