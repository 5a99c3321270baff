//! Services: receivers of the stanzas for a domain.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, OnceLock, Weak},
};

use arc_swap::ArcSwap;
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use protocol::{Condition, Jid, Kind, Stanza, StanzaError, xep::disco::Item};

use crate::{Context, Flow, Hosts, Point, Router, expects_answer, iq, multicast::expand_multicast, presence};

/// Permit to send a long answer. The next one waits until this is dropped.
pub type AnswerPermit = Box<dyn Send + Sync>;

/// Receives the stanzas for one or more domains.
///
/// A service that has passed [`Services::connect`] can also talk to the same service on the other nodes of a cluster.
/// It declares what it sends with [`base::rpc::message!`] and [`base::rpc::requests!`].
#[async_trait]
pub trait Service: Send + Sync + 'static {
    /// Handles a stanza whose recipient has a domain of this service. An error is returned to the sender.
    async fn receive(&self, cx: &Context, flow: &mut Flow<'_>) -> Result<(), StanzaError>;

    /// Entry of the service in the disco#items of a host; `None` if the service is not listed there.
    fn disco_item(&self, _domain: &str, _host: &str) -> Option<Item> {
        None
    }

    /// Waits until most of what was sent from one domain to the other before has left this server, so that there is room
    /// for a long answer. `None` if nothing waits.
    async fn reserve_answer(&self, _from: &Jid, _to: &Jid) -> Option<AnswerPermit> {
        None
    }

    /// Waits until everything that was sent from one domain to the other before has left this server. Returns false if
    /// it could not be sent. This may take as long as [`Router::retry_time`].
    async fn wait_until_sent(&self, _from: &Jid, _to: &Jid) -> bool {
        true
    }

    /// An occupant at a domain of this service enters a room again. The presence about an earlier removal may still wait
    /// on this node because of an outage. It must not arrive any more: the client would take it for a new removal.
    fn withdraw_removal(&self, _room: &Jid, _occupant: &Jid) {}

    /// Whether the service sends accounts what others have written, as chat rooms do. Accounts then do not
    /// [trust](crate::Trust) it.
    fn is_relay(&self) -> bool {
        false
    }

    /// The users to whom a relay would pass this stanza individually, such as the holder of a nickname. Hooks decide on
    /// these JIDs, which must not be revealed to the sender. An error is returned to the sender.
    async fn final_recipients(&self, _cx: &Context, _stanza: &Stanza) -> Result<Vec<Jid>, StanzaError> {
        Ok(Vec::new())
    }

    /// Whether the service has its domain only as long as no other one asks for it, such as a component.
    fn is_fallback(&self) -> bool {
        false
    }

    /// Whether other servers connect to the service, so that certificates should have its domain.
    fn needs_certificate(&self) -> bool {
        true
    }

    /// Whether the main service for the chat rooms of a host is at this domain.
    fn has_rooms_of(&self, _domain: &str, _host: &str) -> bool {
        false
    }

    /// Name of the service among all services that talk to other nodes.
    fn name(&self) -> &'static str {
        ""
    }

    /// Handles a message of the same service on another node: [`Context::send_to_service`]. Messages of one node arrive
    /// in order and at most once. The next one waits until this returns, so work that takes long needs a task.
    async fn node_message(&self, _cx: &Context, _node: u64, _message: Bytes) {}

    /// Registers the handlers for requests of other nodes. Called by [`Services::connect`].
    fn register_rpc(&self, _handlers: &base::rpc::Handlers) {}

    /// Handles messages of this service that a node did not get, in their order. If the node is gone, this comes
    /// before [`Service::nodes_changed`].
    async fn messages_undelivered(&self, _cx: &Context, _node: u64, _messages: Vec<Bytes>) {}

    /// Other nodes have died or left, or this node has joined or left a cluster. [`Context::node`] and
    /// [`Context::nodes`] are up to date. The sessions of lost nodes are no longer known.
    async fn nodes_changed(&self, _cx: &Context) {}
}

/// The accounts of this server: the service of every host.
struct Accounts;

#[async_trait]
impl Service for Accounts {
    async fn receive(&self, cx: &Context, flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        // Copies of a client's stanza were made before.
        if flow.sender.is_none() && !expand_multicast(&cx.router, flow).resolve().await? {
            return Ok(());
        }
        match flow.stanza.kind {
            Kind::Message(_) => cx.router.delivery.deliver_message(&cx.router, flow).await,
            Kind::Presence(_) => presence::received(&cx.router, flow).await,
            Kind::Iq(_) => iq::route(&cx.router, flow).await,
        }
    }
}

/// Services by domain.
pub struct Services {
    hosts: Arc<Hosts>,
    accounts: Arc<dyn Service>,
    others: Arc<Others>,
    /// Receives the stanzas for domains of other servers.
    remote: OnceLock<Arc<dyn Service>>,
    /// Services that talk to other nodes. There are few, and they stay.
    connected: RwLock<Vec<Arc<dyn Service>>>,
    rpc: base::rpc::Handlers,
}

/// Services that are not accounts. They come and go while the server runs.
#[derive(Default)]
struct Others {
    by_domain: ArcSwap<BTreeMap<String, Arc<dyn Service>>>,
    changing: Mutex<()>,
}

/// A domain that a service holds until this is dropped.
#[must_use = "the domain is released when this is dropped"]
pub struct Registration {
    others: Weak<Others>,
    domain: String,
    service: Weak<dyn Service>,
}

/// The domain belongs to a host or to another service.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the domain {0} is in use")]
pub struct DomainTaken(pub String);

impl Services {
    pub(crate) fn new(hosts: Arc<Hosts>) -> Self {
        Self {
            hosts,
            accounts: Arc::new(Accounts),
            others: Arc::default(),
            remote: OnceLock::new(),
            connected: RwLock::default(),
            rpc: base::rpc::Handlers::default(),
        }
    }

    /// Gives a domain to a service of this node.
    ///
    /// # Errors
    /// If the domain is a host, or another service has it that is no [fallback](Service::is_fallback).
    pub fn register(&self, domain: &str, service: Arc<dyn Service>) -> Result<Registration, DomainTaken> {
        let taken = || DomainTaken(domain.to_owned());
        if self.hosts.contains(domain) {
            return Err(taken());
        }
        let registered = Arc::downgrade(&service);
        self.others.change(|services| {
            if services.get(domain).is_some_and(|other| !other.is_fallback()) {
                return Err(taken());
            }
            services.insert(domain.to_owned(), service);
            Ok(())
        })?;
        Ok(Registration {
            others: Arc::downgrade(&self.others),
            domain: domain.to_owned(),
            service: registered,
        })
    }

    /// Sets the service for domains of other servers. The first one stays.
    pub fn set_remote(&self, service: Arc<dyn Service>) {
        let _ = self.remote.set(service);
    }

    /// Connects a service with the same service on other nodes, which has the same [`Service::name`]. It needs no
    /// domain.
    ///
    /// # Panics
    /// If another service has the name.
    pub fn connect(&self, service: Arc<dyn Service>) {
        let mut connected = self.connected.write();
        let is_taken = connected.iter().any(|other| other.name() == service.name());
        assert!(!is_taken, "two services have the name {}", service.name());
        service.register_rpc(&self.rpc);
        connected.push(service);
    }

    /// The handlers of the router and its services. The cluster dispatches to them.
    #[must_use]
    pub fn rpc(&self) -> &base::rpc::Handlers {
        &self.rpc
    }

    /// All services that talk to other nodes.
    pub(crate) fn connected(&self) -> Vec<Arc<dyn Service>> {
        self.connected.read().clone()
    }

    /// Services that are not accounts, with their domains, sorted.
    #[must_use]
    pub fn list(&self) -> Vec<(String, Arc<dyn Service>)> {
        let services = self.others.by_domain.load();
        services
            .iter()
            .map(|(domain, service)| (domain.clone(), service.clone()))
            .collect()
    }

    /// Whether the domain is served here, by accounts or by another service.
    #[must_use]
    pub fn is_local(&self, domain: &str) -> bool {
        self.hosts.contains(domain) || self.others.by_domain.load().contains_key(domain)
    }

    /// Whether the domain belongs to a [relay](Service::is_relay).
    pub(crate) fn is_relay(&self, domain: &str) -> bool {
        let others = self.others.by_domain.load();
        others.get(domain).is_some_and(|service| service.is_relay())
    }

    /// The service of the domain.
    pub(crate) fn find(&self, domain: &str) -> Option<Arc<dyn Service>> {
        if self.hosts.contains(domain) {
            return Some(self.accounts.clone());
        }
        let others = self.others.by_domain.load();
        others.get(domain).or_else(|| self.remote.get()).cloned()
    }
}

impl Others {
    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<String, Arc<dyn Service>>) -> T) -> T {
        let _one_at_a_time = self.changing.lock();
        let mut services = BTreeMap::clone(&self.by_domain.load());
        let result = change(&mut services);
        self.by_domain.store(Arc::new(services));
        result
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(others) = self.others.upgrade() {
            others.change(|services| {
                // A fallback may have lost its domain.
                let is_ours = |service| Weak::ptr_eq(&Arc::downgrade(service), &self.service);
                let has_domain = services.get(&self.domain).is_some_and(is_ours);
                has_domain.then(|| services.remove(&self.domain))
            });
        }
    }
}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registration").field("domain", &self.domain).finish()
    }
}

impl Router {
    /// Hands a stanza to the service of its recipient's domain. Without a recipient it is for the sender's own account
    /// (RFC 6120 §10.3).
    pub async fn dispatch(self: &Arc<Self>, flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        if !self.run_stages(Point::Dispatch, flow).await? {
            return Ok(());
        }
        let service = match (&flow.stanza.to, flow.sender) {
            (Some(to), _) => self.services().find(to.domain()),
            (None, Some(_)) => Some(self.services().accounts.clone()),
            (None, None) => return Ok(()),
        };
        match service {
            Some(service) => service.receive(&self.context(), flow).await,
            None if !expects_answer(&flow.stanza) => Ok(()),
            None => Err(StanzaError::with_text(
                Condition::RemoteServerNotFound,
                "this server does not talk to other servers",
            )),
        }
    }
}
