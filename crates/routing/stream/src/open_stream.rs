//! The event loop for established s2s and component streams, in which a single task reads frames and writes queued
//! stanzas.

use std::{
    borrow::Borrow,
    task::{Context, Poll},
    time::Duration,
};

use base::limits::{Rate, RateLimit};
use protocol::{Stanza, StreamError, stream::Frame};

use crate::{Connection, ConnectionError, StanzaQueue, StreamTimers, Timeouts, TimerEvent};

/// An event that the stream's owner must handle.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "most events are stanzas, and events are never stored"
)]
pub enum StreamEvent {
    /// A frame was received.
    Frame(Frame),
    /// This many bytes were read. The frames they contain follow as separate events.
    Read(usize),
    /// The connection was lost, or the peer violated the protocol.
    Failed(ConnectionError),
    /// A timer fired.
    Timer(TimerEvent),
}

/// An established connection together with its timers.
pub struct OpenStream {
    connection: Box<dyn Connection>,
    timers: StreamTimers,
}

impl OpenStream {
    /// Wraps a negotiated connection. `rate` limits incoming bytes.
    #[must_use]
    pub fn new(connection: Box<dyn Connection>, timeouts: Timeouts, rate: Rate) -> Self {
        Self {
            connection,
            timers: StreamTimers::new(timeouts, RateLimit::new(rate)),
        }
    }

    /// Returns the connection, for writes that bypass the queue.
    pub fn connection(&mut self) -> &mut dyn Connection {
        &mut *self.connection
    }

    /// Pauses reading, to enforce a rate limit that is shared between streams.
    pub fn pause_reading(&mut self, pause: Duration) {
        self.timers.pause_reading(pause);
    }

    /// Polls for the next event while writing stanzas from `queue` as fast as the peer reads them.
    pub fn poll_event<T: Borrow<Stanza>>(
        &mut self,
        cx: &mut Context<'_>,
        queue: Option<&StanzaQueue<T>>,
    ) -> Poll<StreamEvent> {
        loop {
            if self.timers.may_read()
                && let Some(frame) = self.connection.next_parsed()
            {
                self.timers.record_frame(&*self.connection);
                return Poll::Ready(frame.map_or_else(|error| StreamEvent::Failed(error.into()), StreamEvent::Frame));
            }
            if let Some(queue) = queue {
                self.write_queued(cx, queue);
            }
            let was_congested = self.connection.is_congested();
            if self.timers.may_read() && !was_congested {
                match self.connection.poll_read(cx) {
                    Poll::Ready(Ok(())) => {
                        return Poll::Ready(StreamEvent::Read(self.timers.record_read(&mut *self.connection)));
                    }
                    Poll::Ready(Err(error)) => return Poll::Ready(StreamEvent::Failed(error.into())),
                    Poll::Pending => {}
                }
            }
            match self.connection.poll_flush(cx) {
                Poll::Ready(Ok(())) => self.timers.record_flushed(),
                Poll::Ready(Err(error)) => return Poll::Ready(StreamEvent::Failed(error.into())),
                Poll::Pending => {
                    // Partial progress resets the write timeout, so slow readers are not disconnected.
                    if self.connection.take_bytes_written() > 0 {
                        self.timers.record_flushed();
                    }
                    self.timers.record_write_blocked();
                }
            }
            if was_congested && !self.connection.is_congested() {
                continue;
            }
            return self.timers.poll(cx, &*self.connection, false).map(StreamEvent::Timer);
        }
    }

    /// Writes stanzas from `queue` without reading, for use while the owner applies backpressure. Never completes; a
    /// lost connection is left for [`Self::poll_event`] to report.
    pub fn poll_write<T: Borrow<Stanza>>(&mut self, cx: &mut Context<'_>, queue: &StanzaQueue<T>) -> Poll<!> {
        self.timers.defer_read_timeouts();
        loop {
            self.write_queued(cx, queue);
            let was_congested = self.connection.is_congested();
            let Poll::Ready(Ok(())) = self.connection.poll_flush(cx) else {
                return Poll::Pending;
            };
            self.timers.record_flushed();
            if !was_congested {
                return Poll::Pending;
            }
        }
    }

    fn write_queued<T: Borrow<Stanza>>(&mut self, cx: &mut Context<'_>, queue: &StanzaQueue<T>) {
        while !self.connection.is_congested()
            && let Poll::Ready(stanza) = queue.poll_next(cx)
        {
            self.connection.write_stanza(stanza.borrow());
        }
    }

    /// Closes the stream, sending `error` first if there is one.
    pub async fn close(mut self, error: Option<&StreamError>) {
        if let Some(error) = error {
            self.connection.write_error(error);
        }
        self.connection.close().await;
    }
}
