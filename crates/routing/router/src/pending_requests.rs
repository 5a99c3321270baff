//! Tracks the IQ requests that the server itself sends, and matches responses to them.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{IqType, Jid, Kind, MessageType, Stanza, StanzaError};
use tokio::{sync::oneshot, time::timeout};

use crate::{
    ClusterState, Core, Router, Services,
    peers::frame::{self, Frame},
};

/// Maximum number of outstanding requests. Each takes a few hundred bytes.
const MAX_PENDING_REQUESTS: usize = 100_000;

/// The reason a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The recipient or an intermediate server returned an error.
    #[error("the recipient returned an error: {}", .0.condition.as_str())]
    Rejected(StanzaError),
    /// No response arrived in time.
    #[error("request timed out")]
    Timeout,
    /// Too many requests are outstanding.
    #[error("too many pending requests")]
    TooMany,
}

/// Outstanding requests keyed by stanza ID, and messages that may still bounce keyed by [`message_key`].
#[derive(Clone, Default)]
pub(crate) struct PendingRequests(Arc<Mutex<HashMap<String, RequestEntry>>>);

struct RequestEntry {
    /// The local JID that sent the request.
    from: Option<Jid>,
    /// The request's recipient. Responses from any other JID are ignored.
    to: Option<Jid>,
    response: oneshot::Sender<Stanza>,
}

/// A handle to one outstanding request, which is unregistered on drop.
pub(crate) struct PendingRequest {
    requests: PendingRequests,
    id: String,
    pub(crate) response: oneshot::Receiver<Stanza>,
}

impl PendingRequests {
    pub(crate) fn add(&self, id: String, request: &Stanza) -> Result<PendingRequest, RequestError> {
        let (sender, response) = oneshot::channel();
        let pending = RequestEntry {
            from: request.from.clone(),
            to: request.to.clone(),
            response: sender,
        };
        let mut requests = self.0.lock();
        if requests.len() >= MAX_PENDING_REQUESTS {
            return Err(RequestError::TooMany);
        }
        requests.insert(id.clone(), pending);
        Ok(PendingRequest {
            requests: self.clone(),
            id,
            response,
        })
    }

    /// Completes the request with this ID, returning `false` if there is none. A spoofed response is dropped and leaves
    /// the request pending.
    fn complete(&self, id: &str, response: &Stanza) -> bool {
        let mut requests = self.0.lock();
        let Some(pending) = requests.get(id) else { return false };
        if response.from == pending.to
            && response.to == pending.from
            && let Some(pending) = requests.remove(id)
        {
            // The caller may have just stopped waiting.
            let _ = pending.response.send(response.clone());
        }
        true
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        self.requests.0.lock().remove(&self.id);
    }
}

impl Router {
    /// Sends an IQ request from a local JID (a host, a service or an account's bare JID) and waits for the response.
    /// The recipient may be on any node. The request is assigned a fresh ID.
    ///
    /// # Errors
    /// Fails if the recipient returns an error, no response arrives within `limit`, or too many requests are
    /// outstanding.
    pub async fn request(self: &Arc<Self>, request: Stanza, limit: Duration) -> Result<Stanza, RequestError> {
        self.request_tracker.request_for(self, request, limit, None).await
    }
}

/// Matches responses to the requests that this server has sent, across nodes.
pub(crate) struct RequestTracker {
    services: Arc<Services>,
    cluster_state: Arc<ClusterState>,
    pub(crate) pending: PendingRequests,
}

impl RequestTracker {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            services: core.services.clone(),
            cluster_state: core.cluster_state.clone(),
            pending: PendingRequests::default(),
        }
    }

    /// Like [`Router::request`], but attributes the request to an [initiator](crate::RoutingState::initiator).
    pub(crate) async fn request_for(
        &self,
        router: &Arc<Router>,
        mut request: Stanza,
        limit: Duration,
        initiator: Option<Jid>,
    ) -> Result<Stanza, RequestError> {
        let id = new_id(self.cluster_state.me());
        request.id = Some(id.as_str().into());
        let mut pending = self.pending.add(id, &request)?;
        let response = async {
            router.route_with_initiator(request, initiator).await;
            (&mut pending.response).await
        };
        let response = timeout(limit, response).await;
        let response = response.ok().and_then(Result::ok).ok_or(RequestError::Timeout)?;
        match StanzaError::from_stanza(&response) {
            Some(error) => Err(RequestError::Rejected(error)),
            None => Ok(response),
        }
    }

    /// Consumes a response to one of this server's requests, forwarding it if a peer sent the request. Returns `false`
    /// for any other stanza.
    pub(crate) fn take_response(&self, stanza: &Stanza) -> bool {
        if let (Kind::Message(MessageType::Error), Some(id), Some(to)) = (stanza.kind, &stanza.id, &stanza.to) {
            return to.is_bare() && self.pending.complete(&message_key(to, id), stanza);
        }
        let (Kind::Iq(IqType::Result | IqType::Error), Some(id), Some(to)) = (stanza.kind, &stanza.id, &stanza.to)
        else {
            return false;
        };
        // A response to a full JID is for a client, and one to another domain is for a remote server.
        if !to.is_bare() || !self.services.is_local(to.domain()) {
            return false;
        }

        let Some(node) = parse_node_id(id) else {
            return false;
        };
        if self.pending.complete(id, stanza) {
            return true;
        }

        let peers = self.cluster_state.peers();
        if peers.is_standalone() || node == peers.me() || !peers.nodes().contains(&node) {
            return false;
        }
        let stanza = frame::encode_stanza(stanza);
        self.cluster_state.send(node, &Frame::IqResponse { stanza: &stanza });
        true
    }

    /// Handles a response that a peer received and forwarded here.
    pub(crate) fn on_response(&self, response: &Stanza) {
        if let Some(id) = &response.id {
            self.pending.complete(id, response);
        }
    }
}

/// Returns the table key for a message sent on behalf of an account. Unlike a request, such a message keeps its own ID.
pub(crate) fn message_key(account: &Jid, id: &str) -> String {
    format!("{account} {id}")
}

/// Generates an unguessable stanza ID that embeds the node ID.
pub(crate) fn new_id(node: u64) -> String {
    format!("{node:x}-{}", base::random::hex_id())
}

/// Extracts the node ID from a stanza ID generated by [`new_id`].
fn parse_node_id(id: &str) -> Option<u64> {
    let (node, random) = id.split_once('-')?;
    (random.len() == 32).then(|| u64::from_str_radix(node, 16).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_id_encodes_node() {
        for node in [0, 7, u64::MAX] {
            assert_eq!(parse_node_id(&new_id(node)), Some(node));
        }
        assert_ne!(new_id(1), new_id(1));
        for other in ["", "a", "1-2", "x-00000000000000000000000000000000"] {
            assert_eq!(parse_node_id(other), None, "{other}");
        }
    }
}
