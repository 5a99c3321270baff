//! Pre-rendered chat messages.
//!
//! Each message carries its lane, sequence number and send time in the body, which every server forwards unchanged. The
//! fields have a fixed width, so they can be patched into a per-sender template.

use memchr::memmem::Finder;
use std::fmt::Write as _;

/// Body prefix, followed by the run ID and the three numeric fields.
const MARK: &str = "bench-";
const DIGITS: usize = 16;

/// A body prefix unique to one run, since the server may still be delivering messages from an earlier run.
#[derive(Clone, Debug)]
pub(in crate::scenario) struct Run(String);

impl Run {
    /// Generates a random ID.
    pub(in crate::scenario) fn new() -> Result<Self, getrandom::Error> {
        Ok(Self(format!("{MARK}{:0DIGITS$x}:", getrandom::u64()?)))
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
    numbers: [usize; 3],
    /// Offset of the send time in the body.
    stamp: usize,
}

impl Template {
    pub(in crate::scenario) fn new(run: &Run, lane: usize, to: &str, text: usize, store: bool) -> Self {
        Self::of_type("chat", run, lane, to, text, store)
    }

    /// Like `new`, but with `kind` as the message's `type` attribute.
    pub(in crate::scenario) fn of_type(kind: &str, run: &Run, lane: usize, to: &str, text: usize, store: bool) -> Self {
        let mut rest = String::new();
        let _ = write!(rest, "<message type='{kind}' to='{to}' id='{lane:x}-");
        let id = rest.len();
        let _ = write!(rest, "{:DIGITS$}'><body>{}{lane:0DIGITS$x}:", "", run.0);
        let number = rest.len();
        let _ = write!(rest, "{:DIGITS$}:", "");
        let stamp = rest.len();
        let _ = write!(rest, "{:DIGITS$} ", "");
        let padding = text.saturating_sub(run.0.len() + 3 * (DIGITS + 1));
        rest.extend(
            "What say you, can you love the gentleman? "
                .chars()
                .cycle()
                .take(padding),
        );
        rest.push_str("</body><active xmlns='http://jabber.org/protocol/chatstates'/>");
        let _ = write!(rest, "<origin-id xmlns='urn:xmpp:sid:0' id='{lane:x}-");
        let origin = rest.len();
        let _ = write!(rest, "{:DIGITS$}'/>", "");
        if !store {
            rest.push_str("<no-store xmlns='urn:xmpp:hints'/>");
        }
        rest.push_str("</message>");
        Self {
            bytes: rest.into_bytes(),
            numbers: [id, number, origin],
            stamp,
        }
    }

    /// Appends a message with the given sequence number and send time to `outbox`.
    pub(in crate::scenario) fn write(&self, outbox: &mut Vec<u8>, number: u64, stamp: u64) {
        let start = outbox.len();
        outbox.extend_from_slice(&self.bytes);
        let message = &mut outbox[start..];
        let number = digits(number);
        for at in self.numbers {
            message[at..at + DIGITS].copy_from_slice(&number);
        }
        message[self.stamp..self.stamp + DIGITS].copy_from_slice(&digits(stamp));
    }
}

/// The tracking fields embedded in a message body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::scenario) struct Mark {
    pub(in crate::scenario) lane: u64,
    pub(in crate::scenario) number: u64,
    /// Send time in nanoseconds since the scenario started.
    pub(in crate::scenario) stamp: u64,
}

/// Extracts the tracking fields from received messages.
#[derive(Debug)]
pub(in crate::scenario) struct Reader(Finder<'static>);

impl Reader {
    /// Creates a reader that ignores messages from other runs.
    pub(in crate::scenario) fn new(run: &Run) -> Self {
        Self(Finder::new(&run.0).into_owned())
    }

    pub(in crate::scenario) fn read(&self, message: &[u8]) -> Option<Mark> {
        let start = self.0.find(message)? + self.0.needle().len();
        let numbers = message.get(start..start + 3 * DIGITS + 2)?;
        let field = |index: usize| {
            let start = index * (DIGITS + 1);
            value(&numbers[start..start + DIGITS])
        };
        Some(Mark {
            lane: field(0)?,
            number: field(1)?,
            stamp: field(2)?,
        })
    }
}

/// Formats a number as fixed-width hex, which is cheaper than decimal.
fn digits(value: u64) -> [u8; DIGITS] {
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

fn value(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0, |value, digit| {
        Some(value << 4 | u64::from(char::from(*digit).to_digit(16)?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scan;

    #[test]
    fn a_message_is_read_with_the_numbers_written_into_it() {
        let run = Run::new().expect("system RNG should be available");
        let template = Template::new(&run, 11, "a@b", 120, false);
        let mut outbox = b"before".to_vec();
        template.write(&mut outbox, 0xfeed, 0x0123_4567_89ab);
        let message = &outbox[6..];
        assert_eq!(scan::item(message), Some(message.len()));
        assert_eq!(scan::attribute(message, b"id"), Some(&b"b-000000000000feed"[..]));
        assert_eq!(scan::text(message, b"body").map(<[u8]>::len), Some(120));
        assert!(scan::contains(message, b"id='b-000000000000feed'/><no-store"));
        let expected = Mark {
            lane: 11,
            number: 0xfeed,
            stamp: 0x0123_4567_89ab,
        };
        assert_eq!(Reader::new(&run).read(message), Some(expected));
    }

    #[test]
    fn other_messages_have_no_mark() {
        let (run, other) = (Run("bench-1:".to_owned()), Run("bench-2:".to_owned()));
        let mut foreign = Vec::new();
        Template::new(&other, 1, "a@b", 100, true).write(&mut foreign, 1, 1);
        let broken = format!("bench-1:{:060}", "x");
        for message in [b"<message/>", b"bench-1:12".as_slice(), broken.as_bytes(), &foreign] {
            assert_eq!(Reader::new(&run).read(message), None);
        }
    }
}
