//! Input side of a connection: reads from the socket, decrypts, and splits the stream into stanzas.

use super::frames::FrameReader;
use super::hub::NextAction;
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
    pub(super) is_handshake_reported: bool,
    /// Buffered bytes of an incomplete TLS record.
    partial_record: Vec<u8>,
    /// Buffered bytes of an incomplete stanza.
    partial_stanza: Vec<u8>,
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
            is_handshake_reported: false,
            partial_record: Vec::new(),
            partial_stanza: Vec::new(),
        }
    }

    /// Performs one read into `input` and passes each complete top-level item, such as a stanza or stream header, to
    /// `on_item` for as long as it returns `NextAction::Continue`. TLS handshake messages are written to `output`.
    pub(super) fn read(
        &mut self,
        input: &mut [u8],
        output: &mut Scratch,
        mut on_item: impl FnMut(&[u8]) -> NextAction,
    ) -> io::Result<(ReadOutcome, NextAction)> {
        let buffered = self.partial_record.len();
        input[..buffered].copy_from_slice(&self.partial_record);
        let bytes_read = match self.socket.read(&mut input[buffered..]) {
            Ok(0) => return Ok((ReadOutcome::Eof, NextAction::Continue)),
            Ok(bytes_read) => bytes_read,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Ok((ReadOutcome::WouldBlock, NextAction::Continue));
            }
            Err(error) => return Err(error),
        };
        let filled = buffered + bytes_read;
        let mut outcome = if filled == input.len() {
            ReadOutcome::BufferFull
        } else {
            ReadOutcome::Drained
        };
        let input = &mut input[..filled];
        let stanza = &mut self.partial_stanza;
        let frames = &mut self.frames;
        let mut next = NextAction::Continue;
        let mut on_plaintext = |bytes: &[u8]| {
            let mut on_text = |bytes: &[u8]| {
                if next == NextAction::Continue {
                    next = split(stanza, bytes, &mut on_item);
                }
            };
            match frames.as_mut() {
                Some(frames) => frames.read(bytes, on_text),
                None => on_text(bytes),
            }
        };
        match &mut self.tls {
            None => on_plaintext(input),
            Some(tls) => {
                let received = tls.receive(input, output, on_plaintext).map_err(io::Error::other)?;
                if received.closed {
                    outcome = ReadOutcome::Eof;
                }
                save_remainder(&mut self.partial_record, &input[received.consumed..]);
            }
        }
        Ok((outcome, next))
    }

    /// Starts TLS, discarding any plaintext buffered before the handshake.
    pub(super) fn start_tls(&mut self, tls: Tls) {
        self.partial_stanza = Vec::new();
        self.tls = Some(tls);
    }

    /// Switches to WebSocket framing. No frames can have arrived yet, because the peer waits for us before sending any.
    pub(super) fn start_websocket(&mut self) {
        self.partial_stanza = Vec::new();
        self.frames = Some(FrameReader::default());
    }
}

/// Splits `pending` followed by `bytes` into items, leaving any incomplete tail in `pending`.
fn split(pending: &mut Vec<u8>, bytes: &[u8], on_item: &mut impl FnMut(&[u8]) -> NextAction) -> NextAction {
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

fn dispatch_items(bytes: &[u8], on_item: &mut impl FnMut(&[u8]) -> NextAction) -> (usize, NextAction) {
    let mut used = 0;
    while let Some(length) = scan::item_len(&bytes[used..]) {
        let next = on_item(&bytes[used..used + length]);
        used += length;
        if next != NextAction::Continue {
            return (used, next);
        }
    }
    (used, NextAction::Continue)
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
                    NextAction::Continue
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
            if item == b"<b/>" {
                NextAction::Close
            } else {
                NextAction::Continue
            }
        });
        assert_eq!((found, next), (2, NextAction::Close));
    }
}
