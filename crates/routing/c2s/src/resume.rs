//! Resumption of streams (XEP-0198 §5): sessions that wait for their client, and the move of a stream to another
//! connection.

use std::{
    collections::{HashMap, VecDeque},
    future::poll_fn,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{Element, Jid, StreamCondition, StreamError};
use router::{Account, ClientInfo, Delivery, InboxEvent, Session, SleepingStream};
use storage::{AccountId, LogId};
use stream::{
    HandledCountTooHigh, random_id,
    stream_management::{not_found, resumed},
};
use tokio::sync::oneshot;

use crate::{
    Server,
    bound_stream::{BoundStream, end},
    remote_resume, sleep,
    stream_management::StreamManagement,
};

/// Timeout for the task that has the stream to release it, and again for commits in progress.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of ended streams that are remembered, so that their clients learn how many stanzas were handled.
const ENDED_MAX: usize = 1000;

/// Streams that can be resumed, by id, and the latest ended ones.
#[derive(Default)]
pub(crate) struct Resumptions {
    streams: Mutex<HashMap<String, Arc<Resumption>>>,
    ended: Mutex<VecDeque<EndedStream>>,
}

/// A stream that can no longer be resumed.
struct EndedStream {
    id: String,
    account: Jid,
    /// Number of the client's stanzas that were handled.
    handled: u32,
}

/// A stream that can be resumed.
pub(crate) struct Resumption {
    /// 128 random bits, known to the client only.
    pub(crate) id: String,
    pub(crate) session: Arc<Session>,
    resume_request: Mutex<Option<ResumeRequest>>,
}

/// The request of a new connection for a stream that another task has.
pub(crate) struct ResumeRequest(oneshot::Sender<BoundStream>);

impl ResumeRequest {
    /// Passes the stream on.
    pub(crate) fn send(self, bound: BoundStream) {
        // If the claiming connection is gone, this drops the stream, which then waits for its client again.
        let _ = self.0.send(bound);
    }

    /// Whether the claiming connection still waits for the stream.
    fn is_waiting(&self) -> bool {
        !self.0.is_closed()
    }
}

impl Resumption {
    /// Takes the request, if there is one.
    pub(crate) fn take_resume_request(&self) -> Option<ResumeRequest> {
        self.resume_request.lock().take().filter(ResumeRequest::is_waiting)
    }
}

impl Resumptions {
    /// Makes a stream resumable, with a new id.
    pub(crate) fn open(&self, session: &Arc<Session>) -> Arc<Resumption> {
        self.insert(random_id(), session)
    }

    /// Makes a stream resumable, with an id that its client knows already.
    pub(crate) fn insert(&self, id: String, session: &Arc<Session>) -> Arc<Resumption> {
        let resumption = Arc::new(Resumption {
            id,
            session: session.clone(),
            resume_request: Mutex::default(),
        });
        self.streams.lock().insert(resumption.id.clone(), resumption.clone());
        resumption
    }

    /// Removes a stream that has ended, and remembers how many stanzas were handled, if that is known.
    pub(crate) fn forget(&self, management: &StreamManagement) {
        let Some(resumption) = &management.resumption else {
            return;
        };
        self.remove(resumption);
        let session = &resumption.session;
        let Some(handled) = session.pending_acks.final_count(management.outbox.received()) else {
            return;
        };
        let stream = EndedStream {
            id: resumption.id.clone(),
            account: session.account.jid.clone(),
            handled,
        };
        let mut ended = self.ended.lock();
        ended.truncate(ENDED_MAX - 1);
        ended.push_front(stream);
    }

    /// Removes a stream that continues on another node.
    pub(crate) fn remove(&self, resumption: &Resumption) {
        self.streams.lock().remove(&resumption.id);
    }

    /// Whether this node has a stream with this id.
    pub(crate) fn contains(&self, id: &str) -> bool {
        self.streams.lock().contains_key(id)
    }

    /// Returns the stream with this id if it belongs to the account.
    pub(crate) fn find(&self, id: &str, account: &Jid, account_id: AccountId) -> Option<Arc<Resumption>> {
        let is_owner = |found: &Resumption| {
            let owner = &found.session.account;
            owner.jid == *account && owner.id == account_id
        };
        let streams = self.streams.lock();
        streams.get(id).filter(|found| is_owner(found)).cloned()
    }

    /// Returns the number of handled stanzas of an ended stream of this account.
    pub(crate) fn handled(&self, id: &str, account: &Jid) -> Option<u32> {
        let ended = self.ended.lock();
        let found = ended.iter().find(|ended| ended.id == id && ended.account == *account);
        found.map(|ended| ended.handled)
    }
}

/// Keeps a stream without a connection until its client resumes it. If that does not happen in time, ends the session.
pub(crate) async fn keep(server: &Server, mut bound: BoundStream) {
    if bound.is_resumable() && server.can_resume() {
        // From the log, another client of the account can get them at once.
        let session = bound.session.clone();
        for delivery in bound.undelivered_mut() {
            server
                .router
                .message_log()
                .store_delivery(&server.router, &session, delivery)
                .await;
        }
        bound.keep_due(server.settings().held_presences);
        server.router.on_disconnected(&session);
        if let Some(owner) = server.myself.upgrade().filter(|_| session.can_sleep()) {
            // In a task of its own: this one is larger, and counts as a connection.
            server.streams.spawn(sleep::keep(owner, bound));
            return;
        }
    }
    match wait(server, &mut bound).await {
        Some(resume_request) => resume_request.send(bound),
        None if !server.can_resume() => sleep::end_with_server(server, bound).await,
        None => end(server, bound).await,
    }
}

/// Collects stanzas for a client without a connection, until the client resumes the stream. More than it may leave
/// unacknowledged stays in the inbox. Returns `None` if the stream cannot be resumed, after the timeout, or if the
/// session was closed.
async fn wait(server: &Server, bound: &mut BoundStream) -> Option<ResumeRequest> {
    if !bound.is_resumable() || !server.can_resume() {
        return None;
    }
    let settings = server.settings();
    let timeout = Duration::from_secs(u64::from(settings.resume_secs));
    let session = bound.session.clone();
    let requested = async {
        loop {
            if let Some(resume_request) = bound
                .management
                .as_ref()
                .and_then(StreamManagement::take_resume_request)
            {
                return Some(resume_request);
            }
            let outbox = &bound.management.as_ref()?.outbox;
            let is_full = outbox.is_full(settings.unacked_stanzas, settings.unacked_bytes);
            let event = poll_fn(|cx| match is_full {
                true => session.inbox.poll_signals(cx),
                false => session.inbox.poll(cx, &mut bound.due),
            });
            match event.await {
                InboxEvent::Stanzas => {}
                InboxEvent::Rows => server.router.read_overflow(&session),
                InboxEvent::Close(_) => return None,
            }
            bound.keep_due(settings.held_presences);
        }
    };
    tokio::time::timeout(timeout, requested).await.ok().flatten()
}

/// A resumed stream, and the reply to the client.
pub(crate) struct Resumed {
    pub(crate) bound: BoundStream,
    pub(crate) reply: Element,
}

/// Reason why a stream was not resumed.
pub(crate) enum ResumeError {
    /// The stream is unknown, belongs to another account or was not released in time. The client gets this `<failed/>`
    /// and can bind a resource.
    Failed(Element),
    /// Like `Failed`, but the session with this resource still sleeps. The client's next session replaces it.
    Asleep { failed: Element, resource: String },
    /// An error that ends the client's connection, such as an acknowledgement of stanzas that were never sent.
    Stream(StreamError),
}

impl From<HandledCountTooHigh> for ResumeError {
    fn from(error: HandledCountTooHigh) -> Self {
        Self::Stream(error.into())
    }
}

/// Takes over the stream that `<resume/>` names, from another connection or another node. If this is cancelled, the
/// stream waits for its client again.
pub(crate) async fn take_over(
    server: &Arc<Server>,
    account: &Arc<Account>,
    client: ClientInfo,
    request: &Element,
) -> Result<Resumed, ResumeError> {
    let version = client.credentials_version;
    let resumed = match take_requested(server, account, client.clone(), request).await {
        Err(ResumeError::Failed(failed)) => return Err(Box::pin(explain(server, account, request, failed)).await),
        other => other?,
    };
    resumed.bound.session.set_resumed_by(&client);
    // A change after this finds the session in the directory of this node, and closes it.
    match server
        .router
        .access()
        .is_login_valid(&resumed.bound.session, &client)
        .await
    {
        Ok(true) => {
            resumed.bound.session.set_credentials_version(version);
            Ok(resumed)
        }
        Ok(false) => {
            end_uncancelled(server, resumed.bound).await;
            Err(ResumeError::Stream(outdated_login()))
        }
        Err(error) => {
            tracing::warn!(target: "c2s", %error, "could not check a login before the resumption of its stream");
            let text = "the server's database does not answer; try again later";
            let error = StreamError::with_text(StreamCondition::InternalServerError, text);
            Err(ResumeError::Stream(error))
        }
    }
}

/// The error for a stream that was not resumed. Its session may still sleep, on any node or in the database.
async fn explain(server: &Server, account: &Account, request: &Element, failed: Element) -> ResumeError {
    let h = request.get("h").and_then(|h| h.parse().ok());
    let ended = match request.get("previd").zip(h) {
        Some((id, h)) => {
            server
                .router
                .hibernation()
                .find_sleeping(&server.router, account, id, h)
                .await
        }
        None => None,
    };
    match ended {
        Some(SleepingStream { resource, handled }) => ResumeError::Asleep {
            failed: handled.map_or(failed, |h| not_found(Some(h))),
            resource,
        },
        None => ResumeError::Failed(failed),
    }
}

/// Error for a client whose account was changed after its login.
pub(crate) fn outdated_login() -> StreamError {
    let text = "the account has changed since the login; log in again";
    StreamError::with_text(StreamCondition::NotAuthorized, text)
}

async fn take_requested(
    server: &Arc<Server>,
    account: &Arc<Account>,
    client: ClientInfo,
    request: &Element,
) -> Result<Resumed, ResumeError> {
    let unknown = || ResumeError::Failed(not_found(None));
    let h: u32 = request.get("h").and_then(|h| h.parse().ok()).ok_or_else(unknown)?;
    let id = request.get("previd").ok_or_else(unknown)?;
    // The streams of a fenced node stand still. After too long a wait, the client tries again here or on another node.
    server.router.until_active().await;
    let Some(resumption) = server.resumptions.find(id, &account.jid, account.id) else {
        return match server.resumptions.handled(id, &account.jid) {
            Some(h) => Err(ResumeError::Failed(not_found(Some(h)))),
            None => remote_resume::take_over(server, account, client, id, h).await,
        };
    };
    let mut bound = request_stream(&resumption, HAND_OVER_TIMEOUT)
        .await
        .ok_or_else(unknown)?;
    match synchronize(server, &mut bound, h, HAND_OVER_TIMEOUT).await {
        Ok(h) => {
            bound.session.set_address(client.address);
            Ok(Resumed {
                bound,
                reply: resumed(id, h),
            })
        }
        Err(error) => {
            end_uncancelled(server, bound).await;
            Err(error.into())
        }
    }
}

/// Ends a session in a task of its own, because the caller may be cancelled.
async fn end_uncancelled(server: &Arc<Server>, bound: BoundStream) {
    let ending = server.clone();
    let ended = server.streams.spawn(async move { end(&ending, bound).await });
    let _ = ended.await;
}

/// Gets a stream from the task that has it.
pub(crate) async fn request_stream(resumption: &Resumption, timeout: Duration) -> Option<BoundStream> {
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

/// Synchronizes the counters with a client that has received `h` stanzas. Returns the number of its own stanzas that
/// are handled, after a wait for commits in progress. The client sends the others again.
pub(crate) async fn synchronize(
    server: &Server,
    bound: &mut BoundStream,
    h: u32,
    timeout: Duration,
) -> Result<u32, HandledCountTooHigh> {
    let BoundStream {
        session,
        management,
        client_state,
        unwritten,
        ..
    } = bound;
    let Some(StreamManagement { outbox, .. }) = management else {
        return Ok(0);
    };
    session.set_connected();
    let received = outbox.acknowledge(h)?.inspect(|delivery| session.confirm(delivery));
    let received = received.inspect(|it| {
        server
            .router
            .tracer()
            .trace_delivery(session, it, router::Step::Acknowledged);
    });
    let rows: Vec<LogId> = received.filter_map(|delivery| delivery.log_id).collect();
    server.acknowledge(session, rows);
    let unacked = outbox.take();
    // XEP-0352 §5: after the resumption the client is active, so it gets all stanzas that were held back.
    let held = client_state.activate();
    // Those from before `<enable/>` come first. The client does not count them, and may not have received them.
    for mut delivery in unwritten.drain(..).chain(unacked).chain(held) {
        if server.discard_if_blocked(session, &delivery) {
            continue;
        }
        // XEP-0198 §5: a stanza that is sent again has its original time.
        delivery.add_delay(server.router.storage().clock());
        outbox.push(delivery);
    }
    // After a timeout the client repeats stanzas, and their recipients may see duplicates.
    let _ = tokio::time::timeout(timeout, session.pending_acks.all_settled()).await;
    let handled = session.pending_acks.rewind(outbox.received());
    outbox.resume(handled);
    Ok(handled)
}

/// Stanzas to send again after `<resumed/>`.
pub(crate) fn unacked(bound: &BoundStream) -> impl Iterator<Item = &Delivery> {
    bound
        .management
        .iter()
        .flat_map(|management| management.outbox.unacked())
}
