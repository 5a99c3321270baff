//! An open stream of another server or of a component: one task reads its frames, and writes the stanzas of a queue.

use std::{
    borrow::Borrow,
    task::{Context, Poll},
    time::Duration,
};

use base::limits::{Rate, RateLimit};
use protocol::{Stanza, StreamError, stream::Frame};

use crate::{Connection, ConnectionError, StanzaQueue, StreamTimers, Timeouts, TimerEvent};

/// Event of an open stream.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "most events are stanzas, and none is stored")]
pub enum StreamEvent {
    /// The peer has sent something.
    Frame(Frame),
    /// This many bytes were read. Their frames follow.
    Read(usize),
    /// The connection has ended, or the peer has violated the protocol.
    Failed(ConnectionError),
    /// A timeout.
    Timer(TimerEvent),
}

/// A connection with its timers.
pub struct OpenStream {
    connection: Box<dyn Connection>,
    timers: StreamTimers,
}

impl OpenStream {
    /// Begins to serve a connection. `rate` limits the bytes that the peer may send.
    #[must_use]
    pub fn new(connection: Box<dyn Connection>, timeouts: Timeouts, rate: Rate) -> Self {
        Self {
            connection,
            timers: StreamTimers::new(timeouts, RateLimit::new(rate)),
        }
    }

    /// The connection, to write something else than the stanzas of the queue.
    pub fn connection(&mut self) -> &mut dyn Connection {
        &mut *self.connection
    }

    /// Pauses reading, for a rate that several streams share.
    pub fn pause_reading(&mut self, pause: Duration) {
        self.timers.pause_reading(pause);
    }

    /// Waits for the next event. Meanwhile it writes the stanzas of the queue, as fast as the peer reads them.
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
            while let Some(queue) = queue.filter(|_| !self.connection.is_congested())
                && let Poll::Ready(stanza) = queue.poll_next(cx)
            {
                self.connection.write_stanza(stanza.borrow());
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
                    // A peer that reads slowly still reads.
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

    /// Closes the stream, with an error if there is one.
    pub async fn close(mut self, error: Option<&StreamError>) {
        if let Some(error) = error {
            self.connection.write_error(error);
        }
        self.connection.close().await;
    }
}
