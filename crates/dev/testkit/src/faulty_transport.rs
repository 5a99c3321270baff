//! A fault-injecting transport for testing how a panic affects the rest of the server.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use bytes::Bytes;
use stream::{MemoryTransport, MessageTransport};

/// Behaves normally until `has_fault` is set, then stops flushing and panics when a second message is queued.
pub(crate) struct FaultyTransport {
    pub(crate) transport: MemoryTransport,
    pub(crate) has_fault: Arc<AtomicBool>,
}

impl FaultyTransport {
    fn has_fault(&self) -> bool {
        self.has_fault.load(Ordering::Relaxed)
    }
}

impl MessageTransport for FaultyTransport {
    fn set_message_limit(&mut self, bytes: usize) {
        self.transport.set_message_limit(bytes);
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        self.transport.poll_receive(cx)
    }

    fn is_mid_message(&self) -> bool {
        self.transport.is_mid_message()
    }

    fn queue(&mut self, message: Vec<u8>) {
        assert!(!self.has_fault() || self.pending() == 0, "injected transport fault");
        self.transport.queue(message);
    }

    fn pending(&self) -> usize {
        self.transport.pending()
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.has_fault() {
            return Poll::Pending;
        }
        self.transport.poll_flush(cx)
    }

    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.transport.poll_close(cx)
    }
}
