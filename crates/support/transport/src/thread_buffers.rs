//! Thread-local read and write buffers, which spare idle connections from holding their own.

use std::cell::Cell;

/// Read buffer size. It holds more than three full TLS records, so few records are split across reads.
const READ_BYTES: usize = 64 << 10;
/// Buffers that grow beyond this size are freed after use.
const MAX_RETAINED_BYTES: usize = 256 << 10;

/// Scratch space for an outgoing batch.
#[derive(Default)]
pub(crate) struct OutgoingBuffers {
    /// Bytes to send, before encryption.
    pub(crate) plain: Vec<u8>,
    /// Ciphertext. Only the prefix whose length `TlsStream::encrypt` returns is valid.
    pub(crate) encrypted: Vec<u8>,
}

thread_local! {
    static INCOMING: Cell<Option<Box<[u8]>>> = const { Cell::new(None) };
    static OUTGOING: Cell<Option<Box<OutgoingBuffers>>> = const { Cell::new(None) };
}

/// Calls `work` with this thread's read buffer. Nested calls are safe, but allocate a new buffer.
pub(crate) fn with_read_buffer<R>(work: impl FnOnce(&mut [u8]) -> R) -> R {
    let mut buffer = INCOMING.take().unwrap_or_else(|| vec![0; READ_BYTES].into());
    let result = work(&mut buffer);
    INCOMING.set(Some(buffer));
    result
}

/// Calls `work` with this thread's write buffers. Nested calls behave as in [`with_read_buffer`].
pub(crate) fn with_write_buffers<R>(work: impl FnOnce(&mut OutgoingBuffers) -> R) -> R {
    let mut buffers = OUTGOING.take().unwrap_or_default();
    let result = work(&mut buffers);
    buffers.plain.clear();
    for buffer in [&mut buffers.plain, &mut buffers.encrypted] {
        if buffer.capacity() > MAX_RETAINED_BYTES {
            *buffer = Vec::new();
        }
    }
    OUTGOING.set(Some(buffers));
    result
}
