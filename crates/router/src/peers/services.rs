//! Messages and requests between the same services on different nodes.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    AskError, Inbound,
    frame::{self, Frame, Request},
};
use crate::{Forwarder, Router, Service};

/// Maximum size of a message, request or answer, in bytes. Every link accepts it.
pub const SERVICE_MESSAGE_MAX: usize = 1000 * 1024;

impl Inbound {
    pub(super) async fn on_service_message(&self, router: &Arc<Router>, node: u64, service: &str, message: Bytes) {
        if let Some(service) = self.connected_service(service) {
            service.node_message(&router.context(), node, message).await;
        }
    }

    pub(super) async fn on_service_request(
        &self,
        router: &Arc<Router>,
        node: u64,
        service: &str,
        request: Bytes,
    ) -> Option<Bytes> {
        let service = self.connected_service(service)?;
        service.node_request(&router.context(), node, request).await
    }

    /// Returns messages to the services that have sent them to this node.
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

    /// Tells all services that other nodes, or the cluster of this node, have changed.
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
    /// Sends a message to the same service on another node: [`Service::node_message`]. Returns false if the node is
    /// dead or far behind, or if the message is too large. A message that cannot be delivered later comes back through
    /// [`Service::messages_undelivered`].
    #[must_use]
    pub fn send_to_service(&self, node: u64, service: &str, message: &[u8]) -> bool {
        let frame = frame::encode(&Frame::ServiceMessage { service, message });
        message.len() <= SERVICE_MESSAGE_MAX && self.cluster_state.peers().send(node, frame).is_ok()
    }

    /// Asks the same service on another node: [`Service::node_request`].
    ///
    /// # Errors
    /// If the node is gone, does not answer in time, or does not understand the request.
    pub async fn ask_service(
        &self,
        node: u64,
        service: &str,
        request: &[u8],
        limit: Duration,
    ) -> Result<Bytes, AskError> {
        let request = frame::encode(&Request::Service { service, request });
        let answers = self.cluster_state.peers().ask(vec![node], request, limit).await;
        let answer = answers.into_iter().next();
        answer.map_or(Err(AskError::Gone), |(_, answer)| answer)
    }
}
