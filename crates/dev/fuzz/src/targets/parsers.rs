//! Fuzzes the parsers in the `protocol` crate with arbitrary bytes.

#[path = "../../../../protocol/tests/stream/oracle.rs"]
mod oracle;

use protocol::{
    Child, Jid, ns,
    stream::{Frame, Limits, Tokenizer, document, is_too_complex, tree},
};

const STREAM_HEADER: &[u8] =
    b"<stream:stream xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams' xmlns:a='urn:a'>";

const SMALL_LIMITS: Limits = Limits {
    stanza_bytes: 200,
    skipped_bytes: 300,
    depth: 3,
    nodes: 8,
    attributes: 4,
    namespaces: 2,
    name_bytes: 12,
    repairs_stanzas: false,
};

/// Fuzzes the tokenizer. The first byte selects the limits and the chunk size.
///
/// Checks that the result is independent of chunk boundaries and that the limits hold, including for the output.
/// Returns whether anything followed the stream header.
pub(crate) fn tokenizer(input: &[u8]) -> bool {
    let Some((&control, bytes)) = input.split_first() else {
        return false;
    };
    let (limits, content_ns) = match control & 3 {
        0 => (Limits::before_authentication(), ns::CLIENT),
        1 => (Limits::client(), ns::CLIENT),
        2 => (Limits::server(), ns::SERVER),
        _ => (SMALL_LIMITS, ns::CLIENT),
    };
    let whole = tokenize_in_chunks(bytes, bytes.len().max(1), content_ns, limits);
    let chunked = tokenize_in_chunks(bytes, usize::from(control >> 2) + 1, content_ns, limits);
    assert_eq!(whole, chunked);
    let _ = document(bytes, content_ns, limits);
    let _ = tree::parse_with_limits(bytes, "", limits);
    whole.len() > 1
}

fn tokenize_in_chunks(bytes: &[u8], chunk: usize, content_ns: &'static str, limits: Limits) -> Vec<String> {
    let mut tokenizer = Tokenizer::new(content_ns, limits);
    let mut events = Vec::new();
    for mut input in bytes.chunks(chunk) {
        loop {
            match tokenizer.next(&mut input) {
                Ok(Some(frame)) => {
                    check(&frame, limits);
                    events.push(format!("{frame:?}"));
                }
                Ok(None) => break,
                Err(error) => events.push(format!("{:?}", error.condition)),
            }
        }
        assert!(input.is_empty());
    }
    events
}

fn check(frame: &Frame, limits: Limits) {
    if let Frame::Stanza(stanza) = frame {
        assert!(stanza.children.len() < limits.nodes);
        assert!(!is_too_complex(stanza));
        for child in &stanza.children {
            let element = child.to_element();
            assert_eq!(child.text(), element.own_text());
            assert_eq!(Child::from_element(&element), *child);
        }
    }
}

/// Compares the tokenizer against rxml, an independent strict parser. An odd first byte prepends a valid stream header.
///
/// Checks that rxml parses every stream we accept, and our serialization of it, the same way we do. Returns whether
/// anything followed the stream header.
pub(crate) fn agreement(input: &[u8]) -> bool {
    let Some((control, bytes)) = input.split_first() else {
        return false;
    };
    let stream = [if control & 1 == 1 { STREAM_HEADER } else { b"" }, bytes].concat();
    oracle::check(&stream);
    oracle::run_tokenizer(&stream, stream.len()).frames.len() > 1
}

/// Fuzzes JID parsing.
///
/// Checks that normalization is idempotent and that a JID can be rebuilt from its parts. Returns whether the input is a
/// valid JID.
pub(crate) fn jid(input: &[u8]) -> bool {
    let Ok(jid) = String::from_utf8_lossy(input).parse::<Jid>() else {
        return false;
    };
    assert_eq!(jid.as_str().parse::<Jid>().as_ref(), Ok(&jid));
    let from_parts = Jid::from_parts(jid.local(), jid.domain(), jid.resource());
    assert_eq!(from_parts.as_ref(), Ok(&jid));
    assert_eq!(jid.to_bare().as_str(), jid.bare_str());
    assert!(jid.to_bare().is_bare());
    assert_eq!(jid.to_domain().as_str(), jid.domain());
    assert!(jid.domain().ends_with(jid.registrable_domain()));
    if let Some(resource) = jid.resource() {
        assert_eq!(jid.to_bare().with_resource(resource).as_ref(), Ok(&jid));
    }
    true
}
