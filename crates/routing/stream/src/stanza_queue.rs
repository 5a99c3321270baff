//! Stanzas that wait for a stream, limited in number and in bytes. Any task adds them, and the stream's task takes
//! them.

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

/// Limits of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueLimits {
    /// Maximum number of stanzas.
    pub stanzas: usize,
    /// Maximum size of all stanzas, in bytes. A single one may be larger.
    pub bytes: usize,
}

/// The queue has no room for another stanza.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueFull;

/// Stanzas for one stream, oldest first. `T` may add something to each, such as a permit.
pub struct StanzaQueue<T = Stanza> {
    state: Mutex<State<T>>,
    /// Notified when stanzas leave the queue.
    taken: Notify,
}

struct State<T> {
    stanzas: VecDeque<T>,
    bytes: usize,
    /// The stream's task, while it waits for a stanza.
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
            taken: Notify::new(),
        }
    }
}

impl<T: Borrow<Stanza>> StanzaQueue<T> {
    /// Adds a stanza.
    ///
    /// # Errors
    /// If a limit is reached.
    pub fn push(&self, stanza: T, limits: QueueLimits) -> Result<(), QueueFull> {
        let size = stanza.borrow().size();
        let mut state = self.state.lock();
        let is_over = state.stanzas.len() >= limits.stanzas || state.bytes + size > limits.bytes;
        if is_over && !state.stanzas.is_empty() {
            return Err(QueueFull);
        }
        state.bytes += size;
        state.stanzas.push_back(stanza);
        if let Some(reader) = state.reader.take() {
            reader.wake();
        }
        Ok(())
    }

    /// Takes the oldest stanza. Waits if there is none; only one task may do that.
    pub fn poll_next(&self, cx: &mut Context<'_>) -> Poll<T> {
        let mut state = self.state.lock();
        match state.stanzas.pop_front() {
            Some(stanza) => {
                state.bytes -= stanza.borrow().size();
                shrink_if_sparse(&mut state.stanzas);
                drop(state);
                self.taken.notify_waiters();
                Poll::Ready(stanza)
            }
            None => {
                state.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Puts stanzas that were taken back to the front, in their order. Only the task that takes stanzas may do that.
    pub fn put_back(&self, stanzas: Vec<T>) {
        let mut state = self.state.lock();
        for stanza in stanzas.into_iter().rev() {
            state.bytes += stanza.borrow().size();
            state.stanzas.push_front(stanza);
        }
    }

    /// Takes all stanzas.
    pub fn take_all(&self) -> VecDeque<T> {
        let mut state = self.state.lock();
        state.bytes = 0;
        let stanzas = mem::take(&mut state.stanzas);
        drop(state);
        self.taken.notify_waiters();
        stanzas
    }

    /// Waits until at most half of the queue is in use. So there is room for a long answer.
    pub async fn until_half_empty(&self, limits: QueueLimits) {
        loop {
            let taken = self.taken.notified();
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

    /// Number of stanzas.
    #[must_use]
    pub fn len(&self) -> usize {
        self.state.lock().stanzas.len()
    }

    /// Whether there are no stanzas.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
