//! A test oracle built on rxml, an independent strict parser. Anything the tokenizer accepts, rxml must interpret
//! identically.

use protocol::{
    Child, Element, Stanza, StreamCondition,
    element::Node,
    ns,
    stream::{Frame, Limits, Tokenizer},
};
use rxml::{Event, Options, Parse, Parser, WithOptions, error::EndOrError};

/// The tokenizer's output for one input.
pub(crate) struct TokenizerResult {
    pub(crate) frames: Vec<Frame>,
    pub(crate) error: Option<StreamCondition>,
    /// Whether the error was a duplicate attribute. rxml fails to detect a duplicate default namespace declaration.
    pub(crate) is_repeated_attribute: bool,
    /// Whether the input ended in the middle of an element.
    pub(crate) is_partial: bool,
}

pub(crate) fn run_tokenizer(bytes: &[u8], chunk: usize) -> TokenizerResult {
    let mut tokenizer = Tokenizer::new(ns::CLIENT, Limits::client());
    let mut ours = TokenizerResult {
        frames: Vec::new(),
        error: None,
        is_repeated_attribute: false,
        is_partial: false,
    };
    for mut input in bytes.chunks(chunk.max(1)) {
        loop {
            match tokenizer.next(&mut input) {
                Ok(Some(frame)) => ours.frames.push(frame),
                Ok(None) => break,
                Err(error) => {
                    ours.error = Some(error.condition);
                    ours.is_repeated_attribute = error.text.is_some_and(|text| text.ends_with("duplicate attribute"));
                    return ours;
                }
            }
        }
    }
    ours.is_partial = tokenizer.is_partial();
    ours
}

/// rxml's output for one input.
struct RxmlResult {
    /// Completed first-level elements.
    elements: Vec<Element>,
    is_open: bool,
    is_closed: bool,
    is_rejected: bool,
}

fn run_rxml(bytes: &[u8]) -> RxmlResult {
    let options = Options {
        max_token_length: 1 << 20,
        ..Options::default()
    };
    let mut parser = Parser::with_options(options);
    let mut theirs = RxmlResult {
        elements: Vec::new(),
        is_open: false,
        is_closed: false,
        is_rejected: false,
    };
    let mut stack: Vec<Element> = Vec::new();
    let mut input = bytes;
    while !theirs.is_closed {
        match parser.parse(&mut input, false) {
            Ok(Some(event)) => theirs.handle_event(event, &mut stack),
            Ok(None) | Err(EndOrError::NeedMoreData) => break,
            Err(EndOrError::Error(_)) => {
                theirs.is_rejected = true;
                break;
            }
        }
    }
    theirs
}

impl RxmlResult {
    fn handle_event(&mut self, event: Event, stack: &mut Vec<Element>) {
        match event {
            Event::XmlDeclaration(..) => {}
            Event::StartElement(..) if !self.is_open => self.is_open = true,
            Event::StartElement(_, (ns, name), attributes) => {
                let mut element = Element::new(name.as_str(), normalize_ns(ns.as_str()));
                for ((ns, name), value) in &attributes {
                    let name = match normalize_ns(ns.as_str()) {
                        "" => name.to_string(),
                        ns::XML => format!("xml:{name}"),
                        ns => format!("{{{ns}}}{name}"),
                    };
                    element = element.attr(&name, value);
                }
                stack.push(element);
            }
            Event::Text(_, text) => {
                if let Some(element) = stack.last_mut() {
                    element.nodes.push(Node::Text(text.as_str().into()));
                }
            }
            Event::EndElement(_) => match (stack.pop(), stack.last_mut()) {
                (Some(element), Some(parent)) => parent.nodes.push(Node::Element(element)),
                (Some(element), None) => self.elements.push(normalize(&element)),
                (None, _) => self.is_closed = true,
            },
        }
    }
}

/// Normalizes line endings ahead of parsing, as XML 1.0 §2.11 specifies. rxml does this during parsing instead, and
/// fails on a carriage return in an attribute.
fn normalize_line_endings(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len());
    for (at, &byte) in bytes.iter().enumerate() {
        match byte {
            b'\r' => out.push(b'\n'),
            b'\n' if at > 0 && bytes[at - 1] == b'\r' => {}
            _ => out.push(byte),
        }
    }
    out
}

/// Strips leading input that is valid (XML 1.0 §2.8) but that rxml rejects: a byte order mark, or whitespace not
/// followed by an XML declaration.
fn strip_preamble(bytes: &[u8]) -> &[u8] {
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    let trimmed = bytes.trim_ascii_start();
    if trimmed.starts_with(b"<?") { bytes } else { trimmed }
}

/// Maps `jabber:server` to `jabber:client`, as the tokenizer does.
fn normalize_ns(ns: &str) -> &str {
    if ns == ns::SERVER { ns::CLIENT } else { ns }
}

/// Returns a copy of the tree with attributes sorted and adjacent text nodes merged.
fn normalize(element: &Element) -> Element {
    let mut out = Element::new(&element.name, &element.ns);
    out.attributes = element.attributes.clone();
    out.attributes.sort_unstable();
    for node in &element.nodes {
        match (node, out.nodes.last_mut()) {
            (Node::Text(text), _) if text.is_empty() => {}
            (Node::Text(text), Some(Node::Text(before))) => before.push_str(text),
            (Node::Text(_), _) => out.nodes.push(node.clone()),
            (Node::Element(child), _) => out.nodes.push(Node::Element(normalize(child))),
        }
    }
    out
}

/// Parses `bytes` as a client stream and panics if the two parsers disagree, if chunk boundaries affect the result, or
/// if a stanza does not round-trip.
pub(crate) fn check(bytes: &[u8]) {
    let ours = run_tokenizer(bytes, bytes.len());
    check_chunks(bytes, &ours);

    let theirs = run_rxml(&normalize_line_endings(strip_preamble(bytes)));
    let elements = ours
        .frames
        .iter()
        .filter(|frame| !matches!(frame, Frame::Open(_) | Frame::Close));
    let mut matched = 0;
    for (at, frame) in elements.enumerate() {
        let element = theirs
            .elements
            .get(at)
            .unwrap_or_else(|| panic!("only the tokenizer accepts {frame:?}"));
        check_frame(frame, element);
        matched += 1;
    }

    assert!(
        ours.frames.is_empty() || theirs.is_open,
        "only the tokenizer accepts the header"
    );
    if ours.error.is_none() && !ours.is_partial {
        assert!(
            !theirs.is_rejected,
            "only the tokenizer accepts the input after {matched} elements"
        );
        assert_eq!(theirs.elements.len(), matched, "only rxml accepts an element");
    }
    // Errors before the header are exempt, because there the tokenizer fails on the first byte that cannot start a
    // header.
    if ours.error == Some(StreamCondition::NotWellFormed) && !ours.frames.is_empty() && !ours.is_repeated_attribute {
        // rxml may still be waiting for the end of a construct that can never become valid.
        assert!(
            theirs.is_rejected || theirs.elements.len() <= matched,
            "only rxml accepts the input after {matched} elements"
        );
    }
}

fn check_chunks(bytes: &[u8], whole: &TokenizerResult) {
    for chunk in [1, 3, 64] {
        let parts = run_tokenizer(bytes, chunk);
        assert_eq!(parts.error, whole.error, "in chunks of {chunk}");
        assert_eq!(parts.is_partial, whole.is_partial, "in chunks of {chunk}");
        assert_eq!(
            format!("{:?}", parts.frames),
            format!("{:?}", whole.frames),
            "in chunks of {chunk}"
        );
    }
}

fn check_frame(frame: &Frame, theirs: &Element) {
    match frame {
        Frame::Element(element) => {
            assert_eq!(normalize(element), *theirs);
            assert_eq!(
                protocol::stream::tree::parse(element.to_xml().as_bytes(), "").as_ref(),
                Ok(element)
            );
        }
        Frame::Stanza(stanza) => {
            check_stanza(stanza, theirs);
            check_canonical(stanza);
        }
        Frame::Malformed(malformed) => assert_eq!(malformed.stanza.kind.name(), theirs.name),
        Frame::Open(_) | Frame::Close => {}
    }
}

fn check_stanza(stanza: &Stanza, theirs: &Element) {
    assert!(theirs.is(stanza.kind.name(), ns::CLIENT));
    let jid = |name| {
        theirs
            .get(name)
            .map(|jid| jid.parse().expect("tokenizer accepted this JID"))
    };
    assert_eq!((&stanza.to, &stanza.from), (&jid("to"), &jid("from")));
    assert_eq!(stanza.id.as_deref(), theirs.get("id"));
    assert!(stanza.lang.is_none() || stanza.lang.as_deref() == theirs.get("xml:lang"));
    if let Some(kind) = stanza.kind.type_str() {
        assert_eq!(Some(kind), theirs.get("type"));
    }
    let children: Vec<_> = stanza
        .children
        .iter()
        .map(|child| normalize(&child.to_element()))
        .collect();
    assert!(
        children.iter().eq(theirs.elements()),
        "children differ: {children:?} vs. {theirs:?}"
    );
}

/// Asserts that both parsers agree on a serialized stanza, and that it round-trips byte for byte.
fn check_canonical(stanza: &Stanza) {
    let mut xml = b"<stream:stream xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'>".to_vec();
    stanza.write(&mut xml);
    let theirs = run_rxml(&xml);
    assert!(!theirs.is_rejected, "rxml rejected {}", String::from_utf8_lossy(&xml));
    assert_eq!(theirs.elements, [normalize(&stanza.to_element())]);
    let reparsed = Stanza::parse(stanza.to_xml().as_bytes()).expect("serialized stanza should parse");
    assert_eq!(reparsed.to_xml(), stanza.to_xml());
    for child in &stanza.children {
        assert_eq!(Child::from_element(&child.to_element()), *child);
        assert_eq!(Child::from_canonical(child.bytes().clone()), *child);
        assert_eq!(child.text(), child.to_element().own_text());
    }
}
