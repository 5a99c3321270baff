//! Host and account lookup with access checks, plus JID parsing helpers.

use protocol::Jid;
use storage::{Account, Host, HostId, Storage, StorageError};

use crate::{Role, operation::prelude::*};

/// A stored account together with its JID.
pub struct FoundAccount {
    /// Bare JID.
    pub jid: Jid,
    /// The stored account.
    pub account: Account,
}

impl Call<'_> {
    /// Looks up a host, checking that the actor can access it.
    pub async fn host(self, domain: &str) -> Result<HostId, OpsError> {
        self.actor.require_host(domain)?;
        match self.storage.hosts().find(domain).await? {
            Some(host) => Ok(host),
            None => Err(self.unknown_host_error(domain).await),
        }
    }

    /// Like [`Self::host`], but returns the full host record.
    pub async fn host_details(self, domain: &str) -> Result<Host, OpsError> {
        self.actor.require_host(domain)?;
        let hosts = self.storage.hosts().list().await?;
        match hosts.into_iter().find(|host| host.domain == domain) {
            Some(host) => Ok(host),
            None => Err(self.unknown_host_error(domain).await),
        }
    }

    /// Builds the error for an unknown host, listing the hosts visible to the actor.
    pub(crate) async fn unknown_host_error(self, domain: &str) -> OpsError {
        match self.domains().await {
            Ok(domains) => OpsError::no_host(domain, domains.into_iter()),
            Err(error) => error,
        }
    }

    /// Returns the host domains that the actor can access, with the default host first.
    pub async fn domains(self) -> Result<Vec<String>, OpsError> {
        let domains = self.storage.hosts().list().await?.into_iter().map(|host| host.domain);
        Ok(domains.filter(|domain| self.actor.can_access(domain)).collect())
    }

    /// Returns the requested domain, falling back to the first host that the actor can access.
    pub async fn domain_or_first(self, requested: Option<String>) -> Result<String, OpsError> {
        match requested {
            Some(domain) => Ok(domain),
            None => Ok(self.domains().await?.into_iter().next().unwrap_or_default()),
        }
    }

    /// Returns the host to restrict a listing to: the requested one, or a host administrator's own. `None` means all
    /// hosts.
    pub(crate) async fn host_filter(self, requested: Option<&str>) -> Result<Option<HostId>, OpsError> {
        match (requested, self.actor.role()) {
            (Some(domain), _) => self.host(domain).await.map(Some),
            (None, Role::Host(own)) => self.host(own).await.map(Some),
            (None, _) => Ok(None),
        }
    }

    /// Looks up an account, checking that the actor can access its host.
    pub async fn account(self, raw_jid: &str) -> Result<FoundAccount, OpsError> {
        let (jid, local) = parse_account_jid(raw_jid)?;
        let host = self.host(jid.domain()).await?;
        let account = self.storage.accounts().find(host, &local).await?;
        let account = account.ok_or_else(|| OpsError::AccountNotFound(jid.clone()))?;
        Ok(FoundAccount { jid, account })
    }

    /// Looks up an account, checking that the actor can modify it.
    pub async fn writable_account(self, raw_jid: &str) -> Result<FoundAccount, OpsError> {
        let found = self.account(raw_jid).await?;
        self.require_account_change(&found.jid).await?;
        Ok(found)
    }

    /// Checks that the actor may modify an account, its data or its sessions.
    ///
    /// Host administrators may not modify other administrators, since resetting such a password would let them escalate
    /// their privileges.
    pub(crate) async fn require_account_change(self, account: &Jid) -> Result<(), OpsError> {
        self.actor.require_host(account.domain())?;
        let is_own = matches!(self.actor, Actor::Account { jid, .. } if jid.as_str() == account.bare_str());
        if *self.actor.role() == Role::Owner || is_own {
            return Ok(());
        }
        match find_account(&self.storage, account).await? {
            Some(account) if self.is_administrator(&account).await? => {
                Err(self.actor.permission_denied(text!("an administrator's account")))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether granting access to an account, by setting its password or unlocking it, has `effect`.
    ///
    /// For an ordinary user's account, no effect applies. For an administrator's, every effect applies except
    /// `FullControl`, which requires the account to be an owner.
    pub(crate) async fn account_access_has_effect(self, raw_jid: &str, effect: Effect) -> Result<bool, OpsError> {
        let found = self.writable_account(raw_jid).await?;
        let role = self.storage.administrators().role(found.account.id).await?;
        Ok(role.is_some_and(|role| effect != Effect::FullControl || role == storage::Role::Owner))
    }

    /// Returns whether the account has an administrator role.
    pub async fn is_administrator(self, account: &Account) -> Result<bool, OpsError> {
        Ok(self.storage.administrators().role(account.id).await?.is_some())
    }
}

/// Looks up an account by JID, without any access check.
pub async fn find_account(storage: &Storage, jid: &Jid) -> Result<Option<Account>, StorageError> {
    let (Some(local), Some(host)) = (jid.local(), storage.hosts().find(jid.domain()).await?) else {
        return Ok(None);
    };
    storage.accounts().find(host, local).await
}

/// Parses an account's bare JID, ignoring surrounding whitespace. Returns the JID and its localpart.
pub fn parse_account_jid(text: &str) -> Result<(Jid, String), OpsError> {
    let text = text.trim();
    let jid: Option<Jid> = text.parse().ok();
    let parts = jid
        .as_ref()
        .filter(|jid| jid.is_bare())
        .and_then(|jid| Some((jid.clone(), jid.local()?.to_owned())));
    parts.ok_or_else(|| OpsError::InvalidAccountJid(text.to_owned()))
}

/// Normalizes a domain (RFC 7622), returning the input unchanged if it is invalid.
pub fn normalize_domain(domain: &str) -> String {
    Jid::from_parts(None, domain, None).map_or_else(|_| domain.to_owned(), |jid| jid.domain().to_owned())
}

/// Validates and normalizes a domain (RFC 7622).
pub(crate) fn parse_domain(domain: &str) -> Result<String, OpsError> {
    let invalid_domain = || OpsError::InvalidDomain(domain.to_owned());
    let jid: Jid = domain.trim().parse().map_err(|_| invalid_domain())?;
    match (jid.local(), jid.is_bare()) {
        (None, true) => Ok(jid.domain().to_owned()),
        _ => Err(invalid_domain()),
    }
}

/// Normalizes a JID for the audit log, falling back to the raw input if it is invalid.
pub(crate) fn audit_jid(text: &str) -> String {
    text.trim()
        .parse::<Jid>()
        .map_or_else(|_| text.to_owned(), |jid| jid.to_string())
}
