//! Re-serializes a stanza's children as they are parsed. The output is *canonical XML*, this crate's normalized form
//! (see `Child`), which is unrelated to W3C Canonical XML. The children of a small stanza share one buffer.

use std::{borrow::Cow, ops::Range};

use bytes::Bytes;
use smallvec::SmallVec;

use super::{
    Frame, Limits, MalformedStanza,
    head::HeaderBuilder,
    scope::{Ns, Scope, to_u32},
    tag::Attribute,
    text::{self, Context},
    writer,
};
use crate::{
    Child, StanzaError, StreamError,
    stanza::{Children, Name},
};

/// Initial size of the output buffer, which is large enough for most stanzas.
const INITIAL_CAPACITY: usize = 384;
/// Maximum size of a buffer shared by all children. In a larger stanza, each child gets its own copy, because a shared
/// buffer lives until the last child is dropped and removing a large child would free no memory.
const MAX_SHARED_BYTES: usize = 1024;

/// Accumulates the header and canonical children of the stanza being parsed.
#[derive(Default)]
pub(super) struct CanonicalWriter {
    head: HeaderBuilder,
    out: Vec<u8>,
    children: SmallVec<Span, 6>,
}

/// Position of a child in the buffer.
#[derive(Clone, Copy)]
struct Span {
    start: u32,
    end: u32,
    name_len: u32,
    /// Length of the `xmlns` value, or `None` if the child inherits the stanza's namespace.
    ns_len: Option<u32>,
}

/// The parent of the element being written.
#[derive(Clone, Copy)]
pub(super) struct Parent {
    pub(super) ns: Ns,
    pub(super) is_stanza: bool,
    pub(super) written_tag: WrittenTag,
}

/// A start tag in the output.
#[derive(Clone, Copy, Default)]
pub(super) struct WrittenTag {
    /// Offset of the element's content.
    pub(super) content_start: u32,
    /// Number of prefixes declared by the element and its ancestors.
    prefixes_in_scope: u32,
}

impl CanonicalWriter {
    /// Starts a stanza of the given kind.
    pub(super) fn begin(&mut self, name: Name, limits: &Limits) {
        self.head.begin(name, limits.repairs_stanzas);
        self.out.reserve(INITIAL_CAPACITY);
    }

    /// Processes the stanza's own start tag.
    pub(super) fn set_header(&mut self, attributes: &[Attribute<'_>]) -> Result<WrittenTag, StreamError> {
        for attribute in attributes {
            if attribute.declared_prefix().is_some() {
                continue;
            }
            let value = attribute.value()?;
            match attribute.ns {
                Ns::None => self.head.set_attribute(attribute.name.bytes(), &value),
                Ns::Xml => self.head.set_xml_attribute(attribute.name.local(), &value),
                _ => {}
            }
        }
        Ok(WrittenTag::default())
    }

    /// Writes the start tag of an element inside the stanza. The tag redeclares each namespace it uses, so it can
    /// exceed `limits` even if the input did not.
    pub(super) fn start(
        &mut self,
        limits: &Limits,
        scope: &Scope,
        local: &[u8],
        ns: Ns,
        parent: Parent,
        attributes: &[Attribute<'_>],
    ) -> Result<WrittenTag, StreamError> {
        let start = to_u32(self.out.len());
        self.out.push(b'<');
        self.out.extend_from_slice(local);
        let ns_len = if scope.is_same(ns, parent.ns) {
            None
        } else {
            Some(self.write_declaration(b" xmlns='", scope.uri(ns))?)
        };

        let mut prefixes = Prefixes::default();
        let mut count = usize::from(ns_len.is_some());
        for attribute in attributes {
            if attribute.declared_prefix().is_none() {
                self.write_attribute(limits, scope, attribute, &mut prefixes)?;
                count += 1;
            }
        }

        let declared = prefixes.namespaces.len();
        limits.check_attributes(count + declared)?;
        let in_scope = parent.written_tag.prefixes_in_scope as usize + declared;
        if declared > 0 {
            limits.check_namespaces(declared + usize::from(ns_len.is_some()))?;
            // Leave room for the outgoing stream's header, which may declare as many prefixes as any other element.
            limits.check_scope(in_scope.saturating_add(limits.namespaces))?;
        }

        self.out.push(b'>');
        if parent.is_stanza {
            self.children.push(Span {
                start,
                end: start,
                name_len: to_u32(local.len()),
                ns_len,
            });
        }
        Ok(WrittenTag {
            content_start: to_u32(self.out.len()),
            prefixes_in_scope: to_u32(in_scope),
        })
    }

    /// Writes a namespace declaration that starts with `opening`, such as ` xmlns='`. Returns the length of the escaped
    /// URI.
    fn write_declaration(&mut self, opening: &[u8], uri: &[u8]) -> Result<u32, StreamError> {
        self.out.extend_from_slice(opening);
        let start = self.out.len();
        if text::is_canonical_attribute(uri) {
            self.out.extend_from_slice(uri);
        } else {
            writer::escape_attribute(&mut self.out, text::from_utf8(uri)?);
        }
        let len = self.out.len() - start;
        self.out.push(b'\'');
        Ok(to_u32(len))
    }

    fn write_attribute(
        &mut self,
        limits: &Limits,
        scope: &Scope,
        attribute: &Attribute<'_>,
        prefixes: &mut Prefixes,
    ) -> Result<(), StreamError> {
        match attribute.ns {
            Ns::None => self.out.push(b' '),
            Ns::Xml => self.out.extend_from_slice(b" xml:"),
            ns => {
                let (prefix, is_new) = prefixes.get(scope, ns);
                limits.check_name(prefix.len() + 1 + attribute.name.local().len())?;
                if is_new {
                    self.write_declaration(format!(" xmlns:{prefix}='").as_bytes(), scope.uri(ns))?;
                }
                self.out.push(b' ');
                self.out.extend_from_slice(prefix.as_bytes());
                self.out.push(b':');
            }
        }
        self.out.extend_from_slice(attribute.name.local());
        self.out.extend_from_slice(b"='");
        if attribute.is_plain {
            self.out.extend_from_slice(attribute.raw);
        } else {
            writer::escape_attribute(&mut self.out, &attribute.value()?);
        }
        self.out.push(b'\'');
        Ok(())
    }

    /// Validates text, and writes it if `is_inside_child` is set. Text directly inside the stanza element is meaningless (RFC
    /// 6120 §8.1) and is dropped.
    pub(super) fn text(&mut self, raw: &[u8], context: Context, is_inside_child: bool) -> Result<(), StreamError> {
        if text::is_plain(raw) || text::is_canonical_text(text::from_utf8(raw)?) {
            if is_inside_child {
                self.out.extend_from_slice(raw);
            }
            return Ok(());
        }
        let decoded = text::decode(raw, context)?;
        if is_inside_child {
            writer::escape_text(&mut self.out, &decoded);
        }
        Ok(())
    }

    /// Closes the element whose content starts at offset `content_start`, using a self-closing tag if it is empty. `is_direct_child`
    /// is set if the element's parent is the stanza itself.
    pub(super) fn end(&mut self, local: &[u8], content_start: usize, is_direct_child: bool) {
        if self.out.len() == content_start {
            self.out.pop();
            self.out.extend_from_slice(b"/>");
        } else {
            self.out.extend_from_slice(b"</");
            self.out.extend_from_slice(local);
            self.out.push(b'>');
        }
        if is_direct_child && let Some(child) = self.children.last_mut() {
            child.end = to_u32(self.out.len());
        }
    }

    /// Returns the number of bytes written so far.
    pub(super) fn len(&self) -> usize {
        self.out.len()
    }

    /// Discards the children and returns the stanza's header with the error to bounce.
    pub(super) fn reject(&mut self, error: StanzaError) -> Frame {
        let stanza = self.head.finish(Children::new());
        Frame::Malformed(MalformedStanza { stanza, error })
    }

    /// Returns the complete stanza.
    pub(super) fn finish(&mut self) -> Frame {
        if let Some(error) = self.head.check(self.children.len()) {
            return self.reject(error);
        }
        let mut out = std::mem::take(&mut self.out);
        if self.head.is_presence() {
            // Sessions and rooms keep their latest presence for as long as they live.
            out.shrink_to_fit();
        }
        let children = if out.len() > MAX_SHARED_BYTES {
            let copy = |span: &Span| child(Bytes::copy_from_slice(&out[span.range()]), span);
            self.children.iter().map(copy).collect()
        } else {
            slice_into_children(out.into(), &self.children)
        };
        Frame::Stanza(self.head.finish(children))
    }
}

impl Span {
    fn range(&self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// Slices `bytes` into children without copying.
fn slice_into_children(bytes: Bytes, spans: &[Span]) -> Children {
    match spans {
        [only] => Children::from_iter([child(bytes, only)]),
        _ => spans
            .iter()
            .map(|span| child(bytes.slice(span.range()), span))
            .collect(),
    }
}

fn child(bytes: Bytes, span: &Span) -> Child {
    Child::with_lengths(bytes, span.name_len, span.ns_len)
}

/// Assigns the prefixes `a`, `b`, … to the attribute namespaces on one element.
#[derive(Default)]
struct Prefixes {
    namespaces: SmallVec<Ns, 4>,
}

impl Prefixes {
    /// Returns the prefix for `ns` and whether it still needs to be declared.
    fn get(&mut self, scope: &Scope, ns: Ns) -> (Cow<'static, str>, bool) {
        match self.namespaces.iter().position(|&other| scope.is_same(other, ns)) {
            Some(at) => (writer::prefix(at), false),
            None => {
                self.namespaces.push(ns);
                (writer::prefix(self.namespaces.len() - 1), true)
            }
        }
    }
}
