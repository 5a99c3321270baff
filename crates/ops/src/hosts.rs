//! Hosts: the XMPP domains of this server. They can be added, disabled and deleted while it runs.

mod statistics;

use std::sync::Arc;

use protocol::Jid;
use storage::{HostChange, HostDeleted, HostId, OwnArchiveLimits, Storage, StrangerPolicy};
use text::counted;

pub use statistics::STATISTICS_DAYS_MAX;

use crate::{Actor, Audit, OpsError, SessionControl, accounts::describe_limits, audit::AuditAction};

/// Operations on hosts.
#[derive(Clone)]
pub struct Hosts {
    storage: Storage,
    live: Arc<dyn SessionControl>,
    audit: Audit,
}

/// A host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostInfo {
    /// Domain of the host.
    pub domain: String,
    /// Number of accounts.
    pub accounts: u64,
    /// Time when the host was disabled, in microseconds since 1970; none: it is enabled.
    pub disabled_at: Option<i64>,
}

impl Hosts {
    /// Operations on the hosts in `storage`; `live` has the sessions of their accounts.
    #[must_use]
    pub fn new(storage: Storage, live: Arc<dyn SessionControl>, audit: Audit) -> Self {
        Self { storage, live, audit }
    }

    /// Lists the hosts that the actor may see; the first host comes first.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn list(&self, actor: &Actor) -> Result<Vec<HostInfo>, OpsError> {
        let mut infos = Vec::new();
        for host in self.storage.hosts().list().await? {
            if actor.reaches(&host.domain) {
                infos.push(HostInfo {
                    accounts: self.storage.accounts().count(host.id).await?,
                    domain: host.domain,
                    disabled_at: host.disabled_at,
                });
            }
        }
        Ok(infos)
    }

    /// Adds a host on all servers that share the database. Returns its domain in prepared form.
    ///
    /// # Errors
    /// If the domain is not valid, or the host already exists.
    #[crate::boxed]
    pub async fn add(&self, actor: &Actor, domain: &str) -> Result<String, OpsError> {
        let work = async {
            actor.require_owner()?;
            let prepared = prepared(domain)?;
            if !self.storage.hosts().add_and_notify(&prepared).await? {
                return Err(OpsError::HostExists(prepared));
            }
            tracing::info!(%actor, domain = prepared, "a host was added");
            Ok(prepared)
        };
        self.audit
            .record(actor, AuditAction::new("host.add", domain), work)
            .await
    }

    /// Disables a host on all servers: its sessions close and nobody can log in. All data stays.
    ///
    /// # Errors
    /// If the actor is not an owner, there is no such host, or no other one is served.
    #[crate::boxed]
    pub async fn disable(&self, actor: &Actor, domain: &str) -> Result<(), OpsError> {
        self.set_disabled(actor, "host.disable", domain, true).await
    }

    /// Enables a host again.
    ///
    /// # Errors
    /// If the actor is not an owner, or there is no such host.
    #[crate::boxed]
    pub async fn enable(&self, actor: &Actor, domain: &str) -> Result<(), OpsError> {
        self.set_disabled(actor, "host.enable", domain, false).await
    }

    async fn set_disabled(
        &self,
        actor: &Actor,
        act: &'static str,
        domain: &str,
        is_disabled: bool,
    ) -> Result<(), OpsError> {
        let work = async {
            actor.require_owner()?;
            let change = Box::pin(self.storage.hosts().set_disabled(domain, is_disabled)).await?;
            self.outcome(domain, change).await?;
            tracing::info!(%actor, domain, is_disabled, "a host was enabled or disabled");
            Ok(())
        };
        self.audit.record(actor, AuditAction::new(act, domain), work).await
    }

    /// Time for which the archives of a host's accounts keep messages.
    ///
    /// # Errors
    /// If there is no such host, or the actor may not see it.
    #[crate::boxed]
    pub async fn archive_limits(&self, actor: &Actor, domain: &str) -> Result<OwnArchiveLimits, OpsError> {
        actor.require_host(domain)?;
        let host = self.found(domain).await?;
        Ok(self.storage.archives().host_limits(host).await?)
    }

    /// Sets how long the archives of a host's accounts keep messages. The next hourly clean-up applies it.
    ///
    /// # Errors
    /// If the actor is not an owner, or there is no such host.
    #[crate::boxed]
    pub async fn set_archive_limits(
        &self,
        actor: &Actor,
        domain: &str,
        limits: OwnArchiveLimits,
    ) -> Result<(), OpsError> {
        let work = async {
            actor.require_owner()?;
            let host = self.found(domain).await?;
            Ok(self.storage.archives().set_host_limits(host, limits).await?)
        };
        let action = AuditAction {
            after: Some(describe_limits(limits)),
            ..AuditAction::new("host.archive.limits", domain)
        };
        self.audit.record(actor, action, work).await
    }

    /// Lists the hosts that the actor may see, each with its policy for the messages of strangers.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn stranger_policies(&self, actor: &Actor) -> Result<Vec<(String, StrangerPolicy)>, OpsError> {
        let hosts = self.storage.hosts().list().await?.into_iter();
        let hosts = hosts.filter(|host| actor.reaches(&host.domain));
        Ok(hosts.map(|host| (host.domain, host.strangers)).collect())
    }

    /// Policy of a host for the messages of strangers.
    ///
    /// # Errors
    /// If there is no such host, or the actor may not see it.
    #[crate::boxed]
    pub async fn stranger_policy(&self, actor: &Actor, domain: &str) -> Result<StrangerPolicy, OpsError> {
        let id = crate::lookup::find_host(&self.storage, actor, domain).await?;
        let host = self
            .storage
            .hosts()
            .list()
            .await?
            .into_iter()
            .find(|host| host.id == id);
        Ok(host.map(|host| host.strangers).unwrap_or_default())
    }

    /// Sets the policy of a host for the messages of strangers. All servers apply it within seconds.
    ///
    /// # Errors
    /// If there is no such host, or the actor may not change it.
    #[crate::boxed]
    pub async fn set_stranger_policy(
        &self,
        actor: &Actor,
        domain: &str,
        policy: StrangerPolicy,
    ) -> Result<(), OpsError> {
        let work = async {
            actor.require_change(domain)?;
            let host = self.found(domain).await?;
            Ok(self.storage.stranger_policies().set_for_host(host, policy).await?)
        };
        let action = AuditAction {
            after: Some(policy.as_str().to_owned()),
            ..AuditAction::new("host.strangers", domain)
        };
        self.audit.record(actor, action, work).await
    }

    /// Deletes a host with its groups, its accounts and all their data. Their contacts at other hosts are notified.
    /// Returns the numbers of deleted accounts and groups.
    ///
    /// # Errors
    /// If the actor is not an owner, there is no such host, no other one is served, or no owner would be left.
    #[crate::boxed]
    pub async fn delete(&self, actor: &Actor, domain: &str) -> Result<HostDeleted, OpsError> {
        let work = async {
            actor.require_owner()?;
            let change = self.storage.hosts().begin_deletion(domain).await?;
            let host = self.outcome(domain, change).await?;
            self.live.announce_host_deletion(host, domain).await;
            let change = self.storage.hosts().delete(domain).await?;
            let deleted = self.outcome(domain, change).await?;
            tracing::info!(%actor, domain, accounts = deleted.accounts, "a host was deleted");
            Ok(deleted)
        };
        let counts = |deleted: &HostDeleted| {
            let accounts = counted(deleted.accounts, "account", "accounts");
            format!(
                "done: {accounts} and {} deleted",
                counted(deleted.groups, "group", "groups")
            )
        };
        self.audit
            .record_with(actor, AuditAction::new("host.delete", domain), work, counts)
            .await
    }

    /// ID of a host.
    async fn found(&self, domain: &str) -> Result<HostId, OpsError> {
        match self.storage.hosts().find(domain).await? {
            Some(host) => Ok(host),
            None => self.outcome(domain, HostChange::NoHost).await,
        }
    }

    async fn outcome<T>(&self, domain: &str, change: HostChange<T>) -> Result<T, OpsError> {
        match change {
            HostChange::Done(value) => Ok(value),
            HostChange::LastHost => Err(OpsError::LastHost(domain.to_owned())),
            HostChange::LastOwner => Err(OpsError::LastOwnerHost(domain.to_owned())),
            HostChange::NoHost => {
                let hosts = self.storage.hosts().list().await?.into_iter();
                Err(OpsError::no_host(domain, hosts.map(|host| host.domain)))
            }
        }
    }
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
