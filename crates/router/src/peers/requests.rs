//! Requests of other nodes, and the request to end a session of another node.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use protocol::{Condition, Jid, StanzaError, StreamCondition, StreamError};
use storage::LogId;
use tokio::time::Instant;

use super::{
    AskError, PublishError, SessionEntry,
    frame::{self, DisplaceReply, Policy, Request},
    membership::PUBLISH_RETRY_DELAY,
    transfer::TransferReply,
};
use crate::{
    ConflictPolicy, Router, Session, SessionTable,
    bind::{DISPLACE_TIMEOUT, cluster_unavailable, displace},
};

/// Timeout for a node to end its session. One second longer than that node waits for the session, so that its answer
/// arrives.
const DISPLACE_DEADLINE: Duration = DISPLACE_TIMEOUT.saturating_add(Duration::from_secs(1));

/// Time in which a node is in a cluster again after the others were lost.
const REJOIN_TIME: Duration = Duration::from_secs(5);

/// Delay before a session is published again, while the entry of the one before it is being removed.
const WITHDRAWAL_DELAY: Duration = Duration::from_millis(20);

impl Router {
    /// Answers a request of another node; `None` if it cannot be decoded. Requests are handled concurrently, and do not
    /// wait for frames.
    pub async fn on_ask(self: &Arc<Self>, node: u64, request: Bytes) -> Option<Bytes> {
        Some(match frame::decode(node, &request)? {
            Request::Displace {
                jid,
                generation,
                policy,
            } => frame::encode(
                &self
                    .session_table
                    .displace_local(&jid.parse().ok()?, generation, policy)
                    .await,
            ),
            Request::RowsInFlight { account, rows } => {
                frame::encode(&self.forwarder.local_rows_in_flight(node, account, &rows).await)
            }
            Request::FlushStatus { id } => {
                self.storage().log().observe(LogId::from_raw(id));
                frame::encode(&self.forwarder.flush_with_deadline().await)
            }
            Request::Profile { account, account_id } => self.forwarder.local_profile(account, account_id),
            Request::TakeSession { request } => {
                self.transfers
                    .answer_take_session(self, node, Bytes::copy_from_slice(request))
                    .await
            }
            Request::Service {
                service,
                request: asked,
            } => {
                self.inbound
                    .on_service_request(self, node, service, request.slice_ref(asked))
                    .await?
            }
            Request::LongestSuspended { account } => frame::encode(&self.session_table.name_suspended(account)),
            Request::TakeSleeping { session } => frame::encode(&match frame::decode(node, session)? {
                TransferReply::Session(transferred) => self.device_hooks.session_offered(self, *transferred).await,
                TransferReply::Unknown | TransferReply::Refused(_) => false,
            }),
        })
    }
}

impl SessionTable {
    async fn displace_local(&self, full: &Jid, generation: u64, policy: Policy) -> DisplaceReply {
        let session = self.directory.find(full);
        let Some(session) = session.filter(|session| session.generation == generation) else {
            return DisplaceReply::Ended;
        };
        match displace(&session, policy.into()).await {
            Ok(true) => DisplaceReply::Ended,
            Ok(false) => DisplaceReply::TimedOut,
            Err(_) => DisplaceReply::Refused,
        }
    }

    /// Publishes a session to all nodes. Waits for a short time if this node leaves its cluster for a new one, as after
    /// the loss of the other of two nodes.
    ///
    /// # Errors
    /// The session of another node that has the full JID, or `resource-constraint` if the cluster does not decide.
    pub(crate) async fn publish(&self, session: &Session) -> Result<(), Result<SessionEntry, StanzaError>> {
        let deadline = Instant::now() + REJOIN_TIME;
        // Other nodes have nothing for the session of the self-test, and must not count it.
        while !self.cluster_state.is_standalone() && !session.account.is_self_test {
            let entry = session.entry();
            match self.cluster_state.peers().publish(entry.clone()).await {
                Ok(()) => return Ok(()),
                // The node has just joined, which published this session already.
                Err(PublishError::Taken(other)) if other.is_same(&entry) => return Ok(()),
                Err(PublishError::Taken(other)) if other.node != entry.node => return Err(Ok(*other)),
                Err(_) if Instant::now() >= deadline => return Err(Err(cluster_unavailable())),
                // An earlier session of this node has ended, and the cluster has yet to remove its entry.
                Err(PublishError::Taken(_)) => tokio::time::sleep(WITHDRAWAL_DELAY).await,
                Err(PublishError::Ended | PublishError::Undecided) => tokio::time::sleep(PUBLISH_RETRY_DELAY).await,
            }
        }
        Ok(())
    }

    /// Asks another node to end its session. `Ok` means that the session or its node is gone.
    pub(crate) async fn displace_remote(
        &self,
        other: &SessionEntry,
        policy: ConflictPolicy,
    ) -> Result<(), StanzaError> {
        let request = frame::encode(&Request::Displace {
            jid: other.jid.as_str(),
            generation: other.generation,
            policy: policy.into(),
        });
        let peers = self.cluster_state.peers();
        let answers = peers.ask(vec![other.node], request, DISPLACE_DEADLINE).await;
        match answers
            .first()
            .map(|(node, answer)| answer.as_ref().map(|bytes| frame::decode(*node, bytes)))
        {
            Some(Ok(Some(DisplaceReply::Ended)) | Err(AskError::Gone)) | None => Ok(()),
            Some(Ok(Some(DisplaceReply::Refused))) => Err(StanzaError::with_text(
                Condition::Conflict,
                "another client of this account uses the resource",
            )),
            // The old session may still be active, and a full JID never has two sessions.
            Some(Ok(Some(DisplaceReply::TimedOut) | None) | Err(AskError::TimedOut)) => Err(StanzaError::with_text(
                Condition::Conflict,
                "the other client of this resource did not disconnect in time; try again",
            )),
        }
    }
}

/// Stream error for a session whose resource was taken over.
pub(crate) fn taken_over() -> StreamError {
    StreamError::with_text(StreamCondition::Conflict, "a new session took over this resource")
}
