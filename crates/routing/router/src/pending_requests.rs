//! IQ requests that the server itself sends, and the answers to them.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{IqType, Jid, Kind, MessageType, Stanza, StanzaError};
use tokio::{sync::oneshot, time::timeout};

use crate::{
    ClusterState, Core, Router, Services,
    peers::frame::{self, Frame},
};

/// Requests that may wait for an answer at a time. One takes some hundred bytes.
const PENDING_MAX: usize = 100_000;

/// Reason why a request has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The recipient, or a server on the way, answered with an error.
    #[error("the recipient answered with the error {}", .0.condition.as_str())]
    Refused(StanzaError),
    /// There was no answer in time.
    #[error("no answer in time")]
    Timeout,
    /// Too many requests wait for an answer.
    #[error("too many requests wait for an answer")]
    TooMany,
}

/// Requests that wait for an answer, by the id of their stanza; messages that wait for an error, by [`message_key`].
#[derive(Clone, Default)]
pub(crate) struct PendingRequests(Arc<Mutex<HashMap<String, Pending>>>);

struct Pending {
    /// Sender of the request, one of our addresses.
    from: Option<Jid>,
    /// Recipient of the request. Only its answer counts.
    to: Option<Jid>,
    answer: oneshot::Sender<Stanza>,
}

/// One pending request. Dropping it removes it from the table.
pub(crate) struct PendingRequest {
    requests: PendingRequests,
    id: String,
    pub(crate) answer: oneshot::Receiver<Stanza>,
}

impl PendingRequests {
    pub(crate) fn add(&self, id: String, request: &Stanza) -> Result<PendingRequest, RequestError> {
        let (sender, answer) = oneshot::channel();
        let pending = Pending {
            from: request.from.clone(),
            to: request.to.clone(),
            answer: sender,
        };
        let mut requests = self.0.lock();
        if requests.len() >= PENDING_MAX {
            return Err(RequestError::TooMany);
        }
        requests.insert(id.clone(), pending);
        Ok(PendingRequest {
            requests: self.clone(),
            id,
            answer,
        })
    }

    /// Passes an answer to the waiting request. Returns false if there is none. A forged answer is dropped, and the
    /// request keeps waiting.
    fn answer(&self, id: &str, answer: &Stanza) -> bool {
        let mut requests = self.0.lock();
        let Some(pending) = requests.get(id) else { return false };
        if answer.from == pending.to
            && answer.to == pending.from
            && let Some(pending) = requests.remove(id)
        {
            // The caller may have stopped waiting at this moment.
            let _ = pending.answer.send(answer.clone());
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
    /// Sends an IQ request from an address of this server (a host, a service, or the bare JID of an account) and waits
    /// for the answer, on whatever node the recipient is. The request gets an id of its own.
    ///
    /// # Errors
    /// An error from the recipient, no answer within `limit`, or too many requests at a time.
    pub async fn request(self: &Arc<Self>, request: Stanza, limit: Duration) -> Result<Stanza, RequestError> {
        self.own_requests.request_for(self, request, limit, None).await
    }
}

/// Matches responses to the requests that this server has sent, across nodes.
pub(crate) struct OwnRequests {
    services: Arc<Services>,
    cluster_state: Arc<ClusterState>,
    pub(crate) pending: PendingRequests,
}

impl OwnRequests {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            services: core.services.clone(),
            cluster_state: core.cluster_state.clone(),
            pending: PendingRequests::default(),
        }
    }

    /// Like [`Router::request`], with the [initiator](crate::Flow::initiator) of the request.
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
        let answer = async {
            router.route_for(request, initiator).await;
            (&mut pending.answer).await
        };
        let answer = timeout(limit, answer).await;
        let answer = answer.ok().and_then(Result::ok).ok_or(RequestError::Timeout)?;
        match StanzaError::of(&answer) {
            Some(error) => Err(RequestError::Refused(error)),
            None => Ok(answer),
        }
    }

    /// Takes an answer to a request of this server, or passes it to the node that sent the request. Returns false for
    /// other stanzas.
    pub(crate) fn take_answer(&self, stanza: &Stanza) -> bool {
        if let (Kind::Message(MessageType::Error), Some(id), Some(to)) = (stanza.kind, &stanza.id, &stanza.to) {
            return to.is_bare() && self.pending.answer(&message_key(to, id), stanza);
        }
        let (Kind::Iq(IqType::Result | IqType::Error), Some(id), Some(to)) = (stanza.kind, &stanza.id, &stanza.to)
        else {
            return false;
        };
        // Answers to clients have a full JID. Those for other domains belong to the requests of other servers.
        let is_ours = to.is_bare() && self.services.is_local(to.domain());
        let Some(node) = node_of(id).filter(|_| is_ours) else {
            return false;
        };
        if self.pending.answer(id, stanza) {
            return true;
        }
        let peers = self.cluster_state.peers();
        if peers.is_standalone() || node == peers.me() || !peers.nodes().contains(&node) {
            return false;
        }
        let stanza = frame::bytes(stanza);
        self.cluster_state.send(node, &Frame::Answer { stanza: &stanza });
        true
    }

    /// An answer that arrived at another node.
    pub(crate) fn on_answer(&self, answer: &Stanza) {
        if let Some(id) = &answer.id {
            self.pending.answer(id, answer);
        }
    }
}

/// The key of a message that a program sends for an account. The message keeps its id.
pub(crate) fn message_key(account: &Jid, id: &str) -> String {
    format!("{account} {id}")
}

/// Creates an id that contains the node's number and cannot be guessed.
pub(crate) fn new_id(node: u64) -> String {
    format!("{node:x}-{}", base::random::hex_id())
}

/// The node in an id of [`new_id`].
fn node_of(id: &str) -> Option<u64> {
    let (node, random) = id.split_once('-')?;
    (random.len() == 32).then(|| u64::from_str_radix(node, 16).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_its_node() {
        for node in [0, 7, u64::MAX] {
            assert_eq!(node_of(&new_id(node)), Some(node));
        }
        assert_ne!(new_id(1), new_id(1));
        for other in ["", "a", "1-2", "x-00000000000000000000000000000000"] {
            assert_eq!(node_of(other), None, "{other}");
        }
    }
}
