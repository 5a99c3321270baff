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
    Nothing,
    /// All available data was read.
    All,
    /// The buffer is full; there may be more data.
    Some,
    /// The peer has closed the connection.
    End,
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

    /// Performs one read into `input` and passes each complete item to `each`, stopping unless it returns
    /// `Next::Continue`. TLS handshake messages are written to `output`.
    pub(super) fn read(
        &mut self,
        input: &mut [u8],
        output: &mut Scratch,
        mut each: impl FnMut(&[u8]) -> Next,
    ) -> io::Result<(ReadOutcome, Next)> {
        let kept = self.record.len();
        input[..kept].copy_from_slice(&self.record);
        let fresh = match self.socket.read(&mut input[kept..]) {
            Ok(0) => return Ok((ReadOutcome::End, Next::Continue)),
            Ok(fresh) => fresh,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Ok((ReadOutcome::Nothing, Next::Continue));
            }
            Err(error) => return Err(error),
        };
        let filled = kept + fresh;
        let mut read = if filled == input.len() {
            ReadOutcome::Some
        } else {
            ReadOutcome::All
        };
        let input = &mut input[..filled];
        let stanza = &mut self.stanza;
        let frames = &mut self.frames;
        let mut next = Next::Continue;
        let mut plain = |bytes: &[u8]| {
            let mut text = |bytes: &[u8]| {
                if next == Next::Continue {
                    next = split(stanza, bytes, &mut each);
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
                    read = ReadOutcome::End;
                }
                keep(&mut self.record, &input[received.used..]);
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

/// Splits `kept` followed by `bytes` into items, leaving any incomplete tail in `kept`.
fn split(kept: &mut Vec<u8>, bytes: &[u8], each: &mut impl FnMut(&[u8]) -> Next) -> Next {
    if kept.is_empty() {
        let (used, next) = items(bytes, each);
        keep(kept, &bytes[used..]);
        return next;
    }
    let mut whole = std::mem::take(kept);
    whole.extend_from_slice(bytes);
    let (used, next) = items(&whole, each);
    keep(kept, &whole[used..]);
    next
}

fn items(bytes: &[u8], each: &mut impl FnMut(&[u8]) -> Next) -> (usize, Next) {
    let mut used = 0;
    while let Some(length) = scan::item(&bytes[used..]) {
        let next = each(&bytes[used..used + length]);
        used += length;
        if next != Next::Continue {
            return (used, next);
        }
    }
    (used, Next::Continue)
}

/// Stores `rest` for the next read. If it is empty, frees the buffer so that idle connections hold no memory.
fn keep(kept: &mut Vec<u8>, rest: &[u8]) {
    if rest.is_empty() {
        if kept.capacity() > 0 {
            *kept = Vec::new();
        }
        return;
    }
    kept.clear();
    kept.extend_from_slice(rest);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stanzas_are_complete_however_the_bytes_are_split() {
        let stream = b"<stream:stream><iq id='1'/><message><body>x</body></message>\n<r/>";
        for size in 1..stream.len() {
            let mut kept = Vec::new();
            let mut found = Vec::new();
            for chunk in stream.chunks(size) {
                split(&mut kept, chunk, &mut |item| {
                    found.push(item.to_vec());
                    Next::Continue
                });
            }
            assert_eq!(found.len(), 5, "chunk size {size}");
            assert_eq!(found.concat(), stream);
            assert_eq!(kept.capacity(), 0);
        }
    }

    #[test]
    fn items_after_a_close_are_ignored() {
        let mut found = 0;
        let next = split(&mut Vec::new(), b"<a/><b/><c/>", &mut |item| {
            found += 1;
            if item == b"<b/>" { Next::Close } else { Next::Continue }
        });
        assert_eq!((found, next), (2, Next::Close));
    }
}
