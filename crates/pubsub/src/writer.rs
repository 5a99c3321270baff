//! One server of a cluster makes all changes at a service, and sends their notifications. So everybody gets the notifications in the
//! same order, whatever server the changes come from. The same holds for changes that the clients of an account make to
//! its nodes.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use protocol::{Condition, ErrorType, Jid, Stanza, StanzaError};
use router::{AskError, Context, Flow, SERVICE_MESSAGE_MAX, Service, async_trait};
use tokio::time::Instant;

use crate::{
    engine::Engine,
    pep,
    service::{HostService, ServiceRequest},
};

/// Name of the service among all that talk to other nodes.
const NAME: &str = "pubsub";
/// Time for a change on another server.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time from the arrival of a change until it must have begun here. After [`TIMEOUT`] the sender is told that no server
/// has answered, and may repeat the change. This is shorter, because the request was sent before that.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Makes changes for the other servers.
pub(crate) struct Writer(pub(crate) Arc<Engine>);

/// The server that makes the changes of an account with a client on this server. It has a client of the account, too,
/// and so knows the contacts who are online on other servers.
pub(crate) fn of_account(cx: &Context, account: &Jid) -> u64 {
    let others = cx.remote_sessions(account);
    let others = others.iter().map(|session| session.node);
    others.fold(cx.node(), u64::min)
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
    let encoded = encode(request);
    if encoded.len() > SERVICE_MESSAGE_MAX {
        return None;
    }
    match cx.ask_service(writer, NAME, &encoded, TIMEOUT).await {
        Ok(cost) => Some(Ok(decode_cost(&cost))),
        // It may have ended, or has an older version.
        Err(AskError::Gone) => None,
        Err(AskError::TimedOut) => Some(Err(StanzaError::with_text(
            Condition::RemoteServerTimeout,
            "another server of this cluster does not answer; try again later",
        )
        .of_type(ErrorType::Wait))),
    }
}

/// Whether the sender is a guest, and then the stanza.
fn encode(request: &ServiceRequest<'_>) -> Vec<u8> {
    let mut encoded = vec![u8::from(request.is_guest)];
    request.stanza.write(&mut encoded);
    encoded
}

fn decode(encoded: &[u8]) -> Option<(bool, Stanza)> {
    let (is_guest, stanza) = encoded.split_first()?;
    Some((*is_guest != 0, Stanza::parse(stanza).ok()?))
}

fn decode_cost(cost: &[u8]) -> usize {
    let cost = cost.try_into().map_or(0, u64::from_be_bytes);
    usize::try_from(cost).unwrap_or(usize::MAX)
}

#[async_trait]
impl Service for Writer {
    /// It has no domain.
    async fn receive(&self, _cx: &Context, _flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        Ok(())
    }

    fn name(&self) -> &'static str {
        NAME
    }

    async fn node_request(&self, cx: &Context, _node: u64, request: Bytes) -> Option<Bytes> {
        let (is_guest, stanza) = decode(&request)?;
        let deadline = Instant::now() + BEGIN_TIMEOUT;
        let request = ServiceRequest {
            stanza: &stanza,
            is_guest,
            begins_before: Some(deadline),
        };
        let handled = match HostService::find(&self.0, cx, stanza.to.as_ref()?) {
            Some(service) => service.handle(cx, &request).await,
            None => pep::change_for_client(&self.0, cx, &stanza, deadline).await,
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
        Some(Bytes::copy_from_slice(&(cost as u64).to_be_bytes()))
    }
}
