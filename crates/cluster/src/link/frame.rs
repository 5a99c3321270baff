//! Link protocol framing. A frame consists of a length prefix, the protocol version, a postcard-encoded header and a
//! raw body. Frame sizes are bounded, and all input is treated as untrusted.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::hello::{Hello, Rejection};
use crate::Group;

/// Maximum body size: 1 MiB, four times the largest stanza. Larger payloads, such as snapshots, are sent in chunks.
pub const MAX_BODY_BYTES: usize = 1024 * 1024;
/// Maximum combined size of the length prefix, version and header, for all frames except `Hello`.
const MAX_HEADER_BYTES: usize = 256;
/// Maximum handshake frame size. Fits a `Hello` with its two short strings, and limits how much an unknown peer can
/// make this node buffer.
pub(crate) const MAX_HANDSHAKE_BYTES: usize = 2048;
/// Maximum frame size after the handshake.
pub(crate) const MAX_FRAME_BYTES: usize = MAX_BODY_BYTES + MAX_HEADER_BYTES;
/// Version used in handshake frames, before one has been negotiated.
pub(crate) const HANDSHAKE_VERSION: u16 = 0;
const LENGTH_BYTES: usize = 4;
const VERSION_BYTES: usize = 2;
/// Minimum buffer space to reserve for each socket read.
const READ_BYTES: usize = 16 * 1024;

/// A frame header. New variants must be appended, to preserve the wire format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Header {
    /// Identifies a node. Sent first by the initiator, then by the responder.
    Hello(Hello),
    /// The responder accepts the connection.
    Welcome,
    /// The responder rejects the connection.
    Rejected(Rejection),
    /// Keepalive. `stamp` is opaque to the recipient, which echoes it in `Pong`.
    Ping { stamp: u64 },
    /// Reply to a ping.
    Pong { stamp: u64 },
    /// A request, optionally restricted to a group.
    Call { id: u64, kind: u8, group: Option<Group> },
    /// Response to the request with the same `id`.
    Response { id: u64, outcome: Outcome },
    /// A one-way message.
    Notification { kind: u8, group: Option<Group> },
    /// A message in the ordered stream, with its sequence number.
    Data { number: u64 },
    /// Cumulative ack: all messages up to and including this number have been handled.
    Ack { number: u64 },
    /// Like `Data`, but its ack may wait until the recipient has something else to send.
    DataWithLazyAck { number: u64 },
}

/// Result of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// The body contains the response.
    Done,
    /// The body contains the error.
    Failed,
    /// Too many requests are being handled.
    Busy,
    /// The request was for another group.
    OtherGroup,
    /// The request was handled, but the response does not fit in a frame.
    TooLong,
}

/// Encodes a frame and appends it to `out`.
pub(crate) fn put_frame(out: &mut BytesMut, version: u16, header: &Header, body: &[u8]) {
    let start = out.len();
    out.put_u32(0);
    out.put_u16(version);
    let head = postcard::to_vec(header).expect("serializing a header cannot fail");
    out.put_slice(&head);
    out.put_slice(body);
    let length = u32::try_from(out.len() - start - LENGTH_BYTES).expect("bodies are bounded");
    out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
}

/// Reads frames from a byte stream.
pub(crate) struct FrameReader<R> {
    reader: R,
    buffer: BytesMut,
    bytes_read: u64,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self {
            reader,
            buffer: BytesMut::new(),
            bytes_read: 0,
        }
    }

    /// Creates a reader that starts with the bytes a previous one had buffered.
    pub(crate) fn resume(reader: R, buffer: BytesMut) -> Self {
        Self {
            reader,
            buffer,
            bytes_read: 0,
        }
    }

    /// Returns the underlying stream and any unconsumed bytes.
    pub(crate) fn into_parts(self) -> (R, BytesMut) {
        (self.reader, self.buffer)
    }

    /// Returns the number of bytes read so far.
    pub(crate) fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Reads the next frame, which must use `version` and be at most `limit` bytes long.
    ///
    /// Fails with `UnexpectedEof` at the end of the stream, and with `InvalidData` on a malformed frame. This method is
    /// cancel safe.
    pub(crate) async fn next(&mut self, version: u16, limit: usize) -> io::Result<(Header, Bytes)> {
        loop {
            if let Some(frame) = split_frame(&mut self.buffer, limit)? {
                return parse(frame, version);
            }
            self.buffer.reserve(READ_BYTES);
            let count = self.reader.read_buf(&mut self.buffer).await?;
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.bytes_read += count as u64;
        }
    }
}

/// Splits the next frame off `buffer`, or returns `None` if it is incomplete.
fn split_frame(buffer: &mut BytesMut, limit: usize) -> io::Result<Option<Bytes>> {
    let Some(length) = buffer.first_chunk::<LENGTH_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*length) as usize;
    if !(VERSION_BYTES + 1..=limit).contains(&length) {
        return Err(invalid_data("invalid frame size"));
    }
    if buffer.len() < LENGTH_BYTES + length {
        return Ok(None);
    }
    buffer.advance(LENGTH_BYTES);
    Ok(Some(buffer.split_to(length).freeze()))
}

fn parse(mut frame: Bytes, version: u16) -> io::Result<(Header, Bytes)> {
    if frame.get_u16() != version {
        return Err(invalid_data("unexpected protocol version in a frame"));
    }
    let (header, rest) = postcard::take_from_bytes(&frame).map_err(|_| invalid_data("invalid frame header"))?;
    let body = frame.slice(frame.len() - rest.len()..);
    Ok((header, body))
}

pub(crate) fn invalid_data(message: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use proptest::prelude::*;

    fn read(bytes: &[u8], version: u16, limit: usize) -> io::Result<Option<(Header, Bytes)>> {
        split_frame(&mut BytesMut::from(bytes), limit)?
            .map(|frame| parse(frame, version))
            .transpose()
    }

    #[test]
    fn frame_is_decoded_only_when_complete() {
        let mut out = BytesMut::new();
        put_frame(&mut out, 3, &Header::Data { number: 7 }, b"<message/>");
        for cut in 0..out.len() {
            assert!(read(&out[..cut], 3, MAX_FRAME_BYTES).unwrap().is_none(), "{cut} bytes");
        }
        let (header, body) = read(&out, 3, MAX_FRAME_BYTES).unwrap().unwrap();
        assert_eq!(
            (header, body.as_ref()),
            (Header::Data { number: 7 }, &b"<message/>"[..])
        );
        assert!(read(&out, 2, MAX_FRAME_BYTES).is_err(), "wrong version");
        assert!(read(&out, 3, 12).is_err(), "over the limit");
    }

    #[test]
    fn largest_body_fits_in_frame() {
        let mut out = BytesMut::new();
        let group = Some(Group {
            epoch: u64::MAX,
            id: u128::MAX,
        });
        let header = Header::Call {
            id: u64::MAX,
            kind: 255,
            group,
        };
        put_frame(&mut out, u16::MAX, &header, &vec![0; MAX_BODY_BYTES]);
        assert!(read(&out, u16::MAX, MAX_FRAME_BYTES).unwrap().is_some());
    }

    proptest! {
        #[test]
        fn decoded_body_is_shorter_than_input(bytes: Vec<u8>) {
            if let Ok(Some((_, body))) = read(&bytes, 1, MAX_FRAME_BYTES) {
                prop_assert!(body.len() < bytes.len());
            }
        }
    }

    #[test]
    fn frames_match_their_wire_snapshots() {
        let mut frame = BytesMut::new();
        put_frame(&mut frame, 3, &Header::Data { number: 300 }, b"body");
        testkit::node_wire::check_bytes("link.framing", &frame);
        testkit::node_wire::check::<Header>("link.header");
    }
}
