//! Read and write buffers that belong to the thread, so that an idle connection has none.

use std::cell::Cell;

/// Size of the read buffer: more than three full TLS records, so that few records are split.
const READ_BYTES: usize = 64 << 10;
/// Largest buffer kept after use; larger ones are freed.
const KEPT_BYTES: usize = 256 << 10;

/// Buffers for writing.
#[derive(Default)]
pub(crate) struct Outgoing {
    /// Bytes to send, before encryption.
    pub(crate) plain: Vec<u8>,
    /// Encrypted bytes. Its length is capacity only; `TlsStream::encrypt` returns how much is filled.
    pub(crate) encrypted: Vec<u8>,
}

thread_local! {
    static INCOMING: Cell<Option<Box<[u8]>>> = const { Cell::new(None) };
    static OUTGOING: Cell<Option<Box<Outgoing>>> = const { Cell::new(None) };
}

/// Calls `work` with the thread's read buffer. A nested call gets a new buffer: slower, but correct.
pub(crate) fn incoming<R>(work: impl FnOnce(&mut [u8]) -> R) -> R {
    let mut buffer = INCOMING.take().unwrap_or_else(|| vec![0; READ_BYTES].into());
    let result = work(&mut buffer);
    INCOMING.set(Some(buffer));
    result
}

/// Calls `work` with the thread's write buffers; nested calls as in [`incoming`].
pub(crate) fn outgoing<R>(work: impl FnOnce(&mut Outgoing) -> R) -> R {
    let mut buffers = OUTGOING.take().unwrap_or_default();
    let result = work(&mut buffers);
    buffers.plain.clear();
    for buffer in [&mut buffers.plain, &mut buffers.encrypted] {
        if buffer.capacity() > KEPT_BYTES {
            *buffer = Vec::new();
        }
    }
    OUTGOING.set(Some(buffers));
    result
}
