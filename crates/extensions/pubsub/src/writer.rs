//! One server of a cluster makes all changes at a service, and sends their notifications. So everybody gets the notifications in the
//! same order, whatever server the changes come from. The same holds for changes that the clients of an account make to
//! its nodes.

use std::{sync::Arc, time::Duration};

use base::rpc::RpcError;
use bytes::Bytes;
use protocol::{Condition, ErrorType, Jid, Stanza, StanzaError};
use router::{Context, SERVICE_MESSAGE_MAX};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    engine::Engine,
    pep,
    service::{HostService, ServiceRequest},
};

/// Time for a change on another server.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time from the arrival of a change until it must have begun here. After [`TIMEOUT`] the sender is told that no server
/// has answered, and may repeat the change. This is shorter, because the request was sent before that.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Asks the writer to make a change. It returns the cost for the sender, or `None` if the stanza is malformed.
#[derive(Serialize, Deserialize)]
struct Change {
    is_guest: bool,
    stanza: Bytes,
}

base::rpc::requests! {
    "pubsub.change": Change => Option<usize>;
}

/// The server that makes the changes of an account with a client on this server. It has a client of the account, too,
/// and so knows the contacts who are online on other servers.
pub(crate) fn of_account(cx: &Context, account: &Jid) -> u64 {
    let resources = cx.resources(account);
    resources.iter().map(|resource| resource.node).fold(cx.node(), u64::min)
}

/// Has another server make a change and answer the sender, if that is its task. Returns the cost for the sender.
/// `None`: this server has to make it.
pub(crate) async fn delegate(
    cx: &Context,
    writer: u64,
    request: &ServiceRequest<'_>,
) -> Option<Result<usize, StanzaError>> {
    // This server waits for the answer to a request of its own.
    let is_own = |from: &Jid| from.is_bare() && cx.hosts().contains(from.domain());
    if writer == cx.node() || request.stanza.from.as_ref().is_none_or(is_own) {
        return None;
    }
    let mut xml = Vec::new();
    request.stanza.write(&mut xml);
    if xml.len() >= SERVICE_MESSAGE_MAX {
        return None;
    }

    let change = Change {
        is_guest: request.is_guest,
        stanza: xml.into(),
    };
    match cx.call(writer, &change, TIMEOUT).await {
        Ok(Some(cost)) => Some(Ok(cost)),
        // It has ended, or has no handler yet.
        Err(RpcError::Gone | RpcError::Unknown) => None,
        Ok(None) | Err(RpcError::Timeout | RpcError::Failed(_)) => Some(Err(StanzaError::with_text(
            Condition::RemoteServerTimeout,
            "another server of this cluster does not answer; try again later",
        )
        .of_type(ErrorType::Wait))),
    }
}

/// Lets this server make changes for the others.
pub(crate) fn register_rpc(engine: Arc<Engine>, cx: &Context) {
    cx.register_rpc(move |cx, _, change: Change| {
        let engine = engine.clone();
        async move { apply(&engine, &cx, &change).await }
    });
}

async fn apply(engine: &Arc<Engine>, cx: &Context, change: &Change) -> Option<usize> {
    let stanza = Stanza::parse(&change.stanza).ok()?;
    let deadline = Instant::now() + BEGIN_TIMEOUT;
    let request = ServiceRequest {
        stanza: &stanza,
        is_guest: change.is_guest,
        begins_before: Some(deadline),
    };
    let handled = match HostService::find(engine, cx, stanza.to.as_ref()?) {
        Some(service) => service.handle(cx, &request).await,
        None => pep::change_for_client(engine, cx, &stanza, deadline).await,
    };
    let cost = match handled {
        Ok(cost) => cost,
        Err(error) => {
            if let Some(answer) = stanza.bounce(&error) {
                cx.send(answer).await;
            }
            0
        }
    };
    Some(cost)
}
