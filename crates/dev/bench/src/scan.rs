//! A minimal XML scanner that finds stanza boundaries, attributes and text content.
//!
//! This is the only parser that the load generator and the baseline relay use. It assumes XML as XMPP servers write it
//! (with `>` escaped inside attributes) and does no validation, because the baseline must not pay for work that only a
//! real server has to do.

use memchr::memchr;
use memchr::memmem::{self, Finder};
use std::sync::LazyLock;

const STREAM_HEADER: &[u8] = b"<stream:stream";
/// Terminates an HTTP header block.
const HEAD_END: &[u8] = b"\r\n\r\n";
const MESSAGE: &[u8] = b"<message";
static MESSAGE_START: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(MESSAGE));
static MESSAGE_END: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(b"</message>"));

/// Returns the length of the item at the start of `bytes`, or `None` if it is incomplete.
///
/// An item is a top-level element, a stream header, the XML declaration, the closing stream tag, or the text between
/// them (whitespace keepalives). During a WebSocket handshake, it can also be an HTTP header block.
#[must_use]
pub fn item_len(bytes: &[u8]) -> Option<usize> {
    match (*bytes.first()?, bytes.get(1)) {
        (b'<', None) => None,
        (b'<', Some(b'/' | b'?')) => Some(memchr(b'>', bytes)? + 1),
        (b'<', Some(b'm')) => message_len(bytes),
        (b'<', Some(b's')) => header_or_element_len(bytes),
        (b'<', Some(_)) => element_len(bytes),
        (b'G' | b'H', _) => Some(memmem::find(bytes, HEAD_END)? + HEAD_END.len()),
        _ => Some(memchr(b'<', bytes).unwrap_or(bytes.len())),
    }
}

fn header_or_element_len(bytes: &[u8]) -> Option<usize> {
    let prefix_len = bytes.len().min(STREAM_HEADER.len());
    if bytes[..prefix_len] != STREAM_HEADER[..prefix_len] {
        return element_len(bytes);
    }
    Some(memchr(b'>', bytes)? + 1)
}

/// Returns the length of a `<message/>`. Nested messages are rare, so two substring searches usually suffice.
fn message_len(bytes: &[u8]) -> Option<usize> {
    let start_tag_end = memchr(b'>', bytes)?;
    if bytes[start_tag_end - 1] == b'/' || !bytes.starts_with(MESSAGE) {
        return element_len(bytes);
    }
    let body = &bytes[start_tag_end..];
    let end = MESSAGE_END.find(body)?;
    if MESSAGE_START.find(&body[..end]).is_some() {
        return element_len(bytes);
    }
    Some(start_tag_end + end + MESSAGE_END.needle().len())
}

/// Returns the length of the element at the start of `bytes` by tracking the nesting depth.
fn element_len(bytes: &[u8]) -> Option<usize> {
    let mut depth = 0_usize;
    let mut tag = 0;
    loop {
        let end = tag + memchr(b'>', &bytes[tag..])?;
        if bytes[tag + 1] == b'/' {
            depth = depth.saturating_sub(1);
        } else if bytes[end - 1] != b'/' {
            depth += 1;
        }
        if depth == 0 {
            return Some(end + 1);
        }
        tag = end + 1 + memchr(b'<', &bytes[end + 1..])?;
    }
}

/// Returns the raw value of attribute `name` in the start tag of `element`.
#[must_use]
pub fn attribute<'a>(element: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let mut rest = &element[..memchr(b'>', element)?];
    loop {
        rest = &rest[memchr(b' ', rest)? + 1..];
        let Some(value) = rest.strip_prefix(name).and_then(|r| r.strip_prefix(b"=")) else {
            continue;
        };
        let (quote, value) = value.split_first()?;
        return Some(&value[..memchr(*quote, value)?]);
    }
}

/// Returns `bytes` from the start tag of the first element called `name` onward.
#[must_use]
pub fn element<'a>(bytes: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let mut tags = memchr::memchr_iter(b'<', bytes).map(|start| &bytes[start..]);
    tags.find(|tag| tag[1..].starts_with(name) && matches!(tag.get(1 + name.len()), Some(b'>' | b' ' | b'/')))
}

/// Returns the raw text content of the first element called `name`.
#[must_use]
pub fn text<'a>(bytes: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let element = element(bytes, name)?;
    let content = &element[memchr(b'>', element)? + 1..];
    Some(&content[..memchr(b'<', content)?])
}

/// Returns whether `bytes` contains `needle`.
#[must_use]
pub fn contains(bytes: &[u8], needle: &[u8]) -> bool {
    memmem::find(bytes, needle).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(stream: &str, items: &[&str]) {
        let mut rest = stream.as_bytes();
        let mut found = Vec::new();
        while let Some(length) = item_len(rest) {
            found.push(std::str::from_utf8(&rest[..length]).expect("the test data is UTF-8"));
            rest = &rest[length..];
        }
        assert_eq!(found, items, "{stream}");
    }

    #[test]
    fn splits_stream_at_stanza_boundaries() {
        check(
            "<?xml version='1.0'?><stream:stream to='a'><r/><a h='1'/>",
            &["<?xml version='1.0'?>", "<stream:stream to='a'>", "<r/>", "<a h='1'/>"],
        );
        check(
            "<message><body>a</body><x/></message>\n <iq/>",
            &["<message><body>a</body><x/></message>", "\n ", "<iq/>"],
        );
        check(
            "<stream:features><a><a/></a></stream:features></stream:stream>",
            &["<stream:features><a><a/></a></stream:features>", "</stream:stream>"],
        );
        check("<success>dj0=</success>", &["<success>dj0=</success>"]);
        check(
            "HTTP/1.1 101 Yes\r\nUpgrade: websocket\r\n\r\n<open/>",
            &["HTTP/1.1 101 Yes\r\nUpgrade: websocket\r\n\r\n", "<open/>"],
        );
        check(
            "<message><message/></message><message/><mechanism>x</mechanism>",
            &[
                "<message><message/></message>",
                "<message/>",
                "<mechanism>x</mechanism>",
            ],
        );
        check(
            "<message><x><message>a</message></x></message><message>b</message>",
            &["<message><x><message>a</message></x></message>", "<message>b</message>"],
        );
    }

    #[test]
    fn incomplete_item_is_not_returned() {
        let whole = "<message to='a'><body>b</body></message>";
        for length in 1..whole.len() {
            check(&whole[..length], &[]);
        }
        for part in [
            "<",
            "<s",
            "<stream:str",
            "<?xml",
            "</stream:strea",
            "GET / HTTP/1.1\r\n",
        ] {
            check(part, &[]);
        }
    }

    #[test]
    fn attribute_searches_only_start_tag() {
        let value = |element: &'static str, name: &str| {
            attribute(element.as_bytes(), name.as_bytes())
                .map(|v| std::str::from_utf8(v).expect("the test data is UTF-8"))
        };
        assert_eq!(value("<m to='x' id=\"1'2\"/>", "to"), Some("x"));
        assert_eq!(value("<m to='x' id=\"1'2\"/>", "id"), Some("1'2"));
        assert_eq!(value("<m into='y' to='x'/>", "to"), Some("x"));
        assert_eq!(value("<m><n to='x'/></m>", "to"), None);
    }

    #[test]
    fn text_matches_exact_element_name() {
        let value = |bytes: &'static str, name: &str| {
            text(bytes.as_bytes(), name.as_bytes()).map(|v| std::str::from_utf8(v).expect("the test data is UTF-8"))
        };
        assert_eq!(value("<a><jid>b@c</jid></a>", "jid"), Some("b@c"));
        assert_eq!(value("<a>jid<jid x='1'>b</jid></a>", "jid"), Some("b"));
        assert_eq!(value("<a><jids>b</jids></a>", "jid"), None);
    }
}
