//! The per-host PubSub service, which runs on its own subdomain.

use std::{collections::BTreeMap, sync::Arc};

use protocol::{
    Condition, Element, IqType, Jid, Kind, Stanza, StanzaError, ns,
    xep::{commands::Command, disco::Item, pubsub::NodeRequest},
};
use router::{Account, Context, Registration, RoutingState, Service, async_trait};
use storage::HostId;
use tokio::time::Instant;

use crate::{
    approval::{self, Approval},
    call::{Actor, RequestContext, storage_error},
    disco,
    engine::Engine,
    fan_out,
    node::Node,
    notification::Outcome,
    owner::{self, Owner},
    pending, requests, writer,
};

/// Bytes charged against the sender's rate limit for each subscriber notified.
const RECIPIENT_COST: usize = 64;
/// The sender is charged at least the total size of the notifications divided by this value. Otherwise a few requests
/// with large payloads could fan out into gigabytes.
const BYTES_COST_DIVISOR: usize = 16;

/// The PubSub service for one virtual host.
pub(crate) struct HostService {
    engine: Arc<Engine>,
    domain: Jid,
    host: String,
    host_id: HostId,
}

/// A stanza addressed to the service.
pub(crate) struct ServiceRequest<'a> {
    pub(crate) stanza: &'a Stanza,
    /// Whether the sender is a local anonymous client.
    pub(crate) is_guest: bool,
    /// Deadline for starting a write, if any.
    pub(crate) start_deadline: Option<Instant>,
}

/// Registered services and their hosts, keyed by service domain.
pub(crate) type Services = BTreeMap<String, (HostId, Registration)>;

/// Registers services for new hosts, and unregisters those that are disabled or whose host was deleted.
pub(crate) fn register(engine: &Arc<Engine>, cx: &Context, services: &mut Services) {
    let configured = HostService::all(engine, cx).map(|service| (service.domain.to_string(), service));
    let configured: BTreeMap<String, HostService> = configured.collect();
    // Compare IDs, because a host that was deleted and recreated needs a new service.
    services.retain(|key, (host, _)| configured.get(key).is_some_and(|service| service.host_id == *host));
    for (key, service) in configured {
        if services.contains_key(&key) {
            continue;
        }
        let id = service.host_id;
        match cx.register(&key, Arc::new(service)) {
            Ok(registration) => {
                services.insert(key, (id, registration));
            }
            Err(error) => tracing::warn!(target: "pubsub", %error, "failed to start PubSub service"),
        }
    }
}

#[async_trait]
impl Service for HostService {
    fn is_relay(&self) -> bool {
        true
    }

    async fn receive(&self, cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        let request = ServiceRequest {
            stanza: &flow.stanza,
            is_guest: flow.sender_session.is_some_and(|sender| sender.account.is_anonymous),
            start_deadline: None,
        };
        // In a cluster, one node executes all of a service's writes so that they have a single order.
        let forward_result = match request.is_write() {
            true => writer::forward(cx, cx.writer_node(self.domain.as_str()).await, &request).await,
            false => None,
        };
        let cost = match forward_result {
            Some(cost) => cost?,
            None => self.handle(cx, &request).await?,
        };
        if let Some(sender) = flow.sender_session {
            sender.add_cost(cost);
        }
        Ok(())
    }

    fn disco_item(&self, _domain: &str, host: &str) -> Option<Item> {
        (host == self.host).then(|| disco::service_item(&self.domain))
    }
}

impl ServiceRequest<'_> {
    /// Returns whether the request may modify nodes.
    fn is_write(&self) -> bool {
        match self.stanza.kind {
            Kind::Iq(kind) => kind == IqType::Set,
            Kind::Message(_) => approval::parse_response(self.stanza).is_some(),
            Kind::Presence(_) => false,
        }
    }
}

impl HostService {
    /// Returns a service for each host.
    fn all(engine: &Arc<Engine>, cx: &Context) -> impl Iterator<Item = Self> {
        let hosts = cx.hosts().list().into_iter();
        hosts.filter_map(move |host| {
            Some(Self {
                engine: engine.clone(),
                domain: engine.service_domain(&host)?,
                host_id: cx.hosts().id(&host)?,
                host,
            })
        })
    }

    /// Returns the service at `domain`, if any.
    pub(crate) fn find(engine: &Arc<Engine>, cx: &Context, domain: &Jid) -> Option<Self> {
        Self::all(engine, cx).find(|service| service.domain == *domain)
    }

    /// Handles a stanza locally. Returns the cost to charge against the sender's rate limit.
    pub(crate) async fn handle(&self, cx: &Context, request: &ServiceRequest<'_>) -> Result<usize, StanzaError> {
        let cx = &cx.on_behalf_of(request.stanza.from.as_ref().ok_or(Condition::BadRequest)?);
        match request.stanza.kind {
            Kind::Iq(IqType::Get | IqType::Set) => self.handle_iq(cx, request).await,
            Kind::Message(_) => match approval::parse_response(request.stanza) {
                Some(approval) => self.approve(cx, request, &approval).await.map(|()| 0),
                None => Ok(0),
            },
            Kind::Iq(_) | Kind::Presence(_) => Ok(0),
        }
    }

    async fn handle_iq(&self, cx: &Context, request: &ServiceRequest<'_>) -> Result<usize, StanzaError> {
        let stanza = request.stanza;
        let payload = stanza.children.first().ok_or(Condition::BadRequest)?.to_element();
        if stanza.to.as_ref() != Some(&self.domain) {
            return Err(Condition::ItemNotFound.into());
        }

        let is_set = stanza.kind == Kind::Iq(IqType::Set);
        let owner = Owner::service(self.domain.clone(), &self.host, self.host_id);
        let response = match (payload.name.as_str(), payload.ns.as_str(), is_set) {
            ("pubsub", ns::PUBSUB | ns::PUBSUB_OWNER, _) => {
                let parsed = NodeRequest::parse(&payload, is_set)?;
                if self.is_push_notification(stanza, &parsed) {
                    return Err(Condition::Forbidden.into());
                }
                return self.handle_node_request(cx, request, &owner, parsed, is_set).await;
            }
            ("query", ns::DISCO_INFO | ns::DISCO_ITEMS, false) => {
                let ctx = self.request_context(cx, request, &owner, payload.get("node")).await?;
                self.discover(&ctx, &payload).await?
            }
            ("command", ns::COMMANDS, true) => {
                let ctx = self.request_context(cx, request, &owner, None).await?;
                let (response, approval_requests) = pending::run(&ctx, &Command::parse(&payload)?).await?;
                respond(cx, stanza, Some(&response)).await;
                for message in approval_requests {
                    cx.send(message).await;
                }
                return Ok(0);
            }
            ("ping", ns::PING, false) => {
                respond(cx, stanza, None).await;
                return Ok(0);
            }
            _ => return Err(Condition::ServiceUnavailable.into()),
        };
        respond(cx, stanza, Some(&response)).await;
        Ok(0)
    }

    /// Returns whether the request is a push notification (XEP-0357) that this server generated.
    ///
    /// Push notifications come from the host JID, just like administrative requests, and would therefore bypass access
    /// checks. They must be rejected, because a user can name any node as the target when enabling push.
    fn is_push_notification(&self, stanza: &Stanza, request: &NodeRequest) -> bool {
        let is_from_host = stanza.from.as_ref().is_some_and(|from| from.as_str() == self.host);
        is_from_host && matches!(request, NodeRequest::Publish { .. })
    }

    /// Executes a PubSub request, sending the response before any notifications.
    async fn handle_node_request(
        &self,
        cx: &Context,
        request: &ServiceRequest<'_>,
        owner: &Owner,
        parsed: NodeRequest,
        is_set: bool,
    ) -> Result<usize, StanzaError> {
        let ctx = self.request_context(cx, request, owner, parsed.node()).await?;
        let _lock = match is_set {
            true => Some(self.engine.lock_with_deadline(owner, request.start_deadline).await?),
            false => None,
        };
        let Outcome {
            response,
            notifications,
            messages,
            owner_notices,
        } = requests::handle(&ctx, parsed).await?;

        respond(cx, request.stanza, response.as_ref()).await;
        let fan_out = self.engine.send_notifications(&ctx, &notifications).await;
        if let Some(owner_notices) = owner_notices {
            owner_notices.send(&ctx).await;
        }
        for message in messages {
            fan_out::send(cx, &ctx.actor.jid, message).await;
        }
        let cost = fan_out.recipients * RECIPIENT_COST;
        Ok(cost.max(fan_out.bytes / BYTES_COST_DIVISOR))
    }

    /// Applies an owner's decision on a pending subscription (XEP-0060 §8.6).
    async fn approve(
        &self,
        cx: &Context,
        request: &ServiceRequest<'_>,
        approval: &Approval,
    ) -> Result<(), StanzaError> {
        let owner = Owner::service(self.domain.clone(), &self.host, self.host_id);
        let parsed = NodeRequest::parse(&approval.to_request(), true)?;
        let ctx = self.request_context(cx, request, &owner, parsed.node()).await?;
        let _lock = self.engine.lock_with_deadline(&owner, request.start_deadline).await?;
        for message in requests::handle(&ctx, parsed).await?.messages {
            fan_out::send(cx, &ctx.actor.jid, message).await;
        }
        Ok(())
    }

    async fn discover(&self, ctx: &RequestContext<'_>, payload: &Element) -> Result<Element, StanzaError> {
        match (payload.get("node"), payload.ns == ns::DISCO_INFO) {
            (Some(node), _) if node == ns::COMMANDS || node == pending::NODE => Ok(pending::discover(ctx, payload)),
            (Some(node), _) => disco::query_node(ctx, node, payload).await,
            (None, true) => Ok(disco::service_info().to_element()),
            (None, false) => disco::node_list(ctx, payload).await,
        }
    }

    /// Builds the context for a request that targets `node`.
    async fn request_context<'a>(
        &self,
        cx: &'a Context,
        request: &ServiceRequest<'_>,
        owner: &'a Owner,
        node: Option<&str>,
    ) -> Result<RequestContext<'a>, StanzaError> {
        let from = request.stanza.from.clone().ok_or(Condition::BadRequest)?;
        let is_guest = request.is_guest;
        let actor = Actor {
            is_local_account: !is_guest && from.local().is_some() && cx.hosts().contains(from.domain()),
            is_guest,
            // Administrative requests come from the host JID.
            is_owner: from.as_str() == self.host,
            jid: from,
        };
        let creator = self.find_creator(cx, owner, node).await?;
        self.engine.request_context(cx, owner, actor, creator).await
    }

    /// Looks up the account that created a node, if the node's access model depends on that account's roster.
    async fn find_creator(
        &self,
        cx: &Context,
        owner: &Owner,
        node: Option<&str>,
    ) -> Result<Option<Arc<Account>>, StanzaError> {
        let Some(name) = node else { return Ok(None) };
        let to_stanza_error = |error| storage_error(cx, &error);
        let found = cx
            .storage()
            .pubsub()
            .node(&owner.stored.jid, name, "")
            .await
            .map_err(to_stanza_error)?;
        let Some((node, relation)) = found else { return Ok(None) };
        let node = Node::from_stored("", node, &relation);
        owner::find_creator(cx, &node).await.map_err(to_stanza_error)
    }
}

async fn respond(cx: &Context, request: &Stanza, payload: Option<&Element>) {
    cx.send(request.result(payload)).await;
}
