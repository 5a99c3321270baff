//! Builds a frame from the tokens of one first-level element. Checks the rules of XML beyond single tokens: matching
//! tags, declared prefixes and unique attributes.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::{
    Frame, Limits,
    canonical::{Canonical, Parent, Written},
    fault,
    scope::{Mark, Ns, ParentNamespaces, Scope},
    tag::{self, Attribute, Attributes, Tag},
    text::Context,
    token::{Token, TokenKind},
    tree::TreeBuilder,
};
use crate::{Condition, StanzaError, StreamCondition, StreamError, ns, stanza::Name};

/// Bytes of an inherited namespace that do not count for the size limit. Usual namespaces are shorter.
const FREE_NAMESPACE_BYTES: usize = 64;

/// Builder for the element that is being read.
pub(super) struct Builder {
    limits: Limits,
    scope: Scope,
    /// Names of all open elements as written, concatenated.
    names: SmallVec<[u8; 128]>,
    open: SmallVec<[Open; 8]>,
    nodes: usize,
    /// Bytes of namespaces in the output.
    namespace_bytes: usize,
    /// Bytes of long namespaces that the output omits. A tree of the stanza would have them in each element.
    inherited_bytes: usize,
    /// Default namespace outside of the element.
    parent_default: Ns,
    target: Target,
    canonical: Canonical,
    tree: TreeBuilder,
}

/// An element whose end tag has not arrived yet.
#[derive(Clone, Copy)]
struct Open {
    /// Start of its name in `names`.
    name: u32,
    ns: Ns,
    /// Default namespace of its children.
    default: Ns,
    /// State of the scope before its declarations.
    mark: Mark,
    /// Its start tag in the canonical bytes.
    written: Written,
}

/// Type of the frame that is built.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    /// Not known before the first tag: a stanza if its namespace is this content namespace.
    Undecided(&'static str),
    Stanza,
    Tree,
}

impl Builder {
    /// Builder for a first-level element of a stream: a stanza or another element.
    pub(super) fn for_stream(namespaces: &ParentNamespaces, content_ns: &'static str, limits: Limits) -> Self {
        let mut builder = Self::new(Target::Undecided(content_ns), limits.for_peer());
        builder.enter(namespaces);
        builder
    }

    /// Builder for an element that always becomes a tree.
    pub(super) fn for_tree(namespaces: &ParentNamespaces, limits: Limits) -> Self {
        let mut builder = Self::new(Target::Tree, limits);
        builder.enter(namespaces);
        builder
    }

    fn new(target: Target, limits: Limits) -> Self {
        Self {
            limits,
            scope: Scope::default(),
            names: SmallVec::new(),
            open: SmallVec::new(),
            nodes: 0,
            namespace_bytes: 0,
            inherited_bytes: 0,
            parent_default: Ns::None,
            target,
            canonical: Canonical::default(),
            tree: TreeBuilder::default(),
        }
    }

    fn enter(&mut self, namespaces: &ParentNamespaces) {
        self.parent_default = self.scope.add_parent(namespaces);
    }

    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Number of open elements.
    pub(super) fn depth(&self) -> usize {
        self.open.len()
    }

    /// Refuses a stanza that is too large. The rest of it must be read past.
    ///
    /// # Errors
    /// If the stream must end instead.
    pub(super) fn refuse_too_large(&mut self) -> Result<Frame, StreamError> {
        let text = format!("a stanza may have at most {} bytes", self.limits.stanza_bytes);
        self.refuse(text.into()).ok_or_else(fault::too_large)
    }

    /// Refuses a stanza because of the error that [`Self::take`] has returned for a token. That token and the rest of
    /// the stanza must be read past.
    ///
    /// # Errors
    /// The same error, if the stream must end instead. Only a limit is a reason to go on.
    #[cold]
    pub(super) fn refuse_for(&mut self, token: &Token<'_>, error: StreamError) -> Result<Frame, StreamError> {
        if error.condition != StreamCondition::PolicyViolation {
            return Err(error);
        }
        // Other servers pass on whatever attributes their users give to a stanza.
        let is_head = matches!(self.target, Target::Undecided(_)) && self.limits.skipped_bytes > 0;
        if is_head && self.start(&tag::stanza_head(&token.bytes)?).is_err() {
            return Err(error);
        }
        self.refuse(error.text.clone().unwrap_or_default()).ok_or(error)
    }

    /// Returns `None` unless the rest of the element may be read past: it is a stanza, and its header is known.
    fn refuse(&mut self, text: Cow<'static, str>) -> Option<Frame> {
        let error = StanzaError::with_text(Condition::PolicyViolation, text);
        (self.target == Target::Stanza && self.limits.skipped_bytes > 0).then(|| self.canonical.refuse(error))
    }

    /// Whether no tag has been processed yet.
    pub(super) fn is_fresh(&self) -> bool {
        self.nodes == 0
    }

    /// Processes a token. Returns whether the element is complete.
    pub(super) fn take(&mut self, token: &Token<'_>) -> Result<bool, StreamError> {
        match token.kind {
            TokenKind::Start => self.start(&token.bytes)?,
            TokenKind::End => self.end(tag::end_name(&token.bytes))?,
            TokenKind::Text => self.text(&token.bytes, Context::Text)?,
            TokenKind::CData => self.text(&token.bytes[9..token.bytes.len() - 3], Context::CData)?,
            TokenKind::Declaration => return Err(fault::restricted("processing instructions are not allowed")),
        }
        Ok(self.open.is_empty())
    }

    fn start(&mut self, bytes: &[u8]) -> Result<(), StreamError> {
        let mut attributes = Attributes::new();
        let tag = Tag::parse(bytes, &self.limits, &mut attributes)?;
        self.limits.check_depth(self.open.len() + 1)?;
        self.count_node()?;
        let mark = self.scope.mark();
        let default = self.declare(&attributes)?;
        let ns = match tag.name.prefix() {
            [] => default,
            prefix => self.scope.resolve(prefix)?,
        };
        if ns == Ns::Stream && !self.may_begin_stream_element() {
            return Err(fault::bad_format("a stream element must not be inside another element"));
        }
        if ns == Ns::Server && self.is_in_bosh_body() {
            return Err(fault::invalid_namespace("the stream has another content namespace"));
        }
        if ns == Ns::Xml {
            return Err(fault::bad_prefix("the prefix xml is for attributes"));
        }
        self.scope.resolve_attributes(&mut attributes)?;
        self.count_namespace_bytes(ns, &attributes)?;
        let written = self.begin(tag.name.local(), ns, &attributes)?;
        self.open.push(Open {
            name: u32::try_from(self.names.len()).expect("names are bounded"),
            ns,
            default,
            mark,
            written,
        });
        self.names.extend_from_slice(tag.name.bytes());
        if tag.is_empty {
            self.close();
        }
        Ok(())
    }

    /// Whether an element of the stream, such as its features, may begin here: outside of other elements, or directly in
    /// BOSH's `<body/>` (XEP-0206 §3).
    fn may_begin_stream_element(&self) -> bool {
        self.open.is_empty() || self.is_in_bosh_body()
    }

    /// Whether the next element is a payload of BOSH, and so a first-level element of a client's stream.
    fn is_in_bosh_body(&self) -> bool {
        matches!(self.open.as_slice(), [body] if self.scope.uri(body.ns) == ns::BOSH.as_bytes())
    }

    /// Processes the namespace declarations of an element and returns its default namespace.
    fn declare(&mut self, attributes: &[Attribute<'_>]) -> Result<Ns, StreamError> {
        let mut default = self.open.last().map_or(self.parent_default, |open| open.default);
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
            self.limits.check_scope(self.scope.prefixes())?;
        }
        Ok(default)
    }

    /// Passes the start tag to the stanza or tree.
    fn begin(&mut self, local: &[u8], ns: Ns, attributes: &[Attribute<'_>]) -> Result<Written, StreamError> {
        if let Target::Undecided(content_ns) = self.target {
            self.target = match stanza_name(local, ns, content_ns)? {
                Some(name) => {
                    self.canonical.begin(name);
                    Target::Stanza
                }
                None => Target::Tree,
            };
        }
        if self.target == Target::Tree {
            self.tree.start(&self.scope, local, ns, attributes)?;
            return Ok(Written::default());
        }
        match self.open.last() {
            None => self.canonical.head(attributes),
            Some(parent) => {
                let parent = Parent {
                    ns: parent.ns,
                    is_stanza: self.open.len() == 1,
                    written: parent.written,
                };
                self.canonical
                    .start(&self.limits, &self.scope, local, ns, parent, attributes)
            }
        }
    }

    fn end(&mut self, name: &[u8]) -> Result<(), StreamError> {
        match self.open.last() {
            Some(open) if &self.names[open.name as usize..] == name => {
                self.close();
                Ok(())
            }
            _ => Err(fault::not_well_formed("an end tag does not match")),
        }
    }

    fn close(&mut self) {
        let Some(open) = self.open.pop() else { return };
        let name = &self.names[open.name as usize..];
        if self.target == Target::Tree {
            self.tree.end();
        } else if !self.open.is_empty() {
            let local = memchr::memchr(b':', name).map_or(name, |colon| &name[colon + 1..]);
            self.canonical
                .end(local, open.written.content as usize, self.open.len() == 1);
        }
        self.names.truncate(open.name as usize);
        self.scope.restore(open.mark);
    }

    fn text(&mut self, bytes: &[u8], context: Context) -> Result<(), StreamError> {
        if self.open.is_empty() {
            return Err(fault::not_well_formed("there is text outside of an element"));
        }
        self.count_node()?;
        if self.target == Target::Tree {
            self.tree.text(bytes, context)
        } else {
            self.canonical.text(bytes, context, self.open.len() > 1)
        }
    }

    fn count_namespace_bytes(&mut self, ns: Ns, attributes: &[Attribute<'_>]) -> Result<(), StreamError> {
        // Elements in a stanza omit a namespace equal to the parent's. In a tree every element stores its own.
        let is_inherited =
            self.target != Target::Tree && self.open.last().is_some_and(|parent| self.scope.is_same(parent.ns, ns));
        if is_inherited {
            self.inherited_bytes += self.scope.uri(ns).len().saturating_sub(FREE_NAMESPACE_BYTES);
        } else {
            self.namespace_bytes += self.scope.uri(ns).len();
        }
        for attribute in attributes.iter().filter(|attribute| attribute.ns != Ns::None) {
            self.namespace_bytes += self.scope.uri(attribute.ns).len();
        }
        self.limits.check_namespace_bytes(self.namespace_bytes)
    }

    fn count_node(&mut self) -> Result<(), StreamError> {
        self.nodes += 1;
        self.limits.check_nodes(self.nodes)
    }

    /// Returns the complete element.
    pub(super) fn finish(&mut self) -> Frame {
        if self.target == Target::Tree {
            return Frame::Element(self.tree.finish());
        }
        // Escaping makes a text up to six times as long. Usual stanzas grow only a little.
        let bytes_max = self.limits.stanza_bytes + self.limits.stanza_bytes / 4;
        if self.canonical.len() + self.inherited_bytes > bytes_max {
            let text = "a stanza is too large with its special characters escaped and its namespaces written out";
            return self
                .canonical
                .refuse(StanzaError::with_text(Condition::PolicyViolation, text));
        }
        self.canonical.finish()
    }
}

/// Kind of stanza for a first-level element; `None` for other elements (RFC 6120 §8, §4.9.3.24).
fn stanza_name(local: &[u8], ns: Ns, content_ns: &'static str) -> Result<Option<Name>, StreamError> {
    // COMPAT(components): some write `jabber:client` on their stanzas.
    let is_content = matches!(
        (ns, content_ns),
        (Ns::Client, ns::CLIENT | ns::COMPONENT) | (Ns::Server, ns::SERVER | ns::COMPONENT)
    );
    match ns {
        Ns::Stream if local == b"stream" => Err(fault::bad_format("a stream is open already")),
        Ns::Client | Ns::Server if !is_content => {
            Err(fault::invalid_namespace("the stream has another content namespace"))
        }
        // XEP-0114 §3: the login of a component is in the content namespace.
        Ns::Client | Ns::Server if content_ns == ns::COMPONENT && local == b"handshake" => Ok(None),
        Ns::Client | Ns::Server => match Name::parse(local) {
            None => Err(StreamError::with_text(
                StreamCondition::UnsupportedStanzaType,
                "stanzas are message, presence and iq",
            )),
            name => Ok(name),
        },
        _ => Ok(None),
    }
}
