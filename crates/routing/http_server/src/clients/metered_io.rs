//! An I/O wrapper that counts bytes read, to bound the memory used by an incomplete WebSocket message.
//!
//! The WebSocket library's own size limit is fixed for the lifetime of the connection, whereas we need a much lower
//! limit before login.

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

/// Allowance for frame headers on top of the message size limit.
const FRAME_OVERHEAD_BYTES: usize = 1024;

/// Tracks the bytes read from a connection against an adjustable limit.
#[derive(Debug)]
pub(crate) struct ReadMeter {
    /// Bytes since the last complete message.
    bytes: AtomicUsize,
    limit: AtomicUsize,
    /// Whether a frame may be incomplete.
    is_mid_frame: AtomicBool,
}

/// A connection whose reads fail once its `ReadMeter` reaches the limit.
pub(crate) struct MeteredIo {
    io: Io,
    meter: Arc<ReadMeter>,
}

impl Default for ReadMeter {
    /// Creates a meter with no limit, as used for ordinary HTTP requests.
    fn default() -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            limit: AtomicUsize::new(usize::MAX),
            is_mid_frame: AtomicBool::new(false),
        }
    }
}

impl ReadMeter {
    /// Sets the per-message limit and resets the count.
    pub(crate) fn set_message_limit(&self, bytes: usize) {
        self.limit
            .store(bytes.saturating_add(FRAME_OVERHEAD_BYTES), Ordering::Relaxed);
        self.bytes.store(0, Ordering::Relaxed);
    }

    /// Records that a message is complete.
    pub(crate) fn end_message(&self) {
        self.bytes.store(0, Ordering::Relaxed);
        self.end_frame();
    }

    /// Records that a frame is complete. Pings count toward the next message, which bounds how many a client can send.
    pub(crate) fn end_frame(&self) {
        self.is_mid_frame.store(false, Ordering::Relaxed);
    }

    pub(crate) fn is_mid_frame(&self) -> bool {
        self.is_mid_frame.load(Ordering::Relaxed)
    }

    /// Returns whether the current message has reached the limit.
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
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.meter.is_over_limit() {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the message is too large",
            )));
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
        self.meter.record(buf.filled().len() - before);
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
