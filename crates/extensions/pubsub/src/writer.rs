//! Single-writer delegation in a cluster.
//!
//! Invariant: one cluster node, the writer, executes all writes to a service and sends their notifications, so every
//! subscriber sees the same order no matter where a request arrived. The same applies to writes that an account's own
//! clients make to its PEP nodes.
//!
//! Other cluster nodes forward the stanza to the writer, which responds to the sender directly. They handle it
//! themselves only if the request is server-generated, is too large to forward, or the writer is leaving or gone.
//!
//! An account's writer changes without a barrier as its sessions come and go.
//! [`RecentWriters`](crate::resync::RecentWriters) detects when that may have reordered PEP notifications.

use std::{sync::Arc, time::Duration};

use base::rpc::RpcError;
use bytes::Bytes;
use protocol::{Condition, ErrorType, Jid, Kind, Stanza, StanzaError, ns};
use router::{Context, MAX_SERVICE_MESSAGE};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    displayed,
    engine::Engine,
    pep,
    service::{HostService, ServiceRequest},
};

/// How long to wait for the writer to complete a forwarded write.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How soon after arrival the writer must start a forwarded write.
///
/// After [`TIMEOUT`] the sender receives an error and may retry. This limit is shorter to allow for the time that the
/// request spent in transit.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Asks the writer to execute a write: an IQ, or a message with a [read position](displayed). The response is the cost
/// to charge the sender, or `None` if the stanza is malformed or the writer is about to leave.
#[derive(Serialize, Deserialize)]
struct ForwardedWrite {
    is_guest: bool,
    stanza: Bytes,
}

base::rpc::requests! {
    "pubsub.change": ForwardedWrite => Option<usize>;
}

/// Returns the writer for a locally connected account. It is always a cluster node with one of the account's sessions,
/// so it knows which remote contacts are online.
pub(crate) fn for_account(cx: &Context, account: &Jid) -> u64 {
    let resources = cx.resources(account);
    resources.iter().map(|resource| resource.node).fold(cx.node(), u64::min)
}

/// Forwards a write to `writer`, which also responds to the sender. Returns the cost to charge the sender, or `None` if
/// the write must be handled locally.
pub(crate) async fn forward(
    cx: &Context,
    writer: u64,
    request: &ServiceRequest<'_>,
) -> Option<Result<usize, StanzaError>> {
    // Server-generated requests stay local, because the response is awaited on this cluster node.
    let is_server_generated = |from: &Jid| from.is_bare() && cx.hosts().contains(from.domain());
    if writer == cx.node() || request.stanza.from.as_ref().is_none_or(is_server_generated) {
        return None;
    }
    let mut xml = Vec::new();
    request.stanza.write(&mut xml);
    if xml.len() >= MAX_SERVICE_MESSAGE {
        return None;
    }

    let write = ForwardedWrite {
        is_guest: request.is_guest,
        stanza: xml.into(),
    };
    match cx.call(writer, &write, TIMEOUT).await {
        Ok(Some(cost)) => Some(Ok(cost)),
        // The writer has written nothing: it is leaving or has left the cluster, or has not registered its handler yet.
        Ok(None) | Err(RpcError::Gone | RpcError::UnsupportedRequest) => None,
        Err(RpcError::Timeout | RpcError::Failed(_)) => Some(Err(StanzaError::with_text(
            Condition::RemoteServerTimeout,
            "another node in this cluster is not responding; try again later",
        )
        .with_type(ErrorType::Wait))),
    }
}

/// Registers the handler for writes forwarded by peers.
pub(crate) fn register_rpc(engine: Arc<Engine>, cx: &Context) {
    cx.register_rpc(move |cx, _, write: ForwardedWrite| {
        let engine = engine.clone();
        async move { apply(&engine, &cx, &write).await }
    });
}

/// Executes a write that a peer forwarded, and bounces the stanza if it fails.
async fn apply(engine: &Arc<Engine>, cx: &Context, write: &ForwardedWrite) -> Option<usize> {
    let _publishing = cx.resync().begin_forwarded_write()?;
    let stanza = Stanza::parse(&write.stanza).ok()?;
    let deadline = Instant::now() + START_TIMEOUT;
    if matches!(stanza.kind, Kind::Message(_)) && stanza.has("displayed", ns::DISPLAYED) {
        displayed::handle_forwarded(engine, cx, &stanza, deadline).await;
        return Some(0);
    }

    let request = ServiceRequest {
        stanza: &stanza,
        is_guest: write.is_guest,
        start_deadline: Some(deadline),
    };
    let result = match HostService::find(engine, cx, stanza.to.as_ref()?) {
        Some(service) => service.handle(cx, &request).await,
        None => pep::handle_forwarded(engine, cx, &stanza, deadline).await,
    };
    let cost = match result {
        Ok(cost) => cost,
        Err(error) => {
            if let Some(response) = stanza.bounce(&error) {
                cx.send(response).await;
            }
            0
        }
    };
    Some(cost)
}
