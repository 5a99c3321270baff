//! A multi-producer, single-consumer queue of outgoing stanzas, bounded by count and by size.

use std::{
    borrow::Borrow,
    collections::VecDeque,
    mem,
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;
use protocol::Stanza;
use tokio::sync::Notify;

use crate::shrink_if_sparse;

/// Capacity limits for a `StanzaQueue`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueLimits {
    /// Maximum number of stanzas.
    pub stanzas: usize,
    /// Maximum total size in bytes. An empty queue accepts one stanza of any size.
    pub bytes: usize,
}

/// The queue has no room for another stanza.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueFull;

/// A FIFO queue of stanzas for one stream. `T` can attach extra data to each stanza, such as a permit.
pub struct StanzaQueue<T = Stanza> {
    state: Mutex<State<T>>,
    /// Notified when stanzas leave the queue.
    dequeued: Notify,
}

struct State<T> {
    stanzas: VecDeque<T>,
    bytes: usize,
    /// Waker for the consumer, while it is waiting for a stanza.
    reader: Option<Waker>,
}

impl<T> Default for StanzaQueue<T> {
    fn default() -> Self {
        Self {
            state: Mutex::new(State {
                stanzas: VecDeque::new(),
                bytes: 0,
                reader: None,
            }),
            dequeued: Notify::new(),
        }
    }
}

impl<T: Borrow<Stanza>> StanzaQueue<T> {
    /// Appends a stanza and wakes the consumer.
    ///
    /// # Errors
    ///
    /// Fails if the queue is not empty and the stanza would exceed `limits`.
    pub fn push(&self, stanza: T, limits: QueueLimits) -> Result<(), QueueFull> {
        let size = stanza.borrow().size();
        let mut state = self.state.lock();
        let exceeds_limits = state.stanzas.len() >= limits.stanzas || state.bytes + size > limits.bytes;
        if exceeds_limits && !state.stanzas.is_empty() {
            return Err(QueueFull);
        }
        state.bytes += size;
        state.stanzas.push_back(stanza);
        if let Some(reader) = state.reader.take() {
            reader.wake();
        }
        Ok(())
    }

    /// Polls for the oldest stanza. Only one task may call this.
    pub fn poll_next(&self, cx: &mut Context<'_>) -> Poll<T> {
        let mut state = self.state.lock();
        match state.stanzas.pop_front() {
            Some(stanza) => {
                state.bytes -= stanza.borrow().size();
                shrink_if_sparse(&mut state.stanzas);
                drop(state);
                self.dequeued.notify_waiters();
                Poll::Ready(stanza)
            }
            None => {
                state.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Returns previously taken stanzas to the front of the queue, preserving their order.
    ///
    /// This does not wake the consumer, so it must not be called while another task is polling the queue.
    pub fn put_back(&self, stanzas: Vec<T>) {
        let mut state = self.state.lock();
        for stanza in stanzas.into_iter().rev() {
            state.bytes += stanza.borrow().size();
            state.stanzas.push_front(stanza);
        }
    }

    /// Removes and returns all stanzas.
    pub fn take_all(&self) -> VecDeque<T> {
        let mut state = self.state.lock();
        state.bytes = 0;
        let stanzas = mem::take(&mut state.stanzas);
        drop(state);
        self.dequeued.notify_waiters();
        stanzas
    }

    /// Waits until the queue is at most half full, which leaves room for a large response.
    pub async fn until_half_empty(&self, limits: QueueLimits) {
        loop {
            let taken = self.dequeued.notified();
            tokio::pin!(taken);
            taken.as_mut().enable();
            let is_half_empty = {
                let state = self.state.lock();
                state.stanzas.len() <= limits.stanzas / 2 && state.bytes <= limits.bytes / 2
            };
            if is_half_empty {
                return;
            }
            taken.await;
        }
    }

    /// Returns the number of queued stanzas.
    #[must_use]
    pub fn len(&self) -> usize {
        self.state.lock().stanzas.len()
    }

    /// Returns whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
