//! Messaging and RPC between instances of a service on different nodes.

use std::{collections::HashMap, sync::Arc, time::Duration};

use base::rpc::{Message, Request, RpcError};
use bytes::Bytes;

use super::{
    Inbound,
    frame::{self, Frame},
};
use crate::{BoxFuture, Context, Forwarder, Peers, Router, Service};

/// Maximum size in bytes of a message, request or response, chosen so that every link accepts it.
pub const MAX_SERVICE_MESSAGE: usize = 1000 * 1024;

/// RPC for features and services.
impl Context {
    /// Like [`Self::send_to_service`], but also returns `false` unless this node still has the ID `incarnation`.
    ///
    /// Use it for a message that must not overtake those that were lost with a previous incarnation. Checking
    /// [`Self::node`] first is not enough, because another thread can complete a rejoin in between.
    #[must_use]
    pub fn send_to_service_as<M: Message>(&self, incarnation: u64, node: u64, message: &M) -> bool {
        let peers = self.router.cluster_state().peers();
        peers.me() == incarnation && send_message(&*peers, node, message)
    }

    /// Sends a request to a peer and returns its response.
    pub fn call<R: Request>(
        &self,
        node: u64,
        request: &R,
        timeout: Duration,
    ) -> BoxFuture<Result<R::Response, RpcError>> {
        let pending = self.router.cluster_state().peers().call(vec![node], request, timeout);
        Box::pin(async move {
            pending
                .await
                .pop()
                .map_or(Err(RpcError::Gone), |(_, response)| response)
        })
    }

    /// Sends a request to all peers. Returns one response per peer, or `None` where the call failed.
    pub fn call_peers<R: Request>(&self, request: &R, timeout: Duration) -> BoxFuture<Vec<Option<R::Response>>> {
        self.router.forwarder.call_peers(request, timeout)
    }

    /// Sends a request to all peers. Returns their responses, and the IDs of the peers that gave none.
    pub fn gather<R: Request>(&self, request: &R, timeout: Duration) -> BoxFuture<(Vec<R::Response>, Vec<u64>)> {
        self.router.forwarder.gather(request, timeout)
    }

    /// Registers the handler for a request type. The handler receives a context and the calling node's ID.
    ///
    /// # Panics
    /// Panics if the request type already has a handler.
    pub fn register_rpc<R, F>(&self, handle: impl Fn(Self, u64, R) -> F + Send + Sync + 'static)
    where
        R: Request,
        F: Future<Output = R::Response> + Send + 'static,
    {
        let handlers = self.router.services().rpc();
        handlers.register_weak(&self.router, move |router, from, request: R| {
            handle(router.context(), from, request)
        });
    }
}

impl Inbound {
    pub(super) async fn on_service_message(&self, router: &Arc<Router>, node: u64, service: &str, message: Bytes) {
        if let Some(service) = self.connected_service(service) {
            service.on_peer_message(&router.context(), node, message).await;
        }
    }

    /// Hands messages that did not reach `node` back to the services that sent them.
    pub(super) async fn return_service_messages(
        &self,
        router: &Arc<Router>,
        node: u64,
        messages: HashMap<&str, Vec<Bytes>>,
    ) {
        for (service, messages) in messages {
            if let Some(service) = self.connected_service(service) {
                service.messages_undelivered(&router.context(), node, messages).await;
            }
        }
    }

    /// Notifies all connected services of a membership change.
    pub(super) async fn notify_services(&self, router: &Arc<Router>) {
        let cx = router.context();
        for service in self.services.connected() {
            service.nodes_changed(&cx).await;
        }
    }

    fn connected_service(&self, name: &str) -> Option<Arc<dyn Service>> {
        let connected = self.services.connected();
        connected.into_iter().find(|service| service.name() == name)
    }
}

impl Forwarder {
    /// Sends a message to [`Service::on_peer_message`] of the same service on a peer.
    ///
    /// Returns `false` if the peer is dead or too far behind, or the message is too large. If delivery fails later, the
    /// message is returned through [`Service::messages_undelivered`].
    #[must_use]
    pub fn send_to_service<M: Message>(&self, node: u64, message: &M) -> bool {
        send_message(&*self.cluster_state.peers(), node, message)
    }

    /// Sends a request to all peers. Returns one response per peer, or `None` where the call failed.
    pub fn call_peers<R: Request>(&self, request: &R, timeout: Duration) -> BoxFuture<Vec<Option<R::Response>>> {
        let peers = self.cluster_state.peers();
        let pending = peers.call(peers.nodes(), request, timeout);
        Box::pin(async move {
            let responses = pending.await.into_iter();
            responses.map(|(_, response)| response.ok()).collect::<Vec<_>>()
        })
    }

    /// Sends a request to all peers. Returns their responses, and the IDs of the peers that gave none.
    pub fn gather<R: Request>(&self, request: &R, timeout: Duration) -> BoxFuture<(Vec<R::Response>, Vec<u64>)> {
        let peers = self.cluster_state.peers();
        let pending = peers.call(peers.nodes(), request, timeout);
        Box::pin(async move {
            let mut responses = Vec::new();
            let mut unreachable = Vec::new();
            for (node, response) in pending.await {
                match response {
                    Ok(response) => responses.push(response),
                    Err(_) => unreachable.push(node),
                }
            }
            (responses, unreachable)
        })
    }
}

fn send_message<M: Message>(peers: &dyn Peers, node: u64, message: &M) -> bool {
    let message = base::rpc::to_vec(message);
    let frame = frame::encode(&Frame::ServiceMessage {
        service: M::SERVICE,
        message: &message,
    });
    message.len() <= MAX_SERVICE_MESSAGE && peers.send(node, frame).is_ok()
}
