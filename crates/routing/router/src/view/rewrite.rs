//! Rewrites the visible text of a stanza on behalf of content barriers.

use protocol::{Child, Element, Stanza, StanzaError, element::Node, ns};

use super::elements::{FILE_SHARING, TEXT_ATTRIBUTES, is_form_type, is_marked_up, is_opaque, joined_text};
use crate::message_events::text_in_all_languages;

/// Replaces each piece of [visible text](super::StanzaView::texts) for which `change` returns `Some`. Also flattens
/// markup and removes alternative renderings of the body.
pub fn rewrite_texts(stanza: &mut Stanza, mut change: impl FnMut(&str) -> Option<String>) {
    stanza.children.retain(|child| !repeats_body(child.ns()));
    for child in &mut stanza.children {
        let mut element = child.to_element();
        rewrite(&mut element, &mut change);
        *child = Child::from_element(&element);
    }
}

/// Replaces the body in all languages and renderings. A message without a body stays unchanged.
pub fn replace_body(message: &mut Stanza, body: &str) {
    if text_in_all_languages(message, "body").is_some_and(|old| old != body) {
        message
            .children
            .retain(|child| !child.is("body", ns::CLIENT) && !repeats_body(child.ns()));
        let body = Element::new("body", ns::CLIENT).text(body);
        message.children.insert(0, Child::from_element(&body));
    }
}

/// Reduces an error stanza to its type and condition (RFC 6120 §8.3.2), or returns `None` for any other stanza.
/// Barriers deliver this instead of rejecting an error, which may be a real bounce that its recipient is waiting for.
#[must_use]
pub fn without_error_content(stanza: &Stanza) -> Option<Stanza> {
    let error = StanzaError::from_stanza(stanza)?;
    let mut reduced = stanza.clone();
    reduced.children.clear();
    Some(reduced.child(&StanzaError::new(error.condition).with_type(error.kind).to_element()))
}

fn rewrite(element: &mut Element, change: &mut impl FnMut(&str) -> Option<String>) {
    if is_form_type(element) {
        return;
    }
    if is_marked_up(element) {
        element.nodes = vec![Node::Text(joined_text(element).into())];
    }
    element
        .nodes
        .retain(|node| !matches!(node, Node::Element(child) if repeats_body(&child.ns)));

    let is_visible = !is_opaque(element);
    for (name, value) in &mut element.attributes {
        if is_visible
            && TEXT_ATTRIBUTES.contains(&name.as_str())
            && let Some(changed) = change(value)
        {
            *value = changed.into();
        }
    }
    for node in &mut element.nodes {
        match node {
            Node::Element(child) => rewrite(child, change),
            Node::Text(text) => {
                if is_visible && let Some(changed) = change(text) {
                    *text = changed.into();
                }
            }
        }
    }
}

fn repeats_body(namespace: &str) -> bool {
    matches!(
        namespace,
        ns::XHTML_IM | ns::OUT_OF_BAND | "urn:xmpp:reference:0" | FILE_SHARING
    )
}
