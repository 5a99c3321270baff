//! Membership and leadership events, dispatched to listeners in order by a single task.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use storage::node_name;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::NodeId;

/// A change in cluster membership or leadership.
///
/// This node's own join is reported after its cache entries and sessions have been published, and its own departure
/// after they have become local again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A node has joined the cluster.
    JoinedCluster {
        /// The new member.
        node: NodeId,
        /// Whether the event concerns this node.
        is_self: bool,
    },
    /// A node has left the cluster, has died, or was cut off.
    LeftCluster {
        /// The former member.
        node: NodeId,
        /// Whether the event concerns this node.
        is_self: bool,
    },
    /// A node has become the leader (Openfire's "senior member"), which runs the cluster's singleton tasks.
    BecameLeader {
        /// The new leader.
        node: NodeId,
        /// Whether the event concerns this node.
        is_self: bool,
    },
}

/// Result of an event listener. The error message is logged for the administrator.
pub type ListenerResult = Result<(), String>;

/// Maximum time a listener may hold up the others. After that, it continues in the background.
const LISTENER_TIMEOUT: Duration = Duration::from_secs(30);

/// Turns membership updates into events and queues them for dispatch.
pub(crate) struct Events {
    view: Mutex<MembershipView>,
    /// Unbounded, since events occur only when membership or leadership changes.
    sender: mpsc::UnboundedSender<Input>,
}

enum Input {
    Event(Event),
    Listener(Listener),
}

#[derive(Clone)]
struct Listener {
    name: &'static str,
    callback: Arc<dyn Fn(Event) -> BoxFuture<'static, ListenerResult> + Send + Sync>,
}

/// Members and leader, as known to this node.
#[derive(Debug, Clone, Default)]
struct MembershipView {
    me: Option<NodeId>,
    others: BTreeSet<NodeId>,
    leader: Option<NodeId>,
}

impl Events {
    /// Spawns the dispatcher on the current runtime.
    pub(crate) fn start() -> Self {
        let (sender, inputs) = mpsc::unbounded_channel();
        tokio::spawn(run_listeners(inputs));
        let events = Self {
            view: Mutex::default(),
            sender,
        };
        events.subscribe("log", |event| {
            event.log();
            std::future::ready(Ok(()))
        });
        events
    }

    pub(crate) fn subscribe<F>(&self, name: &'static str, listener: impl Fn(Event) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ListenerResult> + Send + 'static,
    {
        self.send(Input::Listener(Listener {
            name,
            callback: Arc::new(move |event| listener(event).boxed()),
        }));
    }

    /// Reports that this node has joined a group with the given members.
    pub(crate) fn on_joined(&self, me: NodeId, members: impl IntoIterator<Item = NodeId>) {
        let mut view = self.view.lock();
        let mut events = view.on_left();
        events.extend(view.on_joined(me, &members.into_iter().collect()));
        self.send_all(events);
    }

    /// Reports the current members.
    pub(crate) fn set_members(&self, members: impl IntoIterator<Item = NodeId>) {
        let mut view = self.view.lock();
        let events = view.set_members(&members.into_iter().collect());
        self.send_all(events);
    }

    /// Reports the current leader, if it is known.
    pub(crate) fn set_leader(&self, leader: Option<NodeId>) {
        let mut view = self.view.lock();
        let event = view.set_leader(leader);
        self.send_all(event);
    }

    /// Reports that this node has left.
    pub(crate) fn on_left(&self) {
        let mut view = self.view.lock();
        let events = view.on_left();
        self.send_all(events);
    }

    /// Queues events. The caller must hold the lock on the membership view to keep them in order.
    fn send_all(&self, events: impl IntoIterator<Item = Event>) {
        for event in events {
            self.send(Input::Event(event));
        }
    }

    fn send(&self, input: Input) {
        // The dispatcher exits only at shutdown.
        let _ = self.sender.send(input);
    }
}

impl MembershipView {
    fn on_joined(&mut self, me: NodeId, members: &BTreeSet<NodeId>) -> Vec<Event> {
        self.me = Some(me);
        let mut events = vec![Event::JoinedCluster {
            node: me,
            is_self: true,
        }];
        events.extend(self.set_members(members));
        events
    }

    fn set_members(&mut self, members: &BTreeSet<NodeId>) -> Vec<Event> {
        let Some(me) = self.me else { return Vec::new() };
        let others: BTreeSet<NodeId> = members.iter().copied().filter(|node| *node != me).collect();
        let left = self.others.difference(&others).map(|node| Event::LeftCluster {
            node: *node,
            is_self: false,
        });
        let joined = others.difference(&self.others).map(|node| Event::JoinedCluster {
            node: *node,
            is_self: false,
        });
        let events = left.chain(joined).collect();
        self.others = others;
        events
    }

    fn set_leader(&mut self, leader: Option<NodeId>) -> Option<Event> {
        let me = self.me?;
        let node = leader?;
        let is_new = self.leader.replace(node) != leader;
        is_new.then_some(Event::BecameLeader {
            node,
            is_self: node == me,
        })
    }

    fn on_left(&mut self) -> Vec<Event> {
        let before = std::mem::take(self);
        let left = before.me.map(|node| Event::LeftCluster { node, is_self: true });
        left.into_iter().collect()
    }

    /// Updates this view to reflect a dispatched event.
    fn apply(&mut self, event: Event) {
        match event {
            Event::JoinedCluster { node, is_self: true } => self.me = Some(node),
            Event::JoinedCluster { node, is_self: false } => _ = self.others.insert(node),
            Event::LeftCluster { is_self: true, .. } => *self = Self::default(),
            Event::LeftCluster { node, is_self: false } => _ = self.others.remove(&node),
            Event::BecameLeader { node, .. } => self.leader = Some(node),
        }
    }

    /// Returns the events that bring a new listener up to date.
    fn replay(&self) -> Vec<Event> {
        let mut replayed = Self::default();
        let Some(me) = self.me else { return Vec::new() };
        let mut events = replayed.on_joined(me, &self.others);
        events.extend(replayed.set_leader(self.leader));
        events
    }
}

async fn run_listeners(mut inputs: mpsc::UnboundedReceiver<Input>) {
    let mut listeners = Vec::new();
    let mut view = MembershipView::default();
    while let Some(input) = inputs.recv().await {
        match input {
            Input::Event(event) => {
                view.apply(event);
                for listener in &listeners {
                    call_listener(listener, event).await;
                }
            }
            Input::Listener(listener) => {
                for event in view.replay() {
                    call_listener(&listener, event).await;
                }
                listeners.push(listener);
            }
        }
    }
}

/// Runs a listener in a separate task, so that a panic or hang cannot stop the others.
async fn call_listener(listener: &Listener, event: Event) {
    let name = listener.name;
    let callback = Arc::clone(&listener.callback);
    let problem = match timeout(LISTENER_TIMEOUT, tokio::spawn(async move { callback(event).await })).await {
        Ok(Ok(Ok(()))) => return,
        Ok(Ok(Err(problem))) => problem,
        Ok(Err(_)) => "panicked".to_owned(),
        Err(_) => format!("timed out after {LISTENER_TIMEOUT:?}"),
    };
    base::metrics::CLUSTER_EVENT_FAILURES.increment();
    tracing::error!(target: "cluster", listener = name, problem, ?event, "cluster event listener failed");
}

impl Event {
    fn log(self) {
        let (node, is_self, change) = match self {
            Self::JoinedCluster { node, is_self } => (node, is_self, "has joined the cluster"),
            Self::LeftCluster { node, is_self } => (node, is_self, "has left the cluster"),
            Self::BecameLeader { node, is_self } => (node, is_self, "is now the cluster leader"),
        };
        let subject = if is_self { "this node" } else { "a peer" };
        tracing::info!(target: "cluster", server = node_name(node.0), %node, "{subject} {change}");
    }
}

#[cfg(test)]
#[path = "events_tests.rs"]
mod tests;
