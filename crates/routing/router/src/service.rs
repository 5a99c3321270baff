//! Services, each of which handles all stanzas for a domain, and the registry that dispatches to them.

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

use crate::{
    Context, Hosts, PipelinePoint, PresenceLedger, Router, RoutingState, expects_response, iq,
    multicast::expand_multicast, presence,
};

/// A permit to send one large response. The next response waits until it is dropped.
pub type ResponsePermit = Box<dyn Send + Sync>;

/// Handles the stanzas addressed to one or more domains.
///
/// A service registered with [`Services::connect`] can also communicate with its counterparts on peers. It declares its
/// message types with [`base::rpc::message!`] and [`base::rpc::requests!`].
#[async_trait]
pub trait Service: Send + Sync + 'static {
    /// Handles a stanza addressed to one of this service's domains. Any error is returned to the sender.
    async fn receive(&self, cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError>;

    /// Returns the service's entry in a host's disco#items, or `None` if it is not listed there.
    fn disco_item(&self, _domain: &str, _host: &str) -> Option<Item> {
        None
    }

    /// Waits until the outgoing queue between the two domains has drained enough to fit a large response. Returns
    /// `None` if nothing is queued.
    async fn reserve_response(&self, _from: &Jid, _to: &Jid) -> Option<ResponsePermit> {
        None
    }

    /// Waits until all stanzas already queued between the two domains have been sent, which can take up to
    /// [`Router::retry_time`]. Returns `false` if sending failed.
    async fn wait_until_sent(&self, _from: &Jid, _to: &Jid) -> bool {
        true
    }

    /// Called when an occupant at one of this service's domains rejoins a room.
    ///
    /// If the room removed the occupant while the domain was unreachable, the presence announcing that removal may
    /// still be queued on this node. The service must drop it, or the client would think that it had been removed
    /// again.
    fn withdraw_removal(&self, _room: &Jid, _occupant: &Jid) {}

    /// Returns whether the service relays content written by others, as rooms do. Accounts do not implicitly
    /// [trust](crate::Trust) relays.
    fn is_relay(&self) -> bool {
        false
    }

    /// Returns the real JIDs of the users to whom a relay would forward this stanza individually, such as the occupant
    /// that a private message is addressed to. These JIDs are passed to policy hooks, and must not be revealed to the
    /// sender. Any error is returned to the sender.
    async fn final_recipients(&self, _cx: &Context, _stanza: &Stanza) -> Result<Vec<Jid>, StanzaError> {
        Ok(Vec::new())
    }

    /// Returns whether the service yields its domain when another service, such as a component, registers it.
    fn is_fallback(&self) -> bool {
        false
    }

    /// Returns whether remote servers connect to the service, so that certificates should cover its domain.
    fn needs_certificate(&self) -> bool {
        true
    }

    /// Returns whether this domain is the host's main MUC service.
    fn is_main_room_service(&self, _domain: &str, _host: &str) -> bool {
        false
    }

    /// Returns the unique name that identifies the service to its counterparts on peers.
    fn name(&self) -> &'static str {
        ""
    }

    /// Handles a message that the same service on a peer sent with [`Context::send_to_service`]. Messages from one peer
    /// arrive in order and at most once. The next one waits until this returns, so slow work must be spawned.
    async fn on_peer_message(&self, _cx: &Context, _node: u64, _message: Bytes) {}

    /// Registers the RPC handlers that peers call. Called by [`Services::connect`].
    fn register_rpc(&self, _handlers: &base::rpc::Handlers) {}

    /// Called with this service's messages that never reached a peer, in order. If the peer is gone, this precedes
    /// [`Service::nodes_changed`].
    async fn messages_undelivered(&self, _cx: &Context, _node: u64, _messages: Vec<Bytes>) {}

    /// Called when peers die or leave, and when this node joins or leaves a cluster. [`Context::node`] and
    /// [`Context::nodes`] already reflect the change, and the sessions on lost nodes have been removed.
    async fn nodes_changed(&self, _cx: &Context) {}
}

/// The built-in service for every host, which routes stanzas to local accounts.
struct HostService;

#[async_trait]
impl Service for HostService {
    async fn receive(&self, cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        // A local client's multicast stanza was already expanded by an earlier stage.
        if flow.sender_session.is_none() && !expand_multicast(&cx.router, flow).resolve().await? {
            return Ok(());
        }
        match flow.stanza.kind {
            Kind::Message(_) => cx.router.delivery.deliver_message(&cx.router, flow).await,
            Kind::Presence(_) => presence::route_inbound(&cx.router, flow).await,
            Kind::Iq(_) => iq::route(&cx.router, flow).await,
        }
    }
}

/// The registry of services, keyed by domain.
pub struct Services {
    hosts: Arc<Hosts>,
    host_service: Arc<dyn Service>,
    registry: Arc<Registry>,
    /// The service that handles stanzas for remote domains.
    remote: OnceLock<Arc<dyn Service>>,
    /// The services that communicate with peers. The list is short and append-only.
    connected: RwLock<Vec<Arc<dyn Service>>>,
    rpc: base::rpc::Handlers,
    presence_ledger: Arc<PresenceLedger>,
}

/// The services on non-host domains, which can be registered and unregistered at runtime.
#[derive(Default)]
struct Registry {
    by_domain: ArcSwap<BTreeMap<String, Arc<dyn Service>>>,
    write_lock: Mutex<()>,
}

/// A service's claim on a domain, released on drop.
#[must_use = "the domain is released when this is dropped"]
pub struct Registration {
    registry: Weak<Registry>,
    domain: String,
    service: Weak<dyn Service>,
}

/// The error returned when a domain already belongs to a host or another service.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("domain {0} is already in use")]
pub struct DomainTaken(pub String);

impl Services {
    pub(crate) fn new(hosts: Arc<Hosts>) -> Self {
        let presence_ledger = Arc::new(PresenceLedger::default());
        let ledger_service: Arc<dyn Service> = presence_ledger.clone();
        Self {
            hosts,
            host_service: Arc::new(HostService),
            registry: Arc::default(),
            remote: OnceLock::new(),
            connected: RwLock::new(vec![ledger_service]),
            rpc: base::rpc::Handlers::default(),
            presence_ledger,
        }
    }

    /// Routes `domain` to a service on this node until the returned registration is dropped.
    ///
    /// # Errors
    /// Fails if the domain is a host, or is registered to a service that is not a [fallback](Service::is_fallback).
    pub fn register(&self, domain: &str, service: Arc<dyn Service>) -> Result<Registration, DomainTaken> {
        let taken = || DomainTaken(domain.to_owned());
        if self.hosts.contains(domain) {
            return Err(taken());
        }
        let registered = Arc::downgrade(&service);
        self.registry.change(|services| {
            if services.get(domain).is_some_and(|other| !other.is_fallback()) {
                return Err(taken());
            }
            services.insert(domain.to_owned(), service);
            Ok(())
        })?;
        Ok(Registration {
            registry: Arc::downgrade(&self.registry),
            domain: domain.to_owned(),
            service: registered,
        })
    }

    /// Sets the service for remote domains. Only the first call has any effect.
    pub fn set_remote(&self, service: Arc<dyn Service>) {
        let _ = self.remote.set(service);
    }

    /// Connects a service to its counterparts on peers, which are matched by [`Service::name`]. The service does not
    /// need a domain.
    ///
    /// # Panics
    /// Panics if another connected service has the same name.
    pub fn connect(&self, service: Arc<dyn Service>) {
        let mut connected = self.connected.write();
        let is_taken = connected.iter().any(|other| other.name() == service.name());
        assert!(!is_taken, "duplicate service name: {}", service.name());
        service.register_rpc(&self.rpc);
        connected.push(service);
    }

    /// Returns the RPC handlers of the router and its services, to which the cluster dispatches requests.
    #[must_use]
    pub fn rpc(&self) -> &base::rpc::Handlers {
        &self.rpc
    }

    /// Returns the built-in service that tracks who is owed unavailable presence.
    #[must_use]
    pub fn presence_ledger(&self) -> &PresenceLedger {
        &self.presence_ledger
    }

    /// Returns the services that communicate with peers.
    pub(crate) fn connected(&self) -> Vec<Arc<dyn Service>> {
        self.connected.read().clone()
    }

    /// Returns the services on non-host domains, sorted by domain.
    #[must_use]
    pub fn list(&self) -> Vec<(String, Arc<dyn Service>)> {
        let services = self.registry.by_domain.load();
        services
            .iter()
            .map(|(domain, service)| (domain.clone(), service.clone()))
            .collect()
    }

    /// Returns whether `domain` is a host or belongs to a local service.
    #[must_use]
    pub fn is_local(&self, domain: &str) -> bool {
        self.hosts.contains(domain) || self.registry.by_domain.load().contains_key(domain)
    }

    /// Returns whether `domain` belongs to a [relay](Service::is_relay).
    pub(crate) fn is_relay(&self, domain: &str) -> bool {
        let services = self.registry.by_domain.load();
        services.get(domain).is_some_and(|service| service.is_relay())
    }

    /// Returns the service for `domain`, falling back to the one for remote domains.
    pub(crate) fn find(&self, domain: &str) -> Option<Arc<dyn Service>> {
        if self.hosts.contains(domain) {
            return Some(self.host_service.clone());
        }
        let services = self.registry.by_domain.load();
        services.get(domain).or_else(|| self.remote.get()).cloned()
    }
}

impl Registry {
    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<String, Arc<dyn Service>>) -> T) -> T {
        let _guard = self.write_lock.lock();
        let mut services = BTreeMap::clone(&self.by_domain.load());
        let result = change(&mut services);
        self.by_domain.store(Arc::new(services));
        result
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(registry) = self.registry.upgrade() {
            registry.change(|services| {
                // A fallback may have lost its domain to another service.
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
    /// Passes a stanza to the service for the recipient's domain. One without a `to` attribute is addressed to the
    /// sender's own account (RFC 6120 §10.3).
    pub async fn dispatch(self: &Arc<Self>, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        if !self.run_stages(PipelinePoint::Dispatch, flow).await? {
            return Ok(());
        }
        let service = match (&flow.stanza.to, flow.sender_session) {
            (Some(to), _) => self.services().find(to.domain()),
            (None, Some(_)) => Some(self.services().host_service.clone()),
            (None, None) => return Ok(()),
        };
        match service {
            Some(service) => {
                let outcome = service.receive(&self.context(), flow).await;
                outcome.map_err(|error| match &flow.stanza.to {
                    // XEP-0410 §3.2: `by` distinguishes a room's own errors from those that it relays.
                    Some(to) if service.is_relay() => error.generated_by(to.to_bare()),
                    _ => error,
                })
            }
            None if !expects_response(&flow.stanza) => Ok(()),
            None => Err(StanzaError::with_text(
                Condition::RemoteServerNotFound,
                "federation is disabled on this server",
            )),
        }
    }
}
