//! A WebSocket (RFC 6455) as a transport of text messages.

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

/// Time for a client to read why its connection is closed. With unread data, closing it earlier would discard the
/// reason.
const LINGER: Duration = Duration::from_secs(2);

/// A WebSocket with a client.
pub(super) struct WebSocketTransport {
    /// `None` after an error of the client, or once the client has closed it.
    socket: Option<WebSocket>,
    meter: Arc<ReadMeter>,
    output: VecDeque<Vec<u8>>,
    /// Bytes in `output`, and those that the socket has not accepted yet.
    pending: usize,
    /// Whether the socket may not have accepted the answer to a ping yet.
    has_pong: bool,
    has_sent_close: bool,
    /// Whether a message was too large. Nothing more is read, but the stream can still send its error.
    is_overrun: bool,
}

impl WebSocketTransport {
    pub(super) fn new(socket: WebSocket, meter: Arc<ReadMeter>) -> Self {
        Self {
            socket: Some(socket),
            meter,
            output: VecDeque::new(),
            pending: 0,
            has_pong: false,
            has_sent_close: false,
            is_overrun: false,
        }
    }

    /// Closes the WebSocket because of an error of the client.
    fn fail(&mut self, code: CloseCode, reason: &'static str) -> io::Error {
        if let Some(socket) = self.socket.take() {
            tokio::spawn(close_with_reason(socket, close_frame(code, reason)));
        }
        io::Error::new(io::ErrorKind::InvalidData, reason)
    }

    /// Error for a message that cannot be read.
    fn on_invalid(&mut self, error: axum::Error) -> io::Error {
        if self.meter.is_over_limit() {
            return self.overrun();
        }
        match error.into_inner().downcast_ref::<WebSocketError>() {
            Some(WebSocketError::Protocol(ProtocolError::ResetWithoutClosingHandshake)) => self.lose(),
            Some(WebSocketError::Capacity(_)) => self.overrun(),
            Some(WebSocketError::Utf8(_)) => self.fail(close_code::INVALID, "the text is not UTF-8"),
            Some(WebSocketError::Protocol(_)) => self.fail(close_code::PROTOCOL, "invalid WebSocket frame"),
            _ => self.lose(),
        }
    }

    /// The client has sent too large a message.
    fn overrun(&mut self) -> io::Error {
        self.is_overrun = true;
        io::ErrorKind::FileTooLarge.into()
    }

    /// The client is gone without a word.
    fn lose(&mut self) -> io::Error {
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
    // An error means that the client is gone already.
    let _ = tokio::time::timeout(LINGER * 2, closing).await;
}

impl MessageTransport for WebSocketTransport {
    fn set_message_limit(&mut self, bytes: usize) {
        self.meter.set_message_limit(bytes);
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        loop {
            let (Some(socket), false) = (&mut self.socket, self.is_overrun) else {
                return Poll::Ready(Ok(None));
            };
            // Otherwise the answers to a client that does not read would fill the memory.
            if self.has_pong {
                ready!(socket.poll_flush_unpin(cx)).map_err(io::Error::other)?;
                self.has_pong = false;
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
                // The WebSocket itself answers pings.
                Some(Ok(frame @ (Message::Ping(_) | Message::Pong(_)))) => {
                    self.has_pong = matches!(frame, Message::Ping(_));
                    self.meter.end_frame();
                }
                Some(Ok(Message::Close(_))) => {
                    // Sends the answer, if the socket accepts it at once.
                    let _ = socket.poll_flush_unpin(cx);
                    self.socket = None;
                }
                Some(Err(error)) => return Poll::Ready(Err(self.on_invalid(error))),
                None => self.socket = None,
            }
        }
    }

    fn is_mid_message(&self) -> bool {
        self.meter.is_mid_frame()
    }

    fn queue(&mut self, message: Vec<u8>) {
        self.pending += message.len();
        self.output.push_back(message);
    }

    fn pending(&self) -> usize {
        self.pending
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
        self.pending = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.socket.is_none() {
            return Poll::Ready(Ok(()));
        }
        if !self.has_sent_close {
            ready!(self.poll_flush(cx))?;
        }
        if self.is_overrun {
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
        // RFC 6455 §7.1.1: the client answers before the connection is closed.
        while let Some(Ok(_)) = ready!(socket.poll_next_unpin(cx)) {}
        Poll::Ready(Ok(()))
    }
}
