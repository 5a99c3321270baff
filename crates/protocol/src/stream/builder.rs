//! Builds a `Frame` from the tokens of one first-level element (a direct child of the stream root). A stanza's children
//! are re-serialized in a normalized form, called canonical XML (see `Child`), and any other element is parsed into a
//! tree.
//!
//! The builder also enforces the well-formedness rules that go beyond token syntax: matching tags, declared prefixes
//! and unique attributes.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::{
    Frame, Limits,
    canonical::{CanonicalWriter, Parent, WrittenTag},
    errors,
    scope::{Mark, Ns, ParentNamespaces, Scope},
    tag::{self, Attribute, Attributes, Tag},
    text::Context,
    token::{Token, TokenKind},
    tree::TreeBuilder,
};
use crate::{Condition, StanzaError, StreamCondition, StreamError, ns, stanza::Name};

/// Number of bytes of an inherited namespace URI that do not count toward the stanza size limit. Typical URIs are
/// shorter than this.
const EXEMPT_NAMESPACE_BYTES: usize = 64;

/// Parser state for the current first-level element.
pub(super) struct Builder {
    limits: Limits,
    scope: Scope,
    /// Qualified names of all open elements, concatenated.
    names: SmallVec<u8, 128>,
    open_elements: SmallVec<OpenElement, 8>,
    /// Number of elements and text nodes so far.
    node_count: usize,
    /// Total length of the namespaces in the output.
    namespace_bytes: usize,
    /// Total length of the namespace URIs that elements inherit from their parents, less `EXEMPT_NAMESPACE_BYTES` for
    /// each. Canonical XML omits these URIs, but they count toward the size limit because parsing the stanza into a
    /// tree later would copy them into every element.
    inherited_bytes: usize,
    /// Default namespace of the enclosing scope.
    parent_default: Ns,
    target: Target,
    canonical: CanonicalWriter,
    tree: TreeBuilder,
}

/// An element whose end tag has not arrived yet.
#[derive(Clone, Copy)]
struct OpenElement {
    /// Offset of the element's name in `names`.
    name_start: u32,
    ns: Ns,
    /// Default namespace for the element's children.
    default: Ns,
    /// Scope to restore when the element closes.
    mark: Mark,
    /// The element's start tag in the canonical output.
    written_tag: WrittenTag,
}

/// The kind of frame being built.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    /// Awaiting the first tag. The element is a stanza if that tag is in the given content namespace.
    Undecided(&'static str),
    Stanza,
    Tree,
}

impl Builder {
    /// Creates a builder for a first-level stream element, which may or may not be a stanza.
    pub(super) fn for_stream(namespaces: &ParentNamespaces, content_ns: &'static str, limits: Limits) -> Self {
        let mut builder = Self::new(Target::Undecided(content_ns), limits.clamp_depth());
        builder.inherit_namespaces(namespaces);
        builder
    }

    /// Creates a builder that always produces a tree.
    pub(super) fn for_tree(namespaces: &ParentNamespaces, limits: Limits) -> Self {
        let mut builder = Self::new(Target::Tree, limits);
        builder.inherit_namespaces(namespaces);
        builder
    }

    fn new(target: Target, limits: Limits) -> Self {
        Self {
            limits,
            scope: Scope::default(),
            names: SmallVec::new(),
            open_elements: SmallVec::new(),
            node_count: 0,
            namespace_bytes: 0,
            inherited_bytes: 0,
            parent_default: Ns::None,
            target,
            canonical: CanonicalWriter::default(),
            tree: TreeBuilder::default(),
        }
    }

    fn inherit_namespaces(&mut self, namespaces: &ParentNamespaces) {
        self.parent_default = self.scope.add_parent(namespaces);
    }

    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Returns the number of open elements.
    pub(super) fn depth(&self) -> usize {
        self.open_elements.len()
    }

    /// Rejects an oversized stanza. The caller must skip the rest of it.
    ///
    /// # Errors
    /// Returns a stream error if the element cannot be skipped.
    pub(super) fn reject_too_large(&mut self) -> Result<Frame, StreamError> {
        let text = format!("stanza exceeds the limit of {} bytes", self.limits.stanza_bytes);
        self.reject(text.into()).ok_or_else(errors::too_large)
    }

    /// Rejects the stanza after [`Self::feed`] failed on `token`. The caller must skip that token and the rest of the
    /// stanza.
    ///
    /// # Errors
    /// Returns `error` if the stream must be closed instead. Only limit violations are recoverable.
    #[cold]
    pub(super) fn reject_after_error(&mut self, token: &Token<'_>, error: StreamError) -> Result<Frame, StreamError> {
        if error.condition != StreamCondition::PolicyViolation {
            return Err(error);
        }
        // The stanza's own start tag can exceed a limit, because remote servers relay whatever attributes their users
        // put on a stanza. In that case, parse the tag again with only the attributes needed to bounce the stanza.
        let is_first_tag = matches!(self.target, Target::Undecided(_)) && self.limits.skipped_bytes > 0;
        if is_first_tag && self.start_element(&tag::minimal_stanza_tag(&token.bytes)?).is_err() {
            return Err(error);
        }
        self.reject(error.text.clone().unwrap_or_default()).ok_or(error)
    }

    /// Builds the rejection frame, or returns `None` if the element cannot be skipped. Only a stanza whose header has
    /// been parsed is skippable.
    fn reject(&mut self, text: Cow<'static, str>) -> Option<Frame> {
        let error = StanzaError::with_text(Condition::PolicyViolation, text);
        (self.target == Target::Stanza && self.limits.skipped_bytes > 0).then(|| self.canonical.reject(error))
    }

    /// Returns `true` until the first tag has been processed.
    pub(super) fn is_empty(&self) -> bool {
        self.node_count == 0
    }

    /// Processes a token. Returns whether the element is complete.
    pub(super) fn feed(&mut self, token: &Token<'_>) -> Result<bool, StreamError> {
        match token.kind {
            TokenKind::Start => self.start_element(&token.bytes)?,
            TokenKind::End => self.end_element(tag::end_name(&token.bytes))?,
            TokenKind::Text => self.text(&token.bytes, Context::Text)?,
            TokenKind::CData => self.text(&token.bytes[9..token.bytes.len() - 3], Context::CData)?,
            TokenKind::Declaration => return Err(errors::restricted("processing instructions are not allowed")),
        }
        Ok(self.open_elements.is_empty())
    }

    fn start_element(&mut self, bytes: &[u8]) -> Result<(), StreamError> {
        let mut attributes = Attributes::new();
        let tag = Tag::parse(bytes, &self.limits, &mut attributes)?;
        self.limits.check_depth(self.open_elements.len() + 1)?;
        self.count_node()?;

        let mark = self.scope.mark();
        let default = self.declare_namespaces(&attributes)?;
        let ns = match tag.name.prefix() {
            [] => default,
            prefix => self.scope.resolve(prefix)?,
        };
        if ns == Ns::Stream && !self.may_begin_stream_element() {
            return Err(errors::bad_format(
                "stream elements must not be nested in other elements",
            ));
        }
        if ns == Ns::Server && self.is_in_bosh_body() {
            return Err(errors::invalid_namespace("wrong content namespace for this stream"));
        }
        if ns == Ns::Xml {
            return Err(errors::bad_prefix("the xml prefix is only allowed on attributes"));
        }

        self.scope.resolve_attributes(&mut attributes)?;
        self.count_namespace_bytes(ns, &attributes)?;
        let written_tag = self.emit_start_tag(tag.name.local(), ns, &attributes)?;
        self.open_elements.push(OpenElement {
            name_start: u32::try_from(self.names.len()).expect("names are bounded"),
            ns,
            default,
            mark,
            written_tag,
        });
        self.names.extend_from_slice_copy(tag.name.bytes());
        if tag.is_empty {
            self.pop_element();
        }
        Ok(())
    }

    /// Returns whether a stream element such as `<stream:features/>` is allowed here: at the first level, or directly
    /// inside a BOSH `<body/>` (XEP-0206 §3).
    fn may_begin_stream_element(&self) -> bool {
        self.open_elements.is_empty() || self.is_in_bosh_body()
    }

    /// Returns whether the next element is a BOSH payload, which is logically a first-level element of the client's
    /// stream.
    fn is_in_bosh_body(&self) -> bool {
        matches!(self.open_elements.as_slice(), [body] if self.scope.uri(body.ns) == ns::BOSH.as_bytes())
    }

    /// Processes the namespace declarations of an element and returns its default namespace.
    fn declare_namespaces(&mut self, attributes: &[Attribute<'_>]) -> Result<Ns, StreamError> {
        let mut default = self
            .open_elements
            .last()
            .map_or(self.parent_default, |open| open.default);
        let mut declared = 0;
        for attribute in attributes {
            let Some(prefix) = attribute.declared_prefix() else {
                continue;
            };
            declared += 1;
            self.limits.check_namespaces(declared)?;
            let uri = attribute.value_bytes()?;
            self.limits.check_name(uri.len())?;
            if let Some(ns) = self.scope.declare(prefix, &uri)? {
                default = ns;
            }
            self.limits.check_scope(self.scope.prefix_count())?;
        }
        Ok(default)
    }

    /// Passes a start tag to the stanza builder or the tree builder. The first tag decides which one is used.
    fn emit_start_tag(
        &mut self,
        local: &[u8],
        ns: Ns,
        attributes: &[Attribute<'_>],
    ) -> Result<WrittenTag, StreamError> {
        if let Target::Undecided(content_ns) = self.target {
            self.target = match stanza_name(local, ns, content_ns)? {
                Some(name) => {
                    self.canonical.begin(name, &self.limits);
                    Target::Stanza
                }
                None => Target::Tree,
            };
        }
        if self.target == Target::Tree {
            self.tree.start(&self.scope, local, ns, attributes)?;
            return Ok(WrittenTag::default());
        }
        match self.open_elements.last() {
            None => self.canonical.set_header(attributes),
            Some(parent) => {
                let parent = Parent {
                    ns: parent.ns,
                    is_stanza: self.open_elements.len() == 1,
                    written_tag: parent.written_tag,
                };
                self.canonical
                    .start(&self.limits, &self.scope, local, ns, parent, attributes)
            }
        }
    }

    fn end_element(&mut self, name: &[u8]) -> Result<(), StreamError> {
        match self.open_elements.last() {
            Some(open) if &self.names[open.name_start as usize..] == name => {
                self.pop_element();
                Ok(())
            }
            _ => Err(errors::not_well_formed("mismatched end tag")),
        }
    }

    fn pop_element(&mut self) {
        let Some(open) = self.open_elements.pop() else { return };
        let name = &self.names[open.name_start as usize..];
        if self.target == Target::Tree {
            self.tree.end();
        } else if !self.open_elements.is_empty() {
            let local = memchr::memchr(b':', name).map_or(name, |colon| &name[colon + 1..]);
            self.canonical.end(
                local,
                open.written_tag.content_start as usize,
                self.open_elements.len() == 1,
            );
        }
        self.names.truncate(open.name_start as usize);
        self.scope.restore(open.mark);
    }

    fn text(&mut self, bytes: &[u8], context: Context) -> Result<(), StreamError> {
        if self.open_elements.is_empty() {
            return Err(errors::not_well_formed("unexpected text outside an element"));
        }
        self.count_node()?;
        if self.target == Target::Tree {
            self.tree.text(bytes, context)
        } else {
            self.canonical.text(bytes, context, self.open_elements.len() > 1)
        }
    }

    fn count_namespace_bytes(&mut self, ns: Ns, attributes: &[Attribute<'_>]) -> Result<(), StreamError> {
        // Canonical XML omits inherited namespaces, whereas a tree stores a copy in every element.
        let is_inherited = self.target != Target::Tree
            && self
                .open_elements
                .last()
                .is_some_and(|parent| self.scope.is_same(parent.ns, ns));
        if is_inherited {
            self.inherited_bytes += self.scope.uri(ns).len().saturating_sub(EXEMPT_NAMESPACE_BYTES);
        } else {
            self.namespace_bytes += self.scope.uri(ns).len();
        }
        for attribute in attributes.iter().filter(|attribute| attribute.ns != Ns::None) {
            self.namespace_bytes += self.scope.uri(attribute.ns).len();
        }
        self.limits.check_namespace_bytes(self.namespace_bytes)
    }

    fn count_node(&mut self) -> Result<(), StreamError> {
        self.node_count += 1;
        self.limits.check_nodes(self.node_count)
    }

    /// Returns the complete element.
    pub(super) fn finish(&mut self) -> Frame {
        if self.target == Target::Tree {
            return Frame::Element(self.tree.finish());
        }
        // Allow the re-serialized stanza to exceed the limit by 25%. Typical stanzas barely grow, but escaping can
        // expand crafted input sixfold.
        let max_bytes = self.limits.stanza_bytes + self.limits.stanza_bytes / 4;
        if self.canonical.len() + self.inherited_bytes > max_bytes {
            let text = "stanza is too large after escaping special characters and expanding namespaces";
            return self
                .canonical
                .reject(StanzaError::with_text(Condition::PolicyViolation, text));
        }
        self.canonical.finish()
    }
}

/// Returns the stanza kind of a first-level element, or `None` if it is not a stanza (RFC 6120 §8, §4.9.3.24).
fn stanza_name(local: &[u8], ns: Ns, content_ns: &'static str) -> Result<Option<Name>, StreamError> {
    // COMPAT(components): some components send their stanzas in `jabber:client`.
    let is_content = matches!(
        (ns, content_ns),
        (Ns::Client, ns::CLIENT | ns::COMPONENT) | (Ns::Server, ns::SERVER | ns::COMPONENT)
    );
    match ns {
        Ns::Stream if local == b"stream" => Err(errors::bad_format("stream is already open")),
        Ns::Client | Ns::Server if !is_content => {
            Err(errors::invalid_namespace("wrong content namespace for this stream"))
        }
        // XEP-0114 §3: the component handshake is in the content namespace but is not a stanza.
        Ns::Client | Ns::Server if content_ns == ns::COMPONENT && local == b"handshake" => Ok(None),
        Ns::Client | Ns::Server => match Name::parse(local) {
            None => Err(StreamError::with_text(
                StreamCondition::UnsupportedStanzaType,
                "stanza must be message, presence or iq",
            )),
            name => Ok(name),
        },
        _ => Ok(None),
    }
}
