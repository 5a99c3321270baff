//! RPC handlers for requests from peers, and cluster-wide publishing and displacement of sessions.

use std::{sync::Arc, time::Duration};

use base::rpc::RpcError;
use protocol::{Condition, Jid, StanzaError, StreamCondition, StreamError};
use storage::LogId;
use tokio::time::{Instant, timeout_at};

use super::{
    PublishError, SessionEntry,
    frame::{
        ClockStep, ConfirmResume, Displace, DisplaceReply, FindProfile, FindQueued, FlushArchive, FlushLog,
        LongestSuspended, OfferHibernated, Policy, ProbeDatabase, RequestFlushNotice, RowsInFlight, TakeGaps,
        TakeSession,
    },
    membership::PUBLISH_RETRY_DELAY,
};
use crate::{
    ConflictPolicy, Router, Session, SessionTable,
    bind::{DISPLACE_TIMEOUT, backlog_conflict, cluster_unavailable, displace},
};

/// Time allowed for a peer to close its session. One second longer than the peer's own timeout, so that its response
/// can arrive.
const DISPLACE_DEADLINE: Duration = DISPLACE_TIMEOUT.saturating_add(Duration::from_secs(1));

/// Time allowed for this node to rejoin a cluster after losing its peers.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before retrying a publish while the previous session's entry is being withdrawn.
const WITHDRAWAL_DELAY: Duration = Duration::from_millis(20);

/// Registers the handlers for requests about sessions and the message log.
pub(crate) fn register_rpc(router: &Arc<Router>) {
    let handlers = router.services().rpc();
    handlers.register_weak(router, |router, _, request: Displace| async move {
        router
            .session_table
            .displace_local(&request.jid, request.generation, request.policy)
            .await
    });
    handlers.register_weak(router, |router, node, RowsInFlight { account, rows }| async move {
        router.forwarder.local_rows_in_flight(node, &account, &rows).await
    });
    handlers.register_weak(router, |router, _, RequestFlushNotice(entry)| async move {
        router.transfers.on_flush_notice_requested(&entry)
    });
    handlers.register_weak(router, |router, _, ConfirmResume(request)| async move {
        let streams = router.transfers.streams();
        let age = streams.and_then(|streams| streams.awaited_for(&request));
        age.and_then(|age| u64::try_from(age.as_millis()).ok())
    });
    handlers.register_weak(router, |router, node, TakeSession(request)| async move {
        router.transfers.on_take_session(&router, node, request).await
    });
    handlers.register_weak(router, |router, _, OfferHibernated(session)| async move {
        router.device_hooks.session_offered(&router, *session).await
    });
    handlers.register_weak(router, |router, _, TakeGaps(gaps)| async move {
        for (session, account, gap) in gaps {
            router.resync.gaps.insert(session, account, [gap]);
        }
    });
    handlers.register_weak(router, |router, _, FlushLog { id }| async move {
        router.storage().log().observe(LogId::from_raw(id));
        router.forwarder.flush_with_deadline().await
    });
    handlers.register_weak(router, |router, _, request: FlushArchive| async move {
        router.forwarder.on_flush_archive(&request).await
    });
    handlers.register_weak(router, |router, node, ClockStep(clock)| async move {
        router.sequencer.on_clock_step(node, clock);
    });
    handlers.register_weak(router, |router, _, request: FindQueued| async move {
        request.answer(router.storage().log())
    });
    handlers.register_weak(router, |router, _, ProbeDatabase| async move {
        router.forwarder.probe_database().await
    });
    handlers.register_weak(router, |router, _, FindProfile { account, account_id }| async move {
        router.forwarder.local_profile(&account, account_id)
    });
    handlers.register_weak(router, |router, _, LongestSuspended { account }| async move {
        router.session_table.report_longest_suspended(&account)
    });
}

impl SessionTable {
    async fn displace_local(&self, full_jid: &Jid, generation: u64, policy: Policy) -> DisplaceReply {
        let session = self.directory.find(full_jid);
        let Some(session) = session.filter(|session| session.generation == generation) else {
            // The caller retries at once, so an entry that has outlived its session must be gone by then.
            // This cannot hit a moving session: each node has it in its directory for as long as it owns the entry, and
            // a withdrawal matches both the node and the generation.
            let peers = self.cluster_state.peers();
            peers.withdraw(full_jid.clone(), generation).await;
            return DisplaceReply::Ended;
        };
        match displace(&session, policy.into()).await {
            Ok(true) => DisplaceReply::Ended,
            Ok(false) => DisplaceReply::TimedOut,
            Err(error) if error == backlog_conflict() => DisplaceReply::SendingBacklog,
            Err(_) => DisplaceReply::Rejected,
        }
    }

    /// Publishes a session to all nodes. Retries briefly while this node is switching to a new cluster, as happens when
    /// a two-node cluster loses a node.
    ///
    /// # Errors
    /// Returns `Err(Ok(entry))` if a remote session holds the full JID, or `Err(Err(error))` with `resource-constraint`
    /// if the cluster reaches no decision.
    pub(crate) async fn publish(&self, session: &Session) -> Result<(), Result<SessionEntry, StanzaError>> {
        let deadline = Instant::now() + REJOIN_TIMEOUT;
        // The self-test session is never published: peers send it nothing and must not count it.
        while !self.cluster_state.is_standalone() && !session.account.is_self_test {
            let Ok(peers) = timeout_at(deadline, self.cluster_state.welcoming_peers()).await else {
                return Err(Err(cluster_unavailable()));
            };
            let entry = session.entry();
            match peers.publish(entry.clone()).await {
                Ok(()) => return Ok(()),
                // A concurrent join has already published this session.
                Err(PublishError::Taken(other)) if other.is_same(&entry) => return Ok(()),
                Err(PublishError::Taken(other)) if other.node != entry.node => return Err(Ok(*other)),
                Err(_) if Instant::now() >= deadline => return Err(Err(cluster_unavailable())),
                // An earlier local session has ended, but the cluster has yet to remove its entry. Withdraw it
                // again, because an undecided publish can commit after the first withdrawal.
                Err(PublishError::Taken(other)) => {
                    let peers = self.cluster_state.peers();
                    peers.withdraw(session.jid.clone(), other.generation).await;
                    tokio::time::sleep(WITHDRAWAL_DELAY).await;
                }
                Err(PublishError::Ended | PublishError::Undecided) => tokio::time::sleep(PUBLISH_RETRY_DELAY).await,
            }
        }
        Ok(())
    }

    /// Asks a peer to close one of its sessions. `Ok` means that the session or its node is gone.
    pub(crate) async fn displace_remote(
        &self,
        other: &SessionEntry,
        policy: ConflictPolicy,
    ) -> Result<(), StanzaError> {
        let request = Displace {
            jid: other.jid.clone(),
            generation: other.generation,
            policy: policy.into(),
        };
        let peers = self.cluster_state.peers();
        let responses = peers.call(vec![other.node], &request, DISPLACE_DEADLINE).await;
        match responses.first().map(|(_, response)| response) {
            Some(Ok(DisplaceReply::Ended) | Err(RpcError::Gone)) | None => Ok(()),
            Some(Ok(DisplaceReply::Rejected)) => Err(StanzaError::with_text(
                Condition::Conflict,
                "the resource is in use by another client of this account",
            )),
            Some(Ok(DisplaceReply::SendingBacklog)) => Err(backlog_conflict()),
            // The old session may still be active, and a full JID must never have two sessions.
            Some(Ok(DisplaceReply::TimedOut) | Err(_)) => Err(StanzaError::with_text(
                Condition::Conflict,
                "the other client using this resource did not disconnect in time; try again",
            )),
        }
    }
}

/// Returns the stream error for a session that was displaced from its resource.
pub(crate) fn displaced_error() -> StreamError {
    StreamError::with_text(
        StreamCondition::Conflict,
        "replaced by a new session with the same resource",
    )
}
