//! Sends [`base::rpc`] requests to one, some or all nodes, and dispatches incoming ones.

use std::sync::Arc;
use std::time::Duration;

use base::rpc::{Handlers, Request, RpcError};
use bytes::Bytes;
use futures_util::future::join;
use i18n::text;
use tokio::runtime::Handle;
use tokio::time;

use crate::{ClusterServices, Membership, NodeId};

/// The recipients of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Targets {
    /// All members, including this node. Outside a cluster, just this node.
    All,
    /// All members except this node.
    Others,
    /// The listed nodes, which may include this one.
    Nodes(Vec<NodeId>),
}

/// This node's RPC handlers and the runtime they run on.
pub(crate) struct Endpoint {
    handlers: Handlers,
    runtime: Handle,
}

impl Endpoint {
    pub(crate) fn new(services: &ClusterServices) -> Self {
        Self {
            handlers: services.rpc.clone(),
            runtime: services.handler.runtime().unwrap_or_else(Handle::current),
        }
    }

    /// Sends a request and returns one result for each target.
    pub(crate) async fn call<R: Request>(
        &self,
        membership: Option<Arc<Membership>>,
        me: NodeId,
        targets: Targets,
        request: &R,
        timeout: Duration,
    ) -> Vec<(NodeId, Result<R::Response, RpcError>)> {
        let membership = membership.as_deref();
        let me = membership.map_or(me, Membership::me);
        let (others, includes_me) = match targets {
            Targets::All => (membership.map_or_else(Vec::new, Membership::others), true),
            Targets::Others => (membership.map_or_else(Vec::new, Membership::others), false),
            Targets::Nodes(nodes) => {
                let others = nodes.iter().copied().filter(|node| *node != me);
                (others.collect(), nodes.contains(&me))
            }
        };

        let request = base::rpc::encode_request(request);
        let local = async {
            if !includes_me {
                return None;
            }
            let response = time::timeout(timeout, self.handle(me, request.clone())).await;
            Some((me, response.map_err(|_| RpcError::Timeout)))
        };
        let remote = async {
            match membership {
                Some(membership) => membership.call(others, request.clone(), timeout).await,
                None => others.into_iter().map(|node| (node, Err(RpcError::Gone))).collect(),
            }
        };
        let (local, remote) = join(local, remote).await;

        let responses = local.into_iter().chain(remote);
        responses
            .map(|(node, response)| (node, base::rpc::decode_response::<R>(node.0, response)))
            .collect()
    }

    /// Handles a request in a separate task, so that a panic in the handler is isolated and the caller's timeout does
    /// not cancel it.
    pub(crate) async fn handle(&self, from: NodeId, request: Bytes) -> Bytes {
        let handlers = self.handlers.clone();
        let task = self
            .runtime
            .spawn(async move { handlers.handle(from.0, request).await });
        task.await
            .unwrap_or_else(|_| base::rpc::encode_failure(text!("request handler panicked")))
    }
}

#[cfg(test)]
#[path = "calls_tests.rs"]
mod tests;
