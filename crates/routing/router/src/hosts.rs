//! The domains whose accounts are on this server.

use std::{collections::HashMap, sync::Arc};

use arc_swap::ArcSwap;
use protocol::{StreamCondition, StreamError};
use storage::{Compliance, Host, HostId, RoomServiceConfig, StrangerPolicy};

use crate::Router;

/// Normalised domains with their ids. A change replaces the whole table.
#[derive(Debug, Default)]
pub struct Hosts {
    ids: ArcSwap<HashMap<String, HostId>>,
    /// Only the hosts that do not deliver all messages of strangers. Usually it is empty, and a lookup costs no hash.
    strangers: ArcSwap<HashMap<String, StrangerPolicy>>,
    /// The further services for chat rooms, by their domains.
    room_services: ArcSwap<HashMap<String, (String, RoomServiceConfig)>>,
    /// Only the hosts whose compliance archives are on.
    recorded: ArcSwap<HashMap<String, (HostId, Compliance)>>,
}

impl Hosts {
    /// Creates the table of the enabled hosts.
    pub fn new(hosts: impl IntoIterator<Item = Host>) -> Self {
        let this = Self::default();
        this.replace(hosts);
        this
    }

    /// Replaces the table. Disabled hosts are left out.
    fn replace(&self, hosts: impl IntoIterator<Item = Host>) {
        let served: Vec<Host> = hosts.into_iter().filter(|host| host.disabled_at.is_none()).collect();
        let strict = served.iter().filter(|host| host.strangers != StrangerPolicy::Deliver);
        let strict = strict.map(|host| (host.domain.clone(), host.strangers));
        self.strangers.store(Arc::new(strict.collect()));
        let services = served.iter().flat_map(
            |Host {
                 domain, room_services, ..
             }| {
                let entry =
                    move |it: &RoomServiceConfig| (format!("{}.{domain}", it.subdomain), (domain.clone(), it.clone()));
                room_services.iter().map(entry)
            },
        );
        self.room_services.store(Arc::new(services.collect()));
        let recorded = served.iter().filter(|host| host.compliance.since.is_some());
        let recorded = recorded.map(|host| (host.domain.clone(), (host.id, host.compliance.clone())));
        self.recorded.store(Arc::new(recorded.collect()));
        let ids = served.into_iter().map(|host| (host.domain, host.id));
        self.ids.store(Arc::new(ids.collect()));
    }

    /// Policy of a host for the messages of strangers.
    pub fn strangers(&self, domain: &str) -> StrangerPolicy {
        self.strangers.load().get(domain).copied().unwrap_or_default()
    }

    /// The services for chat rooms that hosts have besides their main ones: host and settings, by the domain of the service.
    #[must_use]
    pub fn room_services(&self) -> Arc<HashMap<String, (String, RoomServiceConfig)>> {
        self.room_services.load_full()
    }

    /// The hosts whose compliance archives are on, by their domains.
    #[must_use]
    pub fn recorded(&self) -> Arc<HashMap<String, (HostId, Compliance)>> {
        self.recorded.load_full()
    }

    /// Id of a host, if its compliance archive is on.
    pub fn recording(&self, domain: &str) -> Option<HostId> {
        self.recorded.load().get(domain).map(|(id, _)| *id)
    }

    /// The host that a service at this domain belongs to: the nearest one above it.
    #[must_use]
    pub fn above<'a>(&self, domain: &'a str) -> Option<&'a str> {
        let mut parents = domain.match_indices('.').map(|(dot, _)| &domain[dot + 1..]);
        parents.find(|parent| self.contains(parent))
    }

    /// Id of a local domain.
    #[must_use]
    pub fn id(&self, domain: &str) -> Option<HostId> {
        self.ids.load().get(domain).copied()
    }

    /// Whether a normalised domain is local.
    #[must_use]
    pub fn contains(&self, domain: &str) -> bool {
        self.ids.load().contains_key(domain)
    }

    /// All domains, sorted.
    #[must_use]
    pub fn list(&self) -> Vec<String> {
        let mut list: Vec<_> = self.ids.load().keys().cloned().collect();
        list.sort();
        list
    }
}

impl Router {
    /// Replaces the hosts. Closes the sessions of removed hosts, and removes their accounts from memory. A host that
    /// was deleted and added again has another id, and other accounts.
    pub fn replace_hosts(&self, hosts: impl IntoIterator<Item = Host>) {
        let before = self.hosts().ids.load_full();
        self.hosts().replace(hosts);
        let is_kept = |domain: &str| {
            let id = self.hosts().id(domain);
            id.is_some() && id == before.get(domain).copied()
        };
        let sessions = self.directory().all().into_iter();
        for session in sessions.filter(|session| !is_kept(session.jid.domain())) {
            session.close(host_gone());
        }
        self.accounts().retain_hosts(is_kept);
    }
}

/// RFC 6120 §4.9.3.5: the host is no longer served.
pub(crate) fn host_gone() -> StreamError {
    StreamError::with_text(StreamCondition::HostGone, "this server no longer serves this host")
}
