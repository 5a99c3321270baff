//! The connection of a chat client.
//!
//! It counts what it reads, so that an unfinished WebSocket message cannot take more memory than it may. The
//! WebSocket itself has one limit only, from its start to its end, but a client may send little before its login.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use transport::Io;

/// Bytes for the heads of frames, in addition to the limit for a message.
const FRAME_HEADS_BYTES: usize = 1024;

/// Bytes read from a connection, and their limit.
#[derive(Debug)]
pub(crate) struct ReadMeter {
    /// Bytes since the last complete message.
    bytes: AtomicUsize,
    limit: AtomicUsize,
    /// Whether a frame may be incomplete.
    is_mid_frame: AtomicBool,
}

/// A connection with its meter, and the files that it sends.
pub(crate) struct MeteredIo {
    io: Io,
    meter: Arc<ReadMeter>,
}

impl Default for ReadMeter {
    /// Without a limit, as for HTTP requests.
    fn default() -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            limit: AtomicUsize::new(usize::MAX),
            is_mid_frame: AtomicBool::new(false),
        }
    }
}

impl ReadMeter {
    /// Sets the limit for one message. Counts anew.
    pub(crate) fn set_message_limit(&self, bytes: usize) {
        self.limit
            .store(bytes.saturating_add(FRAME_HEADS_BYTES), Ordering::Relaxed);
        self.bytes.store(0, Ordering::Relaxed);
    }

    /// Records that a message is complete.
    pub(crate) fn end_message(&self) {
        self.bytes.store(0, Ordering::Relaxed);
        self.end_frame();
    }

    /// Records that a frame is complete. Pings count for the next message, so that they cannot come without end.
    pub(crate) fn end_frame(&self) {
        self.is_mid_frame.store(false, Ordering::Relaxed);
    }

    pub(crate) fn is_mid_frame(&self) -> bool {
        self.is_mid_frame.load(Ordering::Relaxed)
    }

    /// Whether a message has grown above its limit.
    pub(crate) fn is_over_limit(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.limit.load(Ordering::Relaxed)
    }

    fn record(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.is_mid_frame.store(bytes > 0, Ordering::Relaxed);
    }
}

impl MeteredIo {
    pub(crate) fn new(io: Io, meter: Arc<ReadMeter>) -> Self {
        Self { io, meter }
    }
}

impl AsyncRead for MeteredIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.meter.is_over_limit() {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the message is too large",
            )));
        }
        let before = into.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, into))?;
        self.meter.record(into.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
