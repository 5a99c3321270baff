//! openraft's network layer. RPCs are sent through a `RaftTransport`, which in production uses each peer's control
//! connection.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::storage::Snapshot;
use openraft::{AnyError, EmptyNode};

use super::message::{Call, Reply, Request, encode};
use super::rounds::Rounds;
use super::runtime::MIN_RPC_TIMEOUT;
use super::transport::RaftTransport;
use super::{Types, Vote};
use crate::link::CallError;
use crate::{Group, NodeId, clock};

/// Delay before retrying an unreachable node.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Timeout for one snapshot chunk. Exceeding it means that the link or the peer has stalled.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct Network {
    pub(super) transport: Arc<dyn RaftTransport>,
    pub(super) group: Group,
    pub(super) rounds: Arc<Rounds>,
}

/// Raft RPC client for one peer.
pub(super) struct PeerNetwork {
    network: Network,
    to: NodeId,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> PeerNetwork {
        PeerNetwork {
            network: self.clone(),
            to: NodeId(target),
        }
    }
}

type RpcError = RPCError<u64, EmptyNode, RaftError<u64>>;

impl PeerNetwork {
    async fn call(&self, request: Request, timeout: Duration) -> Result<Reply, CallError> {
        let body = encode(&Call {
            group: self.network.group,
            request,
        });
        let response = self.network.transport.call(self.to, body, timeout).await?;
        postcard::from_bytes(&response).map_err(|_| CallError::Failed(Bytes::new()))
    }

    #[expect(clippy::result_large_err, reason = "openraft dictates the error type")]
    async fn send_request(&self, request: Request, action: RPCTypes, option: RPCOption) -> Result<Reply, RpcError> {
        let timeout = option.hard_ttl().max(MIN_RPC_TIMEOUT);
        self.call(request, timeout).await.map_err(|error| match error {
            CallError::Timeout => RPCError::Timeout(Timeout {
                action,
                id: self.network.transport.node().0,
                target: self.to.0,
                timeout,
            }),
            error => RPCError::Unreachable(Unreachable::new(&error)),
        })
    }
}

fn unexpected_response() -> NetworkError {
    NetworkError::new(&AnyError::error("response type does not match request"))
}

impl RaftNetwork<Types> for PeerNetwork {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RpcError> {
        let term = request.vote.leader_id.term;
        let sent_at = clock::now();
        let Reply::Append(response) = self
            .send_request(Request::Append(request), RPCTypes::AppendEntries, option)
            .await?
        else {
            return Err(unexpected_response().into());
        };
        if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
            self.network.rounds.record_ack(self.to.0, term, sent_at);
        }
        Ok(response)
    }

    async fn vote(&mut self, request: VoteRequest<u64>, option: RPCOption) -> Result<VoteResponse<u64>, RpcError> {
        match self
            .send_request(Request::Vote(request), RPCTypes::Vote, option)
            .await?
        {
            Reply::Vote(response) => Ok(response),
            _ => Err(unexpected_response().into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            result = self.send_snapshot(vote, snapshot) => {
                result.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
            }
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_DELAY))
    }
}

impl PeerNetwork {
    /// Sends a snapshot in chunks, with at most one in flight.
    async fn send_snapshot(&self, vote: Vote, snapshot: Snapshot<Types>) -> Result<SnapshotResponse<u64>, CallError> {
        let transfer = u64::from_be_bytes(base::random::bytes());
        let mut chunks = 0;
        for chunk in snapshot.snapshot.chunks() {
            let index = chunks;
            let bytes = chunk.into();
            self.call(Request::Chunk { transfer, index, bytes }, CHUNK_TIMEOUT)
                .await?;
            chunks += 1;
        }
        let meta = snapshot.meta;
        let install = Request::Install {
            transfer,
            chunks,
            vote,
            meta,
        };
        match self.call(install, CHUNK_TIMEOUT).await? {
            Reply::Installed(response) => Ok(response),
            _ => Err(CallError::Failed(Bytes::new())),
        }
    }
}
