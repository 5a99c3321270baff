//! WebSocket framing (RFC 6455 §5.2) for XMPP (RFC 7395), which lets the rest of the crate read and write the stream as
//! it would over TCP.

use crate::scan;
use memchr::memchr3;

/// First byte of an unfragmented text frame.
const TEXT: u8 = 0x81;
/// Mask bit in the second header byte.
const MASKED: u8 = 0x80;
/// The load generator's masking key. An all-zero key is a no-op, so both sides can skip masking.
const MASK: [u8; 4] = [0; 4];
/// Maximum header size: two fixed bytes, a 64-bit length and a masking key.
const MAX_HEADER: usize = 14;

/// The side of the connection that sends a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Sends masked frames.
    Client,
    /// Sends unmasked frames.
    Server,
}

/// An incremental decoder that extracts text payloads. Pings are ignored, since measurements finish before servers time
/// out.
#[derive(Debug, Default)]
pub(super) struct FrameReader {
    header: [u8; MAX_HEADER],
    /// Header bytes received so far.
    header_len: usize,
    /// Payload bytes left in the current frame.
    remaining: usize,
    is_text: bool,
}

impl FrameReader {
    /// Decodes `bytes` and passes each chunk of text payload to `on_text`.
    pub(super) fn read(&mut self, mut bytes: &[u8], mut on_text: impl FnMut(&[u8])) {
        while let Some(first) = bytes.first() {
            if self.remaining > 0 {
                let (payload, rest) = bytes.split_at(bytes.len().min(self.remaining));
                if self.is_text {
                    on_text(payload);
                }
                self.remaining -= payload.len();
                bytes = rest;
                continue;
            }
            self.header[self.header_len] = *first;
            self.header_len += 1;
            bytes = &bytes[1..];
            if let Some(length) = payload_length(&self.header[..self.header_len]) {
                // Keep opcodes 0 (continuation) and 1 (text), and skip close, ping and pong.
                self.is_text = self.header[0] & 0x0f <= 1;
                self.remaining = length;
                self.header_len = 0;
            }
        }
    }
}

/// Returns the payload length, or `None` if the header is incomplete.
fn payload_length(header: &[u8]) -> Option<usize> {
    let (second, rest) = header.get(1..)?.split_first()?;
    let extended_len = match second & !MASKED {
        126 => 2,
        127 => 8,
        _ => 0,
    };
    let mask = if second & MASKED == 0 { 0 } else { MASK.len() };
    if rest.len() < extended_len + mask {
        return None;
    }
    if extended_len == 0 {
        return Some(usize::from(second & !MASKED));
    }
    let add = |length: usize, byte: &u8| (length << 8) | usize::from(*byte);
    Some(rest[..extended_len].iter().fold(0, add))
}

/// Writes each stream item as a text frame, adding the namespace declarations that make it a standalone document.
pub(super) fn write(stream: &[u8], sender: Side, frames: &mut Vec<u8>) {
    let mut rest = stream;
    while let Some(length) = scan::item_len(rest) {
        let (item, after) = rest.split_at(length);
        rest = after;
        match item {
            _ if item.starts_with(b"<stream:stream") => write_frame(&[open_element(item).as_slice()], sender, frames),
            _ if item.starts_with(b"<stream:") => {
                let declaration = b" xmlns:stream='http://etherx.jabber.org/streams'";
                write_frame_with_namespace(item, declaration, sender, frames);
            }
            [b'<', b'/', ..] => {
                let close = b"<close xmlns='urn:ietf:params:xml:ns:xmpp-framing'/>";
                write_frame(&[close.as_slice()], sender, frames);
            }
            [b'<', b'm' | b'i' | b'p', ..] if scan::attribute(item, b"xmlns").is_none() => {
                write_frame_with_namespace(item, b" xmlns='jabber:client'", sender, frames);
            }
            // Drop the XML declaration and whitespace.
            [b'<', b'?', ..] => {}
            [b'<', ..] => write_frame(&[item], sender, frames),
            _ => {}
        }
    }
}

/// Converts a stream header to an `<open/>` element (RFC 7395 §3.4).
fn open_element(header: &[u8]) -> Vec<u8> {
    let mut open = b"<open xmlns='urn:ietf:params:xml:ns:xmpp-framing' version='1.0'".to_vec();
    for name in ["to", "id"] {
        if let Some(value) = scan::attribute(header, name.as_bytes()) {
            open.extend_from_slice(format!(" {name}='").as_bytes());
            open.extend_from_slice(value);
            open.push(b'\'');
        }
    }
    open.extend_from_slice(b"/>");
    open
}

/// Frames an element, inserting a namespace declaration after its tag name.
fn write_frame_with_namespace(element: &[u8], declaration: &[u8], sender: Side, frames: &mut Vec<u8>) {
    let end = memchr3(b' ', b'/', b'>', element).unwrap_or(element.len());
    write_frame(&[&element[..end], declaration, &element[end..]], sender, frames);
}

fn write_frame(parts: &[&[u8]], sender: Side, frames: &mut Vec<u8>) {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let masked = if sender == Side::Client { MASKED } else { 0 };
    frames.push(TEXT);
    if let Ok(length @ ..126) = u8::try_from(length) {
        frames.push(masked | length);
    } else if let Ok(length) = u16::try_from(length) {
        frames.push(masked | 126);
        frames.extend_from_slice(&length.to_be_bytes());
    } else {
        frames.push(masked | 127);
        frames.extend_from_slice(&(length as u64).to_be_bytes());
    }
    if sender == Side::Client {
        frames.extend_from_slice(&MASK);
    }
    for part in parts {
        frames.extend_from_slice(part);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes `frames` in chunks of `size` bytes and returns the concatenated text.
    fn decode(frames: &[u8], size: usize) -> String {
        let mut reader = FrameReader::default();
        let mut texts = Vec::new();
        for chunk in frames.chunks(size) {
            reader.read(chunk, |text| texts.extend_from_slice(text));
        }
        String::from_utf8(texts).expect("the test data is UTF-8")
    }

    #[test]
    fn each_item_is_framed_as_standalone_document() {
        for (stream, expected) in [
            (
                "<?xml version='1.0'?><stream:stream to='a' version='1.0' xmlns='jabber:client'>",
                vec!["<open xmlns='urn:ietf:params:xml:ns:xmpp-framing' version='1.0' to='a'/>"],
            ),
            (
                "<presence/><iq id='1'><query xmlns='q'/></iq>\n<r xmlns='urn:xmpp:sm:3'/>",
                vec![
                    "<presence xmlns='jabber:client'/>",
                    "<iq xmlns='jabber:client' id='1'><query xmlns='q'/></iq>",
                    "<r xmlns='urn:xmpp:sm:3'/>",
                ],
            ),
            (
                "<message xmlns='jabber:client'/></stream:stream>",
                vec![
                    "<message xmlns='jabber:client'/>",
                    "<close xmlns='urn:ietf:params:xml:ns:xmpp-framing'/>",
                ],
            ),
        ] {
            let mut frames = Vec::new();
            write(stream.as_bytes(), Side::Server, &mut frames);
            let mut rest = frames.as_slice();
            for text in expected {
                assert_eq!(usize::from(rest[1]), text.len(), "{stream}");
                assert_eq!(&rest[2..2 + text.len()], text.as_bytes(), "{stream}");
                rest = &rest[2 + text.len()..];
            }
            assert_eq!(rest, b"", "{stream}");
        }
    }

    #[test]
    fn decodes_all_length_encodings_across_chunk_boundaries() {
        for length in [0, 118, 119, 65_528, 65_529, 70_000] {
            let stanza = format!("<a>{}</a>", "x".repeat(length));
            for sender in [Side::Client, Side::Server] {
                let mut frames = vec![0x89, 2, b'h', b'i'];
                write(stanza.as_bytes(), sender, &mut frames);
                write(b"<b/>", sender, &mut frames);
                for size in [1, 3, 1000, frames.len()] {
                    assert_eq!(decode(&frames, size), format!("{stanza}<b/>"), "{length} {size}");
                }
            }
        }
    }
}
