//! The interface between the workload and the servers under test.

use std::io;

use anyhow::{Context as _, Result};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::{Fault, Node, Room, User};

/// A running cluster with an empty database. Errors abort the run, unless stated otherwise.
pub trait Deployment {
    /// Starts a fault.
    fn inject(&mut self, fault: Fault) -> impl Future<Output = Result<()>>;

    /// Ends a fault, without waiting for the cluster to recover.
    fn heal(&mut self, fault: Fault) -> impl Future<Output = Result<()>>;

    /// Waits until every node is a cluster member and the database has a synchronous standby again.
    fn recover(&mut self) -> impl Future<Output = Result<()>>;

    /// Runs an administrative command. Account commands must be idempotent, because they are retried after an error.
    fn administer(&mut self, node: Node, command: Command) -> impl Future<Output = Result<()>>;

    /// Returns all `message.sent` and `room.message` events since the deployment started.
    fn read_feed(&mut self) -> impl Future<Output = Result<Vec<FeedEvent>>>;
}

/// Opens client connections.
pub trait Connector: Clone + Send + Sync + 'static {
    /// A byte stream on which the server offers SASL PLAIN.
    type Stream: AsyncRead + AsyncWrite + Send + Unpin;

    /// Returns the cluster size.
    fn nodes(&self) -> usize;

    /// Connects to a node. The caller applies a timeout, and tries another node after an error.
    fn connect(&self, node: Node) -> impl Future<Output = io::Result<Self::Stream>> + Send;
}

/// An administrator's action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    /// Creates an account with [`crate::PASSWORD`], even if the name belonged to a deleted one.
    CreateAccount(User),
    /// Deletes an account and its data.
    DeleteAccount(User),
    /// Locks an account.
    Lock(User),
    /// Unlocks an account.
    Unlock(User),
    /// Creates a room with the given owner.
    CreateRoom(Room, User),
}

/// A message event from the feed that the server provides to integrations.
#[derive(Debug, Clone)]
pub struct FeedEvent {
    /// The event ID, which stays the same when the event is redelivered.
    pub id: String,
    /// The message body.
    pub body: String,
}

impl FeedEvent {
    /// Reads a whole feed. `read_page` returns the API's JSON page that follows the given cursor.
    ///
    /// # Errors
    ///
    /// Fails if a page cannot be read or lacks a field.
    pub async fn read_all(mut read_page: impl AsyncFnMut(&str) -> Result<Value>) -> Result<Vec<Self>> {
        let text = |value: &Value| value.as_str().map(str::to_owned).context("the feed omitted a field");
        let mut events = Vec::new();
        let mut cursor = "0".to_owned();
        loop {
            let page = read_page(&cursor).await?;
            let entries = page["events"].as_array().context("the feed returned no list")?;
            if entries.is_empty() {
                return Ok(events);
            }
            for entry in entries {
                events.push(Self {
                    id: text(&entry["id"])?,
                    body: text(&entry["content"]["body"])?,
                });
            }
            cursor = text(&page["cursor"])?;
        }
    }
}
