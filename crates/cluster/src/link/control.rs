//! Requests and notifications over one control connection.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use base::hash::RandomState;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use super::frame::{Header, MAX_BODY_BYTES, Outcome};
use crate::Group;

/// Capacity of the write queue. The theoretical worst case is 256 MiB, but only snapshot chunks reach the maximum size,
/// and they are sent one at a time. Other frames are a few hundred bytes.
const MAX_QUEUED_FRAMES: usize = 256;
/// Maximum number of outstanding requests to one peer. Work is sent in batches, so reaching this limit means that the
/// peer is not keeping up.
const MAX_CALLS_IN_FLIGHT: usize = 1024;

/// Reasons why a request can fail.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// There is no link to the node, or the link broke. If it broke, the request may have been handled.
    #[error("node is unreachable")]
    Unreachable,
    /// No response arrived before the deadline. The request may have been handled.
    #[error("timed out waiting for the node to respond")]
    Timeout,
    /// Too many requests are in flight at either end. The request was not handled.
    #[error("node is too busy")]
    Busy,
    /// The node is in another group. The request was not handled.
    #[error("node is in another group")]
    OtherGroup,
    /// A body exceeds [`MAX_BODY_BYTES`]. If it is the response body, the request was handled.
    #[error("body exceeds {MAX_BODY_BYTES} bytes")]
    TooLong,
    /// The node's handler reported an error.
    #[error("node failed to handle the request")]
    Failed(Bytes),
}

pub(crate) type QueuedFrame = (Header, Bytes);
/// Delivers a response to the waiting caller.
type ResponseSender = oneshot::Sender<(Outcome, Bytes)>;

/// Handle for sending on a control connection and matching responses to requests.
pub(crate) struct Control {
    queue: mpsc::Sender<QueuedFrame>,
    pending_requests: Mutex<HashMap<u64, ResponseSender, RandomState>>,
    next_id: AtomicU64,
}

/// Removes a request when its caller stops waiting.
struct PendingRequestGuard<'a> {
    control: &'a Control,
    id: u64,
}

impl Drop for PendingRequestGuard<'_> {
    fn drop(&mut self) {
        self.control.pending_requests.lock().remove(&self.id);
    }
}

impl Control {
    pub(crate) fn new() -> (Self, mpsc::Receiver<QueuedFrame>) {
        let (queue, queued) = mpsc::channel(MAX_QUEUED_FRAMES);
        let control = Self {
            queue,
            pending_requests: Mutex::default(),
            next_id: AtomicU64::new(1),
        };
        (control, queued)
    }

    pub(crate) async fn call(
        &self,
        kind: u8,
        group: Option<Group>,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let response = self.expect_response(id)?;
        let _guard = PendingRequestGuard { control: self, id };
        self.enqueue(Header::Call { id, kind, group }, body)?;
        let (outcome, body) = timeout_at(deadline, response)
            .await
            .map_err(|_| CallError::Timeout)?
            .map_err(|_| CallError::Unreachable)?;
        match outcome {
            Outcome::Done => Ok(body),
            Outcome::Failed => Err(CallError::Failed(body)),
            Outcome::Busy => Err(CallError::Busy),
            Outcome::OtherGroup => Err(CallError::OtherGroup),
            Outcome::TooLong => Err(CallError::TooLong),
        }
    }

    pub(crate) fn notify(&self, kind: u8, group: Option<Group>, body: Bytes) -> Result<(), CallError> {
        self.enqueue(Header::Notification { kind, group }, body)
    }

    /// Queues a frame without waiting.
    pub(crate) fn enqueue(&self, header: Header, body: Bytes) -> Result<(), CallError> {
        if body.len() > MAX_BODY_BYTES {
            return Err(CallError::TooLong);
        }
        self.queue.try_send((header, body)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => CallError::Busy,
            mpsc::error::TrySendError::Closed(_) => CallError::Unreachable,
        })
    }

    /// Queues a response, waiting for room if necessary.
    pub(crate) async fn respond(&self, id: u64, outcome: Outcome, body: Bytes) {
        // If the connection has closed, the caller has already seen an error.
        let _ = self.queue.send((Header::Response { id, outcome }, body)).await;
    }

    /// Passes a response to its caller, or drops it if the caller has stopped waiting.
    pub(crate) fn on_response(&self, id: u64, outcome: Outcome, body: Bytes) {
        if let Some(sender) = self.pending_requests.lock().remove(&id) {
            let _ = sender.send((outcome, body));
        }
    }

    /// Fails all outstanding requests after the connection has closed.
    pub(crate) fn close(&self) {
        self.pending_requests.lock().clear();
    }

    fn expect_response(&self, id: u64) -> Result<oneshot::Receiver<(Outcome, Bytes)>, CallError> {
        let mut pending = self.pending_requests.lock();
        if pending.len() >= MAX_CALLS_IN_FLIGHT {
            return Err(CallError::Busy);
        }
        let (reply, response) = oneshot::channel();
        pending.insert(id, reply);
        Ok(response)
    }
}
