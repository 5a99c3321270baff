//! An in-process message transport, analogous to `tokio::io::duplex`.
//!
//! It is used in tests and for transports such as BOSH, where one stream spans many short-lived connections.

use std::{
    collections::VecDeque,
    io, mem,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::MessageTransport;

/// One end of an in-memory transport. Dropping it closes both directions.
pub struct MemoryTransport {
    incoming: Arc<Pipe>,
    outgoing: Arc<Pipe>,
    output: VecDeque<Bytes>,
    message_limit: usize,
    waits_for_receiver: bool,
}

/// Creates a connected pair of transports. Each direction buffers up to `capacity` bytes but always accepts at least
/// one message.
#[must_use]
pub fn memory_pair(capacity: usize) -> (MemoryTransport, MemoryTransport) {
    let pipes = [Pipe::new(capacity), Pipe::new(capacity)];
    let [left, right] = pipes.map(Arc::new);
    (
        MemoryTransport::new(Arc::clone(&left), Arc::clone(&right)),
        MemoryTransport::new(right, left),
    )
}

/// A bounded, one-way message queue.
struct Pipe {
    capacity: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    messages: VecDeque<Bytes>,
    bytes: usize,
    is_closed: bool,
    /// Whether a message has been received since the sender last checked.
    has_progress: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    fn new(capacity: usize) -> Self {
        Self {
            capacity,
            state: Mutex::default(),
        }
    }

    fn poll_pop(&self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let mut state = self.state.lock();
        if let Some(message) = state.messages.pop_front() {
            state.bytes -= message.len();
            state.has_progress = true;
            wake(&mut state.writer);
            return Poll::Ready(Some(message));
        }
        if state.is_closed {
            return Poll::Ready(None);
        }
        state.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Moves the first message in `output` into the queue, once there is capacity.
    fn poll_push(&self, cx: &mut Context<'_>, output: &mut VecDeque<Bytes>) -> Poll<io::Result<()>> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let Some(message) = output.front() else {
            return Poll::Ready(Ok(()));
        };
        if !state.messages.is_empty() && state.bytes + message.len() > self.capacity {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        state.bytes += message.len();
        state.messages.extend(output.pop_front());
        wake(&mut state.reader);
        Poll::Ready(Ok(()))
    }

    /// Waits until the other end has received everything.
    fn poll_received(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state.lock();
        if state.messages.is_empty() {
            return Poll::Ready(Ok(()));
        }
        if state.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        state.writer = Some(cx.waker().clone());
        Poll::Pending
    }

    fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        wake(&mut state.reader);
        wake(&mut state.writer);
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

impl MemoryTransport {
    fn new(incoming: Arc<Pipe>, outgoing: Arc<Pipe>) -> Self {
        Self {
            incoming,
            outgoing,
            output: VecDeque::new(),
            message_limit: usize::MAX,
            waits_for_receiver: false,
        }
    }

    /// Makes [`MessageTransport::poll_flush`] wait until the other end has received everything, so that the caller
    /// knows which messages were lost if the transport is dropped.
    #[must_use]
    pub fn waiting_for_receiver(mut self) -> Self {
        self.waits_for_receiver = true;
        self
    }

    /// Polls for the other end being dropped or this end being closed. Incoming messages may still be buffered
    /// afterward.
    pub fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.outgoing.state.lock();
        if state.is_closed {
            return Poll::Ready(());
        }
        state.writer = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl MessageTransport for MemoryTransport {
    fn set_message_limit(&mut self, bytes: usize) {
        self.message_limit = bytes;
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        let message = ready!(self.incoming.poll_pop(cx));
        if message
            .as_ref()
            .is_some_and(|message| message.len() > self.message_limit)
        {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the message is too large",
            )));
        }
        Poll::Ready(Ok(message))
    }

    fn is_mid_message(&self) -> bool {
        false
    }

    fn queue(&mut self, message: Vec<u8>) {
        self.output.push_back(message.into());
    }

    fn pending(&self) -> usize {
        self.output.iter().map(Bytes::len).sum()
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            ready!(self.outgoing.poll_push(cx, &mut self.output))?;
        }
        mem::take(&mut self.output);
        if self.waits_for_receiver {
            return self.outgoing.poll_received(cx);
        }
        Poll::Ready(Ok(()))
    }

    fn take_write_progress(&mut self) -> bool {
        mem::take(&mut self.outgoing.state.lock().has_progress)
    }

    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_flush(cx))?;
        self.outgoing.close();
        Poll::Ready(Ok(()))
    }
}

impl Drop for MemoryTransport {
    fn drop(&mut self) {
        self.outgoing.close();
        self.incoming.close();
    }
}
