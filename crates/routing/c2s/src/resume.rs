//! Stream resumption (XEP-0198 §5).
//!
//! Exactly one task owns a `BoundStream` at any time, whether or not it has a connection. Ownership moves as follows:
//!
//! 1. The new connection looks up the stream's ID, posts a `ResumeRequest` and wakes the owner through the inbox.
//! 2. The owner replies with the `BoundStream`.
//! 3. The new connection reconciles the counters with the client and resends all unacked stanzas.
//!
//! A request is *superseded*, and leaves the stream untouched, if a newer connection has already claimed the stream. The
//! server cannot always tell that a client has abandoned an attempt: a BOSH session outlives its HTTP connections, and
//! a TCP connection may be half-open.

use std::{
    collections::{HashMap, VecDeque},
    future::poll_fn,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{Element, Jid, StreamCondition, StreamError};
use router::{Account, ClientInfo, Delivery, HibernatedStream, InboxEvent, Session, slow_reader_error};
use storage::{AccountId, LogId};
use stream::{
    HandledCountTooHigh, random_id,
    stream_management::{not_found, resumed},
};
use tokio::{sync::oneshot, time::Instant};

use crate::{
    Server,
    bound_stream::{BoundStream, end_session},
    hibernation, remote_resume,
    stream_management::StreamManagement,
};

/// How long a resuming connection waits for the owning task to release the stream. It then waits up to this long again
/// for the client's last stanzas to be committed to the database.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of ended streams to remember, so that `<failed/>` can still report how many of the client's stanzas the
/// server handled (the *handled count*).
const MAX_ENDED_STREAMS: usize = 1000;

/// Registry of resumable streams by ID, and of recently ended streams.
#[derive(Default)]
pub(crate) struct ResumptionRegistry {
    streams: Mutex<HashMap<String, Arc<ResumeHandle>>>,
    ended: Mutex<VecDeque<EndedStream>>,
    pub(crate) awaited: remote_resume::AwaitedRequests,
}

/// A stream that can no longer be resumed.
struct EndedStream {
    id: String,
    account: Jid,
    /// Number of the client's stanzas that were handled.
    handled: u32,
}

/// Handle through which a new connection can claim a resumable stream.
pub(crate) struct ResumeHandle {
    /// 128 random bits, disclosed only to the client.
    pub(crate) id: String,
    pub(crate) session: Arc<Session>,
    resume_request: Mutex<Option<ResumeRequest>>,
    /// When the newest local connection that has claimed the stream was opened.
    newest_claimant: Mutex<Option<Instant>>,
}

/// A new connection's request for a stream that another task owns.
pub(crate) struct ResumeRequest(oneshot::Sender<BoundStream>);

impl ResumeRequest {
    /// Hands the stream over to the requester.
    pub(crate) fn send(self, bound: BoundStream) {
        // If the requester is gone, the stream is dropped here, and its `Drop` impl makes it wait for resumption again.
        let _ = self.0.send(bound);
    }

    /// Returns whether the requester is still waiting for the stream.
    fn is_waiting(&self) -> bool {
        !self.0.is_closed()
    }
}

impl ResumeHandle {
    /// Records a claim by a local connection. Returns `false` if the claim is superseded.
    fn try_claim(&self, opened_at: Instant) -> bool {
        let mut newest = self.newest_claimant.lock();
        if newest.is_some_and(|newest| newest > opened_at) {
            return false;
        }
        *newest = Some(opened_at);
        true
    }

    /// Returns whether a claim by a peer's connection of the given age is superseded.
    pub(crate) fn supersedes(&self, age: Duration) -> bool {
        self.newest_claimant.lock().is_some_and(|newest| newest.elapsed() < age)
    }

    /// Takes the pending request, unless the requester has given up.
    pub(crate) fn take_resume_request(&self) -> Option<ResumeRequest> {
        self.resume_request.lock().take().filter(ResumeRequest::is_waiting)
    }
}

impl ResumptionRegistry {
    /// Registers a resumable stream under a new ID.
    pub(crate) fn register(&self, session: &Arc<Session>) -> Arc<ResumeHandle> {
        self.insert(random_id(), session, None)
    }

    /// Registers a resumable stream under the given ID. `claimant` is when the resuming connection was opened.
    pub(crate) fn insert(&self, id: String, session: &Arc<Session>, claimant: Option<Instant>) -> Arc<ResumeHandle> {
        let resumption = Arc::new(ResumeHandle {
            id,
            session: session.clone(),
            resume_request: Mutex::default(),
            newest_claimant: Mutex::new(claimant),
        });
        self.streams.lock().insert(resumption.id.clone(), resumption.clone());
        resumption
    }

    /// Unregisters an ended stream and records its final handled count, if known.
    pub(crate) fn mark_ended(&self, stream_management: &StreamManagement) {
        let Some(resumption) = &stream_management.resumption else {
            return;
        };
        self.remove(resumption);
        let session = &resumption.session;
        let Some(handled) = session.pending_acks.final_count(stream_management.outbox.received()) else {
            return;
        };
        let stream = EndedStream {
            id: resumption.id.clone(),
            account: session.account.jid.clone(),
            handled,
        };
        let mut ended = self.ended.lock();
        ended.truncate(MAX_ENDED_STREAMS - 1);
        ended.push_front(stream);
    }

    /// Unregisters a stream without recording it as ended, as when it moves to another node.
    pub(crate) fn remove(&self, resumption: &ResumeHandle) {
        self.streams.lock().remove(&resumption.id);
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.streams.lock().contains_key(id)
    }

    /// Returns the stream with this ID if it belongs to `account`.
    pub(crate) fn find(&self, id: &str, account: &Jid, account_id: AccountId) -> Option<Arc<ResumeHandle>> {
        let is_owner = |found: &ResumeHandle| {
            let owner = &found.session.account;
            owner.jid == *account && owner.id == account_id
        };
        let streams = self.streams.lock();
        streams.get(id).filter(|found| is_owner(found)).cloned()
    }

    /// Returns the final handled count for a recently ended stream that belonged to `account`.
    pub(crate) fn handled_count(&self, id: &str, account: &Jid) -> Option<u32> {
        let ended = self.ended.lock();
        let found = ended.iter().find(|ended| ended.id == id && ended.account == *account);
        found.map(|ended| ended.handled)
    }
}

/// Holds a disconnected stream until its client resumes it, or ends the session if the resumption window expires.
pub(crate) async fn park(server: &Server, mut bound: BoundStream) {
    if bound.is_resumable() && server.can_resume() {
        // Persist undelivered messages so that the account's other clients can receive them immediately.
        let session = bound.session.clone();
        for delivery in bound.undelivered_mut() {
            server
                .router
                .message_log()
                .store_delivery(&server.router, &session, delivery)
                .await;
        }
        bound.buffer_outgoing(server.settings().max_held_presences);
        server.router.on_disconnected(&session);
        if session.can_hibernate()
            && let Some(owner) = server.weak_self.upgrade()
        {
            // A device with push notifications can stay disconnected for days (see `hibernation`). Wait in a new task,
            // because the current one uses more memory and holds a connection permit.
            server.streams.spawn(hibernation::park(owner, bound));
            return;
        }
    }
    match wait_for_resume(server, &mut bound).await {
        Some(resume_request) => resume_request.send(bound),
        None if !server.can_resume() => hibernation::end_on_shutdown(server, bound).await,
        None => end_session(server, bound).await,
    }
}

/// Waits for a resume request, buffering incoming stanzas up to the unacked limit and leaving the rest in the inbox.
///
/// Returns `None` if the stream is not resumable, the timeout expires or the session is closed.
async fn wait_for_resume(server: &Server, bound: &mut BoundStream) -> Option<ResumeRequest> {
    if !bound.is_resumable() || !server.can_resume() {
        return None;
    }
    let settings = server.settings();
    let timeout = Duration::from_secs(u64::from(settings.resume_secs));
    let session = bound.session.clone();
    let next_request = async {
        loop {
            if let Some(resume_request) = bound
                .stream_management
                .as_ref()
                .and_then(StreamManagement::take_resume_request)
            {
                return Some(resume_request);
            }
            let outbox = &bound.stream_management.as_ref()?.outbox;
            let is_full = outbox.is_full(settings.max_unacked_stanzas, settings.max_unacked_bytes);
            let event = poll_fn(|cx| match is_full {
                true => session.inbox.poll_signals(cx),
                false => session.inbox.poll(cx, &mut bound.outgoing),
            });
            match event.await {
                InboxEvent::Stanzas => {}
                InboxEvent::NeedsRefill => server.router.read_overflow(&session),
                InboxEvent::Close(_) => return None,
            }
            bound.buffer_outgoing(settings.max_held_presences);
        }
    };
    tokio::select! {
        biased;
        resume_request = next_request => resume_request,
        () = crate::fence::resumption_window(server, timeout) => None,
    }
}

/// A resumed stream and the `<resumed/>` element to send to its client.
pub(crate) struct ResumedStream {
    pub(crate) bound: BoundStream,
    pub(crate) reply: Element,
}

pub(crate) enum ResumeError {
    /// The stream is unknown, belongs to another account or was not released in time. The client receives this
    /// `<failed/>` element and may bind a resource instead.
    Failed(Element),
    /// Like `Failed`, but the session bound to `resource` is still hibernating. The client's next session replaces it.
    Hibernating { failed: Element, resource: String },
    /// A fatal error, such as an ack for stanzas that were never sent.
    Stream(StreamError),
}

impl ResumeError {
    /// Rejects a superseded request. This is fatal, because a Bind 2 fallback would replace the resumed session.
    pub(crate) fn superseded() -> Self {
        let text = "the stream was resumed on a newer connection";
        Self::Stream(StreamError::with_text(StreamCondition::Conflict, text))
    }
}

impl From<HandledCountTooHigh> for ResumeError {
    fn from(error: HandledCountTooHigh) -> Self {
        Self::Stream(error.into())
    }
}

/// Claims the stream identified by `<resume/>` from another connection or node.
///
/// This function is cancel-safe: if the future is dropped, the stream goes back to awaiting resumption.
pub(crate) async fn resume_stream(
    server: &Arc<Server>,
    account: &Arc<Account>,
    client: ClientInfo,
    opened_at: Instant,
    request: &Element,
) -> Result<ResumedStream, ResumeError> {
    let version = client.credentials_version;
    let resumed = match claim_stream(server, account, client.clone(), opened_at, request).await {
        Err(ResumeError::Failed(failed)) => {
            Box::pin(router::resend::on_resume_failed(&server.router, account)).await;
            return Err(Box::pin(classify_failure(server, account, request, failed)).await);
        }
        other => other?,
    };
    resumed.bound.session.set_resumed_by(&client);
    // Check that the account has not been locked or otherwise changed since the client authenticated. There is no race:
    // the session is now registered on this node, so any later change will find and close it.
    match server
        .router
        .access()
        .is_login_valid(&resumed.bound.session, &client)
        .await
    {
        Ok(true) => {
            resumed.bound.session.set_credentials_version(version);
            if !server
                .router
                .transfers()
                .wait_until_complete(&resumed.bound.session)
                .await
            {
                // The client catches up from the archives in a new session.
                end_session_in_task(server, resumed.bound).await;
                Box::pin(router::resend::on_resume_failed(&server.router, account)).await;
                return Err(ResumeError::Failed(not_found(None)));
            }
            Ok(resumed)
        }
        Ok(false) => {
            end_session_in_task(server, resumed.bound).await;
            Err(ResumeError::Stream(stale_login_error()))
        }
        Err(error) => {
            tracing::warn!(target: "c2s", %error, "failed to revalidate login before resuming stream");
            let text = "the server's database is unavailable; try again later";
            let error = StreamError::with_text(StreamCondition::InternalServerError, text);
            Err(ResumeError::Stream(error))
        }
    }
}

/// Refines a resumption failure by checking whether the session is still hibernating, on any node or in the database.
async fn classify_failure(server: &Server, account: &Account, request: &Element, failed: Element) -> ResumeError {
    let h = request.get("h").and_then(|h| h.parse().ok());
    let hibernated = match request.get("previd").zip(h) {
        Some((id, h)) => {
            server
                .router
                .hibernation()
                .find_hibernated(&server.router, account, id, h)
                .await
        }
        None => None,
    };
    match hibernated {
        Some(HibernatedStream { resource, handled }) => ResumeError::Hibernating {
            failed: handled.map_or(failed, |h| not_found(Some(h))),
            resource,
        },
        None => ResumeError::Failed(failed),
    }
}

/// Returns the stream error for a client whose account has changed since it authenticated.
pub(crate) fn stale_login_error() -> StreamError {
    let text = "the account has changed since you logged in; log in again";
    StreamError::with_text(StreamCondition::NotAuthorized, text)
}

async fn claim_stream(
    server: &Arc<Server>,
    account: &Arc<Account>,
    client: ClientInfo,
    opened_at: Instant,
    request: &Element,
) -> Result<ResumedStream, ResumeError> {
    let unknown = || ResumeError::Failed(not_found(None));
    let h: u32 = request.get("h").and_then(|h| h.parse().ok()).ok_or_else(unknown)?;
    let id = request.get("previd").ok_or_else(unknown)?;
    // While this node is fenced, its streams are paused and cannot be claimed. If the wait takes too
    // long, the client retries here or on another node.
    server.router.wait_until_active().await;
    let Some(resumption) = server.resumptions.find(id, &account.jid, account.id) else {
        return match server.resumptions.handled_count(id, &account.jid) {
            Some(h) => Err(ResumeError::Failed(not_found(Some(h)))),
            None => remote_resume::resume_from_peer(server, account, client, opened_at, id, h).await,
        };
    };
    if !resumption.try_claim(opened_at) {
        return Err(ResumeError::superseded());
    }

    let mut bound = request_stream(&resumption, HANDOVER_TIMEOUT)
        .await
        .ok_or_else(unknown)?;
    if bound.has_gap_after(h) {
        close_after_gap(&bound.session, HANDOVER_TIMEOUT).await;
        end_session_in_task(server, bound).await;
        let handled = server.resumptions.handled_count(id, &account.jid);
        return Err(ResumeError::Failed(not_found(handled)));
    }
    match reconcile_counters(server, &mut bound, h, HANDOVER_TIMEOUT).await {
        Ok(h) => {
            bound.session.set_address(client.address);
            Ok(ResumedStream {
                bound,
                reply: resumed(id, h),
            })
        }
        Err(error) => {
            end_session_in_task(server, bound).await;
            Err(error.into())
        }
    }
}

/// Closes a session that [cannot be resumed](BoundStream::has_gap_after), which flushes its throttled stanzas. Waits up
/// to `timeout` for their commits, so that the count in `<failed/>` covers them.
pub(crate) async fn close_after_gap(session: &Session, timeout: Duration) {
    session.close(slow_reader_error());
    let _ = tokio::time::timeout(timeout, session.pending_acks.all_settled()).await;
}

/// Ends a session in a separate task, so that teardown completes even if the caller is canceled.
async fn end_session_in_task(server: &Arc<Server>, bound: BoundStream) {
    let task_server = server.clone();
    let task = server
        .streams
        .spawn(async move { end_session(&task_server, bound).await });
    let _ = task.await;
}

/// Requests a stream from the task that owns it. Returns `None` if another request is pending or the stream is not
/// released in time.
pub(crate) async fn request_stream(resumption: &ResumeHandle, timeout: Duration) -> Option<BoundStream> {
    let (sender, receiver) = oneshot::channel();
    {
        let mut resume_request = resumption.resume_request.lock();
        if resume_request.as_ref().is_some_and(ResumeRequest::is_waiting) {
            return None;
        }
        *resume_request = Some(ResumeRequest(sender));
    }
    resumption.session.inbox.notify();
    tokio::time::timeout(timeout, receiver).await.ok()?.ok()
}

/// Reconciles the counters with a client that has received `h` stanzas.
///
/// Waits up to `timeout` for the client's last stanzas to be committed to the database, then returns how many of its
/// stanzas have been handled. The client resends the rest.
pub(crate) async fn reconcile_counters(
    server: &Server,
    bound: &mut BoundStream,
    h: u32,
    timeout: Duration,
) -> Result<u32, HandledCountTooHigh> {
    let BoundStream {
        session,
        stream_management,
        client_state,
        unflushed,
        ..
    } = bound;
    let Some(StreamManagement { outbox, .. }) = stream_management else {
        return Ok(0);
    };
    session.set_connected();
    let received = outbox.acknowledge(h)?.inspect(|delivery| session.confirm(delivery));
    let received = received.inspect(|delivery| {
        server
            .router
            .tracer()
            .trace_delivery(session, delivery, router::Step::Acknowledged);
    });
    let log_ids: Vec<LogId> = received.filter_map(|delivery| delivery.log_id).collect();
    server.acknowledge(session, log_ids);

    let unacked = outbox.take();
    // XEP-0352 §5: a resumed client is active, so release all held stanzas.
    let held = client_state.activate();
    // Stanzas sent before `<enable/>` go first. The client has not counted them and may never have received them.
    for mut delivery in unflushed.drain(..).chain(unacked).chain(held) {
        if server.discard_if_blocked(session, &delivery) {
            continue;
        }
        // XEP-0198 §5: a resent stanza carries its original timestamp.
        delivery.add_delay(server.router.storage().clock());
        outbox.push(delivery);
    }
    // On timeout, the client resends the uncommitted stanzas.
    let _ = tokio::time::timeout(timeout, session.pending_acks.all_settled()).await;
    let handled = session.pending_acks.rewind(outbox.received());
    router::resend::on_resumed(&server.router, session, outbox.received(), handled);
    outbox.resume(handled);
    Ok(handled)
}

/// Returns the stanzas to resend after `<resumed/>`.
pub(crate) fn unacked_stanzas(bound: &BoundStream) -> impl Iterator<Item = &Delivery> {
    bound
        .stream_management
        .iter()
        .flat_map(|stream_management| stream_management.outbox.unacked())
}
