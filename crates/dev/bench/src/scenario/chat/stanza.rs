//! Pre-rendered chat messages.
//!
//! Each message carries three tracking fields in its body, which every server forwards unchanged: a *lane* number that
//! identifies the sender or room, a sequence number and the send time. The fields have a fixed width, so they can be
//! patched into a per-sender template.

use memchr::memmem::Finder;
use std::fmt::Write as _;

/// Body prefix, followed by the run ID and the three numeric fields.
const BODY_PREFIX: &str = "bench-";
const DIGITS: usize = 16;

/// A body prefix unique to one run, since the server may still be delivering messages from an earlier run.
#[derive(Clone, Debug)]
pub(in crate::scenario) struct RunId(String);

impl RunId {
    /// Generates a random ID.
    pub(in crate::scenario) fn new() -> Result<Self, getrandom::Error> {
        Ok(Self(format!("{BODY_PREFIX}{:0DIGITS$x}:", getrandom::u64()?)))
    }

    /// Returns the ID in a form that is valid in a JID localpart.
    pub(in crate::scenario) fn name(&self) -> &str {
        self.0.trim_end_matches(':')
    }
}

/// One sender's pre-rendered message.
#[derive(Debug)]
pub(in crate::scenario) struct Template {
    bytes: Vec<u8>,
    /// Offsets of the sequence number in the `id` attribute, the body and the `<origin-id/>`.
    seq_offsets: [usize; 3],
    /// Offset of the send time in the body.
    sent_at_offset: usize,
}

impl Template {
    pub(in crate::scenario) fn new(run: &RunId, lane: usize, to: &str, body_len: usize, store: bool) -> Self {
        Self::with_type("chat", run, lane, to, body_len, store)
    }

    /// Like `new`, but with `kind` as the message's `type` attribute.
    pub(in crate::scenario) fn with_type(
        kind: &str,
        run: &RunId,
        lane: usize,
        to: &str,
        body_len: usize,
        store: bool,
    ) -> Self {
        let mut xml = String::new();
        let _ = write!(xml, "<message type='{kind}' to='{to}' id='{lane:x}-");
        let id_offset = xml.len();
        let _ = write!(xml, "{:DIGITS$}'><body>{}{lane:0DIGITS$x}:", "", run.0);
        let seq_offset = xml.len();
        let _ = write!(xml, "{:DIGITS$}:", "");
        let sent_at_offset = xml.len();
        let _ = write!(xml, "{:DIGITS$} ", "");
        let padding = body_len.saturating_sub(run.0.len() + 3 * (DIGITS + 1));
        xml.extend(
            "What say you, can you love the gentleman? "
                .chars()
                .cycle()
                .take(padding),
        );
        xml.push_str("</body><active xmlns='http://jabber.org/protocol/chatstates'/>");
        let _ = write!(xml, "<origin-id xmlns='urn:xmpp:sid:0' id='{lane:x}-");
        let origin_id_offset = xml.len();
        let _ = write!(xml, "{:DIGITS$}'/>", "");
        if !store {
            xml.push_str("<no-store xmlns='urn:xmpp:hints'/>");
        }
        xml.push_str("</message>");
        Self {
            bytes: xml.into_bytes(),
            seq_offsets: [id_offset, seq_offset, origin_id_offset],
            sent_at_offset,
        }
    }

    /// Appends a message with the given sequence number and send time to `outbox`.
    pub(in crate::scenario) fn write(&self, outbox: &mut Vec<u8>, seq: u64, sent_at: u64) {
        let start = outbox.len();
        outbox.extend_from_slice(&self.bytes);
        let message = &mut outbox[start..];
        let seq = to_hex(seq);
        for at in self.seq_offsets {
            message[at..at + DIGITS].copy_from_slice(&seq);
        }
        message[self.sent_at_offset..self.sent_at_offset + DIGITS].copy_from_slice(&to_hex(sent_at));
    }
}

/// The tracking fields embedded in a message body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::scenario) struct Marker {
    pub(in crate::scenario) lane: u64,
    pub(in crate::scenario) seq: u64,
    /// Send time in nanoseconds since the scenario started.
    pub(in crate::scenario) sent_at: u64,
}

/// Extracts the tracking fields from received messages.
#[derive(Debug)]
pub(in crate::scenario) struct MarkerReader(Finder<'static>);

impl MarkerReader {
    /// Creates a reader that ignores messages from other runs.
    pub(in crate::scenario) fn new(run: &RunId) -> Self {
        Self(Finder::new(&run.0).into_owned())
    }

    pub(in crate::scenario) fn read(&self, message: &[u8]) -> Option<Marker> {
        let start = self.0.find(message)? + self.0.needle().len();
        let numbers = message.get(start..start + 3 * DIGITS + 2)?;
        let field = |index: usize| {
            let start = index * (DIGITS + 1);
            parse_hex(&numbers[start..start + DIGITS])
        };
        Some(Marker {
            lane: field(0)?,
            seq: field(1)?,
            sent_at: field(2)?,
        })
    }
}

/// Formats a number as fixed-width hex, which is cheaper than decimal.
fn to_hex(value: u64) -> [u8; DIGITS] {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    let mut digits = [b'0'; DIGITS];
    let mut rest = value;
    for digit in digits.iter_mut().rev() {
        if rest == 0 {
            break;
        }
        *digit = HEX[(rest & 15) as usize];
        rest >>= 4;
    }
    digits
}

fn parse_hex(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0, |value, digit| {
        Some(value << 4 | u64::from(char::from(*digit).to_digit(16)?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scan;

    #[test]
    fn mark_round_trips_through_template() {
        let run = RunId::new().expect("system RNG should be available");
        let template = Template::new(&run, 11, "a@b", 120, false);
        let mut outbox = b"before".to_vec();
        template.write(&mut outbox, 0xfeed, 0x0123_4567_89ab);
        let message = &outbox[6..];
        assert_eq!(scan::item_len(message), Some(message.len()));
        assert_eq!(scan::attribute(message, b"id"), Some(&b"b-000000000000feed"[..]));
        assert_eq!(scan::text(message, b"body").map(<[u8]>::len), Some(120));
        assert!(scan::contains(message, b"id='b-000000000000feed'/><no-store"));
        let expected = Marker {
            lane: 11,
            seq: 0xfeed,
            sent_at: 0x0123_4567_89ab,
        };
        assert_eq!(MarkerReader::new(&run).read(message), Some(expected));
    }

    #[test]
    fn other_messages_have_no_mark() {
        let run = RunId("bench-1:".to_owned());
        let other = RunId("bench-2:".to_owned());
        let mut foreign = Vec::new();
        Template::new(&other, 1, "a@b", 100, true).write(&mut foreign, 1, 1);
        let broken = format!("bench-1:{:060}", "x");
        for message in [b"<message/>", b"bench-1:12".as_slice(), broken.as_bytes(), &foreign] {
            assert_eq!(MarkerReader::new(&run).read(message), None);
        }
    }
}
