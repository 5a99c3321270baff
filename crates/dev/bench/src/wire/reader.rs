//! Input side of a connection: reads from the socket, decrypts, and splits the stream into stanzas.

use super::frames::FrameReader;
use super::hub::Next;
use super::scratch::Scratch;
use super::tls::Tls;
use crate::scan;
use mio::net::TcpStream;
use std::io::{self, Read};

/// A socket, its TLS state and any partially received input.
pub(super) struct Reader {
    pub(super) socket: TcpStream,
    pub(super) tls: Option<Tls>,
    /// Frame decoder, present on WebSocket connections.
    frames: Option<FrameReader>,
    /// Whether the TCP connection is established.
    pub(super) connected: bool,
    /// Whether the handler has been notified that the TLS handshake completed.
    pub(super) secured: bool,
    /// Buffered bytes of an incomplete TLS record.
    record: Vec<u8>,
    /// Buffered bytes of an incomplete stanza.
    stanza: Vec<u8>,
}

/// Outcome of one read.
pub(super) enum ReadOutcome {
    /// No data was available.
    WouldBlock,
    /// All available data was read.
    Drained,
    /// The buffer is full; there may be more data.
    BufferFull,
    /// The peer has closed the connection.
    Eof,
}

impl Reader {
    pub(super) fn new(socket: TcpStream, tls: Option<Tls>, connected: bool) -> Self {
        Self {
            socket,
            tls,
            frames: None,
            connected,
            secured: false,
            record: Vec::new(),
            stanza: Vec::new(),
        }
    }

    /// Performs one read into `input` and passes each complete item to `on_item`, stopping unless it returns
    /// `Next::Continue`. TLS handshake messages are written to `output`.
    pub(super) fn read(
        &mut self,
        input: &mut [u8],
        output: &mut Scratch,
        mut on_item: impl FnMut(&[u8]) -> Next,
    ) -> io::Result<(ReadOutcome, Next)> {
        let buffered = self.record.len();
        input[..buffered].copy_from_slice(&self.record);
        let bytes_read = match self.socket.read(&mut input[buffered..]) {
            Ok(0) => return Ok((ReadOutcome::Eof, Next::Continue)),
            Ok(bytes_read) => bytes_read,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Ok((ReadOutcome::WouldBlock, Next::Continue));
            }
            Err(error) => return Err(error),
        };
        let filled = buffered + bytes_read;
        let mut read = if filled == input.len() {
            ReadOutcome::BufferFull
        } else {
            ReadOutcome::Drained
        };
        let input = &mut input[..filled];
        let stanza = &mut self.stanza;
        let frames = &mut self.frames;
        let mut next = Next::Continue;
        let mut plain = |bytes: &[u8]| {
            let mut text = |bytes: &[u8]| {
                if next == Next::Continue {
                    next = split(stanza, bytes, &mut on_item);
                }
            };
            match frames.as_mut() {
                Some(frames) => frames.read(bytes, text),
                None => text(bytes),
            }
        };
        match &mut self.tls {
            None => plain(input),
            Some(tls) => {
                let received = tls.receive(input, output, plain).map_err(io::Error::other)?;
                if received.closed {
                    read = ReadOutcome::Eof;
                }
                save_remainder(&mut self.record, &input[received.used..]);
            }
        }
        Ok((read, next))
    }

    /// Starts TLS, discarding any plaintext buffered before the handshake.
    pub(super) fn start_tls(&mut self, tls: Tls) {
        self.stanza = Vec::new();
        self.tls = Some(tls);
    }

    /// Switches to WebSocket framing. No frames can be buffered yet, because the peer waits for us before sending any.
    pub(super) fn start_frames(&mut self) {
        self.stanza = Vec::new();
        self.frames = Some(FrameReader::default());
    }
}

/// Splits `pending` followed by `bytes` into items, leaving any incomplete tail in `pending`.
fn split(pending: &mut Vec<u8>, bytes: &[u8], on_item: &mut impl FnMut(&[u8]) -> Next) -> Next {
    if pending.is_empty() {
        let (used, next) = dispatch_items(bytes, on_item);
        save_remainder(pending, &bytes[used..]);
        return next;
    }
    let mut whole = std::mem::take(pending);
    whole.extend_from_slice(bytes);
    let (used, next) = dispatch_items(&whole, on_item);
    save_remainder(pending, &whole[used..]);
    next
}

fn dispatch_items(bytes: &[u8], on_item: &mut impl FnMut(&[u8]) -> Next) -> (usize, Next) {
    let mut used = 0;
    while let Some(length) = scan::item(&bytes[used..]) {
        let next = on_item(&bytes[used..used + length]);
        used += length;
        if next != Next::Continue {
            return (used, next);
        }
    }
    (used, Next::Continue)
}

/// Stores `rest` for the next read. If it is empty, frees the buffer so that idle connections hold no memory.
fn save_remainder(pending: &mut Vec<u8>, rest: &[u8]) {
    if rest.is_empty() {
        if pending.capacity() > 0 {
            *pending = Vec::new();
        }
        return;
    }
    pending.clear();
    pending.extend_from_slice(rest);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reassembles_stanzas_across_chunk_boundaries() {
        let stream = b"<stream:stream><iq id='1'/><message><body>x</body></message>\n<r/>";
        for size in 1..stream.len() {
            let mut pending = Vec::new();
            let mut found = Vec::new();
            for chunk in stream.chunks(size) {
                split(&mut pending, chunk, &mut |item| {
                    found.push(item.to_vec());
                    Next::Continue
                });
            }
            assert_eq!(found.len(), 5, "chunk size {size}");
            assert_eq!(found.concat(), stream);
            assert_eq!(pending.capacity(), 0);
        }
    }

    #[test]
    fn items_after_close_are_ignored() {
        let mut found = 0;
        let next = split(&mut Vec::new(), b"<a/><b/><c/>", &mut |item| {
            found += 1;
            if item == b"<b/>" { Next::Close } else { Next::Continue }
        });
        assert_eq!((found, next), (2, Next::Close));
    }
}
