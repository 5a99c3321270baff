//! Last items for sessions whose interests have changed, or are not known yet.
//!
//! A client can announce other features faster than it can be asked, and faster than the database finds the items. So
//! each session has at most one task for this, and the task skips all changes but the newest.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use router::{Context, Session};
use tokio::sync::oneshot;

use crate::{
    clients::{Capabilities, Interests},
    engine::Engine,
    last_items,
};

/// New features of a client.
pub(crate) struct Change {
    pub(crate) capabilities: Capabilities,
    /// Interests whose last items the client already has.
    pub(crate) before: Arc<Interests>,
    /// True if the client also gets the last items of its subscriptions.
    pub(crate) has_come_online: bool,
}

impl Change {
    /// Includes an earlier change whose items were not sent.
    fn after(self, earlier: Option<Self>) -> Self {
        match earlier {
            Some(earlier) if !self.has_come_online => Self {
                capabilities: self.capabilities,
                ..earlier
            },
            _ => self,
        }
    }
}

/// Sessions that have a task, by their number.
#[derive(Default)]
pub(crate) struct InterestChanges(Mutex<HashMap<u64, Entry>>);

#[derive(Default)]
struct Entry {
    next: Option<Change>,
    /// Dropped when the task's current change is no longer the newest.
    current: Option<oneshot::Sender<()>>,
}

impl InterestChanges {
    /// Adds a change. Returns whether a task must be started.
    fn add(&self, session: u64, change: Change) -> bool {
        let mut sessions = self.0.lock();
        let is_first = !sessions.contains_key(&session);
        let entry = sessions.entry(session).or_default();
        entry.next = Some(change.after(entry.next.take()));
        entry.current = None;
        is_first
    }

    /// Takes the next change, with a future that ends when there is a newer one. After `None`, the next [`Self::add`]
    /// needs a new task.
    fn next(&self, session: u64) -> Option<(Change, oneshot::Receiver<()>)> {
        let mut sessions = self.0.lock();
        let entry = sessions.get_mut(&session)?;
        let Some(change) = entry.next.take() else {
            sessions.remove(&session);
            return None;
        };
        let (current, replaced) = oneshot::channel();
        entry.current = Some(current);
        Some((change, replaced))
    }
}

/// Sends a session the last items of its new interests. Asks the client for them if necessary.
pub(crate) fn send_later(engine: &Arc<Engine>, cx: &Context, session: &Arc<Session>, change: Change) {
    if engine.interest_changes.add(session.generation, change) {
        // Nothing waits for this task: the client may never answer.
        tokio::spawn(serve(engine.clone(), cx.clone(), session.clone()));
    }
}

async fn serve(engine: Arc<Engine>, cx: Context, session: Arc<Session>) {
    tokio::select! {
        () = serve_changes(&engine, &cx, &session) => {}
        // The task would keep the session in memory while it waits for an answer.
        () = session.ended() => {
            engine.interest_changes.0.lock().remove(&session.generation);
        }
    }
}

async fn serve_changes(engine: &Arc<Engine>, cx: &Context, session: &Arc<Session>) {
    let host = session.jid.to_domain();
    let mut skipped = None;
    while let Some((change, replaced)) = engine.interest_changes.next(session.generation) {
        let change = change.after(skipped.take());
        let interests = tokio::select! {
            biased;
            interests = engine.clients.learn(cx, &host, &session.jid, &change.capabilities) => interests,
            _ = replaced => {
                skipped = Some(change);
                continue;
            }
        };
        let names = interests.without(&change.before);
        if names.is_empty() && !change.has_come_online {
            continue;
        }
        let (engine, context, session) = (engine.clone(), cx.clone(), session.clone());
        let (sending, sent) = oneshot::channel::<()>();
        // The server waits for this part before it stops.
        cx.spawn(async move {
            last_items::send_seen(&engine, &context, &session, &names, change.has_come_online).await;
            drop(sending);
        });
        // A session has only one query at a time.
        let _ = sent.await;
    }
}
