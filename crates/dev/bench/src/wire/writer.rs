//! Output side of the connections. Everything queued for a socket during one *round* (an iteration of the event loop)
//! is coalesced into a single write.

use super::frames::{self, Side};
use super::scratch::Scratch;
use super::tls::Tls;
use mio::net::TcpStream;
use std::io::{self, Write};

/// Pending output for one connection.
#[derive(Debug, Default)]
pub(super) struct Writer {
    /// Plaintext queued during this round.
    outbox: Vec<u8>,
    /// Encoded bytes that the socket has not accepted yet.
    pub(super) unsent: Vec<u8>,
    /// Whether the socket's send buffer is full.
    pub(super) is_blocked: bool,
    /// Our side of the WebSocket, or `None` if the connection is unframed.
    pub(super) websocket_side: Option<Side>,
    pub(super) close_after_flush: bool,
    is_dirty: bool,
}

/// Pending output for all connections, indexed by slot.
#[derive(Debug, Default)]
pub struct Writers {
    by_slot: Vec<Writer>,
    dirty: Vec<usize>,
    /// Buffer pool. Its size scales with the connections written to per round, not with the total number of
    /// connections.
    unused_buffers: Vec<Vec<u8>>,
    /// Scratch space for WebSocket framing, shared by all connections.
    framed: Vec<u8>,
}

impl Writers {
    /// Returns the output buffer for `slot`, which is flushed at the end of the round.
    pub fn outbox(&mut self, slot: usize) -> &mut Vec<u8> {
        self.mark_dirty(slot);
        let outbox = &mut self.by_slot[slot].outbox;
        if outbox.capacity() == 0
            && let Some(buffer) = self.unused_buffers.pop()
        {
            *outbox = buffer;
        }
        outbox
    }

    /// Closes the connection in `slot` once its output has been flushed.
    pub fn close(&mut self, slot: usize) {
        self.mark_dirty(slot);
        self.by_slot[slot].close_after_flush = true;
    }

    /// Schedules `slot` to be flushed at the end of the round.
    pub(super) fn mark_dirty(&mut self, slot: usize) {
        let writer = &mut self.by_slot[slot];
        if !writer.is_dirty {
            writer.is_dirty = true;
            self.dirty.push(slot);
        }
    }

    pub(super) fn open(&mut self, slot: usize) {
        if self.by_slot.len() <= slot {
            self.by_slot.resize_with(slot + 1, Writer::default);
        }
        self.reset(slot);
    }

    pub(super) fn reset(&mut self, slot: usize) {
        let is_dirty = self.by_slot[slot].is_dirty;
        self.by_slot[slot] = Writer {
            is_dirty,
            ..Writer::default()
        };
    }

    pub(super) fn get(&mut self, slot: usize) -> &mut Writer {
        &mut self.by_slot[slot]
    }

    /// Pops the next slot that needs flushing.
    pub(super) fn next_dirty(&mut self) -> Option<usize> {
        let slot = self.dirty.pop()?;
        self.by_slot[slot].is_dirty = false;
        Some(slot)
    }

    /// Writes as much of the pending output for `slot` as the socket accepts.
    pub(super) fn flush(
        &mut self,
        slot: usize,
        socket: &mut TcpStream,
        tls: Option<&mut Tls>,
        output: &mut Scratch,
    ) -> io::Result<()> {
        let writer = &mut self.by_slot[slot];
        if let Some(sender) = writer.websocket_side
            && !writer.outbox.is_empty()
        {
            self.framed.clear();
            frames::write(&writer.outbox, sender, &mut self.framed);
            std::mem::swap(&mut writer.outbox, &mut self.framed);
        }
        output.clear();
        output.append(&writer.unsent);
        match tls {
            Some(tls) => tls.send(&writer.outbox, output).map_err(io::Error::other)?,
            None => output.append(&writer.outbox),
        }
        if writer.outbox.capacity() > 0 {
            writer.outbox.clear();
            self.unused_buffers.push(std::mem::take(&mut writer.outbox));
        }
        let written = write(socket, output.as_slice())?;
        let rest = &output.as_slice()[written..];
        writer.is_blocked = !rest.is_empty();
        if writer.is_blocked || writer.unsent.capacity() > 0 {
            writer.unsent = rest.to_vec();
        }
        Ok(())
    }
}

fn write(socket: &mut TcpStream, bytes: &[u8]) -> io::Result<usize> {
    if bytes.is_empty() {
        return Ok(0);
    }
    match socket.write(bytes) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        result => result,
    }
}
