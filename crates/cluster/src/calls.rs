//! Typed requests to one, some or all nodes. Each node returns a value or an error, or times out.

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, join};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use text::{Text, Translatable, text};
use tokio::runtime::Handle;
use tokio::time;

use crate::engine::AskOutcome;
use crate::{Membership, NodeId, message_kind};

/// A request that nodes can carry out.
pub trait Task: Serialize + DeserializeOwned + Send + 'static {
    /// Name on the wire. Never reused for another task.
    const NAME: &'static str;
    /// Result of the task.
    type Answer: Serialize + DeserializeOwned + Send;
}

/// Nodes that a task is sent to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskTargets {
    /// All members, including this node. Outside a cluster: only this node.
    All,
    /// All members except this node.
    Others,
    /// These nodes.
    These(Vec<NodeId>),
}

/// Error of one node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TaskError {
    /// The node did not answer in time. It may still carry out the task.
    Timeout,
    /// The node is not a member, or no longer one.
    Gone,
    /// The node's version does not know the task, or has another format for it.
    Unknown,
    /// The node could not carry out the task.
    Failed(Text),
}

impl Translatable for TaskError {
    fn text(&self) -> Text {
        match self {
            Self::Timeout => text!("it did not answer in time"),
            Self::Gone => text!("it is not a member of the cluster"),
            Self::Unknown => text!("its version does not support this request"),
            Self::Failed(why) => why.clone(),
        }
    }
}

text::impl_display!(TaskError);

/// Handlers for the tasks that this node carries out. Clones share their state.
#[derive(Clone)]
pub struct Tasks {
    handlers: Arc<Mutex<HashMap<&'static str, Handler>>>,
    runtime: Handle,
}

type Handler = Arc<dyn Fn(NodeId, Bytes) -> BoxFuture<'static, Answer> + Send + Sync>;
type Answer = Result<Bytes, Refusal>;

/// Request on the wire.
#[derive(Serialize, Deserialize)]
struct Request<'a> {
    name: &'a str,
    task: Bytes,
}

/// Written to links: append, never reorder.
#[derive(Serialize, Deserialize)]
enum Refusal {
    Unknown,
    Failed(Text),
}

impl Tasks {
    /// Creates an empty set of handlers. They run in the current runtime.
    #[must_use]
    pub fn new() -> Self {
        Self {
            handlers: Arc::default(),
            runtime: Handle::current(),
        }
    }

    /// Registers the handler of a task. Its first argument is the node that sent the task.
    ///
    /// # Panics
    /// If the task already has a handler.
    pub fn register<T, F>(&self, handle: impl Fn(NodeId, T) -> F + Send + Sync + 'static)
    where
        T: Task,
        F: Future<Output = Result<T::Answer, Text>> + Send + 'static,
    {
        let handler = move |from, body: Bytes| match postcard::from_bytes::<T>(&body) {
            Ok(task) => {
                let working = handle(from, task);
                async move { working.await.map(|answer| bytes(&answer)).map_err(Refusal::Failed) }.boxed()
            }
            Err(_) => std::future::ready(Err(Refusal::Unknown)).boxed(),
        };
        let before = self.handlers.lock().insert(T::NAME, Arc::new(handler));
        assert!(before.is_none(), "task {} has two handlers", T::NAME);
    }

    /// Answers a task from another node.
    pub(crate) async fn answer(&self, from: NodeId, body: Bytes) -> Option<Bytes> {
        let request: Request<'_> = postcard::from_bytes(&body).ok()?;
        let answer = self.handle(from, request.name, request.task.clone()).await;
        Some(bytes(&answer))
    }

    async fn handle(&self, from: NodeId, name: &str, task: Bytes) -> Answer {
        let handler = self.handlers.lock().get(name).cloned();
        let handler = handler.ok_or(Refusal::Unknown)?;
        // A tokio task of its own, so that a panic does not spread.
        let working = self.runtime.spawn(async move { handler(from, task).await });
        working
            .await
            .unwrap_or_else(|_| Err(Refusal::Failed(text!("the request caused a panic"))))
    }

    /// Sends a task to nodes and collects their results.
    pub(crate) async fn run<T: Task>(
        &self,
        membership: Option<Arc<Membership>>,
        me: NodeId,
        targets: TaskTargets,
        task: &T,
        timeout: Duration,
    ) -> Vec<(NodeId, Result<T::Answer, TaskError>)> {
        let me = membership.as_ref().map_or(me, |membership| membership.me());
        let others = || {
            membership
                .as_ref()
                .map_or_else(Vec::new, |membership| membership.others())
        };
        let (others, includes_me) = match targets {
            TaskTargets::All => (others(), true),
            TaskTargets::Others => (others(), false),
            TaskTargets::These(nodes) => {
                let others = nodes.iter().copied().filter(|node| *node != me);
                (others.collect(), nodes.contains(&me))
            }
        };
        let body = bytes(task);
        let (mine, theirs) = join(
            async {
                let working = includes_me.then(|| time::timeout(timeout, self.handle(me, T::NAME, body.clone())))?;
                Some((me, working.await.map_or(Err(TaskError::Timeout), result::<T>)))
            },
            ask::<T>(membership.as_deref(), others, &body, timeout),
        )
        .await;
        mine.into_iter().chain(theirs).collect()
    }
}

impl Default for Tasks {
    fn default() -> Self {
        Self::new()
    }
}

async fn ask<T: Task>(
    membership: Option<&Membership>,
    nodes: Vec<NodeId>,
    task: &Bytes,
    timeout: Duration,
) -> Vec<(NodeId, Result<T::Answer, TaskError>)> {
    let Some(membership) = membership else {
        return nodes.into_iter().map(|node| (node, Err(TaskError::Gone))).collect();
    };
    let request = bytes(&Request {
        name: T::NAME,
        task: task.clone(),
    });
    let asked = membership.call(message_kind::TASK, nodes, request, timeout).await;
    asked
        .into_iter()
        .map(|(node, asked)| {
            let answer = match asked {
                AskOutcome::Answered(body) => postcard::from_bytes(&body).map_or(Err(TaskError::Unknown), result::<T>),
                AskOutcome::Gone => Err(TaskError::Gone),
                AskOutcome::TimedOut => Err(TaskError::Timeout),
            };
            (node, answer)
        })
        .collect()
}

fn result<T: Task>(answer: Answer) -> Result<T::Answer, TaskError> {
    match answer {
        Ok(body) => postcard::from_bytes(&body).map_err(|_| TaskError::Unknown),
        Err(Refusal::Unknown) => Err(TaskError::Unknown),
        Err(Refusal::Failed(why)) => Err(TaskError::Failed(why)),
    }
}

fn bytes(value: &impl Serialize) -> Bytes {
    postcard::to_allocvec(value)
        .expect("plain data can be serialised")
        .into()
}

#[cfg(test)]
#[path = "calls_tests.rs"]
mod tests;
