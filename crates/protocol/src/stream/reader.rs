//! A streaming reader for documents that are too large to parse into one tree. It descends into caller-selected
//! container elements and yields their children one at a time.

use std::borrow::Cow;

use super::{
    Frame, Limits,
    builder::Builder,
    declaration, errors,
    scope::ParentNamespaces,
    tag::{self, Attributes, Tag},
    text,
    token::{ScanResult, Scanner, Token, TokenKind},
};
use crate::{Element, StreamError};

/// An event produced by a `DocumentReader`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DocumentPart {
    /// The start tag of a container, with its attributes. Its children follow as separate parts.
    Start(Element),
    /// An element with all its content.
    Element(Element),
    /// End of the innermost container.
    End,
}

/// An incremental parser for untrusted documents that applies the same rules as the stream parser. Memory use is
/// bounded by the largest non-container element.
pub struct DocumentReader {
    limits: Limits,
    is_container: fn(&Element) -> bool,
    scanner: Scanner,
    /// Whether the XML declaration or the root's start tag has been seen.
    has_begun: bool,
    has_root: bool,
    /// Open containers, outermost first.
    containers: Vec<Container>,
    partial: Option<Box<PartialElement>>,
}

/// An open element whose children are yielded individually.
struct Container {
    /// Qualified name, for matching the end tag.
    name: Vec<u8>,
    /// Namespaces declared by the container and its ancestors.
    namespaces: ParentNamespaces,
}

/// An incomplete element.
struct PartialElement {
    builder: Builder,
    /// Bytes consumed so far.
    bytes_consumed: usize,
}

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

impl DocumentReader {
    /// Creates a reader that calls `is_container` on an element's start tag to decide whether to descend into it.
    ///
    /// `limits` applies to each non-container element separately. The depth limit also applies to nested containers.
    #[must_use]
    pub fn new(limits: Limits, is_container: fn(&Element) -> bool) -> Self {
        Self {
            limits,
            is_container,
            scanner: Scanner::default(),
            has_begun: false,
            has_root: false,
            containers: Vec::new(),
            partial: None,
        }
    }

    /// Returns whether the root element has been closed.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.has_root && self.containers.is_empty() && self.partial.is_none()
    }

    /// Parses the next part and advances `input` past it. Returns `None` if `input` is exhausted and more data is
    /// needed.
    ///
    /// # Errors
    /// Fails if the document is not well-formed or exceeds a limit. The reader must not be used after an error.
    pub fn next(&mut self, input: &mut &[u8]) -> Result<Option<DocumentPart>, StreamError> {
        loop {
            let used = self.partial.as_ref().map_or(0, |partial| partial.bytes_consumed);
            let max_bytes = self.limits.stanza_bytes.saturating_sub(used);
            let token = match self.scanner.next(input, max_bytes)? {
                ScanResult::Token(token) => token,
                ScanResult::Incomplete => return Ok(None),
                ScanResult::TooLarge => return Err(errors::too_large()),
            };
            if let Some(part) = self.feed(&token)? {
                return Ok(Some(part));
            }
        }
    }

    fn feed(&mut self, token: &Token<'_>) -> Result<Option<DocumentPart>, StreamError> {
        if let Some(partial) = &mut self.partial {
            partial.bytes_consumed += token.bytes.len();
            if !partial.builder.feed(token)? {
                return Ok(None);
            }
            let element = finish(&mut partial.builder);
            self.partial = None;
            return Ok(Some(DocumentPart::Element(element)));
        }
        match token.kind {
            TokenKind::Start => self.start(token),
            TokenKind::End => self.end(token).map(Some),
            TokenKind::Declaration if !self.has_begun => {
                self.has_begun = true;
                declaration::check(&token.bytes).map(|()| None)
            }
            TokenKind::Declaration => Err(errors::restricted("processing instructions are not allowed")),
            TokenKind::Text | TokenKind::CData => self.check_text(&token.bytes).map(|()| None),
        }
    }

    fn start(&mut self, token: &Token<'_>) -> Result<Option<DocumentPart>, StreamError> {
        if self.is_complete() {
            return Err(errors::not_well_formed("trailing data after the root element"));
        }
        (self.has_begun, self.has_root) = (true, true);

        let mut builder = self.builder();
        if builder.feed(token)? {
            return Ok(Some(DocumentPart::Element(finish(&mut builder))));
        }

        let head = self.parse_start_tag(token)?;
        if (self.is_container)(&head) {
            self.limits.check_depth(self.containers.len() + 1)?;
            let container = self.parse_container(token)?;
            self.containers.push(container);
            return Ok(Some(DocumentPart::Start(head)));
        }

        let bytes_consumed = token.bytes.len();
        self.partial = Some(Box::new(PartialElement {
            builder,
            bytes_consumed,
        }));
        Ok(None)
    }

    /// Parses a start tag as if it were an empty element.
    fn parse_start_tag(&self, token: &Token<'_>) -> Result<Element, StreamError> {
        let tag = token.bytes.strip_suffix(b">").unwrap_or_default();
        let mut builder = self.builder();
        builder.feed(&Token {
            kind: TokenKind::Start,
            bytes: Cow::Owned([tag, b"/>"].concat()),
        })?;
        Ok(finish(&mut builder))
    }

    fn parse_container(&self, token: &Token<'_>) -> Result<Container, StreamError> {
        let mut attributes = Attributes::new();
        let tag = Tag::parse(&token.bytes, &self.limits, &mut attributes)?;
        let mut namespaces = self.namespaces().cloned().unwrap_or_default();
        for attribute in &attributes {
            match attribute.declared_prefix() {
                None => {}
                Some([]) => namespaces.default = attribute.value()?.into(),
                Some(prefix) => {
                    let prefix = text::from_utf8(prefix)?.into();
                    namespaces.prefixes.push((prefix, attribute.value()?.into()));
                }
            }
        }
        Ok(Container {
            name: tag.name.bytes().to_vec(),
            namespaces,
        })
    }

    fn end(&mut self, token: &Token<'_>) -> Result<DocumentPart, StreamError> {
        match self.containers.pop() {
            Some(container) if container.name == tag::end_name(&token.bytes) => Ok(DocumentPart::End),
            _ => Err(errors::not_well_formed("mismatched end tag")),
        }
    }

    /// Rejects anything but whitespace outside the root element. Text directly inside a container is ignored.
    fn check_text(&self, bytes: &[u8]) -> Result<(), StreamError> {
        let bytes = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes);
        if self.containers.is_empty() && !bytes.iter().copied().all(text::is_whitespace) {
            return Err(errors::not_well_formed("input is not XML"));
        }
        Ok(())
    }

    /// Creates a builder that inherits the namespaces currently in scope.
    fn builder(&self) -> Builder {
        let no_namespaces = ParentNamespaces::default();
        Builder::for_tree(self.namespaces().unwrap_or(&no_namespaces), self.limits)
    }

    fn namespaces(&self) -> Option<&ParentNamespaces> {
        self.containers.last().map(|container| &container.namespaces)
    }
}

fn finish(builder: &mut Builder) -> Element {
    match builder.finish() {
        Frame::Element(element) => element,
        _ => unreachable!("tree builders only produce elements"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::StreamCondition;

    /// Reads `xml` in chunks of `chunk` bytes, treating `<x/>` as a container. Returns the parts, along with either the
    /// error or whether the document was complete.
    fn read(xml: &str, chunk: usize) -> (Vec<String>, Result<bool, StreamCondition>) {
        let limits = Limits {
            stanza_bytes: 100,
            ..Limits::client()
        };
        let mut reader = DocumentReader::new(limits, |element| element.name == "x");
        let mut parts = Vec::new();
        for mut input in xml.as_bytes().chunks(chunk) {
            loop {
                match reader.next(&mut input) {
                    Ok(Some(DocumentPart::Start(element))) => parts.push(format!("start {}", to_xml(&element))),
                    Ok(Some(DocumentPart::Element(element))) => parts.push(to_xml(&element)),
                    Ok(Some(DocumentPart::End)) => parts.push("end".to_owned()),
                    Ok(None) => break,
                    Err(error) => return (parts, Err(error.condition)),
                }
            }
        }
        (parts, Ok(reader.is_complete()))
    }

    fn to_xml(element: &Element) -> String {
        let mut xml = Vec::new();
        element.write(&mut xml, "");
        String::from_utf8(xml).unwrap()
    }

    fn check(xml: &str, parts: &[&str], end: Result<bool, StreamCondition>) {
        for chunk in [1, 7, xml.len().max(1)] {
            let (actual_parts, actual_end) = read(xml, chunk);
            assert_eq!(actual_parts, parts, "{xml} with chunk size {chunk}");
            assert_eq!(actual_end, end, "{xml} with chunk size {chunk}");
        }
    }

    #[test]
    fn streams_containers_and_yields_other_elements_whole() {
        check(
            "\u{feff}<?xml version='1.0'?>\n<x xmlns='urn:a' xmlns:p='urn:b' n='1'> <a><x>t</x></a>\n\
             <p:x xmlns:q='urn:c'><q:a/><p:a></p:a><a/></p:x><x/></x>\n",
            &[
                "start <x xmlns='urn:a' n='1'/>",
                "<a xmlns='urn:a'><x>t</x></a>",
                "start <x xmlns='urn:b'/>",
                "<a xmlns='urn:c'/>",
                "<a xmlns='urn:b'/>",
                "<a xmlns='urn:a'/>",
                "end",
                "<x xmlns='urn:a'/>",
                "end",
            ],
            Ok(true),
        );
        check("<a/>", &["<a/>"], Ok(true));
        check("<x><a>", &["start <x/>"], Ok(false));
        check("", &[], Ok(false));
    }

    #[test]
    fn rejects_invalid_documents() {
        use StreamCondition::{NotWellFormed, PolicyViolation, RestrictedXml};
        check("<x></y>", &["start <x/>"], Err(NotWellFormed));
        check("<x></x><x>", &["start <x/>", "end"], Err(NotWellFormed));
        check("text<x>", &[], Err(NotWellFormed));
        check("<x><!-- -->", &["start <x/>"], Err(RestrictedXml));
        check("<x><?xml version='1.0'?>", &["start <x/>"], Err(RestrictedXml));
        check("<!DOCTYPE x><x>", &[], Err(RestrictedXml));
        // The size limit applies to each element, not to the whole document.
        let part = format!("<a>{}</a>", "t".repeat(60));
        check(
            &format!("<x>{part}{part}</x>"),
            &["start <x/>", &part, &part, "end"],
            Ok(true),
        );
        check(&format!("<x><a>{part}{part}"), &["start <x/>"], Err(PolicyViolation));
        check(&"<x>".repeat(65), &["start <x/>"; 64], Err(PolicyViolation));
    }
}
