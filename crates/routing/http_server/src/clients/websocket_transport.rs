//! Adapts a WebSocket (RFC 6455) to the `MessageTransport` trait.

use std::{
    collections::VecDeque,
    io, mem,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::extract::ws::{CloseCode, CloseFrame, Message, Utf8Bytes, WebSocket, close_code};
use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use stream::MessageTransport;
use tokio_tungstenite::tungstenite::error::{Error as WebSocketError, ProtocolError};

use super::metered_io::ReadMeter;

/// Time given to the client to read the close frame. Closing a socket with unread input resets the connection, which
/// could discard the frame before the client has read it.
const LINGER: Duration = Duration::from_secs(2);

/// The server side of a client's WebSocket.
pub(super) struct WebSocketTransport {
    /// `None` after a client error, or once the client has closed the connection.
    socket: Option<WebSocket>,
    meter: Arc<ReadMeter>,
    output: VecDeque<Vec<u8>>,
    /// Bytes queued in `output` or not yet flushed to the socket.
    pending_bytes: usize,
    /// Whether a pong may still be waiting to be flushed.
    has_pending_pong: bool,
    has_sent_close: bool,
    /// Set after an oversized message. Reading stops, but the stream can still send its error.
    has_oversized_message: bool,
}

impl WebSocketTransport {
    pub(super) fn new(socket: WebSocket, meter: Arc<ReadMeter>) -> Self {
        Self {
            socket: Some(socket),
            meter,
            output: VecDeque::new(),
            pending_bytes: 0,
            has_pending_pong: false,
            has_sent_close: false,
            has_oversized_message: false,
        }
    }

    /// Closes the WebSocket in response to a client error.
    fn fail(&mut self, code: CloseCode, reason: &'static str) -> io::Error {
        if let Some(socket) = self.socket.take() {
            tokio::spawn(close_with_reason(socket, close_frame(code, reason)));
        }
        io::Error::new(io::ErrorKind::InvalidData, reason)
    }

    /// Handles a failed read and converts the error.
    fn on_read_error(&mut self, error: axum::Error) -> io::Error {
        if self.meter.is_over_limit() {
            return self.on_oversized_message();
        }
        match error.into_inner().downcast_ref::<WebSocketError>() {
            Some(WebSocketError::Protocol(ProtocolError::ResetWithoutClosingHandshake)) => self.on_connection_lost(),
            Some(WebSocketError::Capacity(_)) => self.on_oversized_message(),
            Some(WebSocketError::Utf8(_)) => self.fail(close_code::INVALID, "invalid UTF-8 in text message"),
            Some(WebSocketError::Protocol(_)) => self.fail(close_code::PROTOCOL, "invalid WebSocket frame"),
            _ => self.on_connection_lost(),
        }
    }

    /// Stops reading after an oversized message.
    fn on_oversized_message(&mut self) -> io::Error {
        self.has_oversized_message = true;
        io::ErrorKind::FileTooLarge.into()
    }

    /// Drops the socket after the client has disconnected without a closing handshake.
    fn on_connection_lost(&mut self) -> io::Error {
        self.socket = None;
        io::ErrorKind::ConnectionReset.into()
    }
}

fn close_frame(code: CloseCode, reason: &'static str) -> Message {
    let reason = Utf8Bytes::from_static(reason);
    Message::Close(Some(CloseFrame { code, reason }))
}

async fn close_with_reason(mut socket: WebSocket, reason: Message) {
    let closing = async {
        if socket.send(reason).await.is_ok() {
            tokio::time::sleep(LINGER).await;
        }
    };
    // A failure means that the client is already gone.
    let _ = tokio::time::timeout(LINGER * 2, closing).await;
}

impl MessageTransport for WebSocketTransport {
    fn set_message_limit(&mut self, bytes: usize) {
        self.meter.set_message_limit(bytes);
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        loop {
            let (Some(socket), false) = (&mut self.socket, self.has_oversized_message) else {
                return Poll::Ready(Ok(None));
            };
            // Flush before reading on, or a client that pings without reading could exhaust memory with queued pongs.
            if self.has_pending_pong {
                ready!(socket.poll_flush_unpin(cx)).map_err(io::Error::other)?;
                self.has_pending_pong = false;
            }
            match ready!(socket.poll_next_unpin(cx)) {
                Some(Ok(Message::Text(text))) => {
                    self.meter.end_message();
                    return Poll::Ready(Ok(Some(text.into())));
                }
                // RFC 7395 §3.2.
                Some(Ok(Message::Binary(_))) => {
                    return Poll::Ready(Err(self.fail(close_code::UNSUPPORTED, "only text messages are allowed")));
                }
                // The WebSocket library replies to pings automatically.
                Some(Ok(frame @ (Message::Ping(_) | Message::Pong(_)))) => {
                    self.has_pending_pong = matches!(frame, Message::Ping(_));
                    self.meter.end_frame();
                }
                Some(Ok(Message::Close(_))) => {
                    // Send the close reply if that is possible without blocking.
                    let _ = socket.poll_flush_unpin(cx);
                    self.socket = None;
                }
                Some(Err(error)) => return Poll::Ready(Err(self.on_read_error(error))),
                None => self.socket = None,
            }
        }
    }

    fn is_mid_message(&self) -> bool {
        self.meter.is_mid_frame()
    }

    fn queue(&mut self, message: Vec<u8>) {
        self.pending_bytes += message.len();
        self.output.push_back(message);
    }

    fn pending(&self) -> usize {
        self.pending_bytes
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(socket) = &mut self.socket else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        while !self.output.is_empty() {
            ready!(socket.poll_ready_unpin(cx)).map_err(io::Error::other)?;
            if let Some(message) = self.output.pop_front() {
                let text = Utf8Bytes::try_from(message).map_err(io::Error::other)?;
                socket.start_send_unpin(Message::Text(text)).map_err(io::Error::other)?;
            }
        }
        mem::take(&mut self.output);
        ready!(socket.poll_flush_unpin(cx)).map_err(io::Error::other)?;
        self.pending_bytes = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.socket.is_none() {
            return Poll::Ready(Ok(()));
        }
        if !self.has_sent_close {
            ready!(self.poll_flush(cx))?;
        }
        if self.has_oversized_message {
            self.fail(close_code::SIZE, "the message is too large");
        }
        let Some(socket) = &mut self.socket else {
            return Poll::Ready(Ok(()));
        };
        if !self.has_sent_close {
            ready!(socket.poll_ready_unpin(cx)).map_err(io::Error::other)?;
            let close = close_frame(close_code::NORMAL, "");
            socket.start_send_unpin(close).map_err(io::Error::other)?;
            self.has_sent_close = true;
        }
        ready!(socket.poll_flush_unpin(cx)).map_err(io::Error::other)?;
        // RFC 6455 §7.1.1: wait for the client's close frame before closing the TCP connection.
        while let Some(Ok(_)) = ready!(socket.poll_next_unpin(cx)) {}
        Poll::Ready(Ok(()))
    }
}
