//! Parsing of XML into a tree.

use super::{
    Frame, Limits,
    builder::Builder,
    document::parse_single,
    scope::{Ns, ParentNamespaces, Scope},
    tag::Attribute,
    text::{self, Context},
};
use crate::{Element, StreamError, element::Node};

/// Parses one element written by this server, with a parent in the namespace `parent_ns`.
///
/// # Errors
/// If the text is not one well-formed element.
pub fn parse(xml: &[u8], parent_ns: &str) -> Result<Element, StreamError> {
    parse_within(xml, parent_ns, Limits::own())
}

/// Parses one element from any source, with a parent in the namespace `parent_ns`.
///
/// # Errors
/// If the text is not one well-formed element, or exceeds a limit.
pub fn parse_within(xml: &[u8], parent_ns: &str, limits: Limits) -> Result<Element, StreamError> {
    let namespaces = ParentNamespaces {
        default: parent_ns.into(),
        prefixes: Vec::new(),
    };
    match parse_single(xml, Builder::for_tree(&namespaces, limits))? {
        Frame::Element(element) => Ok(element),
        _ => unreachable!("a builder for trees returns trees"),
    }
}

/// Estimates how many more bytes this XML needs as a tree. Many short tags need 30 times their size.
#[must_use]
pub fn overhead(xml: &[u8]) -> usize {
    // Each `<` and `=` counts as two nodes, because lists reserve room for four entries.
    const BYTES_PER_MARK: usize = 2 * size_of::<Node>();
    memchr::memchr2_iter(b'<', b'=', xml).count() * BYTES_PER_MARK
}

/// Builder for a tree.
#[derive(Default)]
pub(super) struct TreeBuilder {
    /// Open elements, outermost first. A complete element moves into its parent; the outermost one stays.
    stack: Vec<Element>,
}

impl TreeBuilder {
    pub(super) fn start(
        &mut self,
        scope: &Scope,
        local: &[u8],
        ns: Ns,
        attributes: &[Attribute<'_>],
    ) -> Result<(), StreamError> {
        let mut element = Element::new(text::utf_8(local)?, text::utf_8(scope.uri(ns))?);
        for attribute in attributes {
            if attribute.declared_prefix().is_some() {
                continue;
            }
            let local = text::utf_8(attribute.name.local())?;
            let name = match attribute.ns {
                Ns::None => local.into(),
                Ns::Xml => compact_str::format_compact!("xml:{local}"),
                ns => compact_str::format_compact!("{{{}}}{local}", text::utf_8(scope.uri(ns))?),
            };
            element.attributes.push((name, attribute.value()?.into()));
        }
        self.stack.push(element);
        Ok(())
    }

    pub(super) fn text(&mut self, raw: &[u8], context: Context) -> Result<(), StreamError> {
        let text = text::decode(raw, context)?;
        let Some(element) = self.stack.last_mut() else {
            return Ok(());
        };
        match element.nodes.last_mut() {
            _ if text.is_empty() => {}
            Some(Node::Text(before)) => before.push_str(&text),
            _ => element.nodes.push(Node::Text(text.into())),
        }
        Ok(())
    }

    pub(super) fn end(&mut self) {
        if self.stack.len() > 1
            && let Some(element) = self.stack.pop()
            && let Some(parent) = self.stack.last_mut()
        {
            parent.nodes.push(Node::Element(element));
        }
    }

    pub(super) fn finish(&mut self) -> Element {
        self.stack.pop().expect("a complete element had a first tag")
    }
}
