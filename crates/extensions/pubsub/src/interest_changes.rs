//! Sends a session the last published item of each node that it has become interested in.
//!
//! A client's *interests* are the nodes for which its capabilities (XEP-0115) include `+notify`. The server may have to
//! query the client to learn them.
//!
//! A client can change its capabilities faster than the server can query it or load the items. Each session therefore
//! has at most one task, which coalesces pending changes into the latest one.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::Jid;
use router::{Context, Gap, Session};
use tokio::sync::oneshot;

use crate::{
    clients::{Capabilities, Interests},
    engine::Engine,
    last_items::{self, Skip},
    legacy::group_bookmarks,
};

/// How often to check whether a client that missed its capabilities query has resumed its stream.
const RECONNECT_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How often to check whether a slow client has received the previous page of last items.
const DEFERRED_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A change in a client's capabilities.
pub(crate) struct CapsChange {
    /// `None` if the client advertises none, in which case it has no interests.
    pub(crate) capabilities: Option<Capabilities>,
    /// Interests whose last items the client already has.
    pub(crate) previous_interests: Arc<Interests>,
    /// Whether this is the client's initial presence, in which case it also receives last items for its subscriptions.
    pub(crate) is_initial_presence: bool,
    pub(crate) skip: Skip,
}

impl CapsChange {
    /// Merges in an earlier change whose items were never sent.
    fn coalesce(self, earlier: Option<Self>) -> Self {
        let Some(earlier) = earlier else { return self };
        let skip = self.skip.intersect(earlier.skip);
        if self.is_initial_presence {
            return Self { skip, ..self };
        }
        Self {
            capabilities: self.capabilities,
            skip,
            ..earlier
        }
    }
}

/// Sessions with a running task, keyed by `Session::generation`, which uniquely identifies a session on this cluster
/// node.
#[derive(Default)]
pub(crate) struct InterestChanges(Mutex<HashMap<u64, Entry>>);

#[derive(Default)]
struct Entry {
    next: Option<CapsChange>,
    /// Dropped to signal that the change being processed has been superseded.
    supersede_signal: Option<oneshot::Sender<()>>,
}

impl InterestChanges {
    /// Queues a change. Returns whether the caller must spawn a task.
    fn add(&self, session: u64, change: CapsChange) -> bool {
        let mut sessions = self.0.lock();
        let is_first = !sessions.contains_key(&session);
        let entry = sessions.entry(session).or_default();
        entry.next = Some(change.coalesce(entry.next.take()));
        entry.supersede_signal = None;
        is_first
    }

    /// Takes the next change, along with a future that completes when it is superseded. Once this returns `None`, the
    /// next [`Self::add`] requires a new task.
    fn next(&self, session: u64) -> Option<(CapsChange, oneshot::Receiver<()>)> {
        let mut sessions = self.0.lock();
        let entry = sessions.get_mut(&session)?;
        let Some(change) = entry.next.take() else {
            sessions.remove(&session);
            return None;
        };
        let (current, superseded) = oneshot::channel();
        entry.supersede_signal = Some(current);
        Some((change, superseded))
    }
}

/// Sends a session the last items for its new interests in the background, querying the client if necessary.
pub(crate) fn send_later(engine: &Arc<Engine>, cx: &Context, session: &Arc<Session>, change: CapsChange) {
    if engine.interest_changes.add(session.generation, change) {
        // Detached, because the client may never respond.
        tokio::spawn(run_until_session_ends(engine.clone(), cx.clone(), session.clone()));
    }
}

async fn run_until_session_ends(engine: Arc<Engine>, cx: Context, session: Arc<Session>) {
    tokio::select! {
        () = process_changes(&engine, &cx, &session) => {}
        // Otherwise the task would keep the session in memory while awaiting a response.
        () = session.ended() => {
            engine.interest_changes.0.lock().remove(&session.generation);
            resend_if_moved(&engine, &cx, &session);
        }
    }
}

/// Tells a moved session's new node that its items are still due.
fn resend_if_moved(engine: &Engine, cx: &Context, session: &Session) {
    if session.has_moved() {
        engine.clients.remove(&session.jid);
        last_items::send_again(cx, &session.jid, Gap::LastItems);
    }
}

async fn process_changes(engine: &Arc<Engine>, cx: &Context, session: &Arc<Session>) {
    let mut skipped = None;
    while let Some((change, superseded)) = engine.interest_changes.next(session.generation) {
        let change = change.coalesce(skipped.take());
        let Some(capabilities) = &change.capabilities else {
            send_pages(engine, cx, session, Arc::default(), &change).await;
            continue;
        };
        let interests = tokio::select! {
            biased;
            interests = resolve(engine, cx, session, capabilities) => interests,
            _ = superseded => {
                skipped = Some(change);
                continue;
            }
        };
        group_bookmarks::record_interests(session, &interests);

        let names = interests.added_since(&change.previous_interests);
        if names.is_empty() && !change.is_initial_presence {
            continue;
        }

        send_pages(engine, cx, session, names.into(), &change).await;
    }
}

/// Sends the last items one page at a time, each once the client has room for it.
async fn send_pages(
    engine: &Arc<Engine>,
    cx: &Context,
    session: &Arc<Session>,
    names: Arc<[String]>,
    change: &CapsChange,
) {
    let is_initial_presence = change.is_initial_presence;
    let mut skip = change.skip;
    loop {
        let is_continued = skip.after.is_some();
        if is_continued {
            // The deferred queue is bounded, so let it drain first.
            while engine.deferred_items.is_pending(session.generation) {
                tokio::time::sleep(DEFERRED_POLL_INTERVAL).await;
            }
            session.inbox.until_half_empty().await;
            if session.priority().is_none() {
                // An unavailable session starts over with its next initial presence.
                return resend_if_moved(engine, cx, session);
            }
        }
        let slot = if is_continued || last_items::needs_large_query(cx, &session.account) {
            engine.large_queries.clone().acquire_owned().await.ok()
        } else {
            None
        };

        let engine = engine.clone();
        let context = cx.clone();
        let session = session.clone();
        let names = names.clone();
        let (next_tx, next_rx) = oneshot::channel();
        // Spawn through the context so that shutdown waits for the send.
        cx.spawn(async move {
            let next = last_items::send_visible(&engine, &context, &session, &names, is_initial_presence, skip).await;
            drop(slot);
            let _ = next_tx.send(next);
        });
        // Limit each session to one database query at a time.
        let Ok(Some(next)) = next_rx.await else { return };
        skip.after = Some(next);
    }
}

/// Resolves a session's interests. A query that fails while the client is disconnected is repeated once it resumes.
async fn resolve(engine: &Engine, cx: &Context, session: &Session, capabilities: &Capabilities) -> Arc<Interests> {
    let host = session.jid.to_domain();
    loop {
        let interests = engine.clients.resolve(cx, &host, &session.jid, capabilities).await;
        if !has_missed_query(engine, session) {
            return interests;
        }

        while !session.stats.is_connected() {
            tokio::time::sleep(RECONNECT_POLL_INTERVAL).await;
        }
        engine.clients.remove(&session.jid);
    }
}

/// Schedules last items for a local client that is missing notifications because it was disconnected when queried.
pub(crate) fn retry_missed_query(engine: &Arc<Engine>, cx: &Context, client: &Jid) {
    for session in cx.local_sessions(client) {
        if session.jid == *client
            && !session.account.is_anonymous
            && has_missed_query(engine, &session)
            && let Some(capabilities) = session.presence().as_deref().and_then(Capabilities::from_presence)
        {
            let change = CapsChange {
                capabilities: Some(capabilities),
                previous_interests: Arc::default(),
                is_initial_presence: true,
                skip: Skip::default(),
            };
            send_later(engine, cx, &session, change);
        }
    }
}

fn has_missed_query(engine: &Engine, session: &Session) -> bool {
    !session.stats.is_connected() && engine.clients.is_unresponsive(&session.jid)
}
