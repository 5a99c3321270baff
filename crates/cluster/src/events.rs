//! Cluster events: nodes that join, leave or become the leader. One task calls the listeners, in order.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use storage::server_name;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::NodeId;

/// A cluster event.
///
/// The event for this node's own joining comes after its caches and sessions have been published. The event for its own
/// leaving comes after they are local again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A node has joined the cluster.
    JoinedCluster {
        /// Its node id.
        node: NodeId,
        /// `true` if it is this node.
        is_self: bool,
    },
    /// A node has left the cluster, has died, or was cut off.
    LeftCluster {
        /// Its node id.
        node: NodeId,
        /// `true` if it is this node.
        is_self: bool,
    },
    /// A node has become the leader ("senior member" in Openfire), which does the work that only one node may do.
    MarkedSenior {
        /// Its node id.
        node: NodeId,
        /// `true` if it is this node.
        is_self: bool,
    },
}

/// Result of a listener. The error is a text for the operator that says what did not work.
pub type ListenerResult = Result<(), String>;

/// Time that the next listeners wait for one listener. After it the listener continues in the background.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Members as last reported, and the channel to the task that calls the listeners.
pub(crate) struct Events {
    known: Mutex<KnownMembers>,
    /// Unbounded: there are only as many events as nodes that join and leave.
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
struct KnownMembers {
    me: Option<NodeId>,
    others: BTreeSet<NodeId>,
    senior: Option<NodeId>,
}

impl Events {
    /// Starts the task that calls the listeners, in the current runtime.
    pub(crate) fn start() -> Self {
        let (sender, inputs) = mpsc::unbounded_channel();
        tokio::spawn(run_listeners(inputs));
        let events = Self {
            known: Mutex::default(),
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

    /// Reports that this node has joined, with these members.
    pub(crate) fn entered(&self, me: NodeId, members: impl IntoIterator<Item = NodeId>) {
        let mut known = self.known.lock();
        let mut events = known.left();
        events.extend(known.entered(me, &members.into_iter().collect()));
        self.send_all(events);
    }

    /// Reports the current members.
    pub(crate) fn members(&self, members: impl IntoIterator<Item = NodeId>) {
        let mut known = self.known.lock();
        let events = known.members(&members.into_iter().collect());
        self.send_all(events);
    }

    /// Reports the current leader, if it is known.
    pub(crate) fn senior(&self, senior: Option<NodeId>) {
        let mut known = self.known.lock();
        let event = known.set_senior(senior);
        self.send_all(event);
    }

    /// Reports that this node has left.
    pub(crate) fn left(&self) {
        let mut known = self.known.lock();
        let events = known.left();
        self.send_all(events);
    }

    /// Sends events in the order in which they happened. The caller holds the lock on `known`.
    fn send_all(&self, events: impl IntoIterator<Item = Event>) {
        for event in events {
            self.send(Input::Event(event));
        }
    }

    fn send(&self, input: Input) {
        // If the task has ended, the server has stopped.
        let _ = self.sender.send(input);
    }
}

impl KnownMembers {
    fn entered(&mut self, me: NodeId, members: &BTreeSet<NodeId>) -> Vec<Event> {
        self.me = Some(me);
        let mut events = vec![Event::JoinedCluster {
            node: me,
            is_self: true,
        }];
        events.extend(self.members(members));
        events
    }

    fn members(&mut self, members: &BTreeSet<NodeId>) -> Vec<Event> {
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

    fn set_senior(&mut self, senior: Option<NodeId>) -> Option<Event> {
        let (me, node) = (self.me?, senior?);
        let is_new = self.senior.replace(node) != senior;
        is_new.then_some(Event::MarkedSenior {
            node,
            is_self: node == me,
        })
    }

    fn left(&mut self) -> Vec<Event> {
        let before = std::mem::take(self);
        let left = before.me.map(|node| Event::LeftCluster { node, is_self: true });
        left.into_iter().collect()
    }

    /// Applies an event that the listeners have received.
    fn apply(&mut self, event: Event) {
        match event {
            Event::JoinedCluster { node, is_self: true } => self.me = Some(node),
            Event::JoinedCluster { node, is_self: false } => _ = self.others.insert(node),
            Event::LeftCluster { is_self: true, .. } => *self = Self::default(),
            Event::LeftCluster { node, is_self: false } => _ = self.others.remove(&node),
            Event::MarkedSenior { node, .. } => self.senior = Some(node),
        }
    }

    /// Events that bring a new listener up to date.
    fn events_so_far(&self) -> Vec<Event> {
        let mut replayed = Self::default();
        let Some(me) = self.me else { return Vec::new() };
        let mut events = replayed.entered(me, &self.others);
        events.extend(replayed.set_senior(self.senior));
        events
    }
}

async fn run_listeners(mut inputs: mpsc::UnboundedReceiver<Input>) {
    let (mut listeners, mut known) = (Vec::new(), KnownMembers::default());
    while let Some(input) = inputs.recv().await {
        match input {
            Input::Event(event) => {
                known.apply(event);
                for listener in &listeners {
                    call_listener(listener, event).await;
                }
            }
            Input::Listener(listener) => {
                for event in known.events_so_far() {
                    call_listener(&listener, event).await;
                }
                listeners.push(listener);
            }
        }
    }
}

/// Calls one listener in a task of its own, so that its failure does not affect the others.
async fn call_listener(listener: &Listener, event: Event) {
    let (name, callback) = (listener.name, Arc::clone(&listener.callback));
    let problem = match timeout(TIMEOUT, tokio::spawn(async move { callback(event).await })).await {
        Ok(Ok(Ok(()))) => return,
        Ok(Ok(Err(problem))) => problem,
        Ok(Err(_)) => "it panicked".to_owned(),
        Err(_) => format!("it did not finish within {TIMEOUT:?}"),
    };
    base::metrics::CLUSTER_EVENT_FAILURES.increment();
    tracing::error!(target: "cluster", listener = name, problem, ?event, "a listener for cluster events failed");
}

impl Event {
    fn log(self) {
        let (node, is_self, change) = match self {
            Self::JoinedCluster { node, is_self } => (node, is_self, "has joined the cluster"),
            Self::LeftCluster { node, is_self } => (node, is_self, "has left the cluster"),
            Self::MarkedSenior { node, is_self } => (node, is_self, "is now the cluster's senior member (leader)"),
        };
        let subject = if is_self { "this server" } else { "another server" };
        tracing::info!(target: "cluster", server = server_name(node.0), %node, "{subject} {change}");
    }
}

#[cfg(test)]
#[path = "events_tests.rs"]
mod tests;
