//! The table of virtual hosts: the domains for which this server keeps accounts.

use std::{collections::HashMap, sync::Arc};

use arc_swap::ArcSwap;
use protocol::{Jid, StreamCondition, StreamError};
use storage::{ComplianceSettings, Host, HostId, RoomServiceConfig, StrangerPolicy};

use crate::Router;

/// The enabled hosts, keyed by normalized domain. Updates replace the whole table.
#[derive(Debug, Default)]
pub struct Hosts {
    ids: ArcSwap<HashMap<String, HostId>>,
    /// Policies of the hosts that restrict messages from strangers (senders who are not contacts). Usually empty, in
    /// which case lookups skip hashing.
    stranger_policies: ArcSwap<HashMap<String, StrangerPolicy>>,
    /// Additional MUC services with their hosts, keyed by service domain.
    room_services: ArcSwap<HashMap<String, (String, RoomServiceConfig)>>,
    /// The hosts that have a compliance archive enabled.
    compliance_hosts: ArcSwap<HashMap<String, (HostId, ComplianceSettings)>>,
    /// The value of `compat.openfire_hosts`. Usually empty.
    openfire_compatible: ArcSwap<Vec<Jid>>,
}

impl Hosts {
    /// Creates the table, omitting disabled hosts.
    pub fn new(hosts: impl IntoIterator<Item = Host>) -> Self {
        let this = Self::default();
        this.replace(hosts);
        this
    }

    /// Replaces the table, omitting disabled hosts.
    fn replace(&self, hosts: impl IntoIterator<Item = Host>) {
        let enabled_hosts: Vec<Host> = hosts.into_iter().filter(|host| host.disabled_at.is_none()).collect();

        let restricted_hosts = enabled_hosts
            .iter()
            .filter(|host| host.strangers != StrangerPolicy::Deliver);
        let restricted_hosts = restricted_hosts.map(|host| (host.domain.clone(), host.strangers));
        self.stranger_policies.store(Arc::new(restricted_hosts.collect()));

        let services = enabled_hosts.iter().flat_map(
            |Host {
                 domain, room_services, ..
             }| {
                let entry = move |config: &RoomServiceConfig| {
                    (
                        format!("{}.{domain}", config.subdomain),
                        (domain.clone(), config.clone()),
                    )
                };
                room_services.iter().map(entry)
            },
        );
        self.room_services.store(Arc::new(services.collect()));

        let archived_hosts = enabled_hosts.iter().filter(|host| host.compliance.since.is_some());
        let archived_hosts = archived_hosts.map(|host| (host.domain.clone(), (host.id, host.compliance.clone())));
        self.compliance_hosts.store(Arc::new(archived_hosts.collect()));

        let ids = enabled_hosts.into_iter().map(|host| (host.domain, host.id));
        self.ids.store(Arc::new(ids.collect()));
    }

    /// Returns a host's policy for messages from strangers.
    pub fn stranger_policy(&self, domain: &str) -> StrangerPolicy {
        self.stranger_policies.load().get(domain).copied().unwrap_or_default()
    }

    /// Returns whether Openfire compatibility is enabled for `domain`, which is a host or one of its services.
    #[must_use]
    pub fn is_openfire_compatible(&self, domain: &str) -> bool {
        let compatible = self.openfire_compatible.load();
        if compatible.is_empty() {
            return false;
        }

        let host = if self.contains(domain) {
            Some(domain)
        } else {
            self.parent_host(domain)
        };
        compatible.iter().any(|listed| Some(listed.domain()) == host)
    }

    /// Returns the first enabled host in `compat.openfire_hosts`, which serves clients that name no known host.
    #[must_use]
    pub fn openfire_fallback(&self) -> Option<Jid> {
        let compatible = self.openfire_compatible.load();
        compatible.iter().find(|host| self.contains(host.domain())).cloned()
    }

    /// Replaces the list of hosts that have Openfire compatibility enabled.
    pub fn set_openfire_compatible(&self, hosts: Vec<Jid>) {
        self.openfire_compatible.store(Arc::new(hosts));
    }

    /// Returns the MUC services configured in addition to each host's main one, as a map from service domain to host
    /// and settings.
    #[must_use]
    pub fn room_services(&self) -> Arc<HashMap<String, (String, RoomServiceConfig)>> {
        self.room_services.load_full()
    }

    /// Returns the hosts that have a compliance archive enabled, keyed by domain.
    #[must_use]
    pub fn compliance_hosts(&self) -> Arc<HashMap<String, (HostId, ComplianceSettings)>> {
        self.compliance_hosts.load_full()
    }

    /// Returns the host's ID if its compliance archive is enabled.
    pub fn compliance_host_id(&self, domain: &str) -> Option<HostId> {
        self.compliance_hosts.load().get(domain).map(|(id, _)| *id)
    }

    /// Returns the host that a service at `domain` belongs to, which is the closest parent domain that is a host.
    #[must_use]
    pub fn parent_host<'a>(&self, domain: &'a str) -> Option<&'a str> {
        let mut parents = domain.match_indices('.').map(|(dot, _)| &domain[dot + 1..]);
        parents.find(|parent| self.contains(parent))
    }

    /// Returns the host ID for a normalized domain.
    #[must_use]
    pub fn id(&self, domain: &str) -> Option<HostId> {
        self.ids.load().get(domain).copied()
    }

    /// Returns whether a normalized domain is an enabled host.
    #[must_use]
    pub fn contains(&self, domain: &str) -> bool {
        self.ids.load().contains_key(domain)
    }

    /// Returns the domains of all enabled hosts, sorted.
    #[must_use]
    pub fn list(&self) -> Vec<String> {
        let mut list: Vec<_> = self.ids.load().keys().cloned().collect();
        list.sort();
        list
    }
}

impl Router {
    /// Replaces the host table, closing the sessions and evicting the accounts of removed hosts. A host that was
    /// deleted and re-added counts as removed, since it has a new ID and different accounts.
    pub fn replace_hosts(&self, hosts: impl IntoIterator<Item = Host>) {
        let before = self.hosts().ids.load_full();
        self.hosts().replace(hosts);
        let is_still_served = |domain: &str| {
            let id = self.hosts().id(domain);
            id.is_some() && id == before.get(domain).copied()
        };
        let sessions = self.directory().all().into_iter();
        for session in sessions.filter(|session| !is_still_served(session.jid.domain())) {
            session.close(host_gone());
        }
        self.accounts().retain_hosts(is_still_served);
    }
}

/// Returns the `host-gone` stream error (RFC 6120 §4.9.3.5).
pub(crate) fn host_gone() -> StreamError {
    StreamError::with_text(StreamCondition::HostGone, "this server no longer serves this host")
}
