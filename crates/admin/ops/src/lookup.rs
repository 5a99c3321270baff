//! Hosts and accounts by their addresses.

use protocol::Jid;
use storage::{Account, Host, HostId, Storage, StorageError};

use crate::{Role, operation::prelude::*};

/// An account with its address.
pub struct FoundAccount {
    /// Bare JID.
    pub jid: Jid,
    /// The stored account.
    pub account: Account,
}

impl Call<'_> {
    /// Finds a host whose data the actor may access.
    pub async fn host(self, domain: &str) -> Result<HostId, OpsError> {
        self.actor.require_host(domain)?;
        match self.storage.hosts().find(domain).await? {
            Some(host) => Ok(host),
            None => Err(self.no_host(domain).await),
        }
    }

    /// Like [`Self::host`], with the settings of the host.
    pub async fn host_details(self, domain: &str) -> Result<Host, OpsError> {
        self.actor.require_host(domain)?;
        let hosts = self.storage.hosts().list().await?;
        match hosts.into_iter().find(|host| host.domain == domain) {
            Some(host) => Ok(host),
            None => Err(self.no_host(domain).await),
        }
    }

    /// The error for an unknown host. It names the hosts that the actor may know.
    pub(crate) async fn no_host(self, domain: &str) -> OpsError {
        match self.domains().await {
            Ok(domains) => OpsError::no_host(domain, domains.into_iter()),
            Err(error) => error,
        }
    }

    /// Domains of the hosts that the actor may access. The default host comes first.
    pub async fn domains(self) -> Result<Vec<String>, OpsError> {
        let domains = self.storage.hosts().list().await?.into_iter().map(|host| host.domain);
        Ok(domains.filter(|domain| self.actor.reaches(domain)).collect())
    }

    /// The requested domain; by default that of the first host that the actor may access.
    pub async fn domain_or_first(self, requested: Option<String>) -> Result<String, OpsError> {
        match requested {
            Some(domain) => Ok(domain),
            None => Ok(self.domains().await?.into_iter().next().unwrap_or_default()),
        }
    }

    /// The only host to list: the requested one, or that of an administrator of one host. `None`: all hosts.
    pub(crate) async fn only_host(self, requested: Option<&str>) -> Result<Option<HostId>, OpsError> {
        match (requested, self.actor.role()) {
            (Some(domain), _) => self.host(domain).await.map(Some),
            (None, Role::Host(own)) => self.host(own).await.map(Some),
            (None, _) => Ok(None),
        }
    }

    /// Finds an account whose host the actor may access.
    pub async fn account(self, address: &str) -> Result<FoundAccount, OpsError> {
        let (jid, local) = account_address(address)?;
        let host = self.host(jid.domain()).await?;
        let account = self.storage.accounts().find(host, &local).await?;
        let account = account.ok_or_else(|| OpsError::NoAccount(jid.clone()))?;
        Ok(FoundAccount { jid, account })
    }

    /// Finds an account that the actor may change.
    pub async fn account_to_change(self, address: &str) -> Result<FoundAccount, OpsError> {
        let found = self.account(address).await?;
        self.require_account_change(&found.jid).await?;
        Ok(found)
    }

    /// Checks permission to change an account, its data or its sessions. An administrator of one host may not change
    /// other administrators: a new password for such an account would give access to its role.
    pub(crate) async fn require_account_change(self, account: &Jid) -> Result<(), OpsError> {
        self.actor.require_host(account.domain())?;
        let is_own = matches!(self.actor, Actor::Account { jid, .. } if jid.as_str() == account.bare_str());
        if *self.actor.role() == Role::Owner || is_own {
            return Ok(());
        }
        match find_account(&self.storage, account).await? {
            Some(account) if self.is_administrator(&account).await? => {
                Err(self.actor.denied(text!("an administrator's account")))
            }
            _ => Ok(()),
        }
    }

    /// Whether opening an account, by a new password or by unlocking it, has this effect. That depends on its role.
    pub(crate) async fn opening_has_effect(self, address: &str, effect: Effect) -> Result<bool, OpsError> {
        let found = self.account_to_change(address).await?;
        let role = self.storage.administrators().role(found.account.id).await?;
        Ok(role.is_some_and(|role| effect != Effect::FullControl || role == storage::Role::Owner))
    }

    /// Whether the account has a role.
    pub async fn is_administrator(self, account: &Account) -> Result<bool, OpsError> {
        Ok(self.storage.administrators().role(account.id).await?.is_some())
    }
}

/// Finds an account; `None` if there is none with this address.
pub async fn find_account(storage: &Storage, jid: &Jid) -> Result<Option<Account>, StorageError> {
    let (Some(local), Some(host)) = (jid.local(), storage.hosts().find(jid.domain()).await?) else {
        return Ok(None);
    };
    storage.accounts().find(host, local).await
}

/// Parses a bare JID with a localpart, and perhaps spaces around it. Returns the JID and the localpart.
pub fn account_address(text: &str) -> Result<(Jid, String), OpsError> {
    let text = text.trim();
    let jid: Option<Jid> = text.parse().ok();
    let parts = jid
        .as_ref()
        .filter(|jid| jid.is_bare())
        .and_then(|jid| Some((jid.clone(), jid.local()?.to_owned())));
    parts.ok_or_else(|| OpsError::NoAccountAddress(text.to_owned()))
}

/// The prepared form of a domain (RFC 7622), or the text itself if it is no domain.
pub fn prepared_or_same(domain: &str) -> String {
    Jid::from_parts(None, domain, None).map_or_else(|_| domain.to_owned(), |jid| jid.domain().to_owned())
}

/// Domain in prepared form (RFC 7622).
pub(crate) fn prepared(domain: &str) -> Result<String, OpsError> {
    let bad = || OpsError::NoDomain(domain.to_owned());
    let jid: Jid = domain.trim().parse().map_err(|_| bad())?;
    match (jid.local(), jid.is_bare()) {
        (None, true) => Ok(jid.domain().to_owned()),
        _ => Err(bad()),
    }
}

/// Normalised address for the audit log, or the text itself if it is not an address.
pub(crate) fn logged_address(text: &str) -> String {
    text.trim()
        .parse::<Jid>()
        .map_or_else(|_| text.to_owned(), |jid| jid.to_string())
}
