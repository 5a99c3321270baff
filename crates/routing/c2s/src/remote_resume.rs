//! Cross-node stream resumption (XEP-0198 §5).
//!
//! The node that receives `<resume/>` sends a `ResumeRequest` to the node that currently owns the stream. That node
//! detaches the stream before replying with its counters, so at most one node serves it at a time. The session that
//! belongs to the stream is transferred by the router.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::Jid;
use router::{
    Account, BoxFuture, ClientInfo, DetachResult, DetachedStream, Session, Streams, TransferError,
    resend::ResendSnapshot,
};
use serde::{Deserialize, Serialize};
use storage::AccountId;
use stream::{
    HandledCountTooHigh, Outbox,
    stream_management::{not_found, resumed},
};
use tokio::time::Instant;

use crate::{
    Server,
    bound_stream::{BoundStream, end_session},
    resume::{ResumeError, ResumedStream, close_after_gap, reconcile_counters, request_stream},
    stream_management::StreamManagement,
};

/// Time allowed for the owning task to release the stream before resumption fails.
///
/// The requesting node must not time out first. Its timeout has to exceed this value, [`COMMIT_TIMEOUT`] and the time
/// the router takes to flush the message log, combined.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the client's last stanzas to be committed to the database. The client resends any that are not
/// committed in time.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(300);

/// Asks a peer to hand over a stream to a client that has authenticated as `account`.
#[derive(Serialize, Deserialize)]
struct ResumeRequest<'a> {
    id: &'a str,
    account: &'a str,
    account_id: i64,
    /// Number of stanzas that the client has received.
    h: u32,
    /// Age of the client's connection, which is immune to clock skew. Transit time only makes it appear newer.
    age_millis: u64,
}

/// The reason a peer declined to hand over a stream.
#[derive(Serialize, Deserialize)]
enum Rejection {
    /// The client acked more stanzas than were sent.
    TooHigh { h: u32, sent: u32 },
    /// The stream has already ended, after handling `h` of the client's stanzas.
    Ended { h: u32 },
    /// A newer connection has claimed the stream.
    Superseded,
}

/// The counters of a transferred stream. Its session and undelivered stanzas are sent separately.
#[derive(Serialize, Deserialize)]
struct StreamCounters {
    /// Number of stanzas that the client has acked.
    acked: u32,
    /// Number of stanzas from the client that have been handled.
    received: u32,
    resends: ResendSnapshot,
}

/// Counts the local connections that are waiting for each encoded [`ResumeRequest`]. A connection has at most one.
/// Also records when each request was last sent.
#[derive(Default)]
pub(crate) struct AwaitedRequests(Mutex<HashMap<Vec<u8>, (usize, Instant)>>);

impl AwaitedRequests {
    fn insert(&self, request: Vec<u8>) -> AwaitedGuard<'_> {
        let mut requests = self.0.lock();
        let count = requests.get(&request).map_or(0, |(count, _)| *count);
        requests.insert(request.clone(), (count + 1, Instant::now()));
        AwaitedGuard {
            requests: self,
            request,
        }
    }
}

/// Marks a request as awaited until it is dropped.
struct AwaitedGuard<'a> {
    requests: &'a AwaitedRequests,
    request: Vec<u8>,
}

impl Drop for AwaitedGuard<'_> {
    fn drop(&mut self) {
        let mut requests = self.requests.0.lock();
        if let Some((request, (count @ 2.., sent_at))) = requests.remove_entry(&self.request) {
            requests.insert(request, (count - 1, sent_at));
        }
    }
}

impl From<TransferError> for ResumeError {
    fn from(error: TransferError) -> Self {
        let TransferError::Rejected(rejection) = error else {
            return Self::Failed(not_found(None));
        };
        match postcard::from_bytes(&rejection) {
            Ok(Rejection::TooHigh { h, sent }) => HandledCountTooHigh { h, sent }.into(),
            Ok(Rejection::Ended { h }) => Self::Failed(not_found(Some(h))),
            Ok(Rejection::Superseded) => Self::superseded(),
            Err(_) => Self::Failed(not_found(None)),
        }
    }
}

/// Resumes a stream that is owned by another node.
pub(crate) async fn resume_from_peer(
    server: &Arc<Server>,
    account: &Arc<Account>,
    client: ClientInfo,
    opened_at: Instant,
    id: &str,
    h: u32,
) -> Result<ResumedStream, ResumeError> {
    let request = encode(&ResumeRequest {
        id,
        account: account.jid.as_str(),
        account_id: account.id.get(),
        h,
        age_millis: u64::try_from(opened_at.elapsed().as_millis()).unwrap_or(u64::MAX),
    });
    let _awaited = server.resumptions.awaited.insert(request.clone());
    let streams = server.streams.clone();
    let server = server.clone();
    let account = account.clone();
    let id = id.to_owned();
    // Spawn a task, because the transfer must run to completion even if the login is canceled.
    let transfer = streams.spawn(async move {
        let (session, state) = server
            .router
            .transfers()
            .take_over_session(&server.router, &account, client, request.into())
            .await?;
        restore_stream(&server, session, &state, &id, opened_at).await
    });
    transfer
        .await
        .unwrap_or_else(|_| Err(ResumeError::Failed(not_found(None))))
}

/// Rebuilds a stream from the state that a peer sent. Undelivered stanzas arrive separately through the session's
/// inbox.
async fn restore_stream(
    server: &Arc<Server>,
    session: Arc<Session>,
    state: &[u8],
    id: &str,
    opened_at: Instant,
) -> Result<ResumedStream, ResumeError> {
    let mut bound = BoundStream::new(server, session);
    let Ok(state) = postcard::from_bytes::<StreamCounters>(state) else {
        tracing::warn!(target: "c2s", "failed to decode stream state from peer");
        end_session(server, bound).await;
        return Err(ResumeError::Failed(not_found(None)));
    };
    state.resends.restore(&bound.session);
    base::metrics::C2S_STREAMS_MOVED.increment();
    bound.stream_management = Some(StreamManagement {
        outbox: Outbox::with_counters(state.acked, state.received),
        resumption: Some(
            server
                .resumptions
                .insert(id.to_owned(), &bound.session, Some(opened_at)),
        ),
    });
    server
        .router
        .hibernation()
        .set_resumable(&server.router, &bound.session, id, server.settings().hibernation_secs);
    Ok(ResumedStream {
        bound,
        reply: resumed(id, state.received),
    })
}

impl Streams for Server {
    fn detach(&self, request: Bytes) -> BoxFuture<DetachResult> {
        let server = self.weak_self.upgrade();
        Box::pin(async move {
            match (server, postcard::from_bytes(&request)) {
                (Some(server), Ok(request)) => detach_stream(&server, request).await,
                _ => DetachResult::Unknown,
            }
        })
    }

    fn is_connected(&self, request: &[u8]) -> bool {
        let Ok(request) = postcard::from_bytes::<ResumeRequest<'_>>(request) else {
            return false;
        };
        let Ok(account) = request.account.parse::<Jid>() else {
            return false;
        };
        let resumption = self
            .resumptions
            .find(request.id, &account, AccountId::new(request.account_id));
        resumption.is_some_and(|resumption| resumption.session.stats.is_connected())
    }

    fn awaited_for(&self, request: &[u8]) -> Option<Duration> {
        let requests = self.resumptions.awaited.0.lock();
        requests.get(request).map(|(_, sent_at)| sent_at.elapsed())
    }

    fn add_delay(&self, request: Bytes, delay: Duration) -> Bytes {
        let Ok(mut decoded) = postcard::from_bytes::<ResumeRequest<'_>>(&request) else {
            return request;
        };
        let delay_millis = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        decoded.age_millis = decoded.age_millis.saturating_add(delay_millis);
        encode(&decoded).into()
    }
}

/// Detaches a local stream so that the requesting peer can resume it.
async fn detach_stream(server: &Server, request: ResumeRequest<'_>) -> DetachResult {
    let Ok(account) = request.account.parse::<Jid>() else {
        return DetachResult::Unknown;
    };
    let account_id = AccountId::new(request.account_id);
    let ended = || match server.resumptions.handled_count(request.id, &account) {
        Some(h) => DetachResult::Rejected(encode(&Rejection::Ended { h })),
        None => DetachResult::Unknown,
    };
    let Some(resumption) = server.resumptions.find(request.id, &account, account_id) else {
        return ended();
    };
    if resumption.supersedes(Duration::from_millis(request.age_millis)) {
        return DetachResult::Rejected(encode(&Rejection::Superseded));
    }

    let Some(mut bound) = request_stream(&resumption, RELEASE_TIMEOUT).await else {
        return DetachResult::Unknown;
    };
    if bound.has_gap_after(request.h) {
        close_after_gap(&bound.session, COMMIT_TIMEOUT).await;
        end_session(server, bound).await;
        return ended();
    }
    match reconcile_counters(server, &mut bound, request.h, COMMIT_TIMEOUT).await {
        Ok(received) => {
            server.resumptions.remove(&resumption);
            DetachResult::Stream(into_detached(bound, request.h, received))
        }
        Err(HandledCountTooHigh { h, sent }) => {
            end_session(server, bound).await;
            DetachResult::Rejected(encode(&Rejection::TooHigh { h, sent }))
        }
    }
}

fn into_detached(bound: BoundStream, acked: u32, received: u32) -> DetachedStream {
    let (session, undelivered) = bound.into_parts();
    let resends = ResendSnapshot::capture(&session);
    DetachedStream {
        session,
        undelivered,
        state: encode(&StreamCounters {
            acked,
            received,
            resends,
        }),
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("serializing to a Vec cannot fail")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resumption_payloads_match_wire_snapshots() {
        testkit::node_wire::check::<ResumeRequest<'_>>("c2s.resume-request");
        testkit::node_wire::check::<Rejection>("c2s.resume-refusal");
        testkit::node_wire::check::<StreamCounters>("c2s.stream-state");
    }
}
